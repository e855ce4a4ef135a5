//! When a rate has its lulls, and how low they are.

use std::time::Duration;

use crate::executor::flow::controller::Observation;
use crate::executor::flow::controller::lowest_rate::RATE_MIN;

/// Each period begins with a lull.
pub(super) const PERIOD: Duration = Duration::from_secs(10);
/// Lulls waste part of a quota, and 429s are seldom due to chance.
pub(super) const RATE_LIMITED_PERIOD: Duration = Duration::from_secs(30);
const LENGTH: Duration = Duration::from_secs(2);
/// The rate in a lull, as a share of the accepted rate.
const RATE_SHARE: f64 = 0.8;
/// A lull takes place only within this time of a rejection.
pub(super) const NEEDED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Lulls {
    /// `None` while no lull is needed.
    rate: Option<f64>,
    /// Whether the latest request has started in one.
    pub is_in_progress: bool,
    none_before: Duration,
    /// The wall clock minus the monotonic clock, in milliseconds.
    clock_offset: u64,
}

impl Lulls {
    pub fn new(seen: &Observation) -> Lulls {
        Lulls {
            rate: None,
            is_in_progress: false,
            // At first, other nodes may still be sending at full speed.
            none_before: seen.now + LENGTH,
            clock_offset: seen.wall.0.wrapping_sub(seen.now.as_millis() as u64),
        }
    }

    pub fn contain(&self, time: Duration, period: Duration) -> bool {
        let wall = u128::from(self.clock_offset.wrapping_add(time.as_millis() as u64));
        time >= self.none_before && wall % period.as_millis() < LENGTH.as_millis()
    }

    /// Returns the rate of the lull in progress, if it is below the usual one.
    pub fn rate_below(&self, usual_rate: f64) -> Option<f64> {
        self.rate
            .filter(|rate| self.is_in_progress && *rate < usual_rate)
    }

    pub fn on_start(&mut self, period: Duration, now: Duration) {
        // A rate that is still growing may reach the limit at any moment, which is no matter of chance.
        if self.contain(now, period) && self.rate.is_none() {
            self.none_before = now + LENGTH;
        }
        self.is_in_progress = self.contain(now, period);
    }

    pub fn plan_below(&mut self, accepted_rate: f64) {
        self.rate = Some(RATE_MIN.max(RATE_SHARE * accepted_rate));
    }

    pub fn cancel(&mut self) {
        self.rate = None;
    }
}
