//! Tries an attempt from other nodes when one node cannot send it.
//!
//! A failure to connect may be this node's fault: a missing route, a stale allow list, no free
//! descriptors. It costs a retry, and counts against the receiver, only once most live nodes have
//! failed. Nothing was sent by the earlier tries, so they all use the same fencing token and
//! permit.
//!
//! A request that is lost on an open connection may have arrived, so it is repeated with a new
//! token, from another node. If the other nodes are busy, the repeat waits for them for a short
//! time. If it is lost too, that is the attempt's result.

use std::sync::Arc;
use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::executor::context::ExecutorContext;
use crate::executor::core::{Delegation, PlacementChoice};
use crate::executor::delivery::{DeliveryFailure, FailureKind};
use crate::executor::flow::{AttemptRef, FlowKey, TargetFeedback};
use crate::executor::local::{UNSENT_CAUSE, redispatch};
use crate::executor::prepared_attempt::PreparedAttempt;
use crate::executor::slot::AttemptSlot;
use crate::model::{LogEvent, NodeId, Placement, Time, Verdict, Wait};
use crate::raft::random_below;

/// How long a node tries to connect before the next one does. Allows for one lost SYN packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before an attempt starts again if the nodes that might reach its receiver were busy.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Which nodes may stand in for the one that was chosen for an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::executor) enum Routing {
    Fixed,
    SameLabel,
    AnyNode,
}

impl Routing {
    /// Returns the limit for connecting. There is one only if the owner may make a last try without
    /// it, for a receiver that is merely slow to accept connections.
    pub fn connect_timeout(self) -> Option<Duration> {
        (self == Routing::AnyNode).then_some(CONNECT_TIMEOUT)
    }
}

/// The result of one node's try.
pub(in crate::executor) enum RouteTry {
    Ended(LogEvent, TargetFeedback),
    /// This node lacks a resource or the endpoint's credentials.
    Deferred(DeliveryFailure),
}

impl From<Result<(LogEvent, TargetFeedback), DeliveryFailure>> for RouteTry {
    fn from(result: Result<(LogEvent, TargetFeedback), DeliveryFailure>) -> RouteTry {
        result.map_or_else(RouteTry::Deferred, |(event, feedback)| {
            RouteTry::Ended(event, feedback)
        })
    }
}

impl RouteTry {
    pub fn reached_receiver(&self) -> bool {
        matches!(self, RouteTry::Ended(_, feedback) if feedback.was_sent() && !feedback.unreachable && !feedback.lost)
    }

    /// Returns why the try failed.
    fn error(&self) -> Option<&str> {
        match self {
            RouteTry::Ended(LogEvent::Failed(failed), _) => failed.end.error.as_deref(),
            RouteTry::Ended(..) => None,
            RouteTry::Deferred(failure) => Some(&failure.text),
        }
    }

    /// If the node could not connect or was not allowed to, returns how long it tried.
    fn failed_to_connect(&self) -> Option<Duration> {
        let RouteTry::Ended(LogEvent::Failed(failed), feedback) = self else {
            return None;
        };
        let is_unsent = feedback.unreachable || !feedback.was_sent();
        (is_unsent && matches!(failed.verdict, Verdict::Retry { .. })).then_some(feedback.took)
    }
}

impl ExecutorContext {
    pub fn routing(&self, prepared: &PreparedAttempt) -> Routing {
        let is_request =
            prepared.spec.is_ok() && prepared.handler().is_none() && !prepared.reference.overdue;
        if !is_request || !self.has_peers() || bugs::on(Bug::RerouteSkipped) {
            return Routing::Fixed;
        }
        match self.placement(prepared) {
            Placement::Leader | Placement::Broadcast => Routing::Fixed,
            Placement::Label { .. } => Routing::SameLabel,
            Placement::Owner | Placement::RoundRobin | Placement::Random | Placement::Hash => {
                Routing::AnyNode
            }
        }
    }
}

/// A started attempt on its way to the receiver. The methods that return an optional event return
/// `None` if they have put the attempt back.
pub(in crate::executor) struct AttemptRoute<'a> {
    pub context: &'a Arc<ExecutorContext>,
    pub key: &'a Arc<FlowKey>,
    pub reference: AttemptRef,
    pub start: (Time, Wait),
    pub routing: Routing,
}

