//! Holds bulk submits back while a follower's checkpoints lag behind.
//!
//! A follower cannot slow its input down. Without this, it would accumulate changes up to its hard
//! limit and then stop applying entries, which delays the tasks in its shards.
//!
//! The wait is bounded, so that a follower with a failing disk or a larger `store.checkpoint_tasks`
//! costs a bulk load at most a tenth of its time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::Nodes;
use crate::model::NodeId;

/// A follower lags if its last checkpoint lacks this many checkpoints' worth of tasks: one that is
/// being written, and one that has accumulated since.
const LAG_CHECKPOINTS: u64 = 2;
/// The progress of the log is sampled this many times per checkpoint's worth of tasks.
const SAMPLES_PER_CHECKPOINT: u64 = 32;
/// The longest that submits wait for one checkpoint of a follower.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a follower is ignored after it has exceeded [`WAIT_MAX`].
const IGNORE_FOR: Duration = Duration::from_secs(90);

/// A log index, and the number of tasks that were created or purged up to it.
#[derive(Clone, Copy, Debug)]
struct Progress {
    index: u64,
    tasks: u64,
}

/// A wait for the checkpoint that follows the one at `checkpoint`.
struct Wait {
    checkpoint: u64,
    since: Duration,
}

/// Estimates how many tasks each follower has not checkpointed.
#[derive(Default)]
pub(super) struct FollowerCheckpoints {
    /// Oldest first. Reaches back only as far as needed to detect a lag.
    samples: VecDeque<Progress>,
    waits: BTreeMap<NodeId, Wait>,
}

impl FollowerCheckpoints {
    fn record(&mut self, progress: Progress, per_checkpoint: u64) {
        let step = per_checkpoint.div_ceil(SAMPLES_PER_CHECKPOINT);
        match self.samples.back_mut() {
            // The count was the same at every index in between, and the latest is the most useful.
            Some(last) if last.tasks == progress.tasks => *last = progress,
            Some(last) if progress.tasks < last.tasks + step => {}
            _ => self.samples.push_back(progress),
        }
        let limit = per_checkpoint.saturating_mul(LAG_CHECKPOINTS);
        while (self.samples.get(1)).is_some_and(|next| progress.tasks - next.tasks >= limit) {
            self.samples.pop_front();
        }
    }

    /// Records this node's `progress`, and returns whether bulk submits must wait. `checkpoints`
    /// has the index of each reachable follower's last checkpoint, and `per_checkpoint` is the
    /// number of created or purged tasks that starts a checkpoint.
    fn must_wait(
        &mut self,
        progress: Progress,
        per_checkpoint: u64,
        checkpoints: &[(NodeId, u64)],
        now: Duration,
    ) -> bool {
        self.record(progress, per_checkpoint);
        (self.waits).retain(|_, wait| now < wait.since + WAIT_MAX + IGNORE_FOR);
        let mut must_wait = false;
        for &(node, checkpoint) in checkpoints {
            let wait = self.waits.get(&node);
            if wait.is_some_and(|wait| now >= wait.since + WAIT_MAX) {
                continue;
            }
            // A lower bound: these tasks certainly came after the checkpoint.
            let next = self.samples.iter().find(|at| at.index >= checkpoint);
            let missing = next.map_or(0, |at| progress.tasks - at.tasks);
            if missing < per_checkpoint.saturating_mul(LAG_CHECKPOINTS) {
                self.waits.remove(&node);
                continue;
            }
            must_wait = true;
            if wait.is_none_or(|wait| wait.checkpoint != checkpoint) {
                let since = now;
                self.waits.insert(node, Wait { checkpoint, since });
            }
        }
        must_wait
    }
}

impl Nodes {
    /// Tells the proposer whether bulk submits must wait for a follower.
    pub(super) fn check_follower_checkpoints(&self, followers: &mut FollowerCheckpoints) {
        let dirty = &self.replica.apply_ctx.dirty;
        let progress = Progress {
            index: self.replica.applied(),
            tasks: dirty.total_created_or_purged(),
        };
        let voters = self.replica.voters().into_iter();
        let checkpoints: Vec<(NodeId, u64)> = voters
            .filter(|id| self.proposer.is_open() && *id != self.ctx.node && self.is_reachable(*id))
            .filter_map(|id| Some((id, self.registry.checkpoint(id)?)))
            .collect();
        let (per_checkpoint, now) = (dirty.created_limit(100), self.ctx.now());
        let must_wait = followers.must_wait(progress, per_checkpoint, &checkpoints, now);
        self.proposer.hold_bulk_submits(must_wait);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PER_CHECKPOINT: u64 = 1_000;

    /// Each log entry creates 100 tasks.
    fn must_wait(
        followers: &mut FollowerCheckpoints,
        index: u64,
        checkpoints: [u64; 2],
        seconds: u64,
    ) -> bool {
        let tasks = 100 * index;
        followers.must_wait(
            Progress { index, tasks },
            PER_CHECKPOINT,
            &[(2, checkpoints[0]), (3, checkpoints[1])],
            Duration::from_secs(seconds),
        )
    }

    #[test]
    fn submits_wait_for_the_slowest_follower() {
        let mut followers = FollowerCheckpoints::default();
        for index in 0..20 {
            assert!(!must_wait(&mut followers, index, [index, 0], 0));
        }
        assert!(must_wait(&mut followers, 20, [20, 0], 1));
        assert!(must_wait(&mut followers, 20, [20, 0], 9));
        assert!(!must_wait(&mut followers, 20, [20, 10], 9));
        for index in 21..30 {
            assert!(!must_wait(&mut followers, index, [20, 10], 9));
        }
        assert!(must_wait(&mut followers, 30, [20, 10], 10));
        assert!(must_wait(&mut followers, 30, [20, 10], 19), "a new wait");
    }

    #[test]
    fn stuck_follower_is_ignored_for_a_while() {
        let mut followers = FollowerCheckpoints::default();
        let mut index = 0;
        let waited = (0..1_000).filter(|second| {
            let must_wait = must_wait(&mut followers, index, [index, 0], *second);
            index += 5 * u64::from(!must_wait);
            must_wait
        });
        assert_eq!(waited.count(), 100);
        assert!(followers.samples.len() <= 6, "old samples are dropped");
    }

    #[test]
    fn entries_that_create_no_tasks_cause_no_lag() {
        let mut followers = FollowerCheckpoints::default();
        for index in 0..10_000 {
            let progress = Progress { index, tasks: 500 };
            assert!(!followers.must_wait(progress, PER_CHECKPOINT, &[(2, 0)], Duration::ZERO));
        }
    }
}
