//! Recognises that horolog's own requests may be crowding a receiver.
//!
//! A node learns a receiver's capacity only by exceeding it. The rejections that this causes are no fault
//! of their tasks, so they must not use up the few attempts that some tasks have.

use super::full_queue::{MANY_REJECTIONS, RejectionExcess};
use super::{Observation, Ticket};
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// A backlog is building up when the first attempts that are rejected in a row outnumber the deliveries
/// in flight by this many.
const BACKLOG_REJECTIONS: u32 = 10;

/// Counts only rejected first attempts, because a retry may keep failing through the fault of its task.
#[derive(Debug, Default)]
pub(super) struct Crowding {
    in_a_row: u32,
    has_backlog: bool,
    excess: RejectionExcess,
    /// Whether that excess has been large, and successes have not yet made up for it.
    are_many_rejected: bool,
    /// Whether the latest sign of overload was a rejection, and not a 429 or a timeout.
    is_rejecting: bool,
}

impl Crowding {
    /// Records a result, and returns whether it is a success that suggests a receiver at its capacity.
    pub fn record(&mut self, seen: &Observation, ticket: Ticket, in_flight: u32) -> bool {
        if !seen.standing.kind.is_retry() {
            self.are_many_rejected |= self.excess.reaches(MANY_REJECTIONS, seen);
            self.are_many_rejected &= !self.excess.is_made_up();
        }

        match seen.signal {
            Signal::Success => return self.on_success(seen, ticket),
            Signal::Unavailable | Signal::Unreachable => self.on_rejection(seen, in_flight),
            Signal::RateLimited | Signal::TimedOut => self.is_rejecting = false,
            Signal::Unsent | Signal::Inconclusive | Signal::Error => {}
        }
        false
    }

    fn on_rejection(&mut self, seen: &Observation, in_flight: u32) {
        self.is_rejecting = true;
        if !seen.standing.is_task || seen.standing.kind.is_retry() {
            return;
        }

        // Rejections return first, so even a small share of a burst makes a run of them.
        let presumed_successes = if bugs::on(Bug::BadTasksTakenForBacklog) {
            0
        } else {
            in_flight
        };
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.has_backlog |= self.in_a_row >= BACKLOG_REJECTIONS + presumed_successes;
    }

    fn on_success(&mut self, seen: &Observation, ticket: Ticket) -> bool {
        // The whole backlog is about to start, and nothing is known about the capacity yet.
        self.in_a_row = 0;
        if std::mem::take(&mut self.has_backlog) && !bugs::on(Bug::BacklogCostsAttempts) {
            return true;
        }

        // If a retry succeeds, the rejections are not the fault of their tasks.
        let is_retry = seen.standing.kind.is_retry() || bugs::on(Bug::BadTasksExcused);
        let are_many_rejected = self.are_many_rejected && !bugs::on(Bug::MildOverloadCostsAttempts);
        let is_throttled = ticket.is_throttled && !bugs::on(Bug::ThrottleCostsAttempts);

        is_retry && self.is_rejecting && (are_many_rejected || is_throttled)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;
    use crate::executor::flow::key::AttemptKind::{self, First, Retry};

    /// Returns whether a success of this kind shows crowding after the failures of first attempts.
    fn is_crowded(failures: u32, signal: Signal, in_flight: u32, kind: AttemptKind) -> bool {
        let mut crowding = Crowding::default();
        for _ in 0..failures {
            crowding.record(&result(signal, 1, 1), Ticket::default(), in_flight);
        }

        let success = Observation {
            standing: Standing::of_task(kind),
            ..result(Signal::Success, 1, 2)
        };
        crowding.record(&success, Ticket::default(), in_flight)
    }

    #[test]
    fn backlog_is_ten_more_rejections_in_a_row_than_deliveries_in_flight() {
        assert!(is_crowded(15, Signal::Unavailable, 5, First));
        assert!(is_crowded(10, Signal::Unreachable, 0, First));

        assert!(!is_crowded(14, Signal::Unavailable, 5, First));
        assert!(!is_crowded(100, Signal::Error, 0, First));
    }

    #[test]
    fn successful_retry_shows_crowding_after_six_rejections() {
        assert!(is_crowded(6, Signal::Unavailable, 0, Retry));

        assert!(!is_crowded(5, Signal::Unavailable, 0, Retry));
        assert!(!is_crowded(6, Signal::Unavailable, 0, First));
        assert!(!is_crowded(100, Signal::RateLimited, 0, Retry));
    }
}
