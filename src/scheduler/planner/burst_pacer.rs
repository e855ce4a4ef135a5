//! Paces the planning of a burst, so that it leaves CPU time for other applications.
//!
//! The leader waits only for its own state machine. At full speed, a slightly slower follower falls
//! further and further behind, and with it every task in its shards. Most of a run's cost also comes
//! after its planning. The planner therefore pauses after each batch, in proportion to its duration.

use std::time::Duration;

use super::SCHEDULES_PER_EVENT;
use crate::model::{Span, Time};

/// The pause after a full batch equals its duration, or this multiple if its runs are not due yet:
/// those all start at once.
const EARLY_WEIGHT: u32 = 4;
/// Pacing stops once an occurrence that could be skipped has used up 1/N of its `misfire`.
const MISFIRE_DIVISOR: u64 = 4;
/// The longest pause, so that one stalled commit does not hold a burst up further.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The occurrences of one batch.
#[derive(Clone, Copy, Default)]
pub(super) struct BurstLoad {
    weight: u32,
    is_urgent: bool,
}

impl BurstLoad {
    /// Adds a schedule whose first occurrence in the batch is `planned`.
    pub(super) fn add(&mut self, planned: Time, skipped_after: Option<Span>, now: Time) {
        self.weight += if planned > now { EARLY_WEIGHT } else { 1 };
        self.is_urgent |=
            skipped_after.is_some_and(|limit| now.since(planned).0 > limit.0 / MISFIRE_DIVISOR);
    }
}

/// All times are on the monotonic clock.
#[derive(Default)]
pub(super) struct BurstPacer {
    /// The shortest batch so far. That much is the latency of network and disk, and not load.
    fastest: Option<Duration>,
    paused_until: Duration,
}

impl BurstPacer {
    /// Records a committed batch.
    pub(super) fn record(&mut self, batch: BurstLoad, started: Duration, now: Duration) {
        let took = now.saturating_sub(started);
        let load = took - *self.fastest.insert(self.fastest.unwrap_or(took).min(took));
        let pause = load * batch.weight / SCHEDULES_PER_EVENT as u32;
        // Batches of other applications do not extend a pause, or they could starve the burst.
        if started >= self.paused_until && !batch.is_urgent {
            self.paused_until = now + pause.min(PAUSE_MAX);
        }
    }

    /// Returns how much longer a burst has to wait, if at all.
    pub(super) fn remaining(&self, now: Duration) -> Option<Duration> {
        (now < self.paused_until).then(|| self.paused_until - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_follows_the_load_of_batches_that_fire() {
        let mut pacer = BurstPacer::default();
        let ms = Duration::from_millis;
        let mut pause = |batch, started, ended| {
            pacer.record(batch, ms(started), ms(ended));
            pacer.remaining(ms(ended))
        };
        let [early, full, urgent] = [999, 16_000, 16_001].map(|now| {
            let mut batch = BurstLoad::default();
            (0..SCHEDULES_PER_EVENT)
                .for_each(|_| batch.add(Time(1_000), Some(Span::minutes(1)), Time(now)));
            batch
        });
        assert_eq!(pause(full, 0, 30), None, "only latency");
        assert_eq!(
            pause(BurstLoad::default(), 100, 200),
            None,
            "only new schedules"
        );
        assert_eq!(pause(full, 200, 260), Some(ms(30)));
        assert_eq!(pause(full, 260, 900), None, "began within the pause");
        assert_eq!(pause(full, 1_000, 9_000), Some(PAUSE_MAX));
        assert_eq!(pause(early, 10_000, 10_040), Some(ms(10) * EARLY_WEIGHT));
        assert_eq!(pause(urgent, 11_000, 11_100), None);
    }
}
