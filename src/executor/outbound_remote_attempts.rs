//! Outbound remote attempts: another node executes an attempt for this one.
//!
//! The owner starts the attempt exactly like a local one: in queue order, with the test-and-set
//! under the executor's lock, and under its dispatch lease. It then sends the attempt to the remote
//! executor and proposes the outcome itself.
//!
//! A rejected attempt has certainly not started, so the owner requeues it under the same fencing
//! token. A lost attempt may have started, so it is redispatched through the log with a new token.
//!
//! The remote executor's side is in `inbound_remote_attempts.rs`.

use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

use super::attempt_lookup::{PLACEMENT_RETRY_DELAY, PreparedAttempt};
use super::broadcast_outcome::{self, BroadcastPart};
use super::flow_control::{AttemptRef, TargetFeedback};
use super::locked_state::NodeChoice;
use super::metrics::AttemptResult;
use super::run_attempt::AttemptSlot;
use super::shared_state::Inner;
use crate::bugs::{self, Bug};
use crate::model::{Again, Event, NodeId, Placement, Spec, Time, Wait};
use crate::raft::{REMOTE_ATTEMPT_CAUSE, RemoteAttempt, RemoteResult, TargetHealth};

/// How long placement avoids a node after it rejects an attempt.
const AVOID_AFTER_REJECTION: Duration = Duration::from_millis(200);
/// How long placement avoids a node that did not respond. By then the node has either sent a
/// heartbeat or is known to be down. Without this pause, the redispatched attempt could be lost on
/// the same node again.
const AVOID_AFTER_LOSS: Duration = Duration::from_secs(3);
/// How long a broadcast waits for a node to have capacity. The attempt's timeout caps this, because
/// the log expects the outcome soon after that timeout.
const MAX_BROADCAST_WAIT: Duration = Duration::from_secs(15);
/// Error text for a broadcast whose local part was abandoned at shutdown.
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

impl Inner {
    /// Executes a started attempt on other nodes, or fails it if no node is eligible. Returns
    /// `None` if the attempt did not start after all and was requeued.
    pub async fn execute_remotely(
        self: &Arc<Self>,
        prepared: Box<PreparedAttempt>,
        (started, waited_for): (Time, Wait),
        lease_expiry: Duration,
        slot: &mut AttemptSlot,
    ) -> Option<Event> {
        let start = (started, waited_for);
        let terminal = self.expired_outcome(&prepared, start).or_else(|| {
            let report = self.outcome_builder(prepared.reference, start);
            let reason = || no_eligible_node_error(prepared.handler());
            (slot.choice == NodeChoice::Unavailable)
                .then(|| report.overdue(&reason(), &self.metrics))
        });
        if terminal.is_some() {
            return terminal;
        }
        let spec = prepared.spec.as_ref().ok();
        let mut fence = prepared.dispatch.fence;
        if bugs::on(Bug::RemoteAttemptWithoutEpoch) {
            fence.epoch = Default::default();
        }
        let attempt = RemoteAttempt {
            seq: prepared.dispatch.seq,
            fence,
            at: prepared.reference.at,
            lease_end: lease_expiry,
            leader_only: *self.placement(&prepared) == Placement::Leader,
            has_permit: slot.permit.is_some(),
            timeout: spec.map(Spec::timeout).unwrap_or_default(),
        };
        let (event, feedback) = match &slot.choice {
            NodeChoice::Remote(node) => self.execute_on_node(*node, attempt, &prepared).await,
            choice => {
                let nodes = choice.nodes().to_vec();
                let (event, feedback) = self.execute_broadcast(nodes, attempt, started).await;
                (Some(event), feedback)
            }
        };
        slot.feedback = feedback;
        event.map(|event| self.with_queue_delay(event, prepared.reference, waited_for))
    }

