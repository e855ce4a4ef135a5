//! Executes shard moves: the old owner releases its shards or loses its lease, then an `Assign`
//! event is committed.

use std::collections::{BTreeMap, BTreeSet};

use super::owner_status::OwnerStatus;
use super::{MoveCause, ShardAssigner};
use crate::model::limits::ASSIGN_MAX;
use crate::model::{Again, Assign, Boot, Fence, NodeId, Seq, Shard};
use crate::raft::common::control_loop::ControlLoop;
use crate::raft::shards::plan::ShardMove;
use crate::rpc::kind;
use crate::state::ShardRelease;

impl ShardAssigner<'_> {
    /// Takes shards from an owner whose lease has expired, or assigns shards that have no owner.
    pub(super) async fn revoke(&self, from: NodeId, to: (NodeId, Boot), shards: Vec<Shard>) {
        let peers = &self.deps.peers;
        let ctx = &self.deps.ctx;
        if from == 0 {
            return self.assign(to, shards, MoveCause::Start, &[]).await;
        }
        // The old owner may come back at any moment, so refuse to renew its dispatch lease until
        // the new assignment is committed. From then on, it gets no lease until it has applied that
        // assignment and so knows that it lost the shards.
        if !peers
            .leases
            .deny(from, ctx.now(), peers.lease_bound(ctx.timing.waits()))
        {
            return;
        }
        tracing::warn!(
            from,
            to = to.0,
            count = shards.len(),
            "an owner's lease has expired; reassigning its shards"
        );
        // Ask the old owner which attempts it is running, so that it can finish them and they need
        // not be redispatched. It may still respond, because its dispatch lease may have expired
        // only due to clock skew.
        let last_heard = peers.registry.time_since_report(from, ctx.now());
        let still_running =
            if last_heard.is_some_and(|silent| silent < ctx.timing.waits().owner_lease()) {
                self.release_shards(from, &shards).await.unwrap_or_default()
            } else {
                Vec::new()
            };
        self.assign(to, shards, MoveCause::Lease, &still_running)
            .await;
        peers.leases.allow(from);
    }

    /// Moves shards gracefully: the owner releases them first and finishes its running attempts.
    pub(super) async fn hand_off(
        &mut self,
        from: NodeId,
        to: NodeId,
        shards: Vec<Shard>,
        cause: MoveCause,
        statuses: &BTreeMap<NodeId, OwnerStatus>,
    ) {
        let Some(boot) = statuses.get(&to).and_then(|status| status.boot) else {
            return;
        };
        // Wait for an unresponsive owner only once per run.
        let has_failed = self.unfinished.iter().any(|step| step.from == from);
        let released = if has_failed {
            None
        } else {
            self.release_shards(from, &shards).await
        };
        let Some(still_running) = released else {
            let moves = shards
                .into_iter()
                .map(|shard| ShardMove { shard, from, to });
            self.unfinished.extend(moves);
            return;
        };
        tracing::info!(
            from,
            to,
            count = shards.len(),
            cause = cause.name(),
            "moving shards"
        );
        self.assign((to, boot), shards, cause, &still_running).await;
    }

    /// Asks an owner to stop starting attempts in `shards`, and returns the attempts that it has
    /// started and not finished. Returns `None` if there is no response, in which case the owner
    /// may or may not have released them.
    async fn release_shards(&self, node: NodeId, shards: &[Shard]) -> Option<Vec<(Seq, Fence)>> {
        let deps = self.deps;
        let (total, epoch) = deps
            .replica
            .state
            .read(|state| (state.shard_total(), state.epoch()));
        let release = ShardRelease {
            term: self.term.number,
            total,
            shards: shards.to_vec(),
            epoch,
        };
        if node == deps.ctx.node {
            return Some(deps.executor.release(&release));
        }
        deps.ctx.loops.record_step(ControlLoop::Leader);
        let timing = deps.ctx.timing.waits();
        let timeout = timing.heartbeat() * 2 + timing.round_trip_max();
        let response = deps.replica.request(node, kind::RELEASE, &release, timeout);
        response.await.ok()
    }

    /// Commits the assignment of `shards` to `node`. A large assignment is split into several
    /// events, so that each is quick to apply.
    pub(super) async fn assign(
        &self,
        (node, boot): (NodeId, Boot),
        shards: Vec<Shard>,
        cause: MoveCause,
        still_running: &[(Seq, Fence)],
    ) {
        let open = self.deps.replica.state.read(|state| state.open_by_shard());
        let mut batches: Vec<Vec<Shard>> = Vec::new();
        let mut size = usize::MAX;
        for shard in shards {
            let attempts = open.get(usize::from(shard.0)).copied().unwrap_or(0);
            if size.saturating_add(attempts) > ASSIGN_MAX {
                batches.push(Vec::new());
                size = 0;
            }
            size += attempts;
            if let Some(batch) = batches.last_mut() {
                batch.push(shard);
            }
        }
        for shards in batches {
            let event = Assign {
                shards,
                node,
                boot,
                cause: cause.name().into(),
                kept: still_running.to_vec(),
            };
            if !self.term.commit(event.into()).await {
                return;
            }
        }
    }

    /// Like [`Self::redispatch_unowned_attempts`], but spares the attempts that `node` is still running.
    /// Returns `false` if it does not respond.
    ///
    /// The log records a node's boot only with its shards. So a new leader cannot tell whether a
    /// node has restarted since it gave up a shard, as when the whole cluster was shut down.
    pub(super) async fn redispatch_abandoned_attempts(&self, node: NodeId) -> bool {
        loop {
            let (mut attempts, foreign) = self.deps.replica.state.read(|state| {
                let foreign = state.shards().filter(|(_, owner)| owner.node != node);
                let foreign: Vec<Shard> = foreign.map(|(shard, _)| shard).collect();
                (state.attempts_in_foreign_shards(node), foreign)
            });
            if attempts.is_empty() {
                return true;
            }
            // The node starts nothing in these shards anyway, so releasing them only lists the
            // attempts that it has started.
            let Some(running) = self.release_shards(node, &foreign).await else {
                return false;
            };
            let running = BTreeSet::from_iter(running);
            attempts.retain(|attempt| !running.contains(attempt));
            if attempts.is_empty() {
                return true;
            }
            let cause = MoveCause::Start.name().into();
            if !self.term.commit(Again { attempts, cause }.into()).await {
                return false;
            }
        }
    }

    /// Redispatches the attempts that `node` still has open in shards that it no longer owns.
    pub(super) async fn redispatch_unowned_attempts(&self, node: NodeId, cause: MoveCause) {
        loop {
            let attempts = self
                .deps
                .replica
                .state
                .read(|state| state.attempts_in_foreign_shards(node));
            let more = attempts.len() >= ASSIGN_MAX;
            if attempts.is_empty() {
                return;
            }
            let event = Again {
                attempts,
                cause: cause.name().into(),
            };
            if !self.term.commit(event.into()).await || !more {
                return;
            }
        }
    }
}
