//! Recognises a burst that has filled a receiver's queue.
//!
//! The first flood of rejections looks like a brief outage, especially to a node whose requests all came too
//! late for that queue. After a success, its backlog floods the receiver again, which reveals the queue.

use std::ops::Range;
use std::time::Duration;

use super::{Concurrency, Observation, Ticket};
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// This many rejected first attempts in a row are a flood. A retry may fail through its task's own fault.
const FLOOD_REJECTIONS: u32 = 20;
/// Those requests must have started within this time. Broken backends cause such runs too, but slowly.
const RUN_TIME_MAX: Duration = Duration::from_millis(100);
/// After a flood and a success, it repeats when this many rejected attempts of any kind are not made up for.
const REPEAT_EXCESS: u32 = 10;
/// This many accepted attempts make up for one. Requests that are spaced out may exceed a rate limit by so
/// little that most are accepted, and yet leave nothing for other paths.
const ACCEPTED_PER_REJECTION: u32 = 3;
/// The receiver has recovered when first attempts that no limit holds have this many more successes than
/// rejections.
const RECOVERY_SUCCESSES: u32 = 20;
/// From this many rejected first attempts in a row, and until the recovery from a flood, requests start
/// this far apart. A flood then shows after a few of them, and not after all slots have been used again.
const SPACED_AFTER_REJECTIONS: u32 = 5;
const SPACING: Duration = Duration::from_millis(5);
/// Tasks with a single attempt would die in the first flood, so they are spaced out while this many are in
/// flight. That delays a burst of them by at most 280 ms.
const SPACED_SINGLE_ATTEMPTS: Range<u32> = 8..64;
/// A flood is forgotten after this long, even without a recovery.
const MEMORY: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct FloodDetector {
    first_attempts: RejectionRun,
    aftermath: Option<Box<Aftermath>>,
    remembered_until: Duration,
    pub last_start: Duration,
}

/// The time between a flood and the recovery.
#[derive(Debug, Default)]
struct Aftermath {
    has_succeeded: bool,
    /// How many attempts would have to be accepted to make up for the rejections.
    successes_owed: u32,
    /// The most deliveries that the receiver had accepted before one of those rejections.
    accepted: u32,
    /// See [`RECOVERY_SUCCESSES`].
    successes_ahead: u32,
}

impl FloodDetector {
    #[inline]
    pub fn is_flooded(&self) -> bool {
        self.aftermath.is_some() || self.first_attempts.length >= SPACED_AFTER_REJECTIONS
    }

    /// Returns whether there has been a flood lately, even if the receiver has recovered from it.
    pub fn is_remembered(&self, now: Duration) -> bool {
        now < self.remembered_until
    }

    /// Returns when the next request may start, or `None` if they are not spaced out. `round_trip` is zero
    /// before the first success.
    #[inline]
    pub fn next_start(
        &self,
        kind: AttemptKind,
        in_flight: u32,
        round_trip: Duration,
    ) -> Option<Duration> {
        // Quicker jobs would never get past that number, so the spacing would limit their rate for good.
        let fills_slots =
            round_trip.is_zero() || round_trip >= SPACING * SPACED_SINGLE_ATTEMPTS.end;
        let is_at_risk =
            kind == AttemptKind::Only && SPACED_SINGLE_ATTEMPTS.contains(&in_flight) && fills_slots;

        let is_spaced = (self.is_flooded() || is_at_risk) && !bugs::on(Bug::RejectionsSpeedUpFlood);
        is_spaced.then(|| self.last_start + SPACING)
    }

    pub fn on_start(&mut self, now: Duration) {
        self.last_start = now;
    }

    /// Records a result, and returns whether it reveals a full queue. `overtaken` deliveries have started before
    /// it, and are still in flight.
    pub fn on_end(&mut self, seen: &Observation, ticket: Ticket, overtaken: u32) -> bool {
        self.aftermath.take_if(|aftermath| {
            seen.now >= self.remembered_until || aftermath.successes_ahead == RECOVERY_SUCCESSES
        });

        let is_first_attempt = !seen.standing.kind.is_retry();
        let is_success = seen.signal == Signal::Success;

        // One failing key or path must not count as a flood of the scopes around it.
        let is_repetition = is_first_attempt && !is_success && !seen.standing.is_failure_news();
        if is_repetition || (!seen.standing.is_task && bugs::on(Bug::FloodOfKeysIgnored)) {
            return false;
        }

        if is_success || is_first_attempt {
            let in_a_row = self.first_attempts.record(seen, overtaken);
            if in_a_row >= FLOOD_REJECTIONS {
                self.remembered_until = seen.now + MEMORY;

                let aftermath = self.aftermath.get_or_insert_default();
                aftermath.has_succeeded = false;
                aftermath.successes_ahead = 0;
            }
        }

        // Tasks with a single attempt cannot afford that much evidence.
        let is_killing_tasks = seen.standing.kind == AttemptKind::Only
            && self.first_attempts.length >= SPACED_AFTER_REJECTIONS
            && overtaken >= Concurrency::QUEUE_MIN;
        if is_killing_tasks && !bugs::on(Bug::SingleAttemptsAwaitSecondFlood) {
            return true;
        }

        let Some(aftermath) = &mut self.aftermath else {
            return false;
        };
        aftermath.has_succeeded |= is_success;
        if is_first_attempt && is_success && !ticket.is_throttled {
            aftermath.successes_ahead += 1;
        } else if is_first_attempt && seen.signal == Signal::Unavailable {
            aftermath.successes_ahead = aftermath.successes_ahead.saturating_sub(1);
        }

        aftermath.is_flood_repeated(seen, overtaken) && !bugs::on(Bug::RepeatedFloodIgnored)
    }
}

