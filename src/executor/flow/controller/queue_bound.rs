//! Keeps the concurrency below the point at which a receiver's queue overflows.
//!
//! Each cut is a trial: if the queue was the cause, the rejections stop.

use std::time::Duration;

use super::full_queue::{MANY_REJECTIONS, RejectionExcess};
use super::{Admission, Observation, PROBE_PATIENCE};
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// Unless there are other errors, this excess of rejections means that the queue has overflowed.
const OVERFLOW_REJECTIONS: u32 = 2;
/// A cut has helped after this many successes without a rejected first attempt.
const PROOF_SUCCESSES: u32 = 12;
/// It has this many round trips for that, and at least this long, because other nodes may cut later.
const TRIAL_ROUNDS: u32 = 4;
const TRIAL_TIME_MIN: Duration = Duration::from_secs(3);
/// After a cut, the size stays for this many round trips.
const HOLD_ROUNDS: u32 = 8;
/// If growth has raised the latency by less than this factor, the receiver has a rate limit or hardly any
/// queue. A deep cut would then leave it idle.
const QUEUEING_FACTOR: f64 = 1.1;

#[derive(Debug, Default)]
pub(super) struct QueueBound {
    pub size: u32,
    size_after_cut: u32,
    /// The mean latency of the latest successes.
    round_trip: Duration,
    /// What that was when the size began to grow.
    round_trip_before_growth: Option<Duration>,
    /// Whether the last cut took only a tenth.
    was_cut_slightly: bool,
    rejections: RejectionExcess,
    /// The successes since the last cut or rejected first attempt, until they prove the cut.
    successes: u32,
    /// Whether requests have failed after that proof, although the size had not grown.
    has_other_errors: bool,
    /// Whether the rejections have outlasted the trial of the last cut.
    pub is_useless: bool,
    last_cut: Duration,
    last_growth: Duration,
    paused_until: Duration,
    last_start: Duration,
    /// When a first attempt last ended.
    last_first_attempt: Duration,
}

impl QueueBound {
    /// `in_flight` deliveries have filled the queue, and each success takes up to `latency`.
    pub fn new(in_flight: u32, latency: Duration, now: Duration) -> QueueBound {
        let mut bound = QueueBound {
            round_trip: latency,
            last_start: now,
            last_first_attempt: now,
            ..QueueBound::default()
        };
        bound.cut_below(in_flight, now);
        bound
    }

    pub fn admission(&self, in_flight: u32, now: Duration) -> Admission {
        if in_flight < self.size {
            return Admission::from_time(self.paused_until, now);
        }

        // Whatever still runs by then is a longer job. Whole seconds need fewer timers.
        let outlasted = self.last_start + PROBE_PATIENCE.max(self.longest_wait());
        Admission::from_time(Duration::from_secs(outlasted.as_secs()), now)
    }

    pub fn on_start(&mut self, now: Duration) {
        self.last_start = now;
    }

    /// Returns the time after which a delivery has most likely ended.
    pub fn longest_wait(&self) -> Duration {
        2 * self.round_trip
    }

    /// `in_flight` includes the delivery that has ended.
    pub fn on_end(&mut self, seen: &Observation, in_flight: u32) {
        if seen.signal == Signal::Success {
            self.round_trip = (3 * self.round_trip + seen.took) / 4;
            self.grow(in_flight, seen.now);
        }

        let is_retry = seen.standing.kind.is_retry();
        if !is_retry {
            self.last_first_attempt = seen.now;
        }

        // The deliveries from before a cut report the overload that has led to it.
        if seen.started() < self.last_cut {
            return;
        }

        // A rejection frees its slot at once, long before a place in the queue becomes free.
        if seen.signal.is_overload() {
            self.paused_until = seen.now + self.round_trip / self.size;
        } else if seen.signal == Signal::Success && self.is_on_trial() {
            self.successes += 1;
        }

        // A retry may fail through its task's own fault, so it is judged only if nothing else is left.
        let are_only_retries_left = seen.now > self.last_first_attempt + self.round_trip
            && !bugs::on(Bug::RetriesOverflowQueue);
        if is_retry && !are_only_retries_left {
            return;
        }

        if seen.signal.is_overload() {
            self.on_rejection();
        }

        let threshold = if self.has_other_errors {
            MANY_REJECTIONS
        } else {
            OVERFLOW_REJECTIONS
        };
        if self.rejections.reaches(threshold, seen) {
            self.on_overflow(in_flight, seen);
        }
    }

