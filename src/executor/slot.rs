//! What a running attempt holds, and releases when it ends.

use std::sync::Arc;

use super::AttemptId;
use super::context::ExecutorContext;
use super::core::PlacementChoice;
use super::flow::{DeliveryPermit, FlowKey, TargetFeedback};
use super::prepared_attempt::PreparedAttempt;

/// An attempt that is about to start, with the capacity that it occupies.
pub(super) type PlacedAttempt = (Box<PreparedAttempt>, AttemptSlot);

/// Starts an attempt that has left its queue. It is called without the lock.
pub(super) type StartAttempt<'a> = dyn FnMut(&Arc<ExecutorContext>, PlacedAttempt) + 'a;

/// RAII guard for the capacity that an attempt occupies: its concurrency permit, and its count in
/// the load of any other nodes that execute it. Releases them on drop, even after a panic.
pub(super) struct AttemptSlot {
    pub(super) context: Arc<ExecutorContext>,
    pub(super) id: AttemptId,
    pub key: Arc<FlowKey>,
    pub choice: PlacementChoice,
    /// This node's concurrency permit for the attempt, or `None` if the attempt was moved from its
    /// queue to another node without taking one.
    pub permit: Option<DeliveryPermit>,
    pub feedback: TargetFeedback,
    /// Whether the attempt's tokio task has been polled.
    pub polled: bool,
    pub(super) started: bool,
    is_released: bool,
}

impl AttemptSlot {
    pub fn new(
        context: &Arc<ExecutorContext>,
        prepared: &PreparedAttempt,
        choice: PlacementChoice,
        permit: Option<DeliveryPermit>,
    ) -> AttemptSlot {
        AttemptSlot {
            context: context.clone(),
            id: prepared.reference.id,
            key: prepared.key.clone(),
            choice,
            permit,
            feedback: TargetFeedback::NONE,
            polled: false,
            started: false,
            is_released: false,
        }
    }

    /// Returns `false` only if the attempt is placed on this node alone (`PlacementChoice::Local`).
    /// Returns `true` if it goes to another node, is broadcast, or has no node available.
    pub fn is_remote(&self) -> bool {
        self.choice != PlacementChoice::Local
    }

    /// Releases the capacity, and returns a queued attempt that the caller must run next, if there is one.
    pub fn pass_on(mut self) -> Option<PlacedAttempt> {
        let mut successor = None;
        self.release(&mut |context, (prepared, mut slot)| {
            // The caller may yield first. If a handler then blocked its thread, no other could take it over.
            if successor.is_none() && context.settings.handlers.is_empty() {
                slot.polled = true;
                successor = Some((prepared, slot));
            } else {
                context.spawn((prepared, slot));
            }
        });
        successor
    }

    /// Releases the capacity, and calls `start` with each queued attempt that can start now.
    fn release(&mut self, start: &mut StartAttempt<'_>) {
        if std::mem::replace(&mut self.is_released, true) {
            return;
        }

        let wall = self.context.clock.wall();
        let monotonic = self.context.clock.steady();
        let mut core = self.context.lock();
        for node in self.choice.nodes() {
            core.outbound.remove(*node, &self.key.app);
        }
        if self.started {
            core.attempts.mark_finished(self.id, monotonic);
        }
        if let Some(permit) = self.permit {
            core.release_permit(&self.key, permit, self.feedback, (wall, monotonic));
        }
        // If the attempt's tokio task was dropped without ever being polled, the runtime has shut
        // down. Stop the executor, or every queued attempt would in turn be spawned and dropped
        // too.
        core.stopping |= !self.polled;
        core.dispatch_requested |= self.is_remote();

        if self.is_remote() {
            self.context.timer.wake();
        }
        if self.permit.is_some() {
            self.context
                .dispatch_queued_locked(core, (wall, monotonic), start);
        }
    }
}

impl Drop for AttemptSlot {
    fn drop(&mut self) {
        self.release(&mut ExecutorContext::spawn);
    }
}
