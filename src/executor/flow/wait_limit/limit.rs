//! A limit that a cut has started: whether its cuts have helped, and how it grows.

use std::time::Duration;

use crate::bugs::{self, Bug};

/// With unequal backends, a limit grows by its size divided by this at a time.
const UNEQUAL_GROWTH_DIVISOR: u32 = 5;
/// If the latency rises by this factor despite the first cut, the queue was still filling.
const FILLING_FACTOR: f64 = 1.25;
/// The same for the queue of one backend. Jobs that only look like that vary less than this.
const BACKEND_FILLING_FACTOR: f64 = 1.05;
/// What looks like a queue may be slower jobs. This often, a limit therefore grows until the latency rises.
const GROWTH_PERIOD: Duration = Duration::from_secs(30);

/// A cut that has yet to show its effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    pub size_before: u32,
    /// The highest latency that the next sample may have.
    pub latency_max: Duration,
    /// Whether the cut is meant for the queue of one backend.
    pub is_for_slow_backend: bool,
    pub is_for_timeouts: bool,
    /// Until then, that backend may be working through requests that have timed out. Slow results do not count.
    pub drained_at: Duration,
}

#[derive(Debug)]
pub(super) struct Limit {
    pub size: u32,
    /// The concurrency before the first cut. The limit ends when it has grown back to that and is not reached.
    pub initial_size: u32,
    /// The latency of the sample before that cut.
    pub initial_latency: Duration,
    /// Whether the latency has fallen to half of that, or the timeouts of a burst have shown a queue.
    pub is_proven: bool,
    /// Whether it has taken over from the limit for a burst.
    pub is_for_burst: bool,
    /// Whether a backend has been suspected while it lasted. A limit that works hides the signs of that.
    pub has_unequal_backends: bool,
    pub trial: Option<Trial>,
    /// The latest step of growth, which doubles while there is no queue, up to half of the size.
    pub step: u32,
    /// The lowest latency since the last periodic growth began, or zero if a cut has helped since.
    pub latency_before_growth: Duration,
    pub next_growth: Duration,
}

impl Limit {
    pub fn new(size: u32, latency: Duration, now: Duration) -> Limit {
        Limit {
            size,
            initial_size: size,
            initial_latency: latency,
            is_proven: false,
            is_for_burst: false,
            has_unequal_backends: false,
            trial: None,
            step: 0,
            latency_before_growth: Duration::ZERO,
            next_growth: now + GROWTH_PERIOD,
        }
    }

    /// Records the latency of a sample, and ends the trial of the latest cut. Returns that trial if it has failed.
    pub fn end_trial(&mut self, latency: Duration) -> Option<Trial> {
        self.latency_before_growth = self.latency_before_growth.min(latency);
        self.is_proven |= latency < self.initial_latency / 2;

        let trial = self.trial.take()?;
        if latency <= trial.latency_max || bugs::on(Bug::UselessWaitLimitKept) {
            self.latency_before_growth = Duration::ZERO;
            return None;
        }

        let factor = if trial.is_for_slow_backend && !bugs::on(Bug::FillingBackendEndsWaitLimit) {
            BACKEND_FILLING_FACTOR
        } else {
            FILLING_FACTOR
        };
        if !self.is_proven && latency > self.initial_latency.mul_f64(factor) {
            self.initial_latency = latency;
            return None;
        }
        Some(trial)
    }

    /// Takes a step of growth and returns the new size, unless the latency of a sample shows a queue.
    /// `own_latency` is what that latency would be without one, give or take `noise`.
    pub fn step_up(
        &mut self,
        latency: Duration,
        own_latency: Duration,
        noise: Duration,
        is_unequal: bool,
        now: Duration,
    ) -> Option<u32> {
        if now >= self.next_growth && !bugs::on(Bug::SlowerJobsKeepWaitLimit) {
            self.latency_before_growth = latency;
            self.next_growth = now + GROWTH_PERIOD;
        }

        let has_risen = latency >= own_latency.max(self.latency_before_growth) + noise;
        if has_risen || bugs::on(Bug::WaitLimitIgnoresIdleWorkers) {
            self.step = 0;
            return None;
        }

        // The queue of one backend shows only once it is long, so a large step would overshoot.
        self.step = if is_unequal && !bugs::on(Bug::WaitLimitOutgrowsSlowBackend) {
            (self.size / UNEQUAL_GROWTH_DIVISOR).max(1)
        } else {
            (2 * self.step).min(self.size / 2).max(1)
        };
        Some(self.size + self.step)
    }
}
