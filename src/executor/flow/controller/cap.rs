//! A total rate that stays close to what a receiver has been accepting (`throttle/sharing`).
//!
//! It creeps upwards and falls back at each rejection, so that it notices when the receiver raises its limit.

use std::time::Duration;

use super::lowest_rate::RATE_MIN;
use crate::bugs::{self, Bug};

/// The rate grows with the square of the rounds without a rejection, and would double in this many. A round
/// takes about a second.
const DOUBLING_ROUNDS: f64 = 25.0;
/// The cap ends after this many.
const CLEAN_ROUNDS_MAX: u32 = 14;

#[derive(Clone, Copy, Debug)]
pub(super) struct Cap {
    base_rate: f64,
    clean_rounds: u32,
    until: Duration,
}

impl Cap {
    pub fn new(per_second: f64, until: Duration) -> Cap {
        Cap {
            base_rate: per_second.max(RATE_MIN),
            clean_rounds: 0,
            until,
        }
    }

    pub fn rate(self) -> f64 {
        let growth = (f64::from(self.clean_rounds) / DOUBLING_ROUNDS).powi(2);
        self.base_rate * (1.0 + growth)
    }

    pub fn is_active(self, now: Duration) -> bool {
        now < self.until && self.clean_rounds < CLEAN_ROUNDS_MAX
    }

    pub fn on_rejection(&mut self) {
        self.clean_rounds = 0;
    }

    pub fn end_round(&mut self) {
        if !bugs::on(Bug::CapMissesRaisedLimit) {
            self.clean_rounds += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cap_ends_after_14_rounds_without_a_rejection() {
        let mut cap = Cap::new(100.0, Duration::MAX);
        (0..10).for_each(|_| cap.end_round());
        assert_eq!(cap.rate().round(), 116.0);

        cap.on_rejection();
        assert_eq!(cap.rate(), 100.0);

        (0..13).for_each(|_| cap.end_round());
        assert!(cap.is_active(Duration::ZERO));

        cap.end_round();
        assert!(!cap.is_active(Duration::ZERO));
    }
}
