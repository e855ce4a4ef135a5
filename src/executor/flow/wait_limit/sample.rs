//! The latencies of a few deliveries, from which a limit is judged.

use std::time::Duration;

/// The number of results in a sample.
pub(super) const SIZE: u32 = 8;
/// The same with unequal backends, and the number after which a sample that lacks the slow ones is discarded.
const UNEQUAL_SIZE: u32 = 16;
const UNEQUAL_SIZE_MAX: u32 = 64;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    count: u32,
    pub fastest: Duration,
    total: Duration,
    /// The sum of the squares of the latencies, in seconds.
    squares: f64,
    first_end: Duration,
}

impl Sample {
    pub fn add(&mut self, took: Duration, now: Duration) {
        if self.count == 0 {
            self.fastest = took;
            self.first_end = now;
        }

        self.count += 1;
        self.fastest = self.fastest.min(took);
        self.total += took;
        self.squares += took.as_secs_f64().powi(2);
    }

    /// Returns the sample if it is complete, and starts the next.
    pub fn take_if_complete(
        &mut self,
        in_flight: u32,
        is_unequal: bool,
        now: Duration,
    ) -> Option<Sample> {
        let is_complete = if is_unequal {
            self.count >= UNEQUAL_SIZE && self.is_representative(in_flight, now)
        } else {
            self.count >= SIZE
        };
        if !is_complete && self.count < UNEQUAL_SIZE_MAX {
            return None;
        }

        let sample = std::mem::take(self);
        is_complete.then_some(sample)
    }

    pub fn mean(&self) -> Duration {
        self.total / self.count.max(1)
    }

    /// Returns the mean latency of the deliveries that are in flight at any one time. Each counts for as long
    /// as it took, so quick ones hardly lower it.
    pub fn weighted_mean(&self) -> Duration {
        Duration::try_from_secs_f64(self.squares / self.total.as_secs_f64()).unwrap_or_default()
    }

    /// Returns whether the sample accounts for at least half of the deliveries in flight (Little's law).
    /// Otherwise the slow ones have not returned yet.
    fn is_representative(&self, in_flight: u32, now: Duration) -> bool {
        2 * self.total >= in_flight * now.saturating_sub(self.first_end)
    }
}
