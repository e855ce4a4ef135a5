//! Outbound remote attempts: another node executes an attempt for this one, which owns the task's
//! shard.
//!
//! This node starts the attempt exactly like a local one: in queue order, under the executor's
//! lock, and only while its dispatch lease is valid. It then sends the attempt to the other node,
//! and proposes the outcome itself.
//!
//! If the other node rejects the attempt, it has certainly not started, so it is requeued with the
//! same fencing token. If the other node does not respond, the attempt may have started, so it is
//! dispatched again through the Raft log with a new token.
//!
//! The other node's side is in `inbound.rs`.

use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

use super::broadcast::{self, BroadcastPart};
use crate::bugs::{self, Bug};
use crate::executor::context::ExecutorContext;
use crate::executor::core::{Delegation, PlacementChoice};
use crate::executor::flow::{AttemptRef, TargetFeedback};
use crate::executor::local::redispatch;
use crate::executor::metrics::AttemptResult;
use crate::executor::prepare::PLACEMENT_RETRY_DELAY;
use crate::executor::prepared_attempt::PreparedAttempt;
use crate::executor::slot::AttemptSlot;
use crate::model::{LogEvent, NodeId, Placement, Spec, Time, Wait};
use crate::raft::{REMOTE_ATTEMPT_CAUSE, RemoteAttempt, RemoteResult, TargetHealth};

/// After a node rejects an attempt, it is sent no further attempts of that kind for this long.
const AVOID_AFTER_REJECTION: Duration = Duration::from_millis(200);
/// After a node fails to respond to an attempt, it is sent no further attempts for this long. By
/// then it has either sent a heartbeat or is known to be down. Without this pause, the retried
/// attempt could be lost on the same node again.
const AVOID_AFTER_LOSS: Duration = Duration::from_secs(3);
/// How long an attempt that must run on several nodes (a broadcast) waits for a busy node to start
/// it, or for a lost node to leave. The wait is also capped by the attempt's timeout, because the
/// cluster expects the outcome soon after that.
const MAX_BROADCAST_WAIT: Duration = Duration::from_secs(15);
/// Error text for when this node shuts down while executing its own part of an attempt that runs on
/// several nodes.
const NODE_STOPPED: &str = "this node has stopped";
/// Error text for a remote attempt made before the cluster membership is known.
const PEERS_UNKNOWN: &str = "the other nodes are not known yet";

/// Returns the error text for an attempt that found no eligible node before its `max_age`.
fn no_eligible_node_error(handler: Option<&str>) -> String {
    let requirement = match handler {
        Some(name) => format!("with the handler {name} was there"),
        None => "was there for its placement".to_owned(),
    };
    format!("no node {requirement} until its max_age had passed")
}

impl ExecutorContext {
    /// Executes a started attempt on other nodes, or fails it if no node is eligible. Returns
    /// `None` if the attempt did not start after all and was requeued.
    pub async fn execute_remotely(
        self: &Arc<Self>,
        prepared: Box<PreparedAttempt>,
        (started, waited_for): (Time, Wait),
        lease_expiry: Duration,
        slot: &mut AttemptSlot,
    ) -> Option<LogEvent> {
        let start = (started, waited_for);
        let terminal = self.expired_outcome(&prepared, start).or_else(|| {
            let report = self.outcome_builder(prepared.reference, start);
            let reason = || no_eligible_node_error(prepared.handler());
            (slot.choice == PlacementChoice::Unavailable)
                .then(|| report.overdue(&reason(), &self.metrics))
        });
        if terminal.is_some() {
            return terminal;
        }
        let attempt = self.remote_request(&prepared, lease_expiry, slot);
        let (event, feedback) = match &slot.choice {
            PlacementChoice::Remote(node) => self.execute_on_node(*node, attempt, &prepared).await,
            choice => {
                let nodes = choice.nodes().to_vec();
                let (event, feedback) = self.execute_broadcast(nodes, attempt, started).await;
                (Some(event), feedback)
            }
        };
        slot.feedback = feedback;
        event.map(|event| self.with_queue_delay(event, prepared.reference, waited_for))
    }

