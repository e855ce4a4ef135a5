//! Decides when to try a lower load, although the errors may just as well come from broken backends.
//!
//! The tasks of a backlog are late anyway, so it can afford the trial of a much lower rate (`rate_trial.rs`).
//! Other tasks get the gentler trial of a lower concurrency (`queue_bound/`), and only once most of them
//! fail and some are about to die.

use std::time::Duration;

use super::Observation;
use super::rate_trial::Symptoms;
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// The share of first attempts that must be rejected, with a backlog and without one.
const SHARE_WITH_BACKLOG: f64 = 0.3;
const SHARE_WITHOUT_BACKLOG: f64 = 0.6;
/// A backlog that gets more rejections than this is a flood, which needs no trial (`flood.rs`, `evidence.rs`).
const FLOOD_SHARE: f64 = 0.85;
/// The trial of a lower rate than this would take too long.
const ACCEPTED_PER_SECOND_MIN: f64 = 4.0;
/// A backlog is late anyway only if it holds the accepted requests of this many seconds.
const BACKLOG_SECONDS_MIN: f64 = 2.0;
/// The rejections must exceed that share by this many, which chance seldom does.
const REJECTIONS_EXCESS: f64 = 5.0;
/// A sample needs this many successes to show the accepted rate.
const SUCCESSES_MIN: u32 = 12;
/// It lasts this long, or one round trip if that is longer. Without a backlog, it lasts for this multiple.
const SAMPLE_TIME_MIN: Duration = Duration::from_secs(1);
const SAMPLE_FACTOR_WITHOUT_BACKLOG: u32 = 3;
/// A receiver has been down if nothing has succeeded for this many round trips, and at least this long.
const SILENCE_ROUNDS: u32 = 2;
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// After a trial, the next waits for a multiple of this period on the wall clock, so that all nodes make it
/// together. Each further trial doubles the period, at most this many times.
const PERIOD_MS: u64 = 16_000;
const DOUBLINGS_MAX: u32 = 5;
/// The pause is at least this long, so that the trial and another sample fit into it.
const PAUSE_MIN_MS: u64 = 8_000;
/// A trial that starts this soon after a pause coincides with those of the other nodes.
const IN_STEP_FOR: Duration = Duration::from_millis(500);
/// Earlier trials are forgotten if no other starts for this long after the pause.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug)]
pub(super) enum Trial {
    OfRate(Symptoms),
    OfConcurrency,
}

#[derive(Debug, Default)]
pub(super) struct TrialSchedule {
    sample: Option<Sample>,
    /// The trial that the previous sample justifies.
    due: Option<Trial>,
    trials_made: u32,
    paused_until: Duration,
}

/// The results since a rejection that has followed a success.
#[derive(Debug, Default)]
struct Sample {
    since: Duration,
    last_success: Duration,
    fastest_success: Duration,
    slowest_rejection: Duration,
    /// Of any kind of attempt.
    successes: u32,
    accepted_first_attempts: u32,
    rejected_first_attempts: u32,
    /// Whether a first attempt was rejected while no other was waiting.
    lacks_backlog: bool,
    /// Whether a task has reached its last retry.
    are_tasks_at_risk: bool,
}

impl Sample {
    fn after(success: &Observation) -> Sample {
        Sample {
            since: success.now,
            last_success: success.now,
            fastest_success: success.took,
            ..Sample::default()
        }
    }

    fn record(&mut self, seen: &Observation) {
        let kind = seen.standing.kind;
        self.are_tasks_at_risk |= kind == AttemptKind::LastRetry;

        if seen.signal == Signal::Success {
            self.last_success = seen.now;
            self.fastest_success = self.fastest_success.min(seen.took);
            self.successes += 1;
            self.accepted_first_attempts += u32::from(!kind.is_retry());
        } else if seen.signal == Signal::Unavailable && !kind.is_retry() {
            // The time before the first rejection may have been idle, which would falsify the rate.
            if self.rejected_first_attempts == 0 {
                self.since = seen.now;
                self.successes = 0;
                self.accepted_first_attempts = 0;
            }

            self.rejected_first_attempts = self.rejected_first_attempts.saturating_add(1);
            self.slowest_rejection = self.slowest_rejection.max(seen.took);
            self.lacks_backlog |= !seen.has_backlog() || bugs::on(Bug::BacklogAwaitsDeaths);
        }
    }

    /// A full receiver keeps producing successes, so rejections without any are those of an outage.
    fn has_been_silent(&self, seen: &Observation) -> bool {
        let silence = SILENCE_MIN.max(SILENCE_ROUNDS * seen.took.max(self.fastest_success));
        seen.now > self.last_success + silence && !bugs::on(Bug::OutageStartsTrial)
    }

