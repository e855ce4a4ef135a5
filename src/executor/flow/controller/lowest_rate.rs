//! How far the rate of a tenant may fall.
//!
//! A rate below one a second takes long to grow again, so it is right only for a tenant whose receiver accepts
//! single requests at long intervals. One that has used up a quota gets no successes, or many at once.

use std::time::Duration;

use crate::bugs::{self, Bug};

/// The lowest rate per second, unless a tenant's successes show that it needs less.
pub(super) const RATE_MIN: f64 = 1.0;
/// A tenant without a success for this long is taken to have no quota left.
pub(super) const SUCCESS_GAP_MAX: Duration = Duration::from_secs(15);
/// The rate may fall to this share of the tenant's rate of successes.
const SUCCESS_RATE_SHARE: f64 = 0.8;

/// The latest successes of a tenant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Successes {
    last: Duration,
    /// The time between the last two.
    last_gap: Option<Duration>,
    /// The shorter of the last two such times, because a single rejection may be due to other tenants.
    usual_gap: Duration,
}

impl Successes {
    pub fn new(last: Duration) -> Successes {
        Successes {
            last,
            last_gap: None,
            usual_gap: Duration::ZERO,
        }
    }

    pub fn record(&mut self, now: Duration) {
        let gap = now.saturating_sub(self.last);
        self.usual_gap = gap.min(self.last_gap.unwrap_or(gap));
        self.last_gap = Some(gap);
        self.last = now;
    }

    pub fn lowest_rate(self, now: Duration) -> f64 {
        let longest_gap = self.usual_gap.max(now.saturating_sub(self.last));
        if longest_gap >= SUCCESS_GAP_MAX || bugs::on(Bug::OneRequestASecondIsTooMany) {
            return RATE_MIN;
        }

        RATE_MIN.min(SUCCESS_RATE_SHARE / self.usual_gap.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_follows_successes_that_are_up_to_15_seconds_apart() {
        let lowest_rate = |gap_millis, age_millis| {
            let gap = Duration::from_millis(gap_millis);
            let mut successes = Successes::new(Duration::ZERO);
            successes.record(gap);
            successes.lowest_rate(gap + Duration::from_millis(age_millis))
        };

        assert_eq!(lowest_rate(4_000, 14_999), 0.2);
        assert!(lowest_rate(14_999, 0) < 0.06);

        assert_eq!(lowest_rate(0, 0), RATE_MIN);
        assert_eq!(lowest_rate(15_000, 0), RATE_MIN);
        assert_eq!(lowest_rate(4_000, 15_000), RATE_MIN);
    }

    #[test]
    fn one_long_gap_after_a_short_one_does_not_lower_the_rate() {
        let mut successes = Successes::new(Duration::ZERO);

        let lowest_rates = [500, 4_500, 8_500].map(Duration::from_millis).map(|now| {
            successes.record(now);
            successes.lowest_rate(now)
        });
        assert_eq!(lowest_rates, [RATE_MIN, RATE_MIN, 0.2]);
    }
}
