//! Moves due attempts through the delivery queues, where they wait for a permit.

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::Core;
use super::attempt_table::AttemptPhase;
use crate::executor::AttemptId;
use crate::executor::flow::{AttemptRef, DeliveryPermit, FlowKey, TargetFeedback};
use crate::model::{Time, Wait};

/// Interval of the periodic check for attempts that were dropped from memory and can now be
/// reloaded, and for queued attempts that have expired.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);

/// The end of a delivery usually starts just one other, which is not worth an allocation.
pub type Batch<T> = SmallVec<[T; 1]>;

impl Core {
    /// Grants a due attempt a permit if one is available immediately, and queues it otherwise.
    pub fn acquire_or_enqueue(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
        monotonic: Duration,
    ) -> Option<DeliveryPermit> {
        if !self.is_queued(reference.id) {
            return None;
        }
        let leased = self.may_start(monotonic);
        let permit = leased
            .then(|| self.flows.try_acquire(key, reference, monotonic))
            .flatten();
        if permit.is_none() && !self.flows.push(key, reference) {
            self.attempts.remove(reference.id);
        }
        self.dispatch_requested |= leased && self.flows.is_ready();
        permit
    }

    pub fn is_queued(&self, id: AttemptId) -> bool {
        self.attempts.get(id).map(|entry| entry.phase) == Some(AttemptPhase::Queued)
    }

    /// Dequeues up to `max` attempts in round-robin order, each with a permit.
    pub fn dequeue(
        &mut self,
        max: usize,
        monotonic: Duration,
    ) -> Batch<(Arc<FlowKey>, AttemptRef, DeliveryPermit)> {
        let mut taken = Batch::new();
        while taken.len() < max && self.may_start(monotonic) {
            let Some((key, reference, permit)) = self.flows.dequeue(monotonic) else {
                break;
            };
            if let Some(position) = self.flows.unspill(&key) {
                self.mark_missing(position);
            }
            if self.is_queued(reference.id) && self.admit(reference.id) {
                taken.push((key, reference, permit));
            } else {
                self.prepared.take(reference.id);
                let now = (Time::default(), monotonic);
                self.flows
                    .release_permit(&key, permit, TargetFeedback::NONE, now);
            }
        }
        taken
    }

    /// Returns whether the timer loop should try to start queued attempts: because that was
    /// requested, a gate has opened, or it is time to look for expired
    /// attempts. Also runs the periodic housekeeping when it is due.
    pub fn should_dispatch(&mut self, monotonic: Duration) -> bool {
        if monotonic >= self.last_housekeeping.saturating_add(HOUSEKEEPING_INTERVAL) {
            self.last_housekeeping = monotonic;
            self.detours.sweep(monotonic);
            self.refusals.sweep(monotonic);
            self.scan_overdue = self.flows.queued() > 0;
            if let Some(position) = self.flows.unspill_all() {
                self.mark_missing(position);
            }
        }
        let opened = self.flows.poll_timers(monotonic);
        let overdue = self.scan_overdue && self.may_start(monotonic);
        std::mem::take(&mut self.dispatch_requested) || opened || overdue
    }

    /// Dequeues up to `max` attempts that have expired, so that they can be reported as failed. Each
    /// takes a concurrency permit.
    pub fn dequeue_overdue(
        &mut self,
        max: usize,
        wall: Time,
        monotonic: Duration,
    ) -> Vec<(Arc<FlowKey>, AttemptRef, DeliveryPermit)> {
        if !self.scan_overdue || !self.may_start(monotonic) {
            return Vec::new();
        }
        let overdue = self.flows.dequeue_overdue((wall, monotonic), max);
        self.scan_overdue = overdue.len() == max;
        overdue
    }

    /// Returns why an attempt had to wait.
    pub fn wait_reason(&self, key: &FlowKey, reference: AttemptRef, wall: Time) -> Wait {
        let entry = self.attempts.get(reference.id);
        if entry.is_some_and(|entry| entry.waited_for_node) {
            Wait::Node
        } else {
            self.flows.wait_reason(key, reference, wall)
        }
    }

    /// Releases a delivery's concurrency permit. If its queue had overflowed and now has capacity
    /// again, schedules a reload of the attempts that it dropped from memory.
    pub fn release_permit(
        &mut self,
        key: &FlowKey,
        permit: DeliveryPermit,
        feedback: TargetFeedback,
        now: (Time, Duration),
    ) {
        let position = self.flows.unspill(key);
        self.flows.release_permit(key, permit, feedback, now);
        if let Some(position) = position {
            self.mark_missing(position);
        }
    }
}
