//! Cuts a backlog whose requests time out in a queue that its throttle does not see, or not soon enough.

use std::time::Duration;

use super::WaitLimit;
use super::limit::{Limit, Trial};
use crate::bugs::{self, Bug};

/// Timeouts in the queue of one backend divide the concurrency by this, down to the minimum.
const TIMEOUT_CUT_DIVISOR: u32 = 8;
const TIMEOUT_CUT_SIZE_MIN: u32 = 4;
/// That has helped if the latency falls to this share of the timeout.
const TIMEOUT_CUT_LATENCY_SHARE: f64 = 0.7;
/// It has one timeout to do so, or up to this many while timeouts stay frequent.
const DRAIN_TIMEOUTS_MAX: u32 = 3;

impl WaitLimit {
    /// Records a timeout that nothing has overtaken. It confirms a limit for a burst, which then stays.
    pub fn on_timeout_in_order(&mut self, timeout: Duration, now: Duration) {
        let Some(size) = self.burst.limit(now) else {
            return;
        };
        if bugs::on(Bug::BurstRepeatedAfterTimeouts) {
            return;
        }

        // A trial would fail, because the receiver still has to work through the requests that have timed out.
        let size = size.min(self.cut_size(now).unwrap_or(u32::MAX)).max(1);
        self.limit = Some(Limit {
            is_proven: true,
            is_for_burst: true,
            ..Limit::new(self.burst.size, timeout, now)
        });
        self.round_trip = timeout;
        self.resize(size, now);
    }

    /// Records a timeout that quicker successes have overtaken. It is one of `in_flight` deliveries.
    pub fn on_overtaken_timeout(
        &mut self,
        took: Duration,
        in_flight: u32,
        has_guest_timed_out: bool,
        now: Duration,
    ) {
        self.backend.on_timeout(now);

        // The timeouts of a brief fault would all have started before the cut.
        let is_after_cut = self.timeout_cut_at.is_none_or(|at| now >= at + took);
        if is_after_cut && self.slow_backend_trial().is_some() {
            self.backend.suspect_of_timeouts(took, now);
        }

        let is_due_to_queue = self.are_timeouts_due_to_queue(has_guest_timed_out, now);
        if is_due_to_queue {
            self.extend_trial(took, now);
        }

        let size = in_flight.min(self.cut_size(now).unwrap_or(u32::MAX));
        let may_cut =
            size > TIMEOUT_CUT_SIZE_MIN && self.timeout_pause.is_over(now) && is_after_cut;
        if is_due_to_queue && may_cut {
            self.cut_for_timeouts(size, took, now);
        } else if self.slow_backend_trial().is_some() || self.are_backends_unequal(now) {
            self.add_to_sample(took, in_flight, None, now);
        }
    }

    fn are_timeouts_due_to_queue(&self, has_guest_timed_out: bool, now: Duration) -> bool {
        let has_evidence = self.backend.explains_timeouts(now)
            || has_guest_timed_out
            || bugs::on(Bug::HangsTakenForSlowBackend);

        has_evidence
            && self.backend.are_timeouts_frequent()
            && !bugs::on(Bug::SlowBackendKeepsTimingOut)
    }

    /// Gives the backend more time to work through the requests that have timed out.
    fn extend_trial(&mut self, took: Duration, now: Duration) {
        if let Some(cut_at) = self.timeout_cut_at
            && let Some(trial) = self.limit.as_mut().and_then(|limit| limit.trial.as_mut())
        {
            let drained_at = (now + took / 2).min(cut_at + DRAIN_TIMEOUTS_MAX * took);
            trial.drained_at = trial.drained_at.max(drained_at);
        }
    }

    /// `took` is the timeout, or the time after which a gateway has given up.
    fn cut_for_timeouts(&mut self, size: u32, took: Duration, now: Duration) {
        self.timeout_cut_at = Some(now);
        self.round_trip = took;

        // A cut that is still on trial is undone together with this one.
        let pending = self.slow_backend_trial();
        let trial = Trial {
            size_before: pending.map_or(size, |trial| trial.size_before),
            latency_max: took.mul_f64(TIMEOUT_CUT_LATENCY_SHARE),
            is_for_slow_backend: true,
            is_for_timeouts: true,
            drained_at: now + took,
        };
        self.start_trial(trial, took, now);
        self.resize(TIMEOUT_CUT_SIZE_MIN.max(size / TIMEOUT_CUT_DIVISOR), now);
    }
}
