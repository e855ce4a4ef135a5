//! Keeps the backlog of an outage, or of a rejected burst, from dying in the receiver's queue.
//!
//! A node whose requests all came too late for that queue has seen only an outage and a recovery. Its
//! backlog then floods the receiver again, which reveals the queue. Last retries must not be part of such
//! a flood, so they start one after another, and each rejection slows the rest down.

use std::time::Duration;

use super::full_queue::RejectionExcess;
use super::{Observation, Ticket};
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// This many rejected first attempts in a row are a flood. A retry may fail through its task's own fault.
const FLOOD_REJECTIONS: u32 = 20;
/// After a flood and a success, this many rejected attempts of any kind repeat it.
const REPEAT_REJECTIONS: u32 = 10;
/// Those requests must have started within this time. Broken backends cause such runs too, but slowly.
const RUN_TIME_MAX: Duration = Duration::from_millis(100);
/// The receiver has recovered when first attempts that no limit holds have this many more successes than
/// rejections.
const RECOVERY_SUCCESSES: u32 = 20;

/// Last retries are spaced out for this long after a flood.
const AFTERMATH: Duration = Duration::from_secs(300);
/// That time starts again if only last retries are left, and their successes are this far ahead.
const PROOF_SUCCESSES: u32 = 8;
/// Each rejection cancels this many of those, so they get ahead if under a quarter are rejected.
const SUCCESSES_PER_REJECTION: u32 = 3;
/// It ends when this many last retries have been rejected although the receiver has recovered.
const FUTILE_REJECTIONS: u32 = 5;

/// The time between two last retries after a rejection, at least. It never exceeds a round trip.
const SPACING_AFTER_REJECTION: Duration = Duration::from_millis(200);
/// Each success leaves this share of the spacing, so it takes 35 to make up for one doubling.
const SPACING_DECAY: f64 = 0.98;
/// Few successes come while the spacing is wide, so each round trip lets at least this many more run at once.
const GROWTH_PER_ROUND_MIN: f64 = 0.25;
/// With this excess of rejections among any attempts, the queue gets this many round trips to drain.
const OVERFLOW_REJECTIONS: u32 = 2;
const DRAIN_ROUNDS: u32 = 2;
/// One last retry may start after this long all the same, so that tasks still end.
const WAIT_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct FloodGuard {
    first_attempts: RejectionRun,
    aftermath: Option<Box<Aftermath>>,
    last_start: Duration,
}

impl FloodGuard {
    /// Returns when the next last retry may start, or `None` if they are not spaced out.
    #[inline]
    pub fn next_last_retry(&self) -> Option<Duration> {
        let aftermath = self.aftermath.as_ref()?;
        let after_spacing = self.last_start + aftermath.spacing.min(aftermath.round_trip);
        let latest = aftermath.until.min(self.last_start + WAIT_MAX);
        Some(after_spacing.max(aftermath.drained_at).min(latest))
    }

    pub fn on_last_retry_start(&mut self, now: Duration) {
        self.last_start = now;
    }

    /// Takes note that everything is failing. The breaker knows that better if the failures are far apart.
    pub fn on_flood(&mut self, now: Duration) {
        if bugs::on(Bug::LastRetriesFollowFlood) {
            return;
        }

        let aftermath = self.aftermath.get_or_insert_default();
        aftermath.until = now + AFTERMATH;
        aftermath.spacing = aftermath.spacing.max(SPACING_AFTER_REJECTION);
        aftermath.phase = Phase::Flooded;
    }

    /// Records a result, and returns whether it repeats a flood. `overtaken` deliveries have started before
    /// it, and are still in flight. `round_trip` is the time that a success takes, or zero before the first.
    pub fn on_end(
        &mut self,
        seen: &Observation,
        ticket: Ticket,
        overtaken: u32,
        round_trip: Duration,
    ) -> bool {
        self.aftermath
            .take_if(|aftermath| seen.now >= aftermath.until);

        if seen.signal == Signal::Success || !seen.standing.kind.is_retry() {
            let in_a_row = self.first_attempts.record(seen, overtaken);
            if in_a_row >= FLOOD_REJECTIONS {
                self.on_flood(seen.now);
            }
        }

        let Some(aftermath) = &mut self.aftermath else {
            return false;
        };
        aftermath.round_trip = round_trip;
        aftermath.adjust_spacing(seen);
        aftermath.renew_if_helpful(seen);
        aftermath.advance(seen, ticket);

        let in_a_row = aftermath.any_attempts.record(seen, overtaken);
        in_a_row == REPEAT_REJECTIONS
            && matches!(aftermath.phase, Phase::Serving { .. })
            && !bugs::on(Bug::RepeatedFloodIgnored)
    }
}

/// Counts the rejections since the receiver has last accepted a request.
#[derive(Debug, Default)]
struct RejectionRun {
    length: u32,
    first_start: Duration,
    /// The most deliveries that it had accepted before one of them.
    accepted: u32,
}

