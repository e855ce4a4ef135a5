//! Measures how fast an endpoint's attempts finish.

use crate::model::Time;

/// The drain rate is an average over this many seconds.
const DRAIN_SECONDS: u64 = 10;

/// Counts finished attempts per second, as (second, count).
#[derive(Default)]
pub(super) struct DrainMeter([(u64, u32); DRAIN_SECONDS as usize + 1]);

impl DrainMeter {
    pub fn add(&mut self, now: Time) {
        let second = now.0 / 1_000;
        let bucket = &mut self.0[(second % (DRAIN_SECONDS + 1)) as usize];
        *bucket = (second, if bucket.0 == second { bucket.1 + 1 } else { 1 });
    }

    /// Leaves out the current second, which is incomplete.
    pub fn rate(&self, now: Time) -> f64 {
        let second = now.0 / 1_000;
        let window = second.saturating_sub(DRAIN_SECONDS)..second;
        let recent = self.0.iter().filter(|(at, _)| window.contains(at));
        f64::from(recent.map(|(_, count)| count).sum::<u32>()) / DRAIN_SECONDS as f64
    }
}
