//! Recognises that horolog's own requests may be crowding a receiver.
//!
//! A node learns a receiver's capacity only by exceeding it. The rejections that this causes are no fault
//! of their tasks, so they must not use up the few attempts that some tasks have.

use std::time::Duration;

use super::full_queue::{MANY_REJECTIONS, RejectionExcess};
use super::{Observation, Ticket};
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// A backlog is building up when the first attempts that are rejected in a row outnumber the deliveries
/// in flight by this many.
const BACKLOG_REJECTIONS: u32 = 10;
/// A shorter run of this length may come from a burst that has filled a queue, or from its bad tasks.
const BURST_REJECTIONS: u32 = 5;
/// If nothing has succeeded for a while, chance makes few runs, so a shorter one will do.
const QUIET_TIME: Duration = Duration::from_secs(1);
const QUIET_BURST_REJECTIONS: u32 = 2;
/// A successful retry is an exception if more than this many have been rejected since the previous one.
const RETRIES_PER_SUCCESS_MAX: u32 = 15;

#[derive(Debug, Default)]
pub(super) struct Crowding {
    /// The rejected first attempts since the last success. A retry may fail through its task's own fault.
    in_a_row: u32,
    has_result: bool,
    last_success: Option<Duration>,
    /// Since when a backlog has been building up, unless something has succeeded since.
    pub backlog_since: Option<Duration>,
    /// When the rejections of a burst ended, unless a later first attempt has succeeded.
    burst_end: Option<Duration>,
    /// The rejected retries since one has succeeded.
    rejected_retries: u32,
    excess: RejectionExcess,
    /// Whether that excess has been large, and successes have not yet made up for it.
    are_many_rejected: bool,
    /// Whether the latest sign of overload was a rejection, and not a 429 or a timeout.
    is_rejecting: bool,
}

impl Crowding {
    /// A retry that starts before the first result here was left behind by another node.
    #[inline]
    pub fn on_start(&mut self, kind: AttemptKind, now: Duration) {
        if !self.has_result && kind.is_retry() {
            self.on_inherited_retry(now);
        }
    }

    /// The first success releases all retries like this one, even while it is still waiting or running.
    pub fn on_inherited_retry(&mut self, now: Duration) {
        if !bugs::on(Bug::TakeoverCostsAttempts) {
            self.backlog_since.get_or_insert(now);
        }
    }

    /// Records a result, and returns whether it is a success that suggests a receiver at its capacity.
    pub fn record(&mut self, seen: &Observation, ticket: Ticket, in_flight: u32) -> bool {
        self.has_result = true;
        self.are_many_rejected |= self.excess.reaches(MANY_REJECTIONS, seen);
        self.are_many_rejected &= !self.excess.is_made_up();

        match seen.signal {
            Signal::Success => return self.on_success(seen, ticket),
            Signal::Unavailable | Signal::Unreachable => self.on_rejection(seen, in_flight),
            Signal::RateLimited | Signal::TimedOut => self.is_rejecting = false,
            Signal::Unsent | Signal::Inconclusive | Signal::Error => {}
        }
        false
    }

    /// Returns whether the receiver has served nothing new since it rejected part of a burst. Until the
    /// rest has been served, a rejected retry cannot tell a full queue from a bad task.
    pub fn is_burst_unexplained(&self) -> bool {
        self.burst_end.is_some() && !bugs::on(Bug::SmallBurstCostsAttempts)
    }

    fn on_rejection(&mut self, seen: &Observation, in_flight: u32) {
        self.is_rejecting = true;
        if seen.standing.kind.is_retry() {
            self.rejected_retries = self.rejected_retries.saturating_add(1);
            return;
        }
        if !seen.standing.is_failure_news() {
            return;
        }

        // Rejections return first, so even a small share of a burst makes a run of them.
        let presumed_successes = if bugs::on(Bug::BadTasksTakenForBacklog) {
            0
        } else {
            in_flight
        };
        self.in_a_row = self.in_a_row.saturating_add(1);
        if self.in_a_row >= BACKLOG_REJECTIONS + presumed_successes {
            self.backlog_since.get_or_insert(seen.now);
        }

        let is_quiet = self
            .last_success
            .is_none_or(|at| seen.now >= at + QUIET_TIME);
        let burst_min = if is_quiet {
            QUIET_BURST_REJECTIONS
        } else {
            BURST_REJECTIONS
        };
        if self.in_a_row >= burst_min {
            self.burst_end = Some(seen.now);
        }
    }

    fn on_success(&mut self, seen: &Observation, ticket: Ticket) -> bool {
        let is_retry = seen.standing.kind.is_retry();
        self.last_success = Some(seen.now);
        self.in_a_row = 0;
        self.burst_end
            .take_if(|end| !is_retry && seen.started() > *end);

        // If retries succeed, the rejections are not the fault of their tasks.
        let mut do_retries_succeed = bugs::on(Bug::BadTasksExcused);
        if is_retry {
            let rejected = std::mem::take(&mut self.rejected_retries);
            do_retries_succeed =
                rejected <= RETRIES_PER_SUCCESS_MAX || bugs::on(Bug::StraySuccessExcusesBadTasks);
        }

        // The whole backlog is about to start, and nothing is known about the capacity yet.
        if self.backlog_since.take().is_some() && !bugs::on(Bug::BacklogCostsAttempts) {
            return true;
        }

        let are_many_rejected = self.are_many_rejected && !bugs::on(Bug::MildOverloadCostsAttempts);
        let is_throttled = ticket.is_throttled && !bugs::on(Bug::ThrottleCostsAttempts);

        self.is_rejecting && (is_throttled || (do_retries_succeed && are_many_rejected))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;
    use AttemptKind::{First, Retry};

    fn after_a_success() -> Crowding {
        Crowding {
            has_result: true,
            last_success: Some(Duration::ZERO),
            ..Crowding::default()
        }
    }

    /// Returns whether a success of this kind shows crowding after the failures of first attempts.
    fn is_crowded(failures: u32, signal: Signal, in_flight: u32, kind: AttemptKind) -> bool {
        let mut crowding = after_a_success();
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

    #[test]
    fn successful_retry_is_an_exception_after_sixteen_rejected_ones() {
        let is_crowded_after = |rejected_retries| {
            let retry = |signal| Observation {
                standing: Standing::of_task(Retry),
                ..result(signal, 1, 2)
            };

            let mut crowding = Crowding {
                are_many_rejected: true,
                ..after_a_success()
            };
            for _ in 0..rejected_retries {
                crowding.record(&retry(Signal::Unavailable), Ticket::default(), 0);
            }
            crowding.record(&retry(Signal::Success), Ticket::default(), 0)
        };

        assert!(is_crowded_after(15));
        assert!(!is_crowded_after(16));
    }

    #[test]
    fn burst_is_unexplained_until_a_later_task_succeeds() {
        let is_unexplained = |rejections, now, success_start: u64| {
            let mut crowding = Crowding::default();
            let mut record = |signal, took, now| {
                crowding.record(&result(signal, took, now), Ticket::default(), 20)
            };

            record(Signal::Success, 0, 0);
            for _ in 0..rejections {
                record(Signal::Unavailable, 1, now);
            }
            record(Signal::Success, 500, success_start + 500);
            crowding.is_burst_unexplained()
        };

        assert!(is_unexplained(5, 999, 999));
        assert!(is_unexplained(2, 1_000, 1_000));

        assert!(!is_unexplained(4, 999, 999));
        assert!(!is_unexplained(1, 1_000, 1_000));
        assert!(!is_unexplained(5, 999, 1_000));
    }
}
