//! Spaces out the last retries that follow a flood of rejections.
//!
//! A node whose requests all came too late for a receiver's queue has seen only an outage and a recovery.
//! If it then sent its last retries at once, they would die before any limit could react. They therefore
//! start one after another, and each rejection slows the rest down.

use std::time::Duration;

use super::Observation;
use super::full_queue::RejectionExcess;
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// This many rejections are a flood, if the receiver accepts no request in between.
const FLOOD_REJECTIONS: u32 = 20;
/// Errors that go on for this long after a flood have another cause, so last retries stop waiting.
const APPLIES_FOR: Duration = Duration::from_secs(300);
/// That time starts again if only last retries are left, and their successes are this far ahead.
const PROOF_SUCCESSES: u32 = 8;
/// Each rejection cancels this many of those, so they get ahead if under a quarter are rejected.
const SUCCESSES_PER_REJECTION: u32 = 3;
/// The time between two last retries after a rejection, at least. It never exceeds a round trip.
const SPACING_AFTER_REJECTION: Duration = Duration::from_millis(200);
/// Each success leaves this share of the spacing, so it takes 35 to make up for one doubling.
const SPACING_DECAY: f64 = 0.98;
/// With this excess of rejections among any attempts, the queue gets this many round trips to drain.
const OVERFLOW_REJECTIONS: u32 = 2;
const DRAIN_ROUNDS: u32 = 2;
/// One last retry may start after this long all the same, so that tasks still end.
const WAIT_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct LastRetrySpacing {
    rejections_in_a_row: u32,
    /// The most deliveries that the receiver had accepted before one of those.
    accepted: u32,
    rejections: RejectionExcess,
    /// How far the successes of last retries are ahead, since another kind of attempt has ended.
    successes_ahead: u32,
    /// `None` unless there has been a flood lately.
    applies_until: Option<Duration>,
    spacing: Duration,
    round_trip: Duration,
    drained_at: Duration,
    last_start: Duration,
}

impl LastRetrySpacing {
    /// Returns when the next last retry may start, or `None` if they are not spaced out.
    #[inline]
    pub fn next_start(&self) -> Option<Duration> {
        let latest = self.applies_until?.min(self.last_start + WAIT_MAX);
        let after_spacing = self.last_start + self.spacing.min(self.round_trip);
        Some(after_spacing.max(self.drained_at).min(latest))
    }

    pub fn on_start(&mut self, now: Duration) {
        self.last_start = now;
    }

    /// `overtaken` deliveries have started before this one, and are still in flight. `round_trip` is
    /// the time that a success takes, or zero before the first.
    pub fn on_end(&mut self, seen: &Observation, overtaken: u32, round_trip: Duration) {
        self.round_trip = round_trip;
        if self.applies_until.is_some_and(|until| seen.now >= until) {
            self.applies_until = None;
            self.spacing = Duration::ZERO;
        }

        let is_last_retry = seen.standing.kind == AttemptKind::LastRetry;
        if is_last_retry {
            self.renew_if_helpful(seen);
        } else {
            self.successes_ahead = 0;
        }

        let has_overflowed = self.rejections.reaches(OVERFLOW_REJECTIONS, seen);
        if seen.signal == Signal::Success {
            self.rejections_in_a_row = 0;
            self.accepted = 0;
            self.spacing = self.spacing.mul_f64(SPACING_DECAY);
        }
        if seen.signal != Signal::Unavailable {
            return;
        }

        self.count_rejection(overtaken, seen.now);
        if self.applies_until.is_some() && (has_overflowed || is_last_retry) {
            self.slow_down(is_last_retry, seen.now);
        }
    }

    /// A backlog of slow jobs can outlast [`APPLIES_FOR`], and would then flood the queue again.
    fn renew_if_helpful(&mut self, seen: &Observation) {
        self.successes_ahead = if seen.signal == Signal::Success {
            PROOF_SUCCESSES.min(self.successes_ahead + 1)
        } else {
            self.successes_ahead.saturating_sub(SUCCESSES_PER_REJECTION)
        };

        if let Some(until) = &mut self.applies_until
            && self.successes_ahead == PROOF_SUCCESSES
            && !bugs::on(Bug::HelpfulSpacingExpires)
        {
            *until = seen.now + APPLIES_FOR;
        }
    }