    fn is_on_trial(&self) -> bool {
        self.successes < PROOF_SUCCESSES
    }

    /// Returns whether a lower size has ended all errors, so that only growth can bring them back.
    fn has_ended_errors(&self) -> bool {
        !self.is_on_trial() && !self.has_other_errors
    }

    /// The excess over the size after the last cut doubles in each round trip, if the slots are used.
    fn grow(&mut self, in_flight: u32, now: Duration) {
        let is_due = now >= self.last_cut + HOLD_ROUNDS * self.round_trip
            && now >= self.last_growth + self.round_trip;
        if is_due && 2 * in_flight >= self.size {
            self.round_trip_before_growth.get_or_insert(self.round_trip);
            self.size += (self.size - self.size_after_cut).max(1);
            self.last_growth = now;
        }
    }

    fn on_rejection(&mut self) {
        if self.is_on_trial() {
            self.successes = 0;
        } else if self.size == self.size_after_cut {
            self.has_other_errors = !bugs::on(Bug::OtherErrorsCutQueueBound);
        }
    }

    fn on_overflow(&mut self, in_flight: u32, seen: &Observation) {
        let now = seen.now;
        let has_grown = 4 * self.size >= 5 * self.size_after_cut;
        let trial_end = self.last_cut + TRIAL_TIME_MIN.max(TRIAL_ROUNDS * self.round_trip);

        if self.has_ended_errors() || (has_grown && !self.is_on_trial()) {
            self.cut_again(self.size.min(in_flight), now);
        } else if self.was_cut_slightly {
            self.cut_below(self.size.min(in_flight), now);
        } else if now >= trial_end {
            self.is_useless = !bugs::on(Bug::UselessQueueBoundKept);
        }
    }

    fn cut_again(&mut self, in_flight: u32, now: Duration) {
        let is_latency_flat = self
            .round_trip_before_growth
            .is_some_and(|before| self.round_trip < before.mul_f64(QUEUEING_FACTOR));

        if is_latency_flat && !bugs::on(Bug::RateLimitCutLikeQueue) {
            self.cut_to(9 * in_flight / 10, now);
            self.was_cut_slightly = true;
        } else {
            self.cut_below(in_flight, now);
        }
    }

    fn cut_below(&mut self, in_flight: u32, now: Duration) {
        self.cut_to(2 * in_flight / 3, now);
    }

    fn cut_to(&mut self, size: u32, now: Duration) {
        self.size = size.max(1);
        self.was_cut_slightly = false;
        self.round_trip_before_growth = None;
        self.size_after_cut = self.size;
        self.last_cut = now;

        self.rejections = RejectionExcess::default();
        self.successes = 0;
        self.has_other_errors = false;
    }
}

#[cfg(test)]
mod tests {
    use super::super::full_queue::tests::result;
    use super::*;

    #[test]
    fn errors_must_end_within_four_round_trips_or_three_seconds() {
        let given_up_at = |round_trip| {
            let mut bound = QueueBound::new(12, Duration::from_millis(round_trip), Duration::ZERO);
            (100..10_000).step_by(100).find(|now| {
                bound.on_end(&result(Signal::Unavailable, 1, *now), 8);
                bound.is_useless
            })
        };

        assert_eq!(given_up_at(100), Some(3_000));
        assert_eq!(given_up_at(2_000), Some(8_000));
    }

    #[test]
    fn size_grows_ever_faster_after_eight_round_trips() {
        let mut bound = QueueBound::new(12, Duration::from_secs(1), Duration::ZERO);

        let sizes = Vec::from_iter((7..13).map(|second| {
            bound.on_end(&result(Signal::Success, 1_000, 1_000 * second), bound.size);
            bound.size
        }));
        assert_eq!(sizes, [8, 9, 10, 12, 16, 24]);
    }
}
