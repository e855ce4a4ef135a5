//! A limit that a cut has started: whether its cuts have helped, and how it grows.

use std::time::Duration;

use bincode::{Decode, Encode};

use super::sample::Sample;
use super::{Ending, Role, WAIT_TARGET};
use crate::bugs::{self, Bug};

/// Cuts have helped if the latency falls by this share of what was expected, or less if rivals may yet cut too.
const EFFECT_MIN: f64 = 0.5;
const EFFECT_MIN_WITH_RIVALS: f64 = 0.35;
/// They prove that there is a queue if it falls to this share of what it was.
const PROVEN_LATENCY_SHARE: f64 = 0.6;
/// They count as useless only once they have taken this share together, and this many samples have shown no effect.
const TELLING_CUT: f64 = 0.4;
const TELLING_SAMPLES: u32 = 2;
/// They must have taken this share if undoing them would risk timeouts.
const TELLING_CUT_WITH_TIMEOUTS: f64 = 0.7;
/// This many samples with frequent timeouts do not make them useless yet.
const DRAINING_SAMPLES: u32 = 3;
/// Unless rivals may yet cut too, one sample is enough if its latency is clearly above this share of what it was.
pub(super) const UNCHANGED_LATENCY_SHARE: f64 = 0.9;
/// A first cut to half or less that is not on trial must lower the latency to this share of what the deliveries in
/// flight take.
const FIRST_CUT_SHARE_MAX: f64 = 0.8;
/// The latency without a queue is believed up to this multiple of the mean of the results that have returned.
const RETURNED_FACTOR_MAX: f64 = 1.2;
/// Each step of growth is this multiple of the one before, up to the size divided by the divisor.
const GROWTH_FACTOR: f64 = 1.5;
const GROWTH_DIVISOR: u32 = 4;
/// After a cut without any effect, there is probably no queue, and every step is the size divided by this.
const RECOVERY_DIVISOR: u32 = 2;
/// The first step is that large already if a round trip takes this long.
const SLOW_ROUND_TRIP: Duration = Duration::from_secs(1);
/// What looks like a queue may be slower jobs. This often, a limit therefore grows until the latency rises.
const GROWTH_PERIOD: Duration = Duration::from_secs(20);
/// That is undone unless the rate of its results has grown by this factor.
const PROBE_GAIN_MIN: f64 = 1.15;

/// One or more cuts that have yet to show their effect.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
struct Trial {
    size_before: u32,
    latency_before: Duration,
    /// The number of samples since the latest cut.
    samples: u32,
    /// Whether that one has left the smallest size.
    is_exhausted: bool,
}

/// The state before a limit has begun to grow in order to see whether the jobs have become slower.
#[derive(Clone, Copy, Debug)]
struct Probe {
    size: u32,
    latency: Duration,
    own_latency: Option<Duration>,
}

/// The deliveries that were in flight at the first cut.
#[derive(Clone, Copy, Debug, Default)]
struct BeforeCut {
    size: u32,
    /// The latency that their pace suggested.
    pace: Duration,
    /// The total latency and the number of those that have ended.
    total: Duration,
    count: u32,
    /// How many samples have been as slow.
    samples: u32,
}

/// How the waits of the guests restrict growth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restraint {
    None,
    /// The queue of one backend shows only after a while, so large steps would overshoot.
    SmallSteps,
    Hold,
}

/// What a sample says about the cuts on trial.
pub(super) enum Outcome {
    /// There are none, they have helped, or they are too small to tell.
    Accepted,
    Proven,
    /// The size must stay as it is for another sample.
    Unclear,
    /// The latency is about this with or without them.
    Useless {
        latency: Duration,
        size_before: u32,
    },
}

#[derive(Debug)]
pub(super) struct Limit {
    pub size: u32,
    /// The concurrency before the first cut. The limit ends when it has grown past that and is not reached.
    pub initial_size: u32,
    /// What the mean latency would be without a queue. It is unknown until a guest or a sample has shown it.
    pub own_latency: Option<Duration>,
    /// Whether it has taken over from the limit for a burst.
    pub is_for_burst: bool,
    pub last_cut: Duration,
    /// It is kept until samples have been compared with it.
    before_first_cut: Option<BeforeCut>,
    trial: Option<Trial>,
    /// The lowest latency of the deliveries that were in flight at the latest cut. The pace can be far below it,
    /// because the results of a cluster's nodes come in turns.
    quickest_at_cut: Option<Duration>,
    /// The latest step of growth, or zero if the latest sample has led to none.
    step: f64,
    probe: Option<Probe>,
    /// Whether the latest cut has had no effect, and the latency has not risen since.
    is_recovering: bool,
    next_growth: Duration,
}

/// The part of a limit that all nodes have in common (`lead.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub(super) struct SharedLimit {
    pub size: u32,
    initial_size: u32,
    own_latency: Option<Duration>,
    is_for_burst: bool,
    trial: Option<Trial>,
}

impl Limit {
    /// `pace` is the latency that the deliveries in flight can be expected to have.
    pub fn new(size: u32, pace: Duration, now: Duration) -> Limit {
        Limit {
            size,
            initial_size: size,
            own_latency: None,
            is_for_burst: false,
            last_cut: now,
            before_first_cut: Some(BeforeCut {
                size,
                pace,
                ..BeforeCut::default()
            }),
            trial: None,
            quickest_at_cut: None,
            step: 0.0,
            probe: None,
            is_recovering: false,
            next_growth: now + GROWTH_PERIOD,
        }
    }

    pub fn share(&self) -> SharedLimit {
        SharedLimit {
            size: self.size,
            initial_size: self.initial_size,
            own_latency: self.own_latency,
            is_for_burst: self.is_for_burst,
            trial: self.trial,
        }
    }

