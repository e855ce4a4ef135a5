//! Tells a receiver with a fixed number of workers from one with a rate limit.
//!
//! Both turn requests away, but a pool does so exactly when too many are in flight. A rate leaves a fifth
//! of its workers idle, because requests do not arrive just as others end.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Concurrency, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// At some concurrency and above, the rejections must outnumber the successes by this many, and by this factor.
const REJECTIONS_EXCESS: u32 = 2;
const REJECTIONS_FACTOR: u32 = 2;
/// They must be this percentage of all rejections. The rest may have met the requests of other paths.
const REJECTIONS_PERCENT: u32 = 60;
/// Below that concurrency, there must be this many successes.
const SUCCESSES_MIN: u32 = 8;
/// A rejection is judged with the requests of this time after it. Rejections return first, and a rate
/// limit that is far exceeded looks like a pool until the rate has been cut.
const TIME_MIN: Duration = Duration::from_millis(1_500);
/// The counts start afresh if this many rejections have shown no pool.
const REJECTIONS_MAX: u32 = 16;

#[derive(Debug, Default)]
pub(super) struct PoolDetector {
    /// The results by the number of deliveries in flight at their start, including their own.
    by_concurrency: BTreeMap<u32, Results>,
    /// The time of the first rejection that has not been judged yet.
    unjudged_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Results {
    successes: u32,
    rejections: u32,
}

impl Results {
    fn plus(self, other: &Results) -> Results {
        Results {
            successes: self.successes.saturating_add(other.successes),
            rejections: self.rejections.saturating_add(other.rejections),
        }
    }
}

impl PoolDetector {
    /// Records the result of a delivery that brought the number in flight to `concurrency`. If the
    /// rejections depend on that number, returns how many requests the receiver has room for.
    pub fn record(&mut self, seen: &Observation, concurrency: u32) -> Option<u32> {
        let results = self.by_concurrency.entry(concurrency).or_default();
        let is_ignored = bugs::on(Bug::BusyPoolTakenForQuota) && seen.signal == Signal::RateLimited;
        if !is_ignored && seen.signal.is_rejection() {
            results.rejections = results.rejections.saturating_add(1);
            self.unjudged_since.get_or_insert(seen.now);
        }
        if seen.signal != Signal::Success {
            return None;
        }
        results.successes = results.successes.saturating_add(1);

        if seen.started() < self.unjudged_since? + TIME_MIN {
            return None;
        }
        self.unjudged_since = None;

        let all = self
            .by_concurrency
            .values()
            .fold(Results::default(), Results::plus);
        let places = self.places(all);
        if all.rejections >= REJECTIONS_MAX {
            self.by_concurrency.clear();
        }
        places
    }

    fn places(&self, all: Results) -> Option<u32> {
        let mut above = Results::default();

        for (concurrency, results) in self.by_concurrency.range(Concurrency::QUEUE_MIN..).rev() {
            above = above.plus(results);

            // Another request may have ended while a successful one was on its way.
            let are_rejected = above.rejections.saturating_sub(above.successes)
                >= REJECTIONS_EXCESS
                && above.rejections / REJECTIONS_FACTOR >= above.successes;
            let are_others_accepted = all.successes - above.successes >= SUCCESSES_MIN
                && 100 * u64::from(above.rejections)
                    >= u64::from(REJECTIONS_PERCENT) * u64::from(all.rejections);
            if are_rejected && are_others_accepted {
                return Some(concurrency - 1);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::full_queue::tests::result;
    use super::*;

    /// Repeats a success and some rejections at these concurrencies, and returns when they reveal a pool
    /// of which size.
    fn verdict(accepted: u32, rejected: &[u32], interval: usize) -> Option<(u64, u32)> {
        let mut detector = PoolDetector::default();

        (0..20_000).step_by(interval).find_map(|now| {
            let places = detector.record(&result(Signal::Success, 1, now), accepted);
            for concurrency in rejected {
                detector.record(&result(Signal::Unavailable, 1, now), *concurrency);
            }
            Some((now, places?))
        })
    }

    #[test]
    fn pool_shows_after_eight_successes_and_one_and_a_half_seconds() {
        let verdict = |interval| verdict(8, &[9], interval);

        assert_eq!(verdict(1_000), Some((8_000, 8)));
        assert_eq!(verdict(10), Some((1_510, 8)));
    }

    #[test]
    fn pool_shows_if_three_fifths_of_the_rejections_are_at_the_top() {
        let shows = |rejected| verdict(8, rejected, 100).is_some();

        assert!(shows(&[9, 9, 9, 2, 2]));
        assert!(!shows(&[9, 2]));
    }

    #[test]
    fn rejections_show_no_pool_if_as_many_succeed_or_few_are_in_flight() {
        assert_eq!(verdict(9, &[9], 100), None);
        assert_eq!(verdict(1, &[2], 100), None);
    }
}
