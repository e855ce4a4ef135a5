//! Shards that this node has released, but that the log may not have reassigned yet.
//!
//! To move a shard, the leader asks the owner to start no more attempts in it, and then proposes
//! the assignment. In between, no node runs the shard. If the leader is deposed before the
//! assignment commits, the shard stays here. The first entry of a newer term cancels the release,
//! which is safe because no entry of the older term can follow it in the log.

use std::collections::{BTreeMap, HashMap};

use crate::executor::AttemptId;
use crate::model::{Epoch, Shard};
use crate::state::ShardRelease;

/// The shards that this node has released so that the leader can move them. It starts no attempts
/// in them.
#[derive(Default)]
pub(super) struct ReleasedShards {
    /// The released shards, as `shard count → shard → (epoch, term)`.
    ///
    /// The epoch is the generation of the shard assignment; attempts up to that epoch must not
    /// start. The term is the Raft term of the leader that asked for the release.
    by_shard_count: BTreeMap<u16, HashMap<Shard, (Epoch, u64)>>,
    /// The latest Raft term seen in the log. Release requests from earlier terms are ignored.
    term: u64,
}

impl ReleasedShards {
    /// Records the leader's request to stop starting attempts in some shards, so that they can be
    /// moved. A request from a deposed leader is ignored: its move can never commit, and the shards
    /// would stay stopped until the next Raft term.
    pub fn add(&mut self, release: &ShardRelease) {
        if release.term < self.term {
            return;
        }
        let shards = self.by_shard_count.entry(release.total).or_default();
        for shard in &release.shards {
            let promise = shards.entry(*shard).or_default();
            *promise = (*promise).max((release.epoch, release.term));
        }
    }

    /// Returns whether the attempt must not start because its shard is being moved to another node.
    /// `hash` is the hash of the task's key, which determines the shard.
    pub fn contains(&self, id: AttemptId, hash: u64) -> bool {
        self.by_shard_count.iter().any(|(total, shards)| {
            let promise = shards.get(&Shard::of(hash, *total));
            promise.is_some_and(|(epoch, _)| id.1.epoch <= *epoch)
        })
    }

    /// Forgets the requests to stop shards that leaders made before `term`, and returns whether
    /// there were any. Call it once the Raft log has an entry of `term`: by then, the shard moves
    /// behind those requests have either been applied or will never commit.
    pub fn cancel_before(&mut self, term: u64) -> bool {
        self.term = self.term.max(term);
        let mut cancelled = false;
        self.by_shard_count.retain(|_, shards| {
            let before = shards.len();
            shards.retain(|_, (_, release_term)| *release_term >= term);
            cancelled |= shards.len() < before;
            !shards.is_empty()
        });
        cancelled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Fence, Seq};

    fn id(epoch: u32) -> AttemptId {
        let epoch = Epoch(epoch);
        (Seq(1), Fence { epoch, attempt: 1 })
    }

    #[test]
    fn release_covers_its_shards_and_epochs_until_newer_term() {
        let mut released = ReleasedShards::default();
        released.add(&ShardRelease {
            term: 3,
            total: 64,
            shards: vec![Shard(5)],
            epoch: Epoch(7),
        });
        assert!(released.contains(id(7), 64 + 5) && released.contains(id(2), 5));
        assert!(
            !released.contains(id(8), 5),
            "reassigned under a newer epoch"
        );
        assert!(!released.contains(id(7), 6), "another shard");
        assert!(!released.cancel_before(3) && released.contains(id(7), 5));
        assert!(released.cancel_before(4) && !released.contains(id(7), 5));
    }

    /// A deposed leader that was paused may still ask this node to stop working on a shard. Obeying
    /// it would block the shard's attempts until the next Raft term.
    #[test]
    fn ignores_release_from_stale_leader() {
        let mut released = ReleasedShards::default();
        released.cancel_before(4);
        let release = |term| ShardRelease {
            term,
            total: 64,
            shards: vec![Shard(5)],
            epoch: Epoch(7),
        };
        released.add(&release(3));
        assert!(!released.contains(id(7), 5));
        released.add(&release(4));
        assert!(released.contains(id(7), 5));
    }
}
