//! Recognises a burst of slow jobs whose front a receiver has accepted, and whose rest it has rejected.
//!
//! The rejections open the breaker, and the first success closes it. Without a limit by then, the
//! waiting tasks would all spend an attempt on the full queue.

use std::time::Duration;

use super::{Concurrency, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// The queue is full after this many rejected first attempts in a row.
const REJECTIONS_MIN: u32 = 30;
/// Requests that start together arrive in any order, so the first few rejections may precede accepted ones.
const UNORDERED_REJECTIONS: u32 = 5;
/// Quicker jobs are left to a rate limit, which adjusts once a second.
const LATENCY_MIN: Duration = Duration::from_millis(500);

/// The rejections since the last success.
#[derive(Debug, Default)]
pub(super) struct BurstDetector {
    in_a_row: u32,
    /// How many deliveries the receiver had accepted before those.
    accepted: u32,
    has_accepted_more: bool,
    /// When the latest of them had started.
    last_start: Duration,
    /// How many deliveries were in flight when it ended, including itself.
    last_in_flight: u32,
}

impl BurstDetector {
    /// Records a result, and returns whether it is the first success of such a burst.
    pub fn record(&mut self, seen: &Observation, concurrency: Concurrency) -> bool {
        if seen.signal == Signal::Unavailable && !seen.standing.kind.is_retry() {
            self.on_rejection(seen, concurrency);
        }
        if seen.signal != Signal::Success {
            return false;
        }

        let rejections = std::mem::take(self);
        let was_full = rejections.in_a_row == REJECTIONS_MIN
            && !rejections.has_accepted_more
            && seen.started() <= rejections.last_start;

        // A receiver that is shutting down finishes its jobs too, but their number only falls.
        let has_surged =
            concurrency.at_end > concurrency.at_start && concurrency.could_fill_queue();

        // No place in a full queue becomes free before the first success.
        let have_errors_ended = concurrency.at_end > rejections.last_in_flight
            && !bugs::on(Bug::BriefErrorsTakenForBurst);

        was_full
            && !have_errors_ended
            && has_surged
            && seen.took >= LATENCY_MIN
            && seen.standing.is_task
            && !bugs::on(Bug::BurstFloodsFullQueue)
    }

    fn on_rejection(&mut self, seen: &Observation, concurrency: Concurrency) {
        let overtaken = concurrency.overtaken;

        // Broken backends accept a request now and then, which shows long before it succeeds.
        if self.in_a_row < UNORDERED_REJECTIONS {
            self.accepted = self.accepted.max(overtaken);
        } else if self.in_a_row < REJECTIONS_MIN && overtaken > self.accepted {
            self.has_accepted_more = true;
        }

        self.in_a_row = REJECTIONS_MIN.min(self.in_a_row + 1);
        self.last_start = seen.started();
        self.last_in_flight = concurrency.at_end;
    }
}

#[cfg(test)]
mod tests {
    use super::super::full_queue::tests::result;
    use super::*;

    /// Replays a rejection for each number of `accepted` deliveries, and then the first success.
    fn is_full(accepted: &[u32], took: u64, at_start: u32, at_end: u32) -> bool {
        let concurrency = |overtaken| Concurrency {
            at_start,
            at_end,
            overtaken,
        };

        let mut detector = BurstDetector::default();
        for overtaken in accepted {
            detector.record(&result(Signal::Unavailable, 1, 10), concurrency(*overtaken));
        }
        detector.record(&result(Signal::Success, took, took), concurrency(0))
    }

    #[test]
    fn burst_needs_thirty_rejections_slow_jobs_and_a_surge() {
        assert!(is_full(&[3; 30], 500, 2, 3));

        assert!(!is_full(&[3; 29], 500, 2, 3));
        assert!(!is_full(&[3; 30], 499, 2, 3));
        assert!(!is_full(&[2; 30], 500, 1, 2));
        assert!(!is_full(&[3; 30], 500, 3, 3));
    }

    #[test]
    fn requests_accepted_before_the_first_success_rule_out_a_full_queue() {
        let is_full_with = |at_end| {
            let concurrency = |at_end| Concurrency {
                at_start: 1,
                at_end,
                overtaken: 3,
            };

            let mut detector = BurstDetector::default();
            for _ in 0..30 {
                detector.record(&result(Signal::Unavailable, 1, 10), concurrency(4));
            }
            detector.record(&result(Signal::Success, 500, 500), concurrency(at_end))
        };

        assert!(is_full_with(4));
        assert!(!is_full_with(5));
    }

    #[test]
    fn accepted_request_interrupts_the_rejections() {
        assert!(!is_full(&[[3; 29], [4; 29]].concat(), 500, 2, 4));
        assert!(is_full(&[[3; 30], [4; 30]].concat(), 500, 2, 4));
    }
}
