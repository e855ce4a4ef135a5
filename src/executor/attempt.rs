//! Runs one attempt, on this node or on others, from when it gets a concurrency permit until its
//! outcome has been reported.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use super::context::ExecutorContext;
use super::core::{PlacementChoice, StartDecision};
use super::excuse::Excusable;
use super::flow::{FlowKey, TargetFeedback};
use super::prepared_attempt::PreparedAttempt;
use super::pushback::Pushback;
use super::remote::route::{AttemptRoute, RouteTry};
use super::slot::{AttemptSlot, PlacedAttempt};
use crate::model::{
    CrowdedOut, Failed, Level, LogEvent, RetryUncounted, Snooze, Span, Time, Verdict,
};

/// Responses arrive together only if they are this quick, and this many deliveries are in flight.
const BATCHED_LATENCY: Duration = Duration::from_millis(25);
const BATCHED_DELIVERIES_MIN: usize = 32;

impl ExecutorContext {
    /// Spawns the task that starts and runs an attempt.
    pub fn spawn(self: &Arc<Self>, attempt: PlacedAttempt) {
        let context = self.clone();
        self.deliveries.spawn_on(
            async move {
                tokio::select! {
                    biased;
                    () = context.abandon.cancelled() => {}
                    () = context.run_with_successors(attempt) => {}
                }
            },
            &self.runtime,
        );
    }

