//! Decides how boldly a limit grows, and when it has ended.

use std::time::Duration;

use super::guests::Waits;
use super::limit::{Limit, Restraint};
use super::sample::Sample;
use super::{Ending, Queue, WAIT_TARGET, WaitLimit};

/// A path's requests do not wait if their mean latency is below this multiple of the lowest, plus the margin.
const NO_WAIT_FACTOR: f64 = 1.3;
const NO_WAIT_MARGIN: Duration = Duration::from_millis(60);

impl WaitLimit {
    /// Returns whether the guests or the path's own requests show that nothing waits in a queue.
    fn is_queue_empty(&self, sample: Sample, waits: Waits) -> bool {
        let latency = sample.upper_bound(1.0).saturating_sub(NO_WAIT_MARGIN);
        let is_quick = latency.div_f64(NO_WAIT_FACTOR) < self.lowest_latency;
        sample.timeouts == 0 && (waits.is_queue_empty || is_quick)
    }

    /// Lets the limit grow or end after a sample that has led to no cut.
    pub(super) fn grow(
        &mut self,
        sample: Sample,
        waits: Waits,
        guest_wait: Duration,
        ending: Ending,
    ) {
        let is_queue_empty = self.is_queue_empty(sample, waits);
        if self.lead.is_following(ending.now) {
            let has_no_wait = is_queue_empty && waits.longest_delay <= WAIT_TARGET;
            self.outgrow_leader(has_no_wait, ending.in_flight);
            return;
        }

        // A path may have had only a share of the slots when it was cut, and could take all of them by now.
        let has_ended = |limit: &mut Limit| limit.size > ending.in_flight.max(limit.initial_size);
        let is_paused = !self.pause.allows_cut(sample.mean, ending.now);
        if self.limit.take_if(has_ended).is_some() && (is_paused || ending.is_late) {
            self.queue = Queue::Suspected;
        }

        let has_waited = waits
            .long_delay
            .is_some_and(|delay| self.confirmed_wait(delay) > WAIT_TARGET);
        let Some(limit) = &mut self.limit else {
            return;
        };

        limit.update_own_latency(sample, guest_wait, waits.is_queue_empty);

        // During a pause, the delays of the guests are probably their own.
        let restraint = match (has_waited && !is_paused, waits.are_noticeable) {
            (false, _) if is_queue_empty => Restraint::None,
            (false, _) => Restraint::Steps,
            (true, false) => Restraint::SmallSteps,
            (true, true) => Restraint::Hold,
        };
        if limit.grow(sample, restraint, ending.now) {
            self.sampler.restart();
        }
    }
}
