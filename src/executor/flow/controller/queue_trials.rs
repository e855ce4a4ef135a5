//! Decides when to try a lower concurrency, although the latency shows no queue.
//!
//! A queue that has been full from the start has made every success slow, so it looks like broken
//! backends. Only sending less tells them apart. That delays healthy tasks for a few round trips, which
//! is justified once most of them fail, and others are about to die.

use std::ops::Range;
use std::time::Duration;

use super::Observation;
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// With these weights, rejections build up an excess if they are over 60 % of the first attempts.
const REJECTION_WEIGHT: u32 = 2;
const SUCCESS_WEIGHT: u32 = 3;
/// The excess that a minority hardly ever reaches by chance.
const REJECTIONS_EXCESS: u32 = 12 * REJECTION_WEIGHT;
/// They must have been the majority for this long, or for this many round trips if that is longer.
const MAJORITY_TIME_MIN: Duration = Duration::from_secs(3);
const MAJORITY_ROUNDS: u32 = 2;
/// After a trial has failed, the next waits for this long, or for this many round trips if that is longer.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_ROUNDS: u32 = 4;
/// Each further failure doubles that pause, at most this many times.
const DOUBLINGS_MAX: u32 = 6;
/// Failed trials are forgotten if no other starts for this long after the pause.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct QueueTrials {
    majority: Option<Majority>,
    failures: u32,
    paused_until: Duration,
}

/// A period in which most first attempts have been rejected.
#[derive(Debug, Default)]
struct Majority {
    since: Duration,
    excess: u32,
    /// Whether a task has reached its last retry.
    are_tasks_at_risk: bool,
    /// If no retry succeeds, the rejections are the fault of their tasks.
    has_retry_succeeded: bool,
}

impl QueueTrials {
    pub fn record(&mut self, seen: &Observation) {
        let kind = seen.standing.kind;
        if !kind.is_retry() && seen.signal == Signal::Unavailable && seen.standing.is_task {
            let majority = self.majority.get_or_insert(Majority {
                since: seen.now,
                ..Majority::default()
            });
            majority.excess = (majority.excess + REJECTION_WEIGHT).min(2 * REJECTIONS_EXCESS);
        }

        let Some(majority) = &mut self.majority else {
            return;
        };
        majority.are_tasks_at_risk |= kind == AttemptKind::LastRetry;

        if seen.signal == Signal::Success && kind.is_retry() {
            majority.has_retry_succeeded = true;
        } else if seen.signal == Signal::Success && !bugs::on(Bug::MinorityStartsTrial) {
            majority.excess = majority.excess.saturating_sub(SUCCESS_WEIGHT);
            self.majority.take_if(|majority| majority.excess == 0);
        }
    }

    /// Forgets the rejections so far, because a limit has taken over or an outage explains them.
    pub fn forget_rejections(&mut self) {
        self.majority = None;
    }

    pub fn is_due(&self, round_trip: Duration, now: Duration) -> bool {
        let Some(majority) = &self.majority else {
            return false;
        };

        let has_lasted = majority.excess >= REJECTIONS_EXCESS
            && now >= majority.since + MAJORITY_TIME_MIN.max(MAJORITY_ROUNDS * round_trip);
        let is_justified = majority.are_tasks_at_risk || bugs::on(Bug::HarmlessErrorsStartTrial);
        let may_be_load = majority.has_retry_succeeded || bugs::on(Bug::BadTasksStartTrial);

        has_lasted
            && is_justified
            && may_be_load
            && !self.is_paused(now)
            && !bugs::on(Bug::QueueFullFromStartIgnored)
    }

    pub fn is_paused(&self, now: Duration) -> bool {
        now < self.paused_until
    }

    /// Takes note that a lower concurrency, in force during `trial`, has not ended the rejections.
    pub fn on_failure(&mut self, round_trip: Duration, trial: Range<Duration>) {
        if trial.start >= self.paused_until + MEMORY {
            self.failures = 0;
        }

        let pause = PAUSE_MIN.max(PAUSE_ROUNDS * round_trip) * 2u32.pow(self.failures);
        if !bugs::on(Bug::FailedTrialRepeated) {
            self.paused_until = trial.end + pause;
        }
        self.failures = DOUBLINGS_MAX.min(self.failures + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;

    /// Returns the state after `rejections` at time zero, and a successful last retry.
    fn after_rejections(rejections: u32) -> QueueTrials {
        let mut trials = QueueTrials::default();
        for _ in 0..rejections {
            trials.record(&result(Signal::Unavailable, 0, 0));
        }

        trials.record(&Observation {
            standing: Standing::of_task(AttemptKind::LastRetry),
            ..result(Signal::Success, 0, 0)
        });
        trials
    }

    /// Returns the first second, from `start` on, at which a trial is due.
    fn due_at(trials: &QueueTrials, round_trip_seconds: u64, start: u64) -> Option<u64> {
        let round_trip = Duration::from_secs(round_trip_seconds);
        (start..start + 1_000).find(|now| trials.is_due(round_trip, Duration::from_secs(*now)))
    }

    #[test]
    fn twelve_rejections_must_stand_for_two_round_trips_or_three_seconds() {
        assert_eq!(due_at(&after_rejections(11), 1, 0), None);
        assert_eq!(due_at(&after_rejections(12), 1, 0), Some(3));
        assert_eq!(due_at(&after_rejections(12), 5, 0), Some(10));
    }

    #[test]
    fn pause_doubles_with_each_failure_until_they_are_forgotten() {
        let mut trials = after_rejections(12);
        let mut now = 0;
        let mut pause_after_failure = |delay: u64, round_trip: u64| {
            let started = Duration::from_secs(now + delay);
            let failed_at = now + delay + 700;
            trials.on_failure(
                Duration::from_secs(round_trip),
                started..Duration::from_secs(failed_at),
            );
            now = due_at(&trials, round_trip, failed_at).unwrap();
            now - failed_at
        };

        let pauses = Vec::from_iter((0..8).map(|_| pause_after_failure(0, 1)));
        assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 640, 640]);

        assert_eq!(pause_after_failure(599, 1), 640);
        assert_eq!(pause_after_failure(600, 5), 20);
    }
}
