//! A rate limiter that spaces deliveries evenly (the generic cell rate algorithm).

use std::time::Duration;

use crate::model::{Endpoint, Rate};

/// A delivery may start this much early to make up for a late timer.
const TIMER_SLACK: Duration = Duration::from_millis(10);
/// A configured rate's period is stretched by this much. The receiver's own count then stays within
/// the rate as long as the transit times of requests differ by less than this minus
/// [`TIMER_SLACK`].
const PERIOD_MARGIN: Duration = Duration::from_millis(50);

/// The spacing of deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RateSpacing {
    interval: Duration,
    /// How far deliveries may run ahead of even spacing.
    tolerance: Duration,
}

impl RateSpacing {
    /// Allows at most `rate.count + burst - 1` deliveries in any period.
    pub fn of_rate(rate: Rate, burst: u32) -> RateSpacing {
        let interval = (rate.per.std() + PERIOD_MARGIN) / rate.count.max(1);
        RateSpacing {
            interval,
            tolerance: interval.saturating_mul(burst.saturating_sub(1)) + TIMER_SLACK,
        }
    }

    pub fn of_endpoint(policy: &Endpoint) -> Option<RateSpacing> {
        Some(RateSpacing::of_rate(
            policy.rate?,
            policy.burst.unwrap_or(1),
        ))
    }

    pub fn per_second(rate: f64) -> RateSpacing {
        RateSpacing {
            interval: Duration::from_secs_f64(1.0 / rate),
            tolerance: TIMER_SLACK,
        }
    }

    pub fn interval(self) -> Duration {
        self.interval
    }
}

/// Reads no clock; callers pass in monotonic time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RateLimiter {
    /// When the next delivery would start if all were evenly spaced.
    next: Duration,
}

impl RateLimiter {
    /// Returns when the next delivery may start, or `None` if it may start now.
    pub fn closed_until(&mut self, spacing: RateSpacing, now: Duration) -> Option<Duration> {
        // If the rate has been raised, do not wait out the old interval.
        self.next = self.next.min(now + spacing.tolerance + spacing.interval);
        Some(self.opens_at(spacing)).filter(|until| *until > now)
    }

    pub fn opens_at(&self, spacing: RateSpacing) -> Duration {
        self.next.saturating_sub(spacing.tolerance)
    }

    pub fn take(&mut self, spacing: RateSpacing, now: Duration) {
        self.next = self.next.max(now) + spacing.interval;
    }

    pub fn postpone(&mut self, delay: Duration) {
        self.next += delay;
    }

    /// Undoes a [`RateLimiter::take`] for which nothing was sent.
    pub fn refund(&mut self, spacing: RateSpacing) {
        self.next = self.next.saturating_sub(spacing.interval);
    }

    /// Returns whether the limiter behaves like a new one.
    pub fn is_idle(&self, now: Duration) -> bool {
        self.next <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the start times for a caller that always has work and whose timer is `lag` late.
    fn starts(spacing: RateSpacing, lag: Duration, count: usize) -> Vec<Duration> {
        let mut limiter = RateLimiter::default();
        let mut now = Duration::from_secs(100);
        let mut start = || {
            if let Some(until) = limiter.closed_until(spacing, now) {
                now = until + lag;
            }
            limiter.take(spacing, now);
            now
        };
        (0..count).map(|_| start()).collect()
    }

    #[test]
    fn no_period_exceeds_the_rate_and_most_of_it_is_used() {
        let jitter = PERIOD_MARGIN - TIMER_SLACK - Duration::from_millis(1);
        for (text, burst) in [
            ("1/s", 1),
            ("50/s", 1),
            ("50/s", 20),
            ("5000/s", 1),
            ("7/m", 1),
        ] {
            let rate: Rate = text.parse().unwrap();
            let count = rate.count as usize;
            let period = rate.per.std();
            let starts = starts(
                RateSpacing::of_rate(rate, burst),
                Duration::from_millis(3),
                20 * count,
            );
            let allowed = count + burst as usize - 1;
            for window in starts.windows(allowed + 1) {
                assert!(window[allowed] - window[0] > period + jitter, "{text}");
            }
            let took = starts[20 * count - 1] - starts[0];
            assert!(
                took.as_secs_f64() * 0.94 < 20.0 * period.as_secs_f64(),
                "{text}"
            );
        }
    }

    #[test]
    fn raised_rate_applies_at_once() {
        let [slow, fast] =
            ["1/h", "10/s"].map(|rate| RateSpacing::of_rate(rate.parse().unwrap(), 1));
        let mut limiter = RateLimiter::default();
        let now = Duration::from_secs(100);
        limiter.take(slow, now);
        assert!(limiter.closed_until(slow, now) > Some(now + Duration::from_secs(3_599)));
        assert!(limiter.closed_until(fast, now) < Some(now + Duration::from_millis(200)));
    }
}