impl RejectionRun {
    /// Records a result, and returns its place in the run, or zero if it is not a rejection.
    fn record(&mut self, seen: &Observation, overtaken: u32) -> u32 {
        if seen.signal == Signal::Success {
            *self = RejectionRun::default();
        }
        if seen.signal != Signal::Unavailable {
            return 0;
        }

        // Broken backends accept a request now and then, which shows long before it succeeds.
        if overtaken > self.accepted && !bugs::on(Bug::BrokenBackendsTakenForFlood) {
            self.accepted = overtaken;
            self.length = 0;
        }
        let is_too_slow =
            seen.started() > self.first_start + RUN_TIME_MAX && !bugs::on(Bug::ChanceTakenForFlood);
        if self.length == 0 || is_too_slow {
            self.first_start = seen.started();
            self.length = 0;
        }

        self.length = self.length.saturating_add(1);
        self.length
    }
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    /// Nothing has succeeded since the flood.
    #[default]
    Flooded,
    /// See [`RECOVERY_SUCCESSES`].
    Serving { successes_ahead: u32 },
    /// See [`FUTILE_REJECTIONS`].
    Recovered { rejected_last_retries: u32 },
}

/// The time after a flood.
#[derive(Debug, Default)]
struct Aftermath {
    until: Duration,
    phase: Phase,
    any_attempts: RejectionRun,
    rejections: RejectionExcess,
    /// How far the successes of last retries are ahead, since another kind of attempt has ended.
    proof: u32,
    spacing: Duration,
    round_trip: Duration,
    drained_at: Duration,
}

impl Aftermath {
    fn adjust_spacing(&mut self, seen: &Observation) {
        let has_overflowed = self.rejections.reaches(OVERFLOW_REJECTIONS, seen)
            && !matches!(self.phase, Phase::Recovered { .. });
        if seen.signal == Signal::Success {
            self.narrow_spacing();
        }

        let is_last_retry = seen.standing.kind == AttemptKind::LastRetry;
        if seen.signal != Signal::Unavailable || !(has_overflowed || is_last_retry) {
            return;
        }

        if is_last_retry && !bugs::on(Bug::LastRetriesKeepTheirPace) {
            self.spacing = self.round_trip.min(2 * self.spacing);
        }
        self.spacing = self.spacing.max(SPACING_AFTER_REJECTION);
        if !bugs::on(Bug::LastRetriesMeetOverflow) {
            self.drained_at = seen.now + DRAIN_ROUNDS * self.round_trip;
        }
    }

    fn narrow_spacing(&mut self) {
        let mut decay = SPACING_DECAY;

        // A round trip has as many successes as last retries run at once, and they share its growth.
        if !self.round_trip.is_zero() && !bugs::on(Bug::WideSpacingLingers) {
            self.spacing = self.spacing.min(self.round_trip);
            let share = self.spacing.div_duration_f64(self.round_trip);
            decay = decay.min(1.0 / (1.0 + GROWTH_PER_ROUND_MIN * share * share));
        }

        self.spacing = self.spacing.mul_f64(decay);
    }

    /// A backlog of slow jobs can outlast [`AFTERMATH`], and would then flood the queue again.
    fn renew_if_helpful(&mut self, seen: &Observation) {
        self.proof = if seen.standing.kind != AttemptKind::LastRetry {
            0
        } else if seen.signal == Signal::Success {
            PROOF_SUCCESSES.min(self.proof + 1)
        } else {
            self.proof.saturating_sub(SUCCESSES_PER_REJECTION)
        };

        if self.proof == PROOF_SUCCESSES && !bugs::on(Bug::HelpfulSpacingExpires) {
            self.until = seen.now + AFTERMATH;
        }
    }