    /// Executes the attempt on `node` and returns its outcome, or `None` if it was rejected and
    /// requeued.
    async fn execute_on_node(
        &self,
        node: NodeId,
        attempt: RemoteAttempt,
        prepared: &PreparedAttempt,
    ) -> (Option<Event>, TargetFeedback) {
        let sent_at = self.clock.steady();
        let result = match self.remote_nodes.get() {
            Some(remote_nodes) => remote_nodes.execute_remote(node, attempt).await,
            None => RemoteResult::Rejected(PEERS_UNKNOWN.into()),
        };
        let redispatch = |reason: &str| {
            tracing::debug!(seq = attempt.seq.0, node, "redispatching attempt: {reason}");
            self.metrics.count(AttemptResult::Lost);
            let event = Again {
                attempts: vec![(attempt.seq, attempt.fence)],
                cause: REMOTE_ATTEMPT_CAUSE.into(),
            };
            Some(Event::from(event))
        };
        let event = match result {
            RemoteResult::Finished(outcome) => {
                self.metrics.count(AttemptResult::Remote);
                let took = self.clock.steady().saturating_sub(sent_at);
                return (
                    Some(outcome.event),
                    TargetFeedback {
                        health: outcome.health,
                        took,
                    },
                );
            }
            RemoteResult::Lost(reason) => {
                let until = self.clock.steady() + AVOID_AFTER_LOSS;
                self.lock().outbound.avoid(node, until);
                redispatch(&reason)
            }
            RemoteResult::Rejected(reason) => {
                tracing::trace!(
                    seq = attempt.seq.0,
                    node,
                    "remote attempt rejected: {reason}"
                );
                let monotonic = self.clock.steady();
                let offloadable = prepared.reference.offloadable;
                let retry_at = (!offloadable).then(|| self.placement_retry_at(prepared.reference));
                let mut core = self.lock();
                core.outbound.avoid(node, monotonic + AVOID_AFTER_REJECTION);
                if retry_at.is_some() {
                    // Record the wait for a node here: the remote executor measures only from when
                    // it accepts the attempt.
                    core.attempts.mark_waiting_for_node(prepared.reference.id);
                }
                let requeued = core.revert_start(&prepared.key, prepared.reference, retry_at);
                drop(core);
                if requeued { None } else { redispatch(&reason) }
            }
        };
        (event, TargetFeedback::NONE)
    }

    /// Executes the attempt concurrently on each of `nodes` and merges the results into one
    /// outcome.
    async fn execute_broadcast(
        self: &Arc<Self>,
        nodes: Vec<NodeId>,
        attempt: RemoteAttempt,
        started: Time,
    ) -> (Event, TargetFeedback) {
        let sent_at = self.clock.steady();
        let calls = nodes.into_iter().map(|node| async move {
            let (part, health) = self.execute_broadcast_part(node, attempt).await;
            ((node, part), health)
        });
        let (parts, healths): (Vec<_>, Vec<_>) = join_all(calls).await.into_iter().unzip();
        let id = (attempt.seq, attempt.fence);
        let event = broadcast_outcome::merge_outcomes(
            id,
            self.settings.node,
            parts,
            (started, self.clock.wall()),
        );
        // All nodes deliver to the same target, so a failure on any node counts against its health.
        let worst = healths
            .into_iter()
            .min_by_key(|health: &TargetHealth| health.succeeded.map_or(2, u8::from));
        let took = self.clock.steady().saturating_sub(sent_at);
        (
            event,
            TargetFeedback {
                health: worst.unwrap_or_default(),
                took,
            },
        )
    }

    /// Executes one node's part of a broadcast, retrying rejections for a limited time.
    async fn execute_broadcast_part(
        self: &Arc<Self>,
        node: NodeId,
        mut attempt: RemoteAttempt,
    ) -> (BroadcastPart, TargetHealth) {
        let max_wait = attempt.timeout.std().min(MAX_BROADCAST_WAIT);
        let deadline = self.clock.steady() + max_wait;
        let failed = |reason| (BroadcastPart::Failed(reason), TargetHealth::default());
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
                RemoteResult::Lost(reason) => return failed(reason),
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

    /// Fills in the queueing delay and its cause, which only the owner knows.
    fn with_queue_delay(&self, mut event: Event, reference: AttemptRef, waited_for: Wait) -> Event {
        let end = match &mut event {
            Event::Done(e) => &mut e.end,
            Event::Accepted(e) => &mut e.end,
            Event::Failed(e) => &mut e.end,
            _ => return event,
        };
        let report = self.outcome_builder(reference, (end.started, waited_for));
        (end.queued, end.waited_for) = (report.queued, report.waited_for);
        event
    }
}
