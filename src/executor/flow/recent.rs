//! A count that forgets what happened more than two periods ago.

use std::time::Duration;

/// All calls on one value must pass the same `period`. They are inlined, because dividing by a constant is
/// much cheaper.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recent {
    /// The number of the period to which `counts[0]` belongs.
    latest: u64,
    counts: [u32; 2],
}

impl Recent {
    /// Returns the count of the current period, for the caller to change.
    #[inline]
    pub fn current(&mut self, period: Duration, now: Duration) -> &mut u32 {
        let number = now.as_millis() as u64 / (period.as_millis() as u64).max(1);
        match number.saturating_sub(self.latest) {
            0 => {}
            1 => self.counts = [0, self.counts[0]],
            _ => self.counts = [0, 0],
        }
        self.latest = self.latest.max(number);
        &mut self.counts[0]
    }

    #[inline]
    pub fn increment(&mut self, period: Duration, now: Duration) {
        let count = self.current(period, now);
        *count = count.saturating_add(1);
    }

    #[inline]
    pub fn raise_to(&mut self, value: u32, period: Duration, now: Duration) {
        let count = self.current(period, now);
        *count = value.max(*count);
    }

    #[inline]
    pub fn sum(mut self, period: Duration, now: Duration) -> u32 {
        self.current(period, now);
        self.counts[0].saturating_add(self.counts[1])
    }

    #[inline]
    pub fn max(mut self, period: Duration, now: Duration) -> u32 {
        self.current(period, now);
        self.counts[0].max(self.counts[1])
    }
}