    fn is_long_enough(&self) -> bool {
        let mut time = SAMPLE_TIME_MIN.max(self.fastest_success);
        if self.lacks_backlog {
            time *= SAMPLE_FACTOR_WITHOUT_BACKLOG;
        }
        self.successes >= SUCCESSES_MIN && self.last_success >= self.since + time
    }

    fn first_attempts(&self) -> f64 {
        f64::from(self.accepted_first_attempts) + f64::from(self.rejected_first_attempts)
    }

    /// Returns by how many the rejections exceed the share that justifies a trial.
    fn excess(&self) -> f64 {
        let share = if self.lacks_backlog && !bugs::on(Bug::MinorityStartsTrial) {
            SHARE_WITHOUT_BACKLOG
        } else {
            SHARE_WITH_BACKLOG
        };
        f64::from(self.rejected_first_attempts) - share * self.first_attempts()
    }

    /// Returns whether a trial may save tasks. If no retry succeeds, the rejections are the tasks' own fault.
    fn may_save_tasks(&self) -> bool {
        let has_retry_succeeded = self.successes > self.accepted_first_attempts;

        (self.are_tasks_at_risk || bugs::on(Bug::HarmlessErrorsStartTrial))
            && (has_retry_succeeded || bugs::on(Bug::BadTasksStartTrial))
            && !bugs::on(Bug::QueueFullFromStartIgnored)
    }

    fn trial(&self, may_be_queue: bool) -> Option<Trial> {
        if self.excess() <= 0.0 {
            return None;
        }
        if self.lacks_backlog {
            return (may_be_queue && self.may_save_tasks()).then_some(Trial::OfConcurrency);
        }

        let elapsed = self.last_success - self.since;
        let symptoms = Symptoms {
            accepted_per_second: f64::from(self.successes) / elapsed.as_secs_f64(),
            rejected_share: f64::from(self.rejected_first_attempts) / self.first_attempts(),
            round_trip: self.fastest_success,
            slowest_rejection: self.slowest_rejection,
        };
        let is_quick = symptoms.accepted_per_second >= ACCEPTED_PER_SECOND_MIN;
        (is_quick && symptoms.rejected_share <= FLOOD_SHARE).then_some(Trial::OfRate(symptoms))
    }
}

impl TrialSchedule {
    /// Records a result, and returns a trial that is due. `may_be_queue` is false if a lower concurrency
    /// is known not to help.
    pub fn record(&mut self, seen: &Observation, may_be_queue: bool) -> Option<Trial> {
        if self
            .sample
            .as_ref()
            .is_some_and(|sample| sample.has_been_silent(seen))
        {
            self.forget_results();
        }

        if seen.signal != Signal::Success {
            self.sample.as_mut()?.record(seen);
            return self.start_trial(seen);
        }

        let Some(sample) = &mut self.sample else {
            self.sample = Some(Sample::after(seen));
            return None;
        };
        sample.record(seen);

        // A sample whose excess is small goes on until that has grown or vanished.
        let is_inconclusive = sample.excess() > 0.0 && sample.excess() < REJECTIONS_EXCESS;
        if sample.is_long_enough() && !is_inconclusive {
            self.due = sample.trial(may_be_queue);
            *sample = Sample::after(seen);
        }
        None
    }

    fn start_trial(&mut self, seen: &Observation) -> Option<Trial> {
        let is_rejection = seen.signal == Signal::Unavailable && !seen.standing.kind.is_retry();
        if !is_rejection || seen.now < self.paused_until {
            return None;
        }

        let trial = self.due.take()?;
        if let Trial::OfRate(symptoms) = trial
            && (seen.waiting as f64) < BACKLOG_SECONDS_MIN * symptoms.accepted_per_second
            && !bugs::on(Bug::ShortBacklogGetsTrial)
        {
            return None;
        }

        self.pause(seen);
        Some(trial)
    }

    /// Returns whether a pause has just ended, as it then has on the other nodes.
    pub fn is_in_step(&self, now: Duration) -> bool {
        self.trials_made > 0 && now < self.paused_until + IN_STEP_FOR
    }

    /// Forgets the results so far, because a limit has taken over or they are out of date.
    pub fn forget_results(&mut self) {
        self.sample = None;
        self.due = None;
    }

