//! Sends a task's retries from one node after another, because a receiver may treat one node
//! differently: its allow list lacks a new address, or one node's proxy is broken.
//!
//! Once a node is known to be refused (`core/refusals.rs`), the others send its first attempts too.

use std::ops::ControlFlow;

use super::route::{AttemptRoute, Routing};
use crate::bugs::{self, Bug};
use crate::executor::context::ExecutorContext;
use crate::executor::prepared_attempt::PreparedAttempt;
use crate::executor::pushback::Pushback;
use crate::executor::slot::AttemptSlot;
use crate::model::{LogEvent, NodeId, Placement};

/// Retries may use this share of the room on another node. The rest is for attempts that must run there.
const RETRY_ROOM: f64 = 0.5;
/// Those that have a reason to leave this node may use more. If they may hang, their application gets
/// only this share of the room that is still free.
const HANGING_SHARE_OF_FREE: f64 = 0.25;

impl ExecutorContext {
    /// Returns whether any node may send the attempt, although its own node can connect.
    pub fn may_rotate(&self, prepared: &PreparedAttempt, routing: Routing) -> bool {
        // Some OAuth2 servers revoke a client's token when they issue another.
        let has_single_token = prepared
            .key
            .policy()
            .is_some_and(|policy| policy.single_token);
        routing != Routing::Fixed
            && *self.placement(prepared) != Placement::Hash
            && !has_single_token
    }
}

impl AttemptRoute<'_> {
    /// Has another node send the attempt if that is more promising. Continues if the attempt should
    /// run where it was placed.
    pub async fn rotate(
        &self,
        prepared: &PreparedAttempt,
        slot: &mut AttemptSlot,
    ) -> ControlFlow<Option<LogEvent>> {
        let me = self.context.settings.node;
        let (is_suspected, is_refused) = {
            let now = self.context.clock.steady();
            let refusals = &mut self.context.lock().refusals;
            let is_refused = refusals.is_refused(self.key) && !refusals.take_recheck(self.key, now);
            (refusals.is_suspected(self.key), is_refused)
        };

        // A limit or an order is most exact on one node, so it takes a reason to leave that node.
        let is_strict = self
            .key
            .policy()
            .is_some_and(|policy| policy.has_limits() || policy.per_key.is_some());
        let is_retry = self.key.kind().is_retry() && !bugs::on(Bug::RetriesStayOnNode);
        let nodes = if is_refused {
            Vec::from_iter(
                self.candidates(prepared)
                    .into_iter()
                    .filter(|node| *node != me),
            )
        } else if is_retry && (is_suspected || !is_strict) {
            self.nodes_in_turn(prepared)
        } else {
            Vec::new()
        };

        for node in &nodes {
            if let Some(result) = self.try_on(*node, prepared, slot).await {
                if is_refused {
                    self.context.metrics.rerouted.inc();
                }
                return ControlFlow::Break(self.finish(*node, result, slot).await);
            }
        }
        if nodes.is_empty() {
            return ControlFlow::Continue(());
        }
        let now = self.context.clock.steady();
        if self.context.lock().refusals.is_certain(self.key, now) {
            return ControlFlow::Break(self.put_back());
        }

        // Asking has taken time, so the lease and the attempt have to be checked again.
        let node = slot.choice.nodes().first().copied().unwrap_or(me);
        ControlFlow::Break(match self.try_on(node, prepared, slot).await {
            Some(result) => self.finish(node, result, slot).await,
            None => self.put_back(),
        })
    }

    /// Returns the node whose turn it is after this many failures, and those between it and this one.
    fn nodes_in_turn(&self, prepared: &PreparedAttempt) -> Vec<NodeId> {
        let me = self.context.settings.node;
        let mut nodes = self.candidates(prepared);
        nodes.sort_by_key(|node| (*node < me, *node));
        let turn = prepared.dispatch.failures as usize % nodes.len().max(1);
        nodes.rotate_left(turn);

        let core = self.context.lock();
        if core
            .flows
            .is_slow_to_accept(self.key, self.context.clock.steady())
        {
            // Another node would need a new connection, while the accepted ones here became idle.
            return Vec::new();
        }

        let is_suspected = core.refusals.is_suspected(self.key);
        let may_hang = core.flows.may_hang(self.key);
        let has_room = |node: &NodeId| {
            let outbound = &core.outbound;
            let holds_little = outbound.is_below_share(*node, &self.key.app, HANGING_SHARE_OF_FREE);
            outbound.utilisation(*node) < RETRY_ROOM
                || (is_suspected && (holds_little || !may_hang))
        };

        let others = nodes.into_iter().take_while(|node| *node != me);
        others.filter(has_room).collect()
    }

    /// Records which node has sent the attempt, and how it fared.
    pub fn record_sender(&self, event: &LogEvent) {
        let (node, error) = match event {
            LogEvent::Done(done) => (done.node, None),
            LogEvent::Accepted(accepted) => (accepted.node, None),
            LogEvent::Failed(failed) if Pushback::of(&failed.end) == Some(Pushback::Snoozed) => {
                (failed.node, None)
            }
            LogEvent::Failed(failed) => (failed.node, failed.end.error.as_ref()),
            _ => return,
        };

        let now = self.context.clock.steady();
        let refusals = &mut self.context.lock().refusals;
        if node == self.context.settings.node {
            refusals.record_here(self.key, error, now);
        } else {
            refusals.record_elsewhere(self.key, error.is_none(), now);
        }
    }
}
