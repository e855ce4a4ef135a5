//! Tells a receiver with a fixed number of workers from one with a rate limit.
//!
//! Both turn requests away, but a pool does so exactly when too many are in flight. A rate leaves a fifth
//! of its workers idle, because requests do not arrive just as others end.

use std::time::Duration;

use super::{Concurrency, Observation};
use crate::executor::flow::target_feedback::Signal;

/// At some concurrency and above, the rejections must outnumber the successes by this many. Below it, there
/// must be as many successes and no rejection.
const EVIDENCE: u32 = 8;
/// A rate limit that is far exceeded looks the same, but not for this long.
const TIME_MIN: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct PoolDetector {
    guess: Option<Guess>,
}

#[derive(Debug)]
struct Guess {
    /// The lowest concurrency at which a request was rejected, including that request.
    too_many: u32,
    /// The rejections minus the successes at that concurrency and above, and the successes below it.
    excess: u32,
    successes: u32,
    since: Duration,
}

impl PoolDetector {
    /// Records the result of a delivery that brought the number in flight to `concurrency`, and returns
    /// whether the rejections depend on that number.
    pub fn record(&mut self, seen: &Observation, concurrency: u32) -> bool {
        match seen.signal {
            Signal::Unavailable => self.on_rejection(concurrency, seen.now),
            Signal::Success => {
                self.on_success(concurrency);
                false
            }
            _ => false,
        }
    }

    fn on_rejection(&mut self, concurrency: u32, now: Duration) -> bool {
        self.guess.take_if(|guess| concurrency < guess.too_many);
        let guess = self.guess.get_or_insert(Guess {
            too_many: concurrency,
            excess: 0,
            successes: 0,
            since: now,
        });

        guess.excess += 1;
        guess.too_many >= Concurrency::QUEUE_MIN
            && guess.excess.min(guess.successes) >= EVIDENCE
            && now >= guess.since + TIME_MIN
    }

    fn on_success(&mut self, concurrency: u32) {
        let Some(guess) = &mut self.guess else {
            return;
        };

        if concurrency < guess.too_many {
            guess.successes = guess.successes.saturating_add(1);
        } else if guess.excess > 1 {
            // Another request may have ended while this one was on its way.
            guess.excess -= 1;
        } else {
            self.guess = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::full_queue::tests::result;
    use super::*;

    /// Alternates successes and rejections at these concurrencies, and returns when they reveal a pool.
    fn revealed_at(accepted: u32, rejected: u32, interval: usize) -> Option<u64> {
        let mut detector = PoolDetector::default();

        (0..20_000).step_by(interval).find(|now| {
            detector.record(&result(Signal::Success, 100, *now), accepted);
            detector.record(&result(Signal::Unavailable, 1, *now), rejected)
        })
    }

    #[test]
    fn pool_shows_after_eight_rejections_and_three_seconds() {
        assert_eq!(revealed_at(8, 9, 1_000), Some(8_000));
        assert_eq!(revealed_at(8, 9, 10), Some(3_000));
    }

    #[test]
    fn rejections_show_no_pool_if_as_many_succeed_or_few_are_in_flight() {
        assert_eq!(revealed_at(9, 9, 100), None);
        assert_eq!(revealed_at(1, 2, 100), None);
    }
}