    /// Builds the request with which another node executes a started attempt.
    pub fn remote_request(
        &self,
        prepared: &PreparedAttempt,
        lease_end: Duration,
        slot: &AttemptSlot,
    ) -> RemoteAttempt {
        let mut fence = prepared.dispatch.fence;
        if bugs::on(Bug::RemoteAttemptWithoutEpoch) {
            fence.epoch = Default::default();
        }
        RemoteAttempt {
            seq: prepared.dispatch.seq,
            fence,
            at: prepared.reference.at,
            lease_end,
            leader_only: *self.placement(prepared) == Placement::Leader,
            has_permit: slot.permit.is_some(),
            timeout: prepared
                .spec
                .as_ref()
                .map(Spec::timeout)
                .unwrap_or_default(),
        }
    }

    /// Asks `node` to execute the attempt. Returns the event to propose, or `None` if the node has
    /// rejected the attempt.
    pub async fn send_to_node(
        &self,
        node: NodeId,
        attempt: RemoteAttempt,
    ) -> Option<(LogEvent, TargetFeedback)> {
        let sent_at = self.clock.steady();
        let seq = attempt.seq.0;
        match self.remote_nodes.get()?.execute_remote(node, attempt).await {
            RemoteResult::Finished(outcome) => {
                self.metrics.count(AttemptResult::Remote);
                let took = self.clock.steady().saturating_sub(sent_at);
                let mut feedback =
                    TargetFeedback::from_remote(outcome.health, took, attempt.timeout.std());
                if let LogEvent::Failed(failed) = &outcome.event {
                    feedback.status = failed.end.status;
                }
                Some((outcome.event, feedback))
            }
            RemoteResult::Lost(reason) => {
                tracing::debug!(seq, node, "redispatching attempt: {reason}");
                self.metrics.count(AttemptResult::Lost);
                let until = self.clock.steady() + AVOID_AFTER_LOSS;
                self.lock().outbound.avoid_entirely(node, until);
                Some((
                    redispatch((attempt.seq, attempt.fence), REMOTE_ATTEMPT_CAUSE),
                    TargetFeedback::NONE,
                ))
            }
            RemoteResult::Rejected(reason) => {
                tracing::trace!(seq, node, "remote attempt rejected: {reason}");
                None
            }
        }
    }

    /// Executes the attempt on `node` and returns its outcome, or `None` if it was rejected and
    /// requeued.
    async fn execute_on_node(
        &self,
        node: NodeId,
        attempt: RemoteAttempt,
        prepared: &PreparedAttempt,
    ) -> (Option<LogEvent>, TargetFeedback) {
        if let Some((event, feedback)) = self.send_to_node(node, attempt).await {
            return (Some(event), feedback);
        }
        let monotonic = self.clock.steady();
        let reference = prepared.reference;
        let (kind, retry_at) = if reference.offloadable {
            (Delegation::Offload, None)
        } else {
            (
                Delegation::Placement,
                Some(self.placement_retry_at(reference)),
            )
        };

        let mut core = self.lock();
        let until = monotonic + AVOID_AFTER_REJECTION;
        let concerns_only_flow = kind == Delegation::Offload
            && core
                .flows
                .pause_offers_if_limited(&prepared.key, until, monotonic);
        if !concerns_only_flow {
            core.outbound.avoid(node, kind, until);
        }

        if retry_at.is_some() {
            // Remember here that the attempt had to wait for a node. The node that finally executes
            // it cannot report that, because it measures only from when it accepts the attempt.
            core.attempts.mark_waiting_for_node(reference.id);
        }
        if core.revert_start(&prepared.key, reference, retry_at) {
            return (None, TargetFeedback::NONE);
        }
        self.metrics.count(AttemptResult::Lost);
        (
            Some(redispatch(reference.id, REMOTE_ATTEMPT_CAUSE)),
            TargetFeedback::NONE,
        )
    }

    /// Executes the attempt concurrently on each of `nodes` and merges the results into one
    /// outcome.
    async fn execute_broadcast(
        self: &Arc<Self>,
        nodes: Vec<NodeId>,
        attempt: RemoteAttempt,
        started: Time,
    ) -> (LogEvent, TargetFeedback) {
        let sent_at = self.clock.steady();
        let calls = nodes.into_iter().map(|node| async move {
            let (part, health) = self.execute_broadcast_part(node, attempt).await;
            ((node, part), health)
        });
        let (parts, healths): (Vec<_>, Vec<_>) = join_all(calls).await.into_iter().unzip();
        let id = (attempt.seq, attempt.fence);
        let event =
            broadcast::merge_outcomes(id, self.settings.node, parts, (started, self.clock.wall()));
        // All nodes deliver to the same target, so a failure on any node counts against its health.
        let took = self.clock.steady().saturating_sub(sent_at);
        let worst = healths
            .into_iter()
            .map(|health| TargetFeedback::from_remote(health, took, attempt.timeout.std()))
            .min_by_key(|feedback| feedback.health.succeeded.map_or(2, u8::from));
        (event, worst.unwrap_or(TargetFeedback::NONE))
    }

