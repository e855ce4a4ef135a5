//! Recognises a receiver whose queue is full.
//!
//! Such a receiver may serve most requests, so its errors alone look like those of broken backends.
//! But every request that it does serve has had to wait.

use std::time::Duration;

use super::{Concurrency, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// The weight that the earlier successes keep in the typical latency when another is added.
const LATENCY_DECAY: f64 = 0.95;
/// Fewer successes do not show the typical latency.
const SUCCESSES_MIN: u32 = 4;
/// Until there are this many, it is probably too low, since the quickest jobs end first.
const HISTORY_SUCCESSES: u32 = 60;
/// The normal latency follows a higher one over about this time, or this many round trips if that is longer.
const LATENCY_MEMORY: Duration = Duration::from_secs(600);
const LATENCY_MEMORY_ROUNDS: f64 = 300.0;
/// A request cannot have queued for long if the concurrency has grown by this factor since its start.
const SURGE_FACTOR: u32 = 3;
/// Given a history, the normal latency rises only to this share of such a request's.
const SURGE_WEIGHT: f64 = 0.75;

/// A success suggests a queue if it took this multiple of the normal latency, plus the margin.
const WAIT_FACTOR: f64 = 1.5;
const WAIT_MARGIN: Duration = Duration::from_millis(25);
/// One that took at most this multiple rules a queue out.
const NO_WAIT_FACTOR: f64 = 1.1;
/// Each success adds the excess over that factor to the evidence, up to this much.
const EVIDENCE_PER_SUCCESS_MAX: f64 = 0.5;
/// A queue is standing when it has this much evidence, and has lasted this long.
const STANDING_EVIDENCE: f64 = 2.0;
const STANDING_TIME: Duration = Duration::from_secs(1);
/// Latencies are even if their mean is at least this share of the typical one.
const EVEN_LATENCY_SHARE: f64 = 2.0 / 3.0;
/// After a limit has failed to end the errors, a flood starts no other for this long, or for this many round trips
/// if that is longer.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_ROUNDS: u32 = 4;
/// A repeated flood of quicker requests is left to a rate limit.
const FLOOD_LATENCY_MIN: Duration = Duration::from_millis(300);

/// The excess of rejections that rare errors do not reach by chance.
pub(super) const MANY_REJECTIONS: u32 = 6;
/// This many successes make up for one rejection, so an excess builds up if over a fifth fail.
const SUCCESSES_PER_REJECTION: u32 = 4;

/// Counts the rejections that the successes have not made up for.
#[derive(Debug, Default)]
pub(super) struct RejectionExcess {
    successes_owed: u32,
}

impl RejectionExcess {
    pub fn is_made_up(&self) -> bool {
        self.successes_owed == 0
    }

    /// Records a result, and returns whether it is a rejection that takes the excess to `threshold`.
    pub fn reaches(&mut self, threshold: u32, seen: &Observation) -> bool {
        if seen.signal == Signal::Success {
            self.successes_owed = self.successes_owed.saturating_sub(1);
        }

        if !seen.signal.is_overload() || !seen.standing.is_failure_news() {
            return false;
        }

        let most = threshold * SUCCESSES_PER_REJECTION;
        self.successes_owed = most.min(self.successes_owed + SUCCESSES_PER_REJECTION);
        self.successes_owed == most || bugs::on(Bug::RareErrorsTakenForFullQueue)
    }
}

/// A series of successes that have mostly waited.
#[derive(Debug)]
struct Waits {
    since: Duration,
    evidence: f64,
    longest: Duration,
}

#[derive(Debug, Default)]
pub(super) struct QueueDetector {
    /// Weighted sums of the successes, of their latencies and of the squares of those.
    weights: f64,
    seconds: f64,
    squares: f64,
    successes: u32,
    last_success: Duration,
    /// The latency without a queue, in seconds.
    normal: f64,
    waits: Option<Waits>,
    rejections: RejectionExcess,
    floods_ignored_until: Duration,
}

impl QueueDetector {
    /// Records a result. If it shows that the queue is full, returns how long a success now takes.
    pub fn record(
        &mut self,
        seen: &Observation,
        concurrency: Concurrency,
        is_flood_repeated: bool,
    ) -> Option<Duration> {
        if seen.signal == Signal::Success {
            self.forget_gradually(seen.now);
            self.on_success(seen);
        }
        self.correct_normal(seen, concurrency);

        let are_many_rejected =
            !seen.standing.kind.is_retry() && self.rejections.reaches(MANY_REJECTIONS, seen);

        let may_try = self.successes > 0 && seen.now >= self.floods_ignored_until;
        if is_flood_repeated && may_try {
            return Some(self.round_trip());
        }
        if !are_many_rejected || !concurrency.could_fill_queue() {
            return None;
        }

        let longest = self.waits.as_ref().map(|waits| waits.longest);
        // A request that outlasts the successes is still in the queue when it times out.
        let was_turned_away = seen.signal == Signal::Unavailable
            || (seen.signal == Signal::TimedOut && Some(seen.took) < longest);
        if !was_turned_away || bugs::on(Bug::FullQueueIgnored) {
            return None;
        }

        if self.is_standing() { longest } else { None }
    }

    /// Records a success without raising the normal latency. A limit keeps the queue short, not empty.
    pub fn on_success(&mut self, seen: &Observation) {
        if self.successes >= SUCCESSES_MIN {
            self.weigh_wait(seen);
        }

        let took = seen.took.as_secs_f64();
        self.weights = self.weights * LATENCY_DECAY + 1.0;
        self.seconds = self.seconds * LATENCY_DECAY + took;
        self.squares = self.squares * LATENCY_DECAY + took * took;
        self.successes = self.successes.saturating_add(1);
        self.last_success = seen.now;

        // A success that has not waited shows that the slower ones before it were normal too.
        let is_estimate_revised = self.successes <= SUCCESSES_MIN
            || (self.successes < HISTORY_SUCCESSES && took <= NO_WAIT_FACTOR * self.normal);
        let typical = self.typical();
        if is_estimate_revised || typical < self.normal {
            self.normal = typical;
        }
    }

    /// Returns whether the jobs may be slow enough for a flood to be put down to a queue.
    pub fn may_cause_floods(&self) -> bool {
        self.successes == 0 || self.round_trip() >= FLOOD_LATENCY_MIN
    }

    /// Takes the current latency for normal, because the rejections have outlasted a limit.
    pub fn accept_latency(&mut self, now: Duration) {
        self.normal = self.typical();
        self.waits = None;
        self.ignore_floods(now);
    }

    pub fn ignore_floods(&mut self, now: Duration) {
        self.floods_ignored_until = now + PAUSE_MIN.max(PAUSE_ROUNDS * self.round_trip());
    }

    /// Returns how long a success typically takes, or zero before the first.
    pub fn round_trip(&self) -> Duration {
        Duration::from_secs_f64(self.typical())
    }

    /// Each latency is weighted by itself, so that a mix of quick and slow tasks counts as slow.
    fn typical(&self) -> f64 {
        self.squares / self.seconds.max(f64::MIN_POSITIVE)
    }

    /// Returns whether the successes are not a mix of quick and slow ones.
    pub fn are_latencies_even(&self) -> bool {
        self.seconds >= EVEN_LATENCY_SHARE * self.weights * self.typical()
            || bugs::on(Bug::MixedLatenciesStartTrial)
    }

    fn is_standing(&self) -> bool {
        self.waits.as_ref().is_some_and(|waits| {
            waits.evidence >= STANDING_EVIDENCE && self.last_success >= waits.since + STANDING_TIME
        })
    }

    fn weigh_wait(&mut self, seen: &Observation) {
        let took = seen.took.saturating_sub(WAIT_MARGIN).as_secs_f64();
        let mut evidence = took / self.normal.max(f64::MIN_POSITIVE) - WAIT_FACTOR;
        if bugs::on(Bug::ErrorsTakenForFullQueue) {
            evidence = EVIDENCE_PER_SUCCESS_MAX;
        }

        let waits = self.waits.get_or_insert(Waits {
            since: seen.now,
            evidence: 0.0,
            longest: seen.took,
        });
        waits.evidence += evidence.min(EVIDENCE_PER_SUCCESS_MAX);
        waits.evidence = waits.evidence.min(2.0 * STANDING_EVIDENCE);
        waits.longest = waits.longest.max(seen.took);
        self.waits.take_if(|waits| waits.evidence <= 0.0);
    }

    fn forget_gradually(&mut self, now: Duration) {
        let age = now.saturating_sub(self.last_success);
        let memory = LATENCY_MEMORY
            .as_secs_f64()
            .max(LATENCY_MEMORY_ROUNDS * self.normal);
        let forgotten = (age.as_secs_f64() / memory).min(1.0);
        self.normal += forgotten * (self.typical() - self.normal);
    }

    /// The quickest jobs of a burst end first, and a receiver can become slower without any queue. In
    /// both cases, the requests at the front of the surge are slow too.
    fn correct_normal(&mut self, seen: &Observation, concurrency: Concurrency) {
        let is_before_waits = |waits: &Waits| seen.started() <= waits.since;
        let is_at_front = SURGE_FACTOR * concurrency.at_start <= concurrency.at_end
            && self.waits.as_ref().is_none_or(is_before_waits)
            && !bugs::on(Bug::SlowdownTakenForFullQueue);

        // A long history outweighs one slow job, which a first estimate does not.
        let weight = if self.successes < HISTORY_SUCCESSES {
            1.0
        } else {
            SURGE_WEIGHT
        };
        let took = weight * seen.took.as_secs_f64();
        if is_at_front && seen.signal != Signal::TimedOut && took > self.normal {
            self.normal = took;
            self.squares = self.squares.max(self.seconds * took);
            self.waits = None;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::executor::flow::controller::Standing;
    use crate::executor::flow::key::AttemptKind;

    /// Returns the result of a first attempt. Times are in milliseconds.
    pub fn result(signal: Signal, took: u64, now: u64) -> Observation {
        Observation {
            member: now,
            standing: Standing::of_task(AttemptKind::First),
            signal,
            has_neighbours: false,
            has_peers: false,
            waiting: 0,
            is_explained: false,
            is_ordered: false,
            took: Duration::from_millis(took),
            now: Duration::from_millis(now),
            wall: crate::model::Time(now),
        }
    }

    /// A receiver that used to take `usual`, and now takes `latency` for the time `lasted`.
    #[derive(Clone, Copy)]
    struct Incident {
        usual: u64,
        latency: u64,
        lasted: u64,
        errors: u32,
        in_flight: u32,
    }

    const FULL: Incident = Incident {
        usual: 100,
        latency: 200,
        lasted: 1_000,
        errors: 6,
        in_flight: 3,
    };
    const ERRORS_AT: u64 = 100_000;

    impl Incident {
        /// Returns whether a detector finds the queue full.
        fn replay(self) -> bool {
            let concurrency = Concurrency {
                at_start: self.in_flight,
                at_end: self.in_flight,
                ..Concurrency::default()
            };
            let mut detector = QueueDetector::default();
            let mut record = |signal, took, now| {
                detector
                    .record(&result(signal, took, now), concurrency, false)
                    .is_some()
            };

            let start = ERRORS_AT - self.lasted;
            for _ in 0..30 {
                record(Signal::Success, self.usual, start);
            }
            for step in 0..=10 {
                record(
                    Signal::Success,
                    self.latency,
                    start + self.lasted * step / 10,
                );
            }
            (0..self.errors).any(|_| record(Signal::Unavailable, 1, ERRORS_AT))
        }
    }

    #[test]
    fn full_queue_needs_all_of_its_signs() {
        let is_full = Incident::replay;

        assert!(is_full(FULL));
        assert!(!is_full(Incident { errors: 5, ..FULL }));
        assert!(!is_full(Incident {
            in_flight: 2,
            ..FULL
        }));
        assert!(!is_full(Incident {
            lasted: 990,
            ..FULL
        }));
        assert!(!is_full(Incident {
            latency: 174,
            ..FULL
        }));
    }

    #[test]
    fn queue_may_cause_floods_if_jobs_take_300_milliseconds() {
        let may_cause_floods = |latency| {
            let concurrency = Concurrency {
                at_start: 1,
                at_end: 1,
                ..Concurrency::default()
            };

            let mut detector = QueueDetector::default();
            detector.record(&result(Signal::Success, latency, 400), concurrency, false);
            detector.may_cause_floods()
        };

        assert!(may_cause_floods(301));
        assert!(!may_cause_floods(299));
    }

    #[test]
    fn floods_are_ignored_for_ten_seconds_or_four_round_trips_after_a_useless_limit() {
        let heeded_at = |latency| {
            let mut detector = QueueDetector::default();
            detector.on_success(&result(Signal::Success, latency, 0));
            detector.accept_latency(Duration::ZERO);

            (0..60).find(|second| {
                let seen = result(Signal::Unavailable, 1, 1_000 * second);
                detector
                    .record(&seen, Concurrency::default(), true)
                    .is_some()
            })
        };

        assert_eq!(heeded_at(1_000), Some(10));
        assert_eq!(heeded_at(4_000), Some(16));
    }
}
