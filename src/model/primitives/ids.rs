//! Identifier types for nodes, tasks, shards, epochs and fencing tokens.

use bincode::{Decode, Encode};
use serde::{Serialize, Serializer};
use std::fmt;
use std::sync::Arc;

use super::limits::{APP_BYTES_MAX, ID_BYTES_MAX};
use super::name_kind::{NameFlaw, check_name};

/// A node id, as set by `--id`. Never reused after a node's data is wiped. 0 means no node.
pub type NodeId = u64;

/// A node's start counter. Distinguishes the current process from earlier runs of the same node.
pub type Boot = u64;

/// A task's sequence number. The state machine assigns it in creation order and never reuses it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize,
)]
pub struct Seq(pub u64);

/// A shard number. A task's shard only determines which node runs the task.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize,
)]
pub struct Shard(pub u16);

impl Shard {
    /// Returns the shard for a key hash, given `total` shards.
    pub fn of(hash: u64, total: u16) -> Shard {
        Shard((hash % u64::from(total.max(1))) as u16)
    }
}

/// The shard ownership epoch. One cluster-wide counter is incremented on every ownership change, so
/// a shard's epoch keeps increasing even if the shard count changes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize,
)]
pub struct Epoch(pub u32);

/// A fencing token. Each dispatch carries one, and the attempt's outcome must return it. Tokens
/// increase monotonically per task.
///
/// The integer form is `epoch << 32 | attempt` ([`Fence::number`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Fence {
    /// The ownership epoch in which the attempt started.
    pub epoch: Epoch,
    /// The attempt number, starting at 1.
    pub attempt: u32,
}

impl Fence {
    /// Returns the token as a single integer, which receivers can compare.
    pub fn number(self) -> u64 {
        u64::from(self.epoch.0) << 32 | u64::from(self.attempt)
    }

    /// The inverse of [`Fence::number`].
    pub fn from_number(number: u64) -> Fence {
        Fence {
            epoch: Epoch((number >> 32) as u32),
            attempt: number as u32,
        }
    }
}

impl Serialize for Fence {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.number())
    }
}

/// A hash of a task's content as first submitted. Used to detect duplicate submits.
pub type Digest = [u8; 16];

/// The principal that requested a change, such as `token`, `loopback` or `node 2`.
pub type By = Arc<str>;

/// The user-facing identity of a task. Both parts are compared byte for byte.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize)]
pub struct Key {
    /// The application name, 1–64 characters.
    pub app: Arc<str>,
    /// The task id within the application, 1–128 characters.
    pub id: Arc<str>,
}

/// An invalid application name or task id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    #[error("`{field}` {}", NameFlaw::Empty)]
    Empty { field: &'static str },
    #[error("`{field}` {}", NameFlaw::Long(*.len, *.max))]
    Long {
        field: &'static str,
        len: usize,
        max: usize,
    },
    #[error("`{field}` {}", NameFlaw::Character(*.found))]
    Character { field: &'static str, found: char },
}

impl Key {
    /// Validates `app` and `id` and creates a key.
    pub fn new(app: &str, id: &str) -> Result<Key, IdError> {
        validate_id("app", app, APP_BYTES_MAX)?;
        validate_id("id", id, ID_BYTES_MAX)?;
        Ok(Key {
            app: app.into(),
            id: id.into(),
        })
    }

    /// Returns a hash of the key that is stable across nodes and releases.
    pub fn hash(&self) -> u64 {
        let seed = xxhash_rust::xxh3::xxh3_64(self.app.as_bytes());
        xxhash_rust::xxh3::xxh3_64_with_seed(self.id.as_bytes(), seed)
    }

    /// Returns the task's shard, given `total` shards.
    pub fn shard(&self, total: u16) -> Shard {
        Shard::of(self.hash(), total)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.app, self.id)
    }
}

fn validate_id(field: &'static str, text: &str, max: usize) -> Result<(), IdError> {
    check_name(text, max).map_err(|flaw| match flaw {
        NameFlaw::Empty => IdError::Empty { field },
        NameFlaw::Long(len, max) => IdError::Long { field, len, max },
        NameFlaw::Character(found) => IdError::Character { field, found },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_keys() {
        assert!(Key::new("shop", "order-17:a.b_c~d").is_ok());
        assert!(matches!(
            Key::new("", "x"),
            Err(IdError::Empty { field: "app" })
        ));
        assert!(matches!(
            Key::new("a", "ü"),
            Err(IdError::Character { found: 'ü', .. })
        ));
        assert!(matches!(
            Key::new("a", &"x".repeat(129)),
            Err(IdError::Long { max: 128, .. })
        ));
        assert!(Key::new(&"a".repeat(64), &"x".repeat(128)).is_ok());
    }

    #[test]
    fn fences_order_by_epoch_then_attempt() {
        let a = Fence {
            epoch: Epoch(1),
            attempt: 9,
        };
        let b = Fence {
            epoch: Epoch(2),
            attempt: 10,
        };
        assert!(a < b && a.number() < b.number());
        assert_eq!(Fence::from_number(b.number()), b);
    }

    #[test]
    fn key_to_shard_mapping_is_stable() {
        // These values must never change: a different hash would move every task in existing
        // clusters.
        let shard = |app, id| Key::new(app, id).unwrap().shard(64).0;
        assert_eq!(
            [shard("shop", "order-17"), shard("a", "b"), shard("b", "a")],
            [17, 12, 13]
        );
    }
}