impl AttemptRoute<'_> {
    /// Returns the node to try last: the one that lost the task's previous request, or this one if
    /// it was chosen but has recently failed to reach the target.
    pub fn suspect(&self, choice: &PlacementChoice) -> Option<NodeId> {
        if self.routing == Routing::Fixed || *choice == PlacementChoice::Unavailable {
            return None;
        }
        let now = self.context.clock.steady();
        let detours = &mut self.context.lock().detours;
        detours.lost_by(self.reference.id).or_else(|| {
            let applies =
                *choice == PlacementChoice::Local && detours.applies(&self.key.target, now);
            applies.then_some(self.context.settings.node)
        })
    }

    /// Completes the attempt after `node` has made the first try.
    pub async fn finish(
        &self,
        node: NodeId,
        first: RouteTry,
        slot: &mut AttemptSlot,
    ) -> Option<LogEvent> {
        if self.routing != Routing::Fixed && self.may_work_elsewhere(&first) {
            return Box::pin(self.try_other_nodes(node, Some(first), slot)).await;
        }
        self.conclude(node, first, slot)
    }

    /// Repeats the request if `node` has lost it and it was not a repeat already. Otherwise makes
    /// `result` the attempt's result.
    fn conclude(&self, node: NodeId, result: RouteTry, slot: &mut AttemptSlot) -> Option<LogEvent> {
        let is_lost = matches!(result, RouteTry::Ended(_, feedback) if feedback.lost);
        if is_lost && !self.is_repeat() && !bugs::on(Bug::LostRequestCounted) {
            let now = self.context.clock.steady();
            self.context
                .lock()
                .detours
                .record_loss(self.reference.id, node, now);
            if node == self.context.settings.node {
                self.start_detour(Some("a request was lost"));
            }
            return Some(redispatch(self.reference.id, UNSENT_CAUSE));
        }
        self.settle(result, slot)
    }

    fn is_repeat(&self) -> bool {
        let core = self.context.lock();
        core.detours.lost_by(self.reference.id).is_some()
    }

    /// Returns whether a repeat that the other nodes have declined should ask them again.
    fn may_wait_for_peers(&self) -> bool {
        let now = self.context.clock.steady();
        let mut core = self.context.lock();
        core.detours.may_wait_for_peers(self.reference.id, now)
    }

    fn may_work_elsewhere(&self, result: &RouteTry) -> bool {
        let RouteTry::Deferred(failure) = result else {
            return result.failed_to_connect().is_some();
        };
        let has_credentials_error = |endpoint| {
            self.context
                .delivery
                .credentials_error(&self.key.app, endpoint)
                .is_some()
        };
        let is_stuck = match failure.kind {
            FailureKind::AwaitingCredentials { was_sent, .. } => {
                !was_sent
                    && self
                        .key
                        .endpoint
                        .as_ref()
                        .is_some_and(has_credentials_error)
            }
            _ => true,
        };
        is_stuck && !self.context.lock().detours.was_declined(&self.key.target)
    }

    /// Tries the nodes in turn. The `suspect` comes last, unless it has already made the `first`
    /// try.
    pub async fn try_other_nodes(
        &self,
        suspect: NodeId,
        first: Option<RouteTry>,
        slot: &mut AttemptSlot,
    ) -> Option<LogEvent> {
        let me = self.context.settings.node;
        let mut last = first;
        let Some(prepared) = self.read() else {
            return self.put_back();
        };
        let avoids_me = suspect == me;
        let cause = last.as_ref().and_then(RouteTry::error).map(str::to_owned);
        let mut nodes = self.candidates(&prepared);
        let majority = nodes.len() / 2 + 1;
        nodes.retain(|node| *node != suspect || last.is_none());
        nodes.sort_by_key(|node| (*node == suspect, *node != me));
        let mut failures = Vec::from_iter(last.as_ref().and_then(RouteTry::failed_to_connect));
        let mut was_declined = false;
        for node in nodes {
            if node == suspect && was_declined && self.may_wait_for_peers() {
                return self.put_back();
            }
            let Some(result) = self.try_on(node, &prepared, slot).await else {
                was_declined = true;
                continue;
            };
            let Some(took) = result.failed_to_connect() else {
                if avoids_me && node != me && result.reached_receiver() {
                    self.context.metrics.rerouted.inc();
                    self.start_detour(cause.as_deref());
                }
                return self.conclude(node, result, slot);
            };
            failures.push(took);
            last = Some(result);
            if failures.len() >= majority {
                break;
            }
        }
        // A node without a lease may see no live peers, and must not spend retries on its own
        // fault.
        let is_undecided = (was_declined && failures.len() < majority) || !self.may_send();
        match last {
            Some(deferred @ RouteTry::Deferred(_)) => {
                let now = self.context.clock.steady();
                self.context
                    .lock()
                    .detours
                    .record_declined(&self.key.target, now);
                self.settle(deferred, slot)
            }
            Some(failed) if !is_undecided => {
                self.context.lock().detours.end(&self.key.target);
                let limit = self.routing.connect_timeout();
                let was_cut_short =
                    limit.is_some_and(|limit| failures.iter().any(|took| *took >= limit));
                let result = if was_cut_short {
                    self.context
                        .execute(prepared, self.start, None)
                        .await
                        .into()
                } else {
                    failed
                };
                self.settle(result, slot)
            }
            _ => self.put_back(),
        }
    }

    /// Returns the live nodes that the placement allows, starting at a random one.
    pub(super) fn candidates(&self, prepared: &PreparedAttempt) -> Vec<NodeId> {
        let view = self
            .context
            .remote_nodes
            .get()
            .map(|nodes| nodes.cluster_view());
        let mut live = view.unwrap_or_default().live;
        if let Placement::Label { name, value } = self.context.placement(prepared) {
            live.retain(|node| node.labels.get(name) == Some(value));
        }
        let first = random_below(live.len().max(1));
        live.rotate_left(first);
        live.into_iter().map(|node| node.node).collect()
    }

    /// Makes one try. Returns `None` if `node` cannot make it now.
    pub(super) async fn try_on(
        &self,
        node: NodeId,
        prepared: &PreparedAttempt,
        slot: &AttemptSlot,
    ) -> Option<RouteTry> {
        let context = self.context;
        if !self.may_send() {
            return None;
        }
        if node == context.settings.node {
            context
                .lock()
                .attempts
                .set_remote_executor(self.reference.id, node);
            let sent = context.execute(self.read()?, self.start, self.routing.connect_timeout());
            return Some(sent.await.into());
        }

        let app = &self.key.app;
        let lease_end = {
            let mut core = context.lock();
            let now = context.clock.steady();
            if !core
                .outbound
                .accepts(node, Delegation::Reroute, Some(app), now)
            {
                return None;
            }
            core.outbound.add(node, app);
            core.attempts.set_remote_executor(self.reference.id, node);
            core.lease_expiry()
        };
        let request = context.remote_request(prepared, lease_end, slot);
        let result = context.send_to_node(node, request).await;
        context.lock().outbound.remove(node, app);
        let (event, feedback) = result?;
        let event = context.with_queue_delay(event, self.reference, self.start.1);
        Some(RouteTry::Ended(event, feedback))
    }

    /// Returns whether the lease is still valid, and the application has not been paused since.
    fn may_send(&self) -> bool {
        let now = self.context.clock.steady();
        let core = self.context.lock();
        now < core.lease_expiry() && !core.flows.is_paused(self.key)
    }

    /// Reads the attempt again, unless it has ended or been replaced.
    fn read(&self) -> Option<Box<PreparedAttempt>> {
        let request = (Some(self.key.clone()), self.reference);
        self.context.prepare(vec![request]).pop()?.ok()
    }

    fn start_detour(&self, cause: Option<&str>) {
        let target = &self.key.target;
        let now = self.context.clock.steady();
        let is_new = self.context.lock().detours.start(target, now);
        if is_new {
            tracing::warn!(
                cause,
                "this node cannot deliver to {target}; other nodes send its requests"
            );
        }
    }

    /// Starts the attempt again later, at no cost in retries.
    pub(super) fn put_back(&self) -> Option<LogEvent> {
        self.context
            .start_again_after(self.key, self.reference, RETRY_DELAY)
    }

    /// Makes `result` the attempt's result.
    fn settle(&self, result: RouteTry, slot: &mut AttemptSlot) -> Option<LogEvent> {
        match result {
            RouteTry::Ended(event, feedback) => {
                slot.feedback = feedback;
                Some(event)
            }
            RouteTry::Deferred(failure) => {
                if let FailureKind::AwaitingCredentials { was_sent: true, .. } = failure.kind {
                    // The rejected request counts against the endpoint's rate.
                    slot.feedback.health.succeeded = Some(true);
                    // The resend with a new token belongs to the same attempt.
                    self.context.lock().attempts.allow_resend(self.reference.id);
                }
                self.context.defer_start(self.key, self.reference, &failure)
            }
        }
    }
}
