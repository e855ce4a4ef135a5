//! Tracks each shard's *committed* position: a log index up to which all of the shard's tasks have
//! finished.
//!
//! A producer never needs to resubmit tasks at or below that position. Unfinished tasks are counted
//! in buckets by the log index of their submission, and empty buckets are removed. The position may
//! lag by up to one bucket but is never ahead.
//!
//! A shard has at most [`PROGRESS_BUCKETS_MAX`] buckets; beyond that, the bucket width doubles. The
//! size therefore does not depend on how many tasks wait, or for how long.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;

use crate::model::limits::{PROGRESS_BUCKET_BITS, PROGRESS_BUCKETS_MAX};

/// The unfinished tasks that were submitted in one range of log indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
struct ProgressBucket {
    /// Number of unfinished tasks. Never 0.
    pub(crate) open: u64,
    /// None of this bucket's unfinished tasks was submitted before this log index.
    pub(crate) lowest: u64,
    /// Upper bound on the log indexes at which these unfinished tasks were submitted.
    pub(crate) highest: u64,
}

/// Counts one shard's unfinished tasks by the log index of their submission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ProgressTracker {
    /// How many times the range of log indexes per bucket has been doubled to limit the number of
    /// buckets.
    widened: u32,
    buckets: BTreeMap<u64, ProgressBucket>,
}

/// A shard's number of unfinished tasks, and the log index up to which all tasks submitted to it
/// have finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedPosition {
    /// Number of unfinished tasks.
    pub open: u64,
    /// Every task of the shard that was submitted at or below this log index has finished.
    pub position: u64,
}

impl ProgressTracker {
    fn bucket(&self, submitted: u64) -> u64 {
        let bits = PROGRESS_BUCKET_BITS.saturating_add(self.widened);
        submitted.checked_shr(bits).unwrap_or(0)
    }

    /// Counts a new or rerun task that was submitted at log index `submitted`.
    pub(crate) fn increment(&mut self, submitted: u64) {
        let one = ProgressBucket {
            open: 1,
            lowest: submitted,
            highest: submitted,
        };
        let number = self.bucket(submitted);
        merge_bucket(&mut self.buckets, number, one);
        while self.buckets.len() > PROGRESS_BUCKETS_MAX {
            self.widened += 1;
            for (number, bucket) in std::mem::take(&mut self.buckets) {
                merge_bucket(&mut self.buckets, number / 2, bucket);
            }
        }
    }

    /// Stops counting a finished task that was submitted at log index `submitted`.
    pub(crate) fn decrement(&mut self, submitted: u64) {
        let number = self.bucket(submitted);
        let Some(bucket) = self.buckets.get_mut(&number) else {
            return;
        };
        bucket.open = bucket.open.saturating_sub(1);
        if bucket.open == 0 {
            self.buckets.remove(&number);
        }
        if self.buckets.is_empty() {
            self.widened = 0;
        }
    }

    /// Returns the shard's unfinished task count and the log index up to which its tasks have
    /// finished. `applied` is the last applied log index.
    pub(crate) fn committed(&self, applied: u64) -> CommittedPosition {
        let first = self.buckets.values().next();
        CommittedPosition {
            open: self.buckets.values().map(|bucket| bucket.open).sum(),
            position: first.map_or(applied, |bucket| bucket.lowest.saturating_sub(1)),
        }
    }

    /// Asserts that the buckets count exactly the tasks submitted at these log indexes.
    #[cfg(test)]
    pub(crate) fn audit(&self, submitted: &[u64]) {
        let mut expected: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for position in submitted {
            expected
                .entry(self.bucket(*position))
                .or_default()
                .push(*position);
        }
        assert!(self.buckets.keys().eq(expected.keys()), "the buckets");
        for (number, bucket) in &self.buckets {
            let open = &expected[number];
            assert_eq!(bucket.open, open.len() as u64, "the count of {number}");
            assert!(
                open.iter()
                    .all(|p| (bucket.lowest..=bucket.highest).contains(p)),
                "{open:?} lie within {bucket:?}"
            );
            assert_eq!(self.bucket(bucket.lowest), *number);
            assert_eq!(self.bucket(bucket.highest), *number);
        }
    }
}

fn merge_bucket(buckets: &mut BTreeMap<u64, ProgressBucket>, number: u64, more: ProgressBucket) {
    let bucket = buckets
        .entry(number)
        .or_insert(ProgressBucket { open: 0, ..more });
    bucket.open = bucket.open.saturating_add(more.open);
    bucket.lowest = bucket.lowest.min(more.lowest);
    bucket.highest = bucket.highest.max(more.highest);
}

#[cfg(test)]
mod tests {
    use super::*;

    const WIDTH: u64 = 1 << PROGRESS_BUCKET_BITS;

    fn committed(progress: &ProgressTracker) -> (u64, u64) {
        let committed = progress.committed(1_000_000);
        (committed.open, committed.position)
    }

    #[test]
    fn position_precedes_first_non_empty_bucket() {
        let mut progress = ProgressTracker::default();
        assert_eq!(committed(&progress), (0, 1_000_000), "nothing is open");
        for submitted in [5, 5, 7, WIDTH + 3] {
            progress.increment(submitted);
        }
        assert_eq!(committed(&progress), (4, 4));
        progress.decrement(5);
        progress.decrement(5);
        assert_eq!(committed(&progress), (2, 4), "the bucket is not empty");
        progress.audit(&[7, WIDTH + 3]);
        progress.decrement(7);
        assert_eq!(committed(&progress), (1, WIDTH + 2));
        progress.decrement(WIDTH + 3);
        assert_eq!(progress, ProgressTracker::default());
    }

    #[test]
    fn rerun_counts_at_original_index() {
        let mut progress = ProgressTracker::default();
        progress.increment(9);
        progress.increment(12);
        progress.decrement(9);
        progress.decrement(12);
        progress.increment(WIDTH * 3);
        progress.increment(9);
        assert_eq!(committed(&progress), (2, 8));
    }

    #[test]
    fn buckets_are_bounded_and_lose_no_task() {
        let mut progress = ProgressTracker::default();
        let all: Vec<u64> = (0..10 * PROGRESS_BUCKETS_MAX as u64)
            .map(|n| n * WIDTH + n)
            .collect();
        for (n, submitted) in all.iter().enumerate() {
            progress.increment(*submitted);
            assert!(progress.buckets.len() <= PROGRESS_BUCKETS_MAX);
            progress.audit(&all[..=n]);
        }
        for (n, submitted) in all.iter().enumerate() {
            assert!(committed(&progress).1 < *submitted || *submitted == 0);
            progress.decrement(*submitted);
            progress.audit(&all[n + 1..]);
        }
        assert_eq!(
            progress,
            ProgressTracker::default(),
            "narrow again when empty"
        );
    }

    #[test]
    fn decrement_of_unknown_task_is_ignored() {
        let mut progress = ProgressTracker::default();
        progress.decrement(4);
        assert_eq!(progress, ProgressTracker::default());
    }
}