impl Aftermath {
    fn is_flood_repeated(&mut self, seen: &Observation, overtaken: u32) -> bool {
        if seen.signal == Signal::Success {
            self.successes_owed = self.successes_owed.saturating_sub(1);
        }
        if seen.signal != Signal::Unavailable || !self.has_succeeded {
            return false;
        }

        // Rejections return first, so the requests that have been accepted count before they succeed.
        let newly_accepted = overtaken.saturating_sub(self.accepted);
        self.accepted += newly_accepted;

        let weight = if bugs::on(Bug::SpacedFloodGoesOn) {
            1
        } else {
            ACCEPTED_PER_REJECTION
        };
        self.successes_owed = self.successes_owed.saturating_sub(newly_accepted) + weight;
        if self.successes_owed < REPEAT_EXCESS * weight {
            return false;
        }

        self.successes_owed = 0;
        self.accepted = 0;
        true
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

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;
    use AttemptKind::{First, Only, Retry};
    use Signal::{Success, Unavailable};

    /// Replays numbers of results with their kinds, signals and times, and returns whether a flood repeats.
    fn is_repeated(results: &[(u32, AttemptKind, Signal, u64)]) -> bool {
        let mut detector = FloodDetector::default();
        let mut is_repeated = false;

        for &(count, kind, signal, now) in results {
            let seen = Observation {
                standing: Standing::of_task(kind),
                ..result(signal, 0, now)
            };
            for _ in 0..count {
                is_repeated |= detector.on_end(&seen, Ticket::default(), 0);
            }
        }
        is_repeated
    }

    #[test]
    fn flood_is_twenty_rejected_first_attempts_within_100_milliseconds() {
        let is_flood = |count, kind, now| {
            is_repeated(&[
                (1, First, Unavailable, 0),
                (count, kind, Unavailable, now),
                (1, First, Success, 1_000),
                (10, Retry, Unavailable, 1_000),
            ])
        };

        assert!(is_flood(19, First, 100));

        assert!(!is_flood(18, First, 100));
        assert!(!is_flood(19, Retry, 100));
        assert!(!is_flood(19, First, 101));
    }

    #[test]
    fn five_rejections_space_out_the_requests_until_one_succeeds() {
        let mut detector = FloodDetector::default();
        let mut next_start_after = |signal| {
            detector.on_end(&result(signal, 0, 0), Ticket::default(), 0);
            detector.next_start(First, 0, Duration::ZERO)
        };

        for _ in 0..4 {
            assert_eq!(next_start_after(Unavailable), None);
        }
        assert_eq!(
            next_start_after(Unavailable),
            Some(Duration::from_millis(5))
        );
        assert_eq!(next_start_after(Success), None);
    }

    #[test]
    fn slow_single_attempts_are_spaced_out_from_8_to_63_in_flight() {
        let detector = FloodDetector::default();
        let spaced = |kind, round_trip| {
            let round_trip = Duration::from_millis(round_trip);
            Vec::from_iter((0..100).filter(|n| detector.next_start(kind, *n, round_trip).is_some()))
        };

        assert_eq!(spaced(Only, 0), Vec::from_iter(8..64));
        assert_eq!(spaced(Only, 320), Vec::from_iter(8..64));

        assert!(spaced(Only, 319).is_empty());
        assert!(spaced(First, 320).is_empty());
    }

    #[test]
    fn three_successes_make_up_for_one_rejection_of_a_repeated_flood() {
        let is_repeated_with = |successes| {
            is_repeated(&[
                (20, First, Unavailable, 0),
                (1, First, Success, 1_000),
                (9, Retry, Unavailable, 1_000),
                (successes, Retry, Success, 2_000),
                (4, First, Unavailable, 3_000),
            ])
        };

        assert!(is_repeated_with(9));
        assert!(!is_repeated_with(10));
    }

    #[test]
    fn ten_rejections_repeat_a_flood_between_a_success_and_the_recovery() {
        let is_repeated_by = |successes, rejections, now| {
            is_repeated(&[
                (20, First, Unavailable, 0),
                (successes, First, Success, 1_000),
                (rejections, Retry, Unavailable, now),
            ])
        };

        assert!(is_repeated_by(1, 10, 1_000));
        assert!(is_repeated_by(19, 10, 299_999));

        assert!(!is_repeated_by(1, 9, 1_000));
        assert!(!is_repeated_by(0, 10, 1_000));
        assert!(!is_repeated_by(20, 10, 1_000));
        assert!(!is_repeated_by(1, 10, 300_000));
    }
}
