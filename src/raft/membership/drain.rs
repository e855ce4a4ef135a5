//! Drains a node of its shards, at an operator's request or before a graceful shutdown.

use std::time::Duration;

use super::MembershipManager;
use super::error::DrainError;
use crate::model::NodeId;
use crate::rpc::kind;

/// How long to wait for a drain. The node keeps draining after the timeout.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Added to the timeout of a drain request that is forwarded to another node, so that the node
/// being drained times out before the sender does.
const FORWARDING_GRACE: Duration = Duration::from_secs(1);

impl MembershipManager {
    /// Drains a node and waits until it owns no shards, or undrains it and returns immediately.
    pub(crate) async fn drain(&self, node: NodeId, drain: bool) -> Result<(), DrainError> {
        if node == self.ctx.node {
            return self.drain_local(drain).await;
        }
        if !self.replica.members().contains_key(&node) {
            return Err(DrainError::NotMember(node));
        }
        let timeout = DRAIN_TIMEOUT + FORWARDING_GRACE;
        let response = self.replica.request(node, kind::DRAIN, &drain, timeout);
        let drained: Result<(), String> = response.await?;
        drained.map_err(DrainError::Remote)?;
        if drain {
            self.wait_visible(|members| !members.replica.owns_shards(node))
                .await;
        }
        Ok(())
    }

    /// Drains or undrains this node.
    pub(crate) async fn drain_local(&self, drain: bool) -> Result<(), DrainError> {
        self.local.drain(drain);
        if drain {
            tracing::info!("draining this node: its shards move to other nodes")
        } else {
            tracing::info!("this node is no longer draining and can own shards again")
        }
        self.peers.announce_status();
        if !drain {
            return Ok(());
        }
        let drained = tokio::time::timeout(DRAIN_TIMEOUT, self.wait_until_drained());
        drained.await.map_err(|_| DrainError::Timeout)
    }

    /// Drains this node for shutdown. Returns when it owns no shards or no other node can take
    /// them.
    pub(crate) async fn drain_for_shutdown(&self) {
        self.local.set_stopping();
        self.peers.announce_status();
        let no_successor = async {
            while self.has_successor() {
                #[allow(clippy::disallowed_methods)]
                // Polls, because peers come and go without a notification.
                tokio::time::sleep(self.ctx.timing.waits().heartbeat()).await;
            }
        };
        tokio::select! {
            () = self.wait_until_drained() => {}
            () = no_successor => {}
        }
    }

    /// Returns whether another voter is reachable and accepts shards.
    fn has_successor(&self) -> bool {
        let now = self.ctx.now();
        let lease = self.ctx.timing.waits().owner_lease();
        let me = self.ctx.node;
        let registry = &self.peers.registry;
        let others = self.replica.voters().into_iter().filter(|id| *id != me);
        let accepts_shards = |id: NodeId| {
            let last_heard = registry.time_since_report(id, now);
            let report = registry.report(id);
            last_heard.is_some_and(|silent| silent < lease)
                && report.is_some_and(|(f, _)| !f.declines_shards)
        };
        others.into_iter().any(accepts_shards)
    }

    /// Returns whether a drained node has finished all its attempts, according to the local state.
    pub(super) fn has_no_open_attempts(&self, node: NodeId) -> bool {
        let state = &self.replica.state;
        state.read(|state| state.attempts_in_foreign_shards(node).is_empty())
    }

    /// Waits until this node owns no shards.
    async fn wait_until_drained(&self) {
        let mut applied = self.replica.apply_ctx.applied.subscribe();
        let is_own = |(owner, _): &(NodeId, u64)| *owner == self.ctx.node;
        while self.peers.current_owners().await.iter().any(is_own) {
            // Wait for the next applied entry, but with a timeout, because a node whose disk or
            // state machine is stuck applies no entries and would never wake up.
            let _ =
                tokio::time::timeout(self.ctx.timing.waits().heartbeat(), applied.changed()).await;
        }
    }
}
