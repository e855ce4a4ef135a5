//! Undoes the cuts that have not helped, and pauses further ones.

use super::limit::{Outcome, UNCHANGED_LATENCY_SHARE};
use super::sample::Sample;
use super::{Ending, Queue, Role, WaitLimit};
use crate::bugs::{self, Bug};

/// A cluster hesitates to undo a cut while its mean latency exceeds the timeout divided by this.
const SLOW_CLUSTER_DIVISOR: u32 = 3;
/// So does any node if many results come close to the timeout, while some take less than the timeout divided by this.
const QUICK_BACKEND_DIVISOR: u32 = 5;

impl WaitLimit {
    /// Ends the limit if its first cut has not lowered the latency, and returns whether it has.
    fn end_if_refuted(&mut self, sample: Sample, ending: Ending) -> bool {
        let Some(limit) = &mut self.limit else {
            return false;
        };

        let role = self.lead.role(ending.now);
        if !limit.check_first_cut(sample, self.highest_latency, role) {
            return false;
        }

        // Either this node has another receiver than the leader, or the jobs have become slower during a burst.
        if role == Role::Follower {
            if bugs::on(Bug::WaitLimitSharedAcrossReceivers) {
                return false;
            }
            self.lead.leave(ending.now);
        } else if limit.is_for_burst || ending.has_rivals {
            return false;
        }

        self.queue = Queue::Unseen;
        self.limit = None;
        self.pause.start_long(sample.mean, false, ending.now);
        self.rise.compare_with(self.highest_latency);
        true
    }

    /// Judges the latest cut if it is on trial. Returns whether the sample may be used for a further change.
    pub(super) fn judge_last_cut(&mut self, sample: Sample, ending: Ending) -> bool {
        if self.end_if_refuted(sample, ending) {
            return false;
        }

        // A cut also lowers the rate of the stronger backends, which hides its effect on the mean.
        let has_weak_backend =
            self.is_timeout_near(sample) && sample.fastest < self.timeout / QUICK_BACKEND_DIVISOR;
        let Some(limit) = &mut self.limit else {
            return true;
        };

        // The leader judges, and no other cut may confuse it meanwhile.
        if self.lead.is_following(ending.now) {
            return !limit.is_on_trial();
        }

        // Other nodes may have joined in since the cut, which hides some of its effect.
        let is_slow_cluster = self.lead.role(ending.now) == Role::Leader
            && sample.mean > self.timeout / SLOW_CLUSTER_DIVISOR;
        let is_timeout_near = sample.are_timeouts_frequent || is_slow_cluster || has_weak_backend;

        let is_proven = self.queue == Queue::Proven;
        let (latency, size_before) =
            match limit.judge(sample, is_proven && ending.has_rivals, is_timeout_near) {
                Outcome::Accepted => return true,
                Outcome::Unclear => return false,
                Outcome::Proven => {
                    self.queue = Queue::Proven;
                    self.pause.forgive();
                    return true;
                }
                Outcome::Useless {
                    latency,
                    size_before,
                } => (latency, size_before),
            };
        self.sampler.restart();

        // Among several backlogs, the cut of one has little effect although there is a queue.
        if is_proven && ending.has_rivals && !bugs::on(Bug::SmallCutEndsWaitLimit) {
            limit.size = size_before.min(2 * limit.size);
            self.pause
                .start_short(latency, sample.timeouts > 0, ending.now);
            return false;
        }

        limit.size = size_before;
        self.pause
            .start_long(latency, sample.timeouts > 0, ending.now);
        if !is_proven || bugs::on(Bug::SmallCutEndsWaitLimit) {
            self.limit = None;
        }

        // A cut that has had some effect leaves the suspicion, in case the latency rises without it.
        if !is_proven && sample.mean >= latency.mul_f64(UNCHANGED_LATENCY_SHARE) {
            self.queue = Queue::Unseen;
            self.rise.compare_with(self.highest_latency);
        }
        false
    }
}
