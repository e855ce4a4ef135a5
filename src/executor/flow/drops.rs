//! Tells a receiver that sheds its queue by closing connections from one that has been restarted.
//!
//! The first drops requests at different times, each after about the same wait: that is its timeout.
//! A restart breaks all connections at once, however long each has lasted.

use std::time::Duration;

use super::target_feedback::SLOW;
use crate::bugs::{self, Bug};

/// Two restarts may well find a batch of jobs at the same age.
const OCCASIONS_MIN: u32 = 3;
/// Waits are alike if they differ by at most the first one divided by this.
const TOLERANCE_DIVISOR: u32 = 3;

/// The latest series of connections that have broken after similar waits.
#[derive(Debug, Default)]
pub(super) struct Drops {
    wait: Duration,
    /// Connections that break within [`SLOW`] of the first count as one occasion.
    occasions: u32,
    last_occasion: Duration,
}

impl Drops {
    /// Records a connection that has broken after `wait`, and returns whether that is a timeout.
    pub fn record(&mut self, wait: Duration, now: Duration) -> bool {
        if wait.abs_diff(self.wait) > self.wait / TOLERANCE_DIVISOR {
            *self = Drops {
                wait,
                occasions: 1,
                last_occasion: now,
            };
        } else if now >= self.last_occasion + SLOW {
            self.occasions = self.occasions.saturating_add(1);
            self.last_occasion = now;
        }

        let is_regular = self.occasions >= OCCASIONS_MIN && !bugs::on(Bug::DroppedQueueIgnored);
        is_regular || bugs::on(Bug::KilledJobsTakenForTimeouts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn third_occasion_with_a_similar_wait_is_a_timeout() {
        let mut drops = Drops::default();
        let mut record =
            |wait, now| drops.record(Duration::from_secs(wait), Duration::from_secs(now));

        assert!((0..40).all(|_| !record(6, 10)));
        assert!(!record(8, 11));
        assert!(record(4, 12));
        assert!(record(6, 12));

        assert!(!record(9, 13));
        assert!(!record(9, 14));
    }
}
