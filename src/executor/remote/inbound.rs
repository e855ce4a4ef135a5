//! Inbound remote attempts: this node executes an attempt on behalf of its owner, the node that is
//! responsible for the task's shard.
//!
//! The owner starts the attempt and proposes the outcome. There are two cases:
//!
//! * Normally, the owner counts the attempt against the target's concurrency limit. Here it needs
//!   only a permit and bypasses the queues.
//! * If the owner offloaded the attempt because it is busy, this node's limits apply, and the
//!   attempt may not overtake queued attempts.
//!
//! Safety: the delivery starts only if the fencing token is current in this node's state, the wall
//! clock has reached the due time, and the owner's dispatch lease (its time-limited right to start
//! attempts) has not expired. This assumes that the lease expiry, once translated to this node's
//! monotonic clock, is never later than the real expiry.

use std::sync::Arc;
use std::time::Duration;

use super::route::Routing;
use crate::executor::context::ExecutorContext;
use crate::executor::core::PlacementChoice;
use crate::executor::flow::{AttemptKind, AttemptRef, FlowKey};
use crate::executor::slot::AttemptSlot;
use crate::model::{LogEvent, Time, Wait};
use crate::raft::{AttemptRejection, RemoteAttempt, RemoteOutcome};

impl ExecutorContext {
    /// Executes an attempt on behalf of the node that owns its task, if the attempt is still
    /// current and this node has capacity.
    ///
    /// An error means that the attempt certainly did not start here. `Ok(None)` means that it may
    /// have started but has no outcome, because this node is stopping.
    pub async fn attempt(
        self: Arc<Self>,
        attempt: RemoteAttempt,
    ) -> Result<Option<RemoteOutcome>, AttemptRejection> {
        let released_at = attempt.at.max(self.clock.wall());
        let reference = AttemptRef::new((attempt.seq, attempt.fence), attempt.at, released_at);
        let found = self.prepare(vec![(None, reference)]).pop();
        let Some(Ok(mut prepared)) = found else {
            return Err(AttemptRejection::Stale);
        };
        if !self.can_execute(&prepared) {
            let name = prepared.handler().unwrap_or_default().to_owned();
            return Err(AttemptRejection::NoHandler { name });
        }

        let key = FlowKey::clone(&prepared.key);
        let now = self.clock.steady();
        prepared.key = Arc::new(self.lock().flows.current_flow(key, now));

        let routing = self.routing(&prepared);
        let has_alternatives = routing == Routing::AnyNode && self.may_rotate(&prepared, routing);
        let permit = {
            let key = &prepared.key;
            let reference = prepared.reference;
            let mut core = self.lock();
            if core.stopping {
                return Err(AttemptRejection::Stopping);
            }

            // A success on one of this node's few accepted connections would hide the overload from the owner.
            // A last retry is sent anyway, since the receiver may be refusing that node.
            let now = self.clock.steady();
            let would_mislead =
                key.kind() == AttemptKind::Retry && core.flows.lacks_connections(key, now);
            if has_alternatives && (would_mislead || core.refusals.is_certain(key, now)) {
                return Err(AttemptRejection::NotAcceptingWork);
            }

            let permit = if attempt.has_permit {
                core.flows.try_acquire_inbound(key, reference)
            } else {
                core.flows.try_acquire(key, reference, now)
            };
            permit.ok_or(AttemptRejection::NoCapacity)?
        };
        let slot = AttemptSlot::new(&self, &prepared, PlacementChoice::Local, Some(permit));
        let context = self.clone();
        let call = async move {
            let mut slot = slot;
            slot.polled = true;
            let mut wall_us = context.clock.wall_us();
            // Wait until the attempt is due by this node's clock, which may be a little behind that
            // of the node that sent the attempt.
            while wall_us < attempt.at.0.saturating_mul(1_000) {
                if context.clock.steady() >= attempt.lease_end {
                    return Err(AttemptRejection::ClockBehind);
                }
                #[allow(clippy::disallowed_methods)] // Waits for the wall clock, which can jump.
                tokio::time::sleep(Duration::from_millis(1)).await;
                wall_us = context.clock.wall_us();
            }
            if context.clock.steady() >= attempt.lease_end {
                return Err(AttemptRejection::LeaseExpired);
            }
            context
                .metrics
                .record_lateness(wall_us.saturating_sub(attempt.at.0.saturating_mul(1_000)));
            // Leave the reason for waiting at its default. The node that sent the attempt fills it
            // in, because only that node knows why the attempt was queued.
            let start = (Time(wall_us / 1_000), Wait::default());
            let connect_timeout = routing.connect_timeout();
            let (event, feedback) = tokio::select! {
                biased;
                () = context.abandon.cancelled() => return Ok(None),
                result = context.execute(prepared, start, connect_timeout) => {
                    result.map_err(|failure| AttemptRejection::ResourceExhausted(failure.text))?
                }
            };
            slot.feedback = feedback;
            if matches!(event, LogEvent::Done(_)) {
                let key = &slot.key;
                context
                    .lock()
                    .refusals
                    .record_here(key, None, context.clock.steady());
            }
            let health = feedback.to_remote();
            Ok(Some(RemoteOutcome { event, health }))
        };
        // Spawn a tracked task: the requester may disconnect mid-delivery, and shutdown must wait
        // for the delivery.
        let call = self.deliveries.spawn_on(call, &self.runtime);
        match call.await {
            Ok(result) => result,
            Err(_) => Ok(None),
        }
    }
}
