//! Learns what a path's latency would be without a queue, and lets its limit grow until the latency exceeds that.

use std::time::Duration;

use super::Limit;
use crate::bugs::{self, Bug};
use crate::executor::flow::wait_limit::WAIT_TARGET;
use crate::executor::flow::wait_limit::sample::Sample;

/// The latency without a queue is believed up to this multiple of the mean of the results that have returned.
const RETURNED_FACTOR_MAX: f64 = 1.2;
/// Each step of growth is this multiple of the one before, up to the size divided by the divisor.
const GROWTH_FACTOR: f64 = 1.5;
const GROWTH_DIVISOR: u32 = 4;
/// While the queue seems to be empty, that is this divisor. After a cut without any effect, every step is that large.
const RECOVERY_DIVISOR: u32 = 2;
/// The first step is that large already if a round trip takes this long.
const SLOW_ROUND_TRIP: Duration = Duration::from_secs(1);
/// What looks like a queue may be slower jobs. This often, a limit therefore grows until the latency rises.
pub(super) const GROWTH_PERIOD: Duration = Duration::from_secs(20);
/// That is undone unless the rate of its results has grown by this factor.
const PROBE_GAIN_MIN: f64 = 1.15;

/// The state before a limit has begun to grow in order to see whether the jobs have become slower.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    size: u32,
    latency: Duration,
    own_latency: Option<Duration>,
}

/// How the waits of the guests restrict growth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::executor::flow::wait_limit) enum Restraint {
    /// The queue seems to be empty.
    None,
    Steps,
    /// The queue of one backend shows only after a while, so large steps would overshoot.
    SmallSteps,
    Hold,
}

impl Limit {
    pub fn lower_own_latency(&mut self, latency: Duration) {
        self.own_latency = Some(self.own_latency.map_or(latency, |own| own.min(latency)));
    }

    /// Learns from a sample that has led to no cut, beside guests that have waited for `guest_wait`.
    pub fn update_own_latency(
        &mut self,
        sample: Sample,
        guest_wait: Duration,
        is_queue_empty: bool,
    ) {
        let highest = sample.upper_bound(1.5);
        let first_estimate = highest.min(credible_latency(sample) + sample.error);
        self.own_latency = Some(match self.own_latency {
            Some(latency) => latency.min(highest),
            None => first_estimate.saturating_sub(guest_wait),
        });

        if is_queue_empty && !bugs::on(Bug::QuickGuestsIgnored) {
            self.raise_own_latency(sample);
        }
    }

    fn raise_own_latency(&mut self, sample: Sample) {
        let latency = sample.mean.min(credible_latency(sample));
        self.own_latency = self.own_latency.max(Some(latency));
    }

    /// Takes a step of growth, unless the sample or the guests show a queue. Returns whether the size has changed.
    pub fn grow(&mut self, sample: Sample, mut restraint: Restraint, now: Duration) -> bool {
        if now >= self.next_growth && !bugs::on(Bug::SlowerJobsKeepWaitLimit) {
            self.start_probe(sample, now);
            if restraint == Restraint::Hold {
                restraint = Restraint::SmallSteps;
            }
        }
        if bugs::on(Bug::WaitLimitOutgrowsSlowBackend) {
            restraint = Restraint::Steps;
        }

        let noise = WAIT_TARGET / 2 + sample.mean / 10 + sample.error;
        if sample.mean >= self.own_latency.unwrap_or_default() + noise {
            self.step = 0.0;
            self.is_recovering = false;
            return self.undo_useless_probe(sample);
        }
        if restraint == Restraint::Hold || bugs::on(Bug::WaitLimitIgnoresIdleWorkers) {
            self.step = 0.0;
            return false;
        }

        self.step = match restraint {
            Restraint::None => self.next_step(sample, self.size.div_ceil(RECOVERY_DIVISOR)),
            Restraint::Steps => self.next_step(sample, self.size / GROWTH_DIVISOR),
            _ => 1.0,
        };
        self.size += self.step.round() as u32;
        self.trial.take_if(|trial| self.size >= trial.size_before);
        true
    }

    fn next_step(&self, sample: Sample, step_max: u32) -> f64 {
        if self.is_recovering && !bugs::on(Bug::WaitLimitRecoversSlowly) {
            return f64::from(self.size.div_ceil(RECOVERY_DIVISOR));
        }

        // Each step takes a sample, so slow jobs cannot afford to begin with small ones.
        let step_max = f64::from(step_max.max(1));
        let first_step = step_max * sample.mean.div_duration_f64(SLOW_ROUND_TRIP);
        first_step
            .max(GROWTH_FACTOR * self.step)
            .clamp(1.0, step_max)
    }

    /// Assumes that the jobs take as long as the sample, so that the limit grows until the latency rises.
    fn start_probe(&mut self, sample: Sample, now: Duration) {
        self.next_growth = now + GROWTH_PERIOD;
        self.probe = Some(Probe {
            size: self.size,
            latency: sample.mean,
            own_latency: self.own_latency,
        });
        self.raise_own_latency(sample);
    }

    /// Returns to the size before a probe that has only lengthened the queue, and returns whether there was one.
    fn undo_useless_probe(&mut self, sample: Sample) -> bool {
        let Some(probe) = self.probe.take().filter(|probe| probe.size < self.size) else {
            return false;
        };

        let growth = f64::from(self.size) / f64::from(probe.size);
        let gain = growth / sample.mean.div_duration_f64(probe.latency);
        if gain >= PROBE_GAIN_MIN || bugs::on(Bug::ProbesLengthenQueue) {
            return false;
        }

        self.size = probe.size;
        self.own_latency = probe.own_latency;
        true
    }
}

/// Deliveries that have not returned may be in a queue, like guests that have not returned yet either.
fn credible_latency(sample: Sample) -> Duration {
    sample.mean_of_returned.mul_f64(RETURNED_FACTOR_MAX)
}