    /// Runs an attempt, and then each one that inherits its permit. That saves a task for every delivery
    /// of a backlog.
    async fn run_with_successors(self: &Arc<Self>, first: PlacedAttempt) {
        let mut next = Some(first);
        while let Some((prepared, mut slot)) = next {
            slot.polled = true;
            self.run_attempt(prepared, &mut slot).await;

            let key = slot.key.clone();
            let may_batch = may_batch(&slot.feedback, self.deliveries.len());
            next = slot.pass_on();

            // A quick backlog handles all responses that have arrived before it sends their successors. Otherwise
            // each request wakes the receiver and another of this node's threads.
            let is_same_flow = |(_, slot): &PlacedAttempt| slot.key.is_same_flow(&key);
            if may_batch && next.as_ref().is_some_and(is_same_flow) {
                tokio::task::yield_now().await;
            } else {
                // An attempt that has been cancelled meanwhile ends without an await.
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Starts the attempt, executes it and sends its outcome. Its concurrency permit (in `slot`) is
    /// held until the outcome channel accepts the event, which provides backpressure.
    async fn run_attempt(self: &Arc<Self>, prepared: Box<PreparedAttempt>, slot: &mut AttemptSlot) {
        let wall_us = self.clock.wall_us();
        let wall = Time(wall_us / 1000);
        let routing = self.routing(&prepared);
        let is_reporter_idle;
        let (decision, waited_for, lease_expiry, has_detour, is_suspected) = {
            let key = &prepared.key;
            let reference = prepared.reference;
            let monotonic = self.clock.steady();
            let mut core = self.lock();
            is_reporter_idle = !core.attempts.has_unreported();
            let waited_for = core.wait_reason(key, reference, wall);
            let decision = core.try_start(key, reference, wall, monotonic);
            if let (StartDecision::Started, PlacementChoice::Remote(node)) =
                (decision, &slot.choice)
            {
                core.attempts.set_remote_executor(reference.id, *node);
            }
            (
                decision,
                waited_for,
                core.lease_expiry(),
                core.detours.contains(&key.target) || core.detours.lost_by(reference.id).is_some(),
                core.refusals.is_suspected(key),
            )
        };
        match decision {
            StartDecision::Started => slot.started = true,
            StartDecision::Dropped => return,
            StartDecision::Deferred => return self.timer.wake(),
        }
        if is_reporter_idle {
            self.attempt_started.notify_one();
        }

        let start = (wall, waited_for);
        let level = prepared.dispatch.level;
        let excusable = Excusable::for_attempt(&prepared);
        let key = prepared.key.clone();
        let route = AttemptRoute {
            context: self,
            key: &key,
            reference: prepared.reference,
            start,
            routing,
        };
        let may_rotate = self.may_rotate(&prepared, routing)
            && slot.permit.is_some()
            && slot.choice != PlacementChoice::Unavailable;

        // The rare paths are boxed, because their futures are large.
        let event = if has_detour && let Some(suspect) = route.suspect(&slot.choice) {
            Box::pin(route.try_other_nodes(suspect, None, slot)).await
        } else if may_rotate
            && (is_suspected || key.kind().is_retry())
            && let ControlFlow::Break(event) = Box::pin(route.rotate(&prepared, slot)).await
        {
            event
        } else if slot.is_remote() {
            let event = Box::pin(self.execute_remotely(prepared, start, lease_expiry, slot)).await;
            match (event, &slot.choice) {
                (Some(event), &PlacementChoice::Remote(node)) => {
                    route
                        .finish(node, RouteTry::Ended(event, slot.feedback), slot)
                        .await
                }
                (event, _) => event,
            }
        } else {
            let due_us = prepared.reference.at.0.saturating_mul(1000);
            let record = || self.metrics.record_lateness(wall_us.saturating_sub(due_us));
            // An attempt that waits for credentials starts many times. Record only the last.
            let may_wait = key.policy().is_some_and(|p| p.credentials.is_some());
            if !may_wait {
                record();
            }
            let first = RouteTry::from(
                self.execute(prepared, start, routing.connect_timeout())
                    .await,
            );
            if may_wait && matches!(first, RouteTry::Ended(..)) {
                record();
            }
            if has_detour && first.reached_receiver() {
                self.lock().detours.end(&key.target);
            }
            route.finish(self.settings.node, first, slot).await
        };

        if may_rotate
            && slot.feedback.was_sent()
            && let Some(event) = &event
            && (is_suspected || matches!(event, LogEvent::Failed(_)))
        {
            route.record_sender(event);
        }

        let event = event
            .map(|event| self.discount(event, &key, level))
            .map(|event| self.excuse(event, &key, excusable, &slot.feedback));
        match event {
            // Ignore a send error. The outcome channel closes only at shutdown, and the cluster
            // then dispatches the attempt again.
            Some(event) => drop(self.outcomes.send(event).await),
            None => slot.started = false,
        }
    }

    /// Turns a failure into a retry that costs no attempt if other requests have crowded it out.
    fn excuse(
        &self,
        event: LogEvent,
        key: &FlowKey,
        excusable: Option<Excusable>,
        feedback: &TargetFeedback,
    ) -> LogEvent {
        let LogEvent::Failed(failed) = event else {
            return event;
        };
        let (Verdict::Retry { not_before }, Some(task)) = (failed.verdict, excusable) else {
            return failed.into();
        };

        let now = self.clock.steady();
        let flows = &self.lock().flows;
        if !flows.is_crowded_out(key, feedback, task.allows_retry, now) {
            return failed.into();
        }

        let wait = not_before.max(task.min_wait(flows.round_trip(key), failed.end.ended));
        CrowdedOut(uncounted_retry(failed, wait)).into()
    }

    /// Turns a failure into a retry that costs no attempt if the receiver snoozed the task, if the
    /// endpoint says so for its status, or if it is a 429 while the flow makes progress.
    fn discount(&self, event: LogEvent, key: &FlowKey, level: Level) -> LogEvent {
        let LogEvent::Failed(failed) = event else {
            return event;
        };
        let Verdict::Retry { not_before } = failed.verdict else {
            return failed.into();
        };

        let pushback = Pushback::of(&failed.end);
        if level >= Level::SNOOZE && pushback == Some(Pushback::Snoozed) {
            let (seq, fence, node) = (failed.seq, failed.fence, failed.node);
            return Snooze::new(seq, fence, node, not_before, failed.end).into();
        }

        let status = failed.end.status;
        let is_listed = key
            .policy()
            .is_some_and(|policy| policy.statuses.retry_uncounted.contains(&status));
        let is_uncounted = is_listed
            || (pushback == Some(Pushback::TooManyRequests)
                && self.lock().flows.makes_progress(key, self.clock.steady()));

        if level >= Level::FLOWS && is_uncounted {
            uncounted_retry(failed, not_before).into()
        } else {
            failed.into()
        }
    }
}

/// Returns whether a delivery's successor gains from waiting for others. That reorders requests, which can lose a
/// place or a turn at a receiver that is rejecting them.
fn may_batch(feedback: &TargetFeedback, in_flight: usize) -> bool {
    feedback.health.succeeded == Some(true)
        && feedback.took < BATCHED_LATENCY
        && in_flight >= BATCHED_DELIVERIES_MIN
}

fn uncounted_retry(failed: Failed, not_before: Span) -> RetryUncounted {
    RetryUncounted {
        seq: failed.seq,
        fence: failed.fence,
        node: failed.node,
        not_before,
        end: failed.end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quick_successes_of_a_busy_node_are_batched() {
        let is_batched = |succeeded, millis, in_flight| {
            let mut feedback = TargetFeedback::NONE;
            feedback.health.succeeded = succeeded;
            feedback.took = Duration::from_millis(millis);
            may_batch(&feedback, in_flight)
        };

        assert!(is_batched(Some(true), 24, 32));
        assert!(!is_batched(Some(true), 25, 32));
        assert!(!is_batched(Some(true), 24, 31));
        assert!(!is_batched(Some(false), 24, 32));
        assert!(!is_batched(None, 24, 32));
    }
}
