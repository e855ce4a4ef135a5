//! Judges whether a throttled path is crowding out the other paths of its origin.

use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// A success is remembered for at least this long, because each node sees only a part of the deliveries.
const MEMORY_MIN: Duration = Duration::from_secs(30);
/// This many rejections in a row are more than the retries of one bad task.
const STARVED_REJECTIONS: u32 = 4;

/// How the deliveries to an origin have fared that no throttle has held.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) struct Neighbours {
    pub rejected_at: Duration,
    rejections_in_a_row: u32,
    succeeded_at: Option<Duration>,
    retry_succeeded_at: Option<Duration>,
}

impl Neighbours {
    #[inline]
    pub fn record(&mut self, signal: Signal, kind: AttemptKind, now: Duration) {
        match signal {
            Signal::Success => self.on_success(kind.is_retry(), now),
            Signal::Unavailable => self.on_rejection(now),
            _ => {}
        }
    }

    pub(super) fn on_rejection(&mut self, now: Duration) {
        self.rejected_at = now;
        self.rejections_in_a_row = self.rejections_in_a_row.saturating_add(1);
    }

    pub(super) fn on_success(&mut self, is_retry: bool, now: Duration) {
        self.rejections_in_a_row = 0;
        self.succeeded_at = Some(now);
        if is_retry {
            self.retry_succeeded_at = Some(now);
        }
    }

    /// Returns whether a lack of room is the likely cause of their rejections, and not their tasks or paths.
    pub(super) fn are_crowded_out(self, memory: Duration, now: Duration) -> bool {
        let is_recent = |at: Duration| now < at + memory.max(MEMORY_MIN);

        // The retries of a bad task never succeed. Neither does anything else while the queue stays full.
        let do_retries_succeed = self.retry_succeeded_at.is_some_and(is_recent);
        let are_starved = self.rejections_in_a_row >= STARVED_REJECTIONS
            && self.succeeded_at.is_some_and(is_recent)
            && !bugs::on(Bug::StarvedNeighboursIgnored);

        (do_retries_succeed || are_starved) && !bugs::on(Bug::QueueBoundOutgrowsNeighbours)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successful_retry_or_four_rejections_in_a_row_count_for_30_seconds_after_a_success() {
        let are_crowded_out = |is_retry, rejections, seconds| {
            let now = Duration::from_secs(seconds);
            let mut neighbours = Neighbours::default();

            neighbours.on_success(is_retry, Duration::ZERO);
            (0..rejections).for_each(|_| neighbours.on_rejection(now));
            neighbours.are_crowded_out(Duration::ZERO, now)
        };

        assert!(are_crowded_out(true, 1, 29));
        assert!(are_crowded_out(false, 4, 29));

        assert!(!are_crowded_out(false, 3, 29));
        assert!(!are_crowded_out(true, 4, 30));
    }
}
