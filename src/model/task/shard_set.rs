//! Shard sets: named views that split the same tasks into different numbers of partitions, so that
//! external consumers can divide the tasks among themselves. Only the partitions of
//! [`ShardSet::DEFAULT`] are the cluster's shards, which determine the node that runs a task.

use bincode::{Decode, Encode};
use std::sync::Arc;

use crate::model::primitives::ids::Shard;
use crate::model::primitives::limits::{SHARD_SET_BYTES_MAX, SHARD_SET_TOTAL_MAX};
use crate::model::primitives::time::Time;

/// A named partitioning of all tasks, which lets external consumers divide the tasks among
/// themselves.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ShardSet {
    pub name: Arc<str>,
    /// The number of partitions into which the tasks are divided. A change applies only from the
    /// next time that all partitions are made available to consumers (see [`Fill`]).
    pub total: u16,
    /// The progress of the latest round in which consumers take this set's partitions, each one
    /// once. `None` before the first round.
    pub fill: Option<Fill>,
}

/// One round of handing out a shard set's partitions to external consumers. Each partition is
/// handed out once. The round keeps its initial partition count, so resizing the set meanwhile
/// never duplicates or omits tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Fill {
    /// The log index at which this round of handing out partitions started.
    pub index: u64,
    pub total: u16,
    /// The partitions handed to consumers in this round cover tasks that are due up to this time.
    pub until: Time,
    /// The next partition to hand to a consumer. Equals `total` when all have been taken.
    pub next: u16,
}

impl ShardSet {
    /// The name of the built-in shard set. Its partitions are the cluster's shards, which are
    /// assigned to nodes to run tasks. Their number is fixed when the cluster is created.
    pub const DEFAULT: &'static str = "default";

    pub fn new(name: Arc<str>, total: u16) -> ShardSet {
        ShardSet {
            name,
            total,
            fill: None,
        }
    }

    /// Validates the name and partition count of a shard set.
    ///
    /// # Errors
    /// Returns a message for the user.
    pub fn check(name: &str, total: u16) -> Result<(), String> {
        ShardSet::check_name(name)?;
        if (1..=SHARD_SET_TOTAL_MAX).contains(&total) {
            Ok(())
        } else {
            Err(format!(
                "`total`: {total} is not between 1 and {SHARD_SET_TOTAL_MAX}"
            ))
        }
    }

    /// Validates the name of a set.
    ///
    /// # Errors
    /// Returns a message for the user.
    pub fn check_name(name: &str) -> Result<(), String> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || "._~:-".contains(c);
        if (1..=SHARD_SET_BYTES_MAX).contains(&name.len()) && name.chars().all(allowed) {
            Ok(())
        } else {
            Err(format!(
                "{name:?} is not a valid shard set name; use 1 to {SHARD_SET_BYTES_MAX} \
                 characters from A-Z a-z 0-9 . _ ~ : -"
            ))
        }
    }

    /// Returns the partition of this set that contains the task whose key has this hash.
    pub fn hit(&self, hash: u64) -> Shard {
        Shard::of(hash, self.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Key;

    #[test]
    fn validates_name_and_shard_count() {
        assert_eq!(ShardSet::check("orders-2:eu", 1), Ok(()));
        assert_eq!(ShardSet::check("a", SHARD_SET_TOTAL_MAX), Ok(()));
        for (name, total) in [
            ("", 1),
            ("a b", 1),
            ("a/b", 1),
            ("a", 0),
            ("a", SHARD_SET_TOTAL_MAX + 1),
        ] {
            assert!(ShardSet::check(name, total).is_err(), "{name:?} {total}");
        }
    }

    #[test]
    fn hash_to_shard_mapping_is_stable() {
        // These values must never change: consumers rely on a task staying in the same partition.
        let set = |total| ShardSet::new("x".into(), total);
        let hash = Key::new("shop", "order-17").unwrap().hash();
        assert_eq!((set(64).hit(hash), set(1).hit(hash)), (Shard(17), Shard(0)));
    }
}
