//! Adaptive concurrency limit per target, using additive increase and multiplicative decrease
//! (AIMD).
//!
//! * The limit starts at the configured maximum.
//! * An overload signal (timeout, connection failure, 429, 503 or a broken response) halves it.
//! * Recent latency far above the long-term average reduces it by a tenth. If the target stays slow
//!   without failing, the long-term average catches up and the reductions stop.
//! * It decreases at most once per delivery latency, because concurrent deliveries report the same
//!   overload.
//! * While the limit is fully used, it grows by one for every `limit` successes.
//! * It never falls below an eighth of the maximum, so that a few hanging deliveries cannot block
//!   the whole host. The circuit breaker handles targets that cannot sustain even that.

use std::time::Duration;

use super::TargetFeedback;

/// Weight of a new sample in the short-term moving average of latency.
const SHORT_TERM_WEIGHT: f64 = 1.0 / 10.0;
/// Weight of a new sample in the long-term moving average of latency.
const LONG_TERM_WEIGHT: f64 = 1.0 / 300.0;
/// The concurrency limit is reduced if the target's recent average latency exceeds its long-term
/// average by this factor, and also by at least `MIN_SLOWDOWN`.
const SLOWDOWN_FACTOR: f64 = 2.0;
/// Smallest rise in a target's latency that counts as a slowdown. For a smaller rise, reducing the
/// concurrency limit would gain nothing.
const MIN_SLOWDOWN: Duration = Duration::from_millis(20);
/// Lower bound of the limit, as a fraction of the maximum.
const MIN_LIMIT_FRACTION: f64 = 1.0 / 8.0;
/// Minimum interval between two decreases.
const MIN_DECREASE_INTERVAL: Duration = Duration::from_millis(100);

/// The adaptive concurrency limit of one target.
#[derive(Clone, Debug)]
pub(super) struct ConcurrencyLimit {
    max: f64,
    limit: f64,
    /// Short-term exponential moving average of latency in seconds, or 0 before the first sample.
    short_latency: f64,
    /// Long-term exponential moving average of latency in seconds, or 0 before the first sample.
    long_latency: f64,
    last_decrease: Option<Duration>,
}

impl ConcurrencyLimit {
    pub fn new(max: usize) -> ConcurrencyLimit {
        let max = max.max(1) as f64;
        ConcurrencyLimit {
            max,
            limit: max,
            short_latency: 0.0,
            long_latency: 0.0,
            last_decrease: None,
        }
    }

    /// Returns the current limit, between an eighth of the maximum (at least 1) and the maximum.
    pub fn limit(&self) -> usize {
        self.limit as usize
    }

    /// Updates the limit from a delivery that finished while `in_flight` deliveries were running.
    pub fn on_finish(&mut self, feedback: TargetFeedback, in_flight: usize, now: Duration) {
        match feedback.health.has_capacity {
            None => {}
            Some(false) => self.decrease(0.5, feedback.took, now),
            Some(true) => {
                let took = feedback.took.as_secs_f64();
                let mean = |mean: f64, weight: f64| match mean {
                    0.0 => took,
                    mean => mean + weight * (took - mean),
                };
                self.short_latency = mean(self.short_latency, SHORT_TERM_WEIGHT);
                self.long_latency = mean(self.long_latency, LONG_TERM_WEIGHT);
                let slower = self.short_latency > SLOWDOWN_FACTOR * self.long_latency
                    && self.short_latency - self.long_latency > MIN_SLOWDOWN.as_secs_f64();
                if slower {
                    self.decrease(0.9, Duration::from_secs_f64(self.short_latency), now);
                } else if in_flight >= self.limit() {
                    self.limit = (self.limit + 1.0 / self.limit).min(self.max);
                }
            }
        }
    }

    fn decrease(&mut self, factor: f64, interval: Duration, now: Duration) {
        let interval = interval.max(MIN_DECREASE_INTERVAL);
        if self
            .last_decrease
            .is_some_and(|at| now < at.saturating_add(interval))
        {
            return;
        }
        self.last_decrease = Some(now);
        let min = (self.max * MIN_LIMIT_FRACTION).max(1.0);
        self.limit = (self.limit * factor).max(min);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::TargetHealth;
    use proptest::prelude::*;

    const LATENCY: Duration = Duration::from_millis(20);

    fn feedback(has_capacity: Option<bool>, took: Duration) -> TargetFeedback {
        let health = TargetHealth {
            succeeded: None,
            has_capacity,
        };
        TargetFeedback::new(health, took)
    }

    #[test]
    fn overload_halves_limit_and_successes_restore_it() {
        let mut limiter = ConcurrencyLimit::new(64);
        let mut now = Duration::from_secs(1);
        (0..64).for_each(|_| limiter.on_finish(feedback(Some(false), LATENCY), 64, now));
        assert_eq!(limiter.limit(), 32, "one round halves it only once");
        for _ in 0..10 {
            now += Duration::from_secs(1);
            limiter.on_finish(feedback(Some(false), LATENCY), 1, now);
        }
        assert_eq!(limiter.limit(), 8, "the floor is an eighth");
        (0..100).for_each(|_| limiter.on_finish(feedback(Some(true), LATENCY), 0, now));
        assert_eq!(limiter.limit(), 8, "an unused limit does not grow");
        let mut calls = 0;
        while limiter.limit() < 64 {
            limiter.on_finish(feedback(Some(true), LATENCY), limiter.limit(), now);
            calls += 1;
        }
        assert!((1_500..3_000).contains(&calls), "{calls}");
    }

    #[test]
    fn rising_latency_lowers_limit_but_constant_latency_does_not() {
        let mut limiter = ConcurrencyLimit::new(64);
        let mut now = Duration::ZERO;
        let slow = Duration::from_secs(5);
        for _ in 0..500 {
            now += slow;
            limiter.on_finish(feedback(Some(true), slow), 64, now);
        }
        assert_eq!(limiter.limit(), 64);
        // Simulate a receiver that used to be fast but now handles only eight requests at a time,
        // so that more concurrency only adds latency.
        let mut limiter = ConcurrencyLimit::new(64);
        let mut min = 64;
        for n in 0..2_000 {
            let in_flight = if n < 300 { 4 } else { limiter.limit() };
            let took = LATENCY * (in_flight as u32).div_ceil(8);
            now += took / in_flight.max(1) as u32;
            limiter.on_finish(feedback(Some(true), took), in_flight, now);
            min = min.min(limiter.limit());
        }
        assert!(min <= 50, "{min}");
    }

    proptest! {
        #![proptest_config(crate::test_config::cases(300))]

        #[test]
        fn limit_stays_within_bounds(
            max in 1usize..100,
            calls in prop::collection::vec((0u8..3, 0u64..20_000, 0usize..100), 0..300),
        ) {
            let mut limiter = ConcurrencyLimit::new(max);
            let mut now = Duration::ZERO;
            for (how, took, in_flight) in calls {
                now += Duration::from_millis(took / 7);
                let has_capacity = [Some(true), Some(false), None][how as usize];
                limiter.on_finish(feedback(has_capacity, Duration::from_millis(took)), in_flight, now);
                prop_assert!(((max / 8).max(1)..=max).contains(&limiter.limit()));
            }
        }
    }
}