    /// Sets the time of the next trial, in case the one that starts now should not help.
    fn pause(&mut self, seen: &Observation) {
        if seen.now >= self.paused_until + MEMORY {
            self.trials_made = 0;
        }
        if bugs::on(Bug::FailedTrialRepeated) {
            return;
        }

        let period = PERIOD_MS << self.trials_made.min(DOUBLINGS_MAX);
        let next = (seen.wall.0 + PAUSE_MIN_MS).next_multiple_of(period);
        self.paused_until = seen.now + Duration::from_millis(next - seen.wall.0);
        self.trials_made = self.trials_made.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;

    /// Steady traffic whose results repeat every 100 ms.
    #[derive(Clone, Copy)]
    struct Traffic {
        successes: u32,
        rejections: u32,
        waiting: usize,
        /// The kind of one more attempt, which succeeds.
        retry: AttemptKind,
    }

    const BACKLOG: Traffic = Traffic {
        successes: 1,
        rejections: 1,
        waiting: 100_000,
        retry: AttemptKind::Retry,
    };
    const DYING: Traffic = Traffic {
        successes: 1,
        rejections: 3,
        waiting: 0,
        retry: AttemptKind::LastRetry,
    };

    impl Traffic {
        /// Returns the seconds at which trials start.
        fn trials(self, schedule: &mut TrialSchedule, seconds: std::ops::Range<u64>) -> Vec<u64> {
            let mut starts = Vec::new();
            for now in (1_000 * seconds.start..1_000 * seconds.end).step_by(100) {
                let success = result(Signal::Success, 100, now);
                let rejection = Observation {
                    waiting: self.waiting,
                    ..result(Signal::Unavailable, 1, now)
                };
                let retry = Observation {
                    standing: Standing::of_task(self.retry),
                    ..success
                };

                let results = std::iter::repeat_n(rejection, self.rejections as usize)
                    .chain(std::iter::repeat_n(success, self.successes as usize))
                    .chain([retry]);
                for seen in results {
                    starts.extend(schedule.record(&seen, true).map(|_| now / 1_000));
                }
            }
            starts
        }

        fn first_trial(self) -> Option<u64> {
            let starts = self.trials(&mut TrialSchedule::default(), 0..60);
            starts.first().copied()
        }
    }

    #[test]
    fn backlog_gets_a_trial_after_a_second_if_over_30_percent_are_rejected() {
        let first_trial = |rejections| {
            let traffic = Traffic {
                successes: 20 - rejections,
                rejections,
                ..BACKLOG
            };
            traffic.first_trial()
        };

        assert_eq!(first_trial(7), Some(1));
        assert_eq!(first_trial(5), None);
    }

    #[test]
    fn other_tasks_get_one_after_three_seconds_if_over_60_percent_are_rejected_and_some_may_die() {
        let first_trial = |rejections, retry| {
            let traffic = Traffic {
                successes: 20 - rejections,
                rejections,
                retry,
                ..DYING
            };
            traffic.first_trial()
        };

        assert_eq!(first_trial(13, AttemptKind::LastRetry), Some(3));
        assert_eq!(first_trial(11, AttemptKind::LastRetry), None);
        assert_eq!(first_trial(13, AttemptKind::Retry), None);
    }

    #[test]
    fn backlog_must_hold_two_seconds_of_accepted_requests() {
        let first_trial = |waiting| Traffic { waiting, ..BACKLOG }.first_trial();

        assert!(first_trial(42).is_some());
        assert_eq!(first_trial(39), None);
    }

    #[test]
    fn trials_follow_the_wall_clock_and_become_rare_until_they_are_forgotten() {
        let mut schedule = TrialSchedule::default();

        let starts = BACKLOG.trials(&mut schedule, 0..2_000);
        assert_eq!(starts, [1, 16, 32, 64, 128, 256, 512, 1_024, 1_536]);

        let starts = BACKLOG.trials(&mut schedule, 2_648..2_700);
        assert_eq!(starts, [2_649, 2_672, 2_688]);
    }

    #[test]
    fn rejections_during_three_seconds_without_a_success_start_no_trial() {
        let starts_trial = |silence: u64| {
            let mut schedule = TrialSchedule::default();
            schedule.record(&result(Signal::Success, 100, 0), true);

            let rejection = Observation {
                waiting: 100_000,
                ..result(Signal::Unavailable, 1, 0)
            };
            for _ in 0..30 {
                schedule.record(&rejection, true);
            }

            let success = result(Signal::Success, 100, silence);
            for _ in 0..20 {
                schedule.record(&success, true);
            }
            schedule.record(&rejection, true).is_some()
        };

        assert!(starts_trial(3_000));
        assert!(!starts_trial(3_001));
    }
}