    fn advance(&mut self, seen: &Observation, ticket: Ticket) {
        let kind = seen.standing.kind;
        let is_success = seen.signal == Signal::Success;
        let is_rejection = seen.signal == Signal::Unavailable;

        match &mut self.phase {
            Phase::Flooded if is_success => self.phase = Phase::Serving { successes_ahead: 0 },
            Phase::Serving { successes_ahead } if !kind.is_retry() => {
                if is_rejection {
                    *successes_ahead = successes_ahead.saturating_sub(1);
                } else if is_success && !ticket.is_throttled {
                    *successes_ahead += 1;
                }

                if *successes_ahead == RECOVERY_SUCCESSES {
                    self.phase = Phase::Recovered {
                        rejected_last_retries: 0,
                    };
                }
            }
            Phase::Recovered {
                rejected_last_retries,
            } if is_rejection && kind == AttemptKind::LastRetry => {
                *rejected_last_retries += 1;
                if *rejected_last_retries == FUTILE_REJECTIONS
                    && !bugs::on(Bug::SpacingOutlastsRecovery)
                {
                    self.until = seen.now;
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;
    use AttemptKind::{First, LastRetry, Retry};
    use Signal::{Success, Unavailable};

    const SECOND: Duration = Duration::from_secs(1);

    struct Path {
        guard: FloodGuard,
        round_trip: Duration,
        now: Duration,
    }

    impl Path {
        fn new(round_trip: Duration) -> Path {
            Path {
                guard: FloodGuard::default(),
                round_trip,
                now: Duration::ZERO,
            }
        }

        fn flooded(round_trip: Duration) -> Path {
            let mut path = Path::new(round_trip);
            path.record(20, First, Unavailable);
            path
        }

        /// Records that many results, and returns whether one has repeated the flood.
        fn record(&mut self, count: u32, kind: AttemptKind, signal: Signal) -> bool {
            let seen = Observation {
                standing: Standing::of_task(kind),
                ..result(signal, 0, self.now.as_millis() as u64)
            };

            let mut is_repeated = false;
            for _ in 0..count {
                is_repeated |= self
                    .guard
                    .on_end(&seen, Ticket::default(), 0, self.round_trip);
            }
            is_repeated
        }

        /// Starts a last retry at `time`, and returns how long the next has to wait.
        fn gap_at(&mut self, time: Duration) -> Duration {
            self.guard.on_last_retry_start(time);
            let next = self.guard.next_last_retry().unwrap_or_default();
            next.saturating_sub(time)
        }
    }

    #[test]
    fn twenty_rejected_first_attempts_space_out_last_retries_for_five_minutes() {
        let mut path = Path::new(SECOND);
        path.record(19, First, Unavailable);
        path.record(30, Retry, Unavailable);
        assert_eq!(path.guard.next_last_retry(), None);

        path.record(1, First, Unavailable);
        assert_eq!(path.gap_at(299 * SECOND), SECOND / 5);
        assert_eq!(path.gap_at(300 * SECOND), Duration::ZERO);
    }

    #[test]
    fn rejections_of_a_flood_start_within_100_milliseconds() {
        let is_flood = |delay| {
            let mut path = Path::new(SECOND);
            path.record(1, First, Unavailable);
            path.now = Duration::from_millis(delay);
            path.record(19, First, Unavailable);
            path.guard.next_last_retry().is_some()
        };

        assert!(is_flood(100));
        assert!(!is_flood(101));
    }

    #[test]
    fn ten_rejections_repeat_a_flood_between_a_success_and_the_recovery() {
        let is_repeated = |successes, rejections| {
            let mut path = Path::flooded(SECOND);
            path.record(successes, First, Success);
            path.record(rejections, Retry, Unavailable)
        };

        assert!(is_repeated(1, 10));
        assert!(is_repeated(20, 10));

        assert!(!is_repeated(1, 9));
        assert!(!is_repeated(0, 10));
        assert!(!is_repeated(21, 10));
    }

    #[test]
    fn five_rejected_last_retries_end_the_spacing_after_a_recovery() {
        let is_spaced = |successes, rejections| {
            let mut path = Path::flooded(SECOND);
            path.record(successes, First, Success);
            path.record(rejections, LastRetry, Unavailable);
            path.gap_at(10 * SECOND) > Duration::ZERO
        };

        assert!(!is_spaced(21, 5));
        assert!(is_spaced(21, 4));
        assert!(is_spaced(20, 5));
    }

    #[test]
    fn successful_last_retries_renew_the_spacing() {
        let is_renewed = |before, rejections, after| {
            let mut path = Path::flooded(SECOND);
            path.now = 100 * SECOND;
            path.record(before, LastRetry, Success);
            path.record(rejections, LastRetry, Unavailable);
            path.record(after, LastRetry, Success);
            path.gap_at(399 * SECOND) > Duration::ZERO
        };

        assert!(!is_renewed(7, 0, 0));
        assert!(is_renewed(8, 0, 0));
        assert!(!is_renewed(7, 1, 3));
        assert!(is_renewed(7, 1, 4));
    }

    #[test]
    fn queue_drains_for_two_round_trips_up_to_15_seconds() {
        let gap = |round_trip| {
            let mut path = Path::flooded(round_trip);
            path.record(1, LastRetry, Unavailable);
            path.gap_at(Duration::ZERO)
        };

        assert_eq!(gap(3 * SECOND), 6 * SECOND);
        assert_eq!(gap(60 * SECOND), 15 * SECOND);
    }

    #[test]
    fn widest_spacing_halves_within_six_successes() {
        let mut path = Path::flooded(SECOND);
        path.record(3, LastRetry, Unavailable);
        assert_eq!(path.gap_at(10 * SECOND), SECOND);

        path.record(5, LastRetry, Success);
        assert!(path.gap_at(10 * SECOND) > SECOND / 2);

        path.record(1, LastRetry, Success);
        assert!(path.gap_at(10 * SECOND) < SECOND / 2);
    }

    #[test]
    fn each_rejected_last_retry_doubles_the_spacing_up_to_a_round_trip() {
        let mut path = Path::flooded(SECOND);

        let gaps = Vec::from_iter((0..4).map(|_| {
            path.record(1, LastRetry, Unavailable);
            path.gap_at(10 * SECOND).as_millis()
        }));
        assert_eq!(gaps, [400, 800, 1_000, 1_000]);
    }
}
