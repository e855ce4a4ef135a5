//! Chooses how many threads read records.
//!
//! A disk serves many reads at once. Cached records cost only CPU time, and more threads would take
//! that from requests and deliveries. The number of threads therefore follows the share of slow
//! reads. The average time would not do, because it also rises when the threads compete for a core.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Enough for 16,000 records a second if each takes two reads of a millisecond.
pub(super) const THREADS_MAX: usize = 32;
/// A record that takes longer than this has probably waited for the disk.
const SLOW_READ: Duration = Duration::from_micros(60);
/// The estimate so far counts as much as this many new reads.
const HISTORY_WEIGHT: usize = 64;
/// Shares are in parts of this number.
const ALL: usize = 1_000;

/// The number of records that were read, and of those that were slow.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadCounts {
    reads: usize,
    slow: usize,
}

impl ReadCounts {
    pub fn record(&mut self, took: Duration) {
        self.reads += 1;
        self.slow += usize::from(took > SLOW_READ);
    }

    pub fn add(&mut self, other: ReadCounts) {
        self.reads += other.reads;
        self.slow += other.slow;
    }
}

pub(super) struct ReadConcurrency {
    slow_share: AtomicUsize,
}

impl Default for ReadConcurrency {
    /// Assumes a cold cache, as after a reboot.
    fn default() -> ReadConcurrency {
        ReadConcurrency {
            slow_share: AtomicUsize::new(ALL),
        }
    }
}

impl ReadConcurrency {
    pub fn threads(&self) -> usize {
        1 + (THREADS_MAX - 1) * self.slow_share.load(Ordering::Relaxed) / ALL
    }

    pub fn update(&self, counts: ReadCounts) {
        let history = self.slow_share.load(Ordering::Relaxed) * HISTORY_WEIGHT;
        let share = (history + counts.slow * ALL) / (HISTORY_WEIGHT + counts.reads);
        self.slow_share.store(share, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(concurrency: &ReadConcurrency, fast: usize, slow: usize) -> usize {
        let mut counts = ReadCounts::default();
        (0..fast).for_each(|_| counts.record(SLOW_READ));
        (0..slow).for_each(|_| counts.record(Duration::from_millis(5)));
        concurrency.update(counts);
        concurrency.threads()
    }

    #[test]
    fn threads_follow_the_share_of_slow_reads() {
        let concurrency = ReadConcurrency::default();
        assert_eq!(round(&concurrency, 0, 100), THREADS_MAX);
        assert!(round(&concurrency, 1, 0) > 30, "one read says little");
        round(&concurrency, 1_000, 10);
        assert_eq!(round(&concurrency, 1_000, 10), 1, "preempted now and then");
        let mut threads = 1;
        for _ in 0..4 {
            threads = round(&concurrency, 0, 10 * threads);
        }
        assert!(threads > THREADS_MAX / 2, "{threads}");
    }
}