    /// Adopts all but the size.
    pub fn adopt(&mut self, shared: SharedLimit) {
        self.initial_size = shared.initial_size;
        self.own_latency = shared.own_latency;
        self.is_for_burst = shared.is_for_burst;
        self.trial = shared.trial;
        self.probe = None;
    }

    pub fn is_on_trial(&self) -> bool {
        self.trial.is_some()
    }

    /// Puts the next cut on trial, together with any that have not been judged yet.
    pub fn start_trial(&mut self, size: u32, latency: Duration, is_exhausted: bool) {
        self.before_first_cut = None;

        let trial = self.trial.get_or_insert(Trial {
            size_before: size,
            latency_before: latency,
            samples: 0,
            is_exhausted,
        });
        trial.samples = 0;
        trial.is_exhausted = is_exhausted;
    }

    pub fn cut_to(&mut self, size: u32, now: Duration) {
        self.last_cut = now;
        self.quickest_at_cut = None;
        self.size = size;
        self.step = 0.0;
        self.is_recovering = false;
        self.probe = None;
    }

    /// Records a success or a timeout.
    pub fn record(&mut self, ending: Ending) {
        if ending.started() > self.last_cut {
            return;
        }

        let quickest = self.quickest_at_cut.get_or_insert(ending.took);
        *quickest = ending.took.min(*quickest);
        if let Some(before) = &mut self.before_first_cut {
            before.total += ending.took;
            before.count += 1;
        }
    }

    /// Compares a sample with the deliveries before the limit, once that has taken half of them. Returns true once if
    /// the latency has not fallen. `slowest` is the path's slowest success.
    pub fn check_first_cut(&mut self, sample: Sample, slowest: Duration, role: Role) -> bool {
        let Some(before) = &mut self.before_first_cut else {
            return false;
        };
        if before.count == 0 || 2 * self.size > before.size {
            return false;
        }

        // A node whose burst came first has had quick results, and its first sample waits behind the other bursts.
        // The mean favours long jobs, so a follower, whose limit nobody else would end, does not rely on it.
        let mean = before.total / before.count;
        let expected = before
            .pace
            .min(slowest)
            .max(self.quickest_at_cut.unwrap_or_default());
        let (latency, samples_needed) = match role {
            Role::Alone => (mean, 1),
            Role::Leader => (mean.max(expected), 2),
            Role::Follower => (expected, 2),
        };
        before.samples += 1;
        let is_last = before.samples >= samples_needed;

        let is_unchanged = sample.upper_bound(1.0) >= latency.mul_f64(FIRST_CUT_SHARE_MAX)
            && sample.timeouts == 0
            && !bugs::on(Bug::UselessWaitLimitKept);
        if is_last || !is_unchanged {
            self.before_first_cut = None;
        }
        is_last && is_unchanged
    }

    /// `is_timeout_near` asks for a deeper cut before any is taken for useless.
    pub fn judge(
        &mut self,
        sample: Sample,
        may_rivals_follow: bool,
        is_timeout_near: bool,
    ) -> Outcome {
        let Some(trial) = &mut self.trial else {
            return Outcome::Accepted;
        };
        trial.samples += 1;
        trial.latency_before = trial
            .latency_before
            .max(self.quickest_at_cut.unwrap_or_default());
        let trial = *trial;

        let removed = trial.size_before.saturating_sub(self.size);
        let share = f64::from(removed) / f64::from(trial.size_before);
        let effect_min = if may_rivals_follow {
            EFFECT_MIN_WITH_RIVALS
        } else {
            EFFECT_MIN
        };

        let latency_max = trial.latency_before.mul_f64(1.0 - share * effect_min);
        if sample.upper_bound(0.5) < latency_max || bugs::on(Bug::UselessWaitLimitKept) {
            self.trial = None;
            if sample.upper_bound(1.0) < trial.latency_before.mul_f64(PROVEN_LATENCY_SHARE) {
                return Outcome::Proven;
            }
            return Outcome::Accepted;
        }

        let telling_cut = if is_timeout_near && !bugs::on(Bug::TimeoutsHideSmallCut) {
            TELLING_CUT_WITH_TIMEOUTS
        } else {
            TELLING_CUT
        };
        if share < telling_cut && !trial.is_exhausted {
            return Outcome::Accepted;
        }

        // The receiver may still be working through the requests that have timed out.
        if sample.are_timeouts_frequent && trial.samples <= DRAINING_SAMPLES {
            return Outcome::Unclear;
        }

        let lowest = sample.mean.saturating_sub(sample.error);
        let is_unchanged = lowest >= trial.latency_before.mul_f64(UNCHANGED_LATENCY_SHARE);
        if trial.samples < TELLING_SAMPLES && (may_rivals_follow || !is_unchanged) {
            return Outcome::Unclear;
        }

        let latency = sample.mean.max(trial.latency_before);
        self.trial = None;
        self.own_latency = Some(latency);
        self.is_recovering = is_unchanged && !may_rivals_follow;
        Outcome::Useless {
            latency,
            size_before: trial.size_before,
        }
    }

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
            restraint = Restraint::None;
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
            Restraint::None => self.next_step(sample),
            _ => 1.0,
        };
        self.size += self.step.round() as u32;
        self.trial.take_if(|trial| self.size >= trial.size_before);
        true
    }

    fn next_step(&self, sample: Sample) -> f64 {
        if self.is_recovering && !bugs::on(Bug::WaitLimitRecoversSlowly) {
            return f64::from(self.size.div_ceil(RECOVERY_DIVISOR));
        }

        // Each step takes a sample, so slow jobs cannot afford to begin with small ones.
        let step_max = f64::from(self.size / GROWTH_DIVISOR).max(1.0);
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
