//! Judges whether the cuts of a limit have lowered the latency.

use std::time::Duration;

use bincode::{Decode, Encode};

use super::Limit;
use crate::bugs::{self, Bug};
use crate::executor::flow::wait_limit::sample::Sample;
use crate::executor::flow::wait_limit::{Ending, Role};

/// Cuts have helped if the latency falls by this share of what was expected, or less if rivals may yet cut too.
const EFFECT_MIN: f64 = 0.5;
const EFFECT_MIN_WITH_RIVALS: f64 = 0.35;
/// They have also helped if nothing times out any more, after more than the earlier size divided by this have.
const TIMED_OUT_DIVISOR: u32 = 5;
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
pub(in crate::executor::flow::wait_limit) const UNCHANGED_LATENCY_SHARE: f64 = 0.9;
/// A first cut to half or less that is not on trial must lower the latency to this share of what the deliveries in
/// flight take.
const FIRST_CUT_SHARE_MAX: f64 = 0.8;
/// That is checked for up to this many samples, until one of them proves a queue.
const FIRST_CUT_SAMPLES_MAX: u32 = 3;
/// The deliveries that started within the latency divided by this before a cut show how long the queue was by then.
const LAST_STARTS_DIVISOR: u32 = 4;
/// It takes this many of them, and their mean counts less this many standard errors.
const LAST_STARTS_MIN: u32 = 5;
const LAST_STARTS_ERRORS: f64 = 1.5;

/// One or more cuts that have yet to show their effect.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub(super) struct Trial {
    pub size_before: u32,
    latency_before: Duration,
    /// The number of samples since the latest cut.
    samples: u32,
    /// Whether that one has left the smallest size.
    is_exhausted: bool,
}

/// The deliveries that were in flight at the first cut.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BeforeCut {
    size: u32,
    /// The latency that their pace suggested.
    pace: Duration,
    /// The total latency and the number of those that have ended.
    total: Duration,
    count: u32,
    /// How many samples have been as slow.
    samples: u32,
}

impl BeforeCut {
    pub fn new(size: u32, pace: Duration) -> BeforeCut {
        BeforeCut {
            size,
            pace,
            ..BeforeCut::default()
        }
    }
}

/// The latencies, in seconds, of the deliveries that started just before a cut. A queue that was still growing has
/// made them slower than any result by then. Unlike all that were in flight, they do not favour long jobs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastStarts {
    count: u32,
    sum: f64,
    squares: f64,
}

impl LastStarts {
    fn record(&mut self, took: Duration) {
        self.count += 1;
        self.sum += took.as_secs_f64();
        self.squares += took.as_secs_f64().powi(2);
    }

    /// Returns a latency that their true mean is likely to exceed.
    fn lower_bound(self) -> Duration {
        if self.count < LAST_STARTS_MIN || bugs::on(Bug::GrowingQueueHidesCut) {
            return Duration::ZERO;
        }

        let count = f64::from(self.count);
        let mean = self.sum / count;
        let variance = (self.squares / count - mean.powi(2)).max(0.0);
        let error = (variance / (count - 1.0)).sqrt();
        Duration::try_from_secs_f64(mean - LAST_STARTS_ERRORS * error).unwrap_or_default()
    }
}

/// What a sample says about the cuts on trial.
pub(in crate::executor::flow::wait_limit) enum Outcome {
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

impl Limit {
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

    /// Records a success or a timeout.
    pub fn record(&mut self, ending: Ending, has_timed_out: bool) {
        if ending.started() > self.last_cut {
            return;
        }

        if let Some(trial) = &self.trial
            && ending.started() + trial.latency_before / LAST_STARTS_DIVISOR >= self.last_cut
        {
            self.last_starts.record(ending.took);
        }

        self.timeouts_at_cut += u32::from(has_timed_out);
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

        // A follower that leaves the limit by mistake would fill the queue for minutes.
        let factor = if role == Role::Follower { 3 } else { 2 };
        if before.count == 0 || factor * self.size > before.size {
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

        // One sample of varied jobs may be quick by chance.
        let is_clear = sample.upper_bound(2.0) < latency.mul_f64(PROVEN_LATENCY_SHARE)
            || sample.timeouts > 0
            || before.samples >= FIRST_CUT_SAMPLES_MAX;
        if (is_unchanged && is_last) || (!is_unchanged && is_clear) {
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
            .max(self.quickest_at_cut.unwrap_or_default())
            .max(self.last_starts.lower_bound());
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

        // A queue that was still growing at the cut made the latency before it seem lower than it was.
        let has_ended_timeouts =
            sample.timeouts == 0 && self.timeouts_at_cut > trial.size_before / TIMED_OUT_DIVISOR;
        if has_ended_timeouts && !bugs::on(Bug::CutThatEndsTimeoutsIsUndone) {
            self.trial = None;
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_starts_prove_a_latency_only_if_there_are_enough_and_they_agree() {
        let bound = |count: u32, spread: u64| {
            let mut starts = LastStarts::default();
            for index in 0..count {
                let seconds = if index.is_multiple_of(2) {
                    4 - spread
                } else {
                    4 + spread
                };
                starts.record(Duration::from_secs(seconds));
            }
            starts.lower_bound()
        };

        assert_eq!(bound(LAST_STARTS_MIN, 0), Duration::from_secs(4));
        assert_eq!(bound(LAST_STARTS_MIN - 1, 0), Duration::ZERO);
        assert!(bound(LAST_STARTS_MIN, 3) < Duration::from_secs(4));
    }
}
