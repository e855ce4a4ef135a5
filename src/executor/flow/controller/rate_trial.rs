//! Finds out whether errors are due to load, by sending less for a moment.
//!
//! A full receiver may fail only some of the requests, just as broken backends do. Below the rate that it
//! has been accepting, only the broken backends go on failing. `trial_schedule.rs` decides when to try that.

use std::time::Duration;

use super::{Admission, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::rate_limiter::{RateLimiter, RateSpacing};
use crate::executor::flow::target_feedback::Signal;

/// The rate during a trial and after it, as shares of the accepted rate.
const TRIAL_RATE: f64 = 0.75;
const LASTING_RATE: f64 = 0.9;
/// If load is the cause, the share of rejections is expected to fall by this factor.
const RELIEF_FACTOR: f64 = 4.0;
/// The evidence that decides for load, and against it. A mistaken limit costs more than another trial.
const EVIDENCE_FOR_LOAD: f64 = 9.0;
const EVIDENCE_AGAINST_LOAD: f64 = -5.0;
/// Rejections do not speak against load for this many round trips, while the earlier requests drain.
const DRAIN_ROUNDS: u32 = 2;
/// They do not for this long if other nodes may start their trials later.
const CLUSTER_DRAIN_TIME: Duration = Duration::from_secs(6);
/// An undecided trial ends after this many further round trips, or this many requests if they take longer.
const UNDECIDED_ROUNDS: u32 = 4;
const UNDECIDED_REQUESTS: u32 = 60;

/// How a receiver has fared before a trial.
#[derive(Clone, Copy, Debug)]
pub(super) struct Symptoms {
    pub accepted_per_second: f64,
    /// Of the first attempts.
    pub rejected_share: f64,
    /// The latency of the fastest success.
    pub round_trip: Duration,
    pub slowest_rejection: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Load,
    Other,
}

#[derive(Debug)]
pub(super) struct RateTrial {
    before: Symptoms,
    limiter: RateLimiter,
    /// The logarithm of how much likelier the results are if load is the cause.
    evidence: f64,
    since: Duration,
    drained_at: Duration,
}

impl RateTrial {
    /// `awaits_peers` is whether other nodes may start their trials at other times.
    pub fn new(before: Symptoms, awaits_peers: bool, now: Duration) -> RateTrial {
        let mut drain_time = before
            .slowest_rejection
            .max(DRAIN_ROUNDS * before.round_trip);
        if awaits_peers && !bugs::on(Bug::TrialIgnoresPeers) {
            drain_time = drain_time.max(CLUSTER_DRAIN_TIME);
        }

        RateTrial {
            before,
            limiter: RateLimiter::default(),
            evidence: 0.0,
            since: now,
            drained_at: now + drain_time,
        }
    }

    /// Returns when the trial ends if it is still undecided.
    pub fn deadline(&self) -> Duration {
        let time_for_requests = UNDECIDED_REQUESTS * self.spacing().interval();
        self.drained_at + time_for_requests.max(UNDECIDED_ROUNDS * self.before.round_trip)
    }

    pub fn rate(&self) -> f64 {
        TRIAL_RATE * self.before.accepted_per_second
    }

    /// Returns the rate at which a limit should start if load is the cause.
    pub fn lasting_rate(&self) -> u32 {
        (LASTING_RATE * self.before.accepted_per_second) as u32
    }

    fn spacing(&self) -> RateSpacing {
        RateSpacing::per_second(self.rate())
    }

    pub fn admission(&self, now: Duration) -> Admission {
        Admission::from_time(self.limiter.opens_at(self.spacing()), now)
    }

    pub fn on_start(&mut self, now: Duration) {
        self.limiter.take(self.spacing(), now);
    }

    /// Records the result of an earlier delivery. The trial's requests have queued behind it, and need
    /// about as long again as the trial has lasted.
    pub fn on_unpaced_end(&mut self, seen: &Observation) {
        if seen.signal == Signal::Unavailable && !bugs::on(Bug::TrialIgnoresQueue) {
            let drain_time = seen.now.saturating_sub(self.since);
            self.drained_at = self.drained_at.max(seen.now + drain_time);
        }
    }

    /// Records the result of a delivery that the trial has paced, and returns the cause once it is clear.
    pub fn on_end(&mut self, seen: &Observation) -> Option<Cause> {
        // Until errors have had the time to arrive, successes prove nothing.
        let is_too_early = seen.now < self.since + self.before.slowest_rejection;
        if is_too_early && !bugs::on(Bug::TrialIgnoresSlowErrors) {
            return None;
        }

        let share = self.before.rejected_share;
        if seen.signal == Signal::Success {
            self.evidence += ((1.0 - share / RELIEF_FACTOR) / (1.0 - share)).ln();
        } else if seen.signal.is_overload() || seen.signal == Signal::Error {
            self.evidence -= RELIEF_FACTOR.ln();
        }
        if seen.now < self.drained_at {
            self.evidence = self.evidence.max(0.0);
        }

        if self.evidence >= EVIDENCE_FOR_LOAD || bugs::on(Bug::FutileTrialBecomesLimit) {
            Some(Cause::Load)
        } else {
            (self.evidence <= EVIDENCE_AGAINST_LOAD).then_some(Cause::Other)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::full_queue::tests::result;
    use super::*;

    fn trial(accepted_per_second: f64, has_peers: bool) -> RateTrial {
        let before = Symptoms {
            accepted_per_second,
            rejected_share: 0.5,
            round_trip: Duration::from_millis(500),
            slowest_rejection: Duration::ZERO,
        };
        RateTrial::new(before, has_peers, Duration::ZERO)
    }

    /// Repeats a result every 100 ms, and returns the time and the cause of the verdict.
    fn verdict(mut trial: RateTrial, signal: Signal) -> Option<(u64, Cause)> {
        (100..60_000)
            .step_by(100)
            .find_map(|now| Some((now, trial.on_end(&result(signal, 1, now))?)))
    }

    #[test]
    fn seventeen_successes_show_that_load_has_failed_half_of_the_requests() {
        let verdict = verdict(trial(20.0, false), Signal::Success);
        assert_eq!(verdict, Some((1_700, Cause::Load)));
    }

    #[test]
    fn successes_count_only_once_errors_could_have_arrived() {
        let mut trial = trial(20.0, false);
        trial.before.slowest_rejection = Duration::from_secs(2);

        assert_eq!(verdict(trial, Signal::Success), Some((3_600, Cause::Load)));
    }

    #[test]
    fn four_rejections_end_a_trial_after_two_round_trips_or_six_seconds_in_a_cluster() {
        let verdict = |has_peers| verdict(trial(20.0, has_peers), Signal::Unavailable);

        assert_eq!(verdict(false), Some((1_300, Cause::Other)));
        assert_eq!(verdict(true), Some((6_300, Cause::Other)));
    }

    #[test]
    fn undecided_trial_lasts_for_four_more_round_trips_or_sixty_requests() {
        assert_eq!(trial(400.0, false).deadline(), Duration::from_secs(3));
        assert_eq!(trial(4.0 / 3.0, false).deadline(), Duration::from_secs(61));
    }
}