    fn count_rejection(&mut self, overtaken: u32, now: Duration) {
        // Broken backends accept a request now and then, which shows long before it succeeds.
        if overtaken > self.accepted && !bugs::on(Bug::BrokenBackendsTakenForFlood) {
            self.accepted = overtaken;
            self.rejections_in_a_row = 0;
        }

        self.rejections_in_a_row = self.rejections_in_a_row.saturating_add(1);
        if self.rejections_in_a_row >= FLOOD_REJECTIONS && !bugs::on(Bug::LastRetriesFollowFlood) {
            self.applies_until = Some(now + APPLIES_FOR);
        }
    }

    fn slow_down(&mut self, has_task_died: bool, now: Duration) {
        if has_task_died && !bugs::on(Bug::LastRetriesKeepTheirPace) {
            self.spacing = self.round_trip.min(2 * self.spacing);
        }
        self.spacing = self.spacing.max(SPACING_AFTER_REJECTION);

        if !bugs::on(Bug::LastRetriesMeetOverflow) {
            self.drained_at = now + DRAIN_ROUNDS * self.round_trip;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the state after that many first attempts were rejected at time zero.
    fn after_rejections(count: u32, round_trip: Duration) -> LastRetrySpacing {
        let mut spacing = LastRetrySpacing::default();
        for _ in 0..count {
            spacing.on_end(&result(Signal::Unavailable, 0, 0), 0, round_trip);
        }
        spacing
    }

    fn last_retry(signal: Signal, now_ms: u64) -> Observation {
        Observation {
            standing: Standing::of_task(AttemptKind::LastRetry),
            ..result(signal, 0, now_ms)
        }
    }

    /// Starts a last retry at `now`, and returns how long the next has to wait.
    fn gap_at(spacing: &mut LastRetrySpacing, now: Duration) -> Option<Duration> {
        spacing.on_start(now);
        Some(spacing.next_start()?.saturating_sub(now))
    }

    #[test]
    fn twenty_rejections_space_out_last_retries_for_five_minutes() {
        assert_eq!(after_rejections(19, SECOND).next_start(), None);

        let mut spacing = after_rejections(20, SECOND);
        assert_eq!(gap_at(&mut spacing, 299 * SECOND), Some(SECOND / 5));
        assert_eq!(gap_at(&mut spacing, 300 * SECOND), Some(Duration::ZERO));
    }

    #[test]
    fn successful_last_retries_renew_the_spacing() {
        let is_renewed = |results: &[&[Signal]]| {
            let mut spacing = after_rejections(20, SECOND);
            for signal in results.concat() {
                spacing.on_end(&last_retry(signal, 100_000), 0, SECOND);
            }
            spacing.applies_until == Some(400 * SECOND)
        };
        let (success, rejection) = (Signal::Success, Signal::Unavailable);

        assert!(!is_renewed(&[&[success; 7]]));
        assert!(is_renewed(&[&[success; 8]]));
        assert!(!is_renewed(&[&[success; 7], &[rejection], &[success; 3]]));
        assert!(is_renewed(&[&[success; 7], &[rejection], &[success; 4]]));
    }

    #[test]
    fn queue_drains_for_two_round_trips_up_to_15_seconds() {
        let next_start = |round_trip| after_rejections(20, round_trip).next_start();

        assert_eq!(next_start(3 * SECOND), Some(6 * SECOND));
        assert_eq!(next_start(60 * SECOND), Some(15 * SECOND));
    }

    #[test]
    fn each_rejected_last_retry_doubles_the_spacing_up_to_a_round_trip() {
        let mut spacing = after_rejections(20, SECOND);

        let gaps = Vec::from_iter((0..4).map(|_| {
            spacing.on_end(&last_retry(Signal::Unavailable, 0), 0, SECOND);
            gap_at(&mut spacing, 10 * SECOND).unwrap().as_millis()
        }));
        assert_eq!(gaps, [400, 800, 1_000, 1_000]);
    }
}
