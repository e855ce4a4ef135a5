//! Recognises that the ordered keys of an endpoint are sending too fast.
//!
//! An ordered key stops at each rejection until its task is retried, so it never gets enough of them to start a
//! throttle. The keys that happen to be running then take all of a limit that they share, and the others back off
//! for longer and longer. Once rejections are frequent, each rejected key therefore gets a rate of its own.

use std::time::Duration;

use super::target_feedback::Signal;
use crate::bugs::{self, Bug};

/// A key is taken to have a backlog if a task starts this late. One default back-off does not explain that.
const BACKLOG_LATENESS: Duration = Duration::from_secs(2);
/// One rejection offsets this many successes. Rarer ones cost a key less than a rate would.
const REJECTION_WEIGHT: u32 = 12;
/// Rejections are frequent once this many have not been offset. Up to twice as many are remembered.
const FREQUENT_REJECTIONS: u32 = 6;

/// Returns whether more tasks seem to wait behind one that has started this late. A node sees only a key's first.
pub(super) fn suggests_backlog(lateness: Duration) -> bool {
    lateness >= BACKLOG_LATENESS && !bugs::on(Bug::OrderedKeysRunUnthrottled)
}

/// How often the ordered keys with backlogs are rejected.
#[derive(Debug, Default)]
pub(super) struct OrderedRejections {
    /// The number of successes that it would take to offset them.
    excess: u32,
}

impl OrderedRejections {
    pub fn record(&mut self, signal: Signal) {
        if signal == Signal::Success {
            self.excess = self.excess.saturating_sub(1);
        } else if signal == Signal::RateLimited {
            let most = 2 * FREQUENT_REJECTIONS * REJECTION_WEIGHT;
            self.excess = most.min(self.excess + REJECTION_WEIGHT);
        }
    }

    pub fn are_frequent(&self) -> bool {
        self.excess >= FREQUENT_REJECTIONS * REJECTION_WEIGHT
            || bugs::on(Bug::StrayRejectionThrottlesOrderedKey)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_that_is_two_seconds_late_suggests_a_backlog() {
        assert!(!suggests_backlog(Duration::from_millis(1_999)));
        assert!(suggests_backlog(Duration::from_secs(2)));
    }

    #[test]
    fn six_rejections_are_frequent_and_twelve_successes_offset_each_of_the_last_twelve() {
        let are_frequent = |rejections, successes| {
            let mut record = OrderedRejections::default();
            (0..rejections).for_each(|_| record.record(Signal::RateLimited));
            (0..successes).for_each(|_| record.record(Signal::Success));
            record.are_frequent()
        };

        assert!(!are_frequent(5, 0));
        assert!(are_frequent(6, 0));

        assert!(are_frequent(7, 12));
        assert!(!are_frequent(7, 13));

        assert!(are_frequent(100, 72));
        assert!(!are_frequent(100, 73));
    }
}