    /// Executes on `node` an attempt that runs on several nodes (a broadcast). If the node rejects
    /// it, retries for a limited time, or until the node is no longer live. A node that does not
    /// respond is not asked again, because it may have started.
    async fn execute_broadcast_part(
        self: &Arc<Self>,
        node: NodeId,
        mut attempt: RemoteAttempt,
    ) -> (BroadcastPart, TargetHealth) {
        let max_wait = attempt.timeout.std().min(MAX_BROADCAST_WAIT);
        let deadline = self.clock.steady() + max_wait;
        let failed = |reason| (BroadcastPart::Failed(reason), TargetHealth::default());
        let left = |reason| (BroadcastPart::Left(reason), TargetHealth::default());
        loop {
            let result = match self.remote_nodes.get() {
                _ if node == self.settings.node => match self.clone().attempt(attempt).await {
                    Ok(Some(outcome)) => RemoteResult::Finished(outcome),
                    Ok(None) => RemoteResult::Lost(NODE_STOPPED.into()),
                    Err(rejection) => RemoteResult::Rejected(rejection.to_string()),
                },
                Some(remote_nodes) => remote_nodes.execute_remote(node, attempt).await,
                None => RemoteResult::Rejected(PEERS_UNKNOWN.into()),
            };
            match result {
                RemoteResult::Finished(outcome) => {
                    return (BroadcastPart::Ended(outcome.event), outcome.health);
                }
                RemoteResult::Lost(reason) => {
                    if node != self.settings.node && self.leaves_within(node, max_wait).await {
                        return left(reason);
                    }
                    return failed(reason);
                }
                RemoteResult::Rejected(reason) if self.has_left(node) => return left(reason),
                RemoteResult::Rejected(reason) if self.clock.steady() >= deadline => {
                    return failed(reason);
                }
                RemoteResult::Rejected(_) => {}
            }
            #[allow(clippy::disallowed_methods)] // Waits for a busy node to have capacity.
            tokio::time::sleep(PLACEMENT_RETRY_DELAY.0).await;
            attempt.lease_end = self.lock().lease_expiry();
        }
    }

    /// Waits for `node` to leave. A dead node's connections break before its heartbeats are missed.
    async fn leaves_within(&self, node: NodeId, max_wait: Duration) -> bool {
        let deadline = self.clock.steady() + max_wait;
        while !self.has_left(node) {
            if self.clock.steady() >= deadline {
                return false;
            }
            #[allow(clippy::disallowed_methods)] // Missed heartbeats raise no notification.
            tokio::time::sleep(PLACEMENT_RETRY_DELAY.0).await;
        }
        true
    }

    /// Returns whether a broadcast that started now would leave out `node`. Without a lease, this
    /// node may be the one that is cut off, and cannot tell.
    fn has_left(&self, node: NodeId) -> bool {
        let lease_end = self.lock().lease_expiry();
        self.clock.steady() < lease_end
            && self.remote_nodes.get().is_some_and(|nodes| {
                let live = nodes.cluster_view().live;
                live.iter().all(|peer| peer.node != node)
            })
    }

    /// Adds to an outcome event from another node how long the attempt was queued and why, which
    /// only this node knows.
    pub fn with_queue_delay(
        &self,
        mut event: LogEvent,
        reference: AttemptRef,
        waited_for: Wait,
    ) -> LogEvent {
        let end = match &mut event {
            LogEvent::Done(e) => &mut e.end,
            LogEvent::Accepted(e) => &mut e.end,
            LogEvent::Failed(e) => &mut e.end,
            _ => return event,
        };
        let report = self.outcome_builder(reference, (end.started, waited_for));
        end.queued = report.queued;
        end.waited_for = report.waited_for;
        event
    }
}
