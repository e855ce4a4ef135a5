//! How shards change hands: whoever owned them lets go first, and then the log says who has them.

use std::collections::BTreeMap;

use super::standing::Standing;
use super::{Owners, cause};
use crate::model::limits::ASSIGN_MAX;
use crate::model::{Again, Assign, Boot, Fence, NodeId, Seq, Shard};
use crate::raft::peer::kinds;
use crate::raft::shards::balance::Move;
use crate::state::Release;

impl Owners<'_> {
    pub(super) async fn take(&self, from: NodeId, to: (NodeId, Boot), shards: Vec<Shard>) {
        let (nodes, here) = (&self.with.nodes, &self.with.here);
        if from == 0 {
            return self.assign(to, shards, cause::START, &[]).await;
        }
        // From here on it gets no lease until it has heard of this: it may be back any moment.
        if !nodes
            .leases
            .deny(from, here.now(), nodes.lease_bound(here.timing))
        {
            return;
        }
        tracing::warn!(from, to = to.0, count = shards.len(), "an owner is lost");
        // One that answers all the same, because its clock is off, say, ends what it has begun.
        let heard = nodes.registry.silent_for(from, here.now());
        let kept = match heard.is_some_and(|silent| silent < here.timing.owner_lease()) {
            true => self.let_go(from, &shards).await.unwrap_or_default(),
            false => Vec::new(),
        };
        self.assign(to, shards, cause::LEASE, &kept).await;
        nodes.leases.allow(from);
    }

    /// A planned move: the owner lets go first, and ends what it has begun.
    pub(super) async fn give(
        &mut self,
        from: NodeId,
        to: NodeId,
        shards: Vec<Shard>,
        cause: &str,
        standings: &BTreeMap<NodeId, Standing>,
    ) {
        let Some(boot) = standings.get(&to).and_then(|standing| standing.boot) else {
            return;
        };
        let Some(kept) = self.let_go(from, &shards).await else {
            let moves = shards.into_iter().map(|shard| Move { shard, from, to });
            self.unfinished.extend(moves);
            return;
        };
        tracing::info!(from, to, count = shards.len(), cause, "shards move");
        self.assign((to, boot), shards, cause, &kept).await;
    }

    /// Asks an owner to begin nothing more in some shards. What it has begun there and not ended;
    /// `None`: it did not answer, and may have heard.
    async fn let_go(&self, node: NodeId, shards: &[Shard]) -> Option<Vec<(Seq, Fence)>> {
        let with = self.with;
        let (total, epoch) = with.replica.state.read(|state| {
            let epochs = state.shards().map(|(_, held)| held.epoch);
            (state.shard_total(), epochs.max().unwrap_or_default())
        });
        let release = Release {
            term: self.term.number,
            total,
            shards: shards.to_vec(),
            epoch,
        };
        if node == with.here.node {
            return Some(with.rim.release(&release));
        }
        let within = with.here.timing.heartbeat() * 2;
        let asked = with.replica.ask(node, kinds::RELEASE, &release, within);
        asked.await.ok()
    }

    /// Proposes the assignment, in pieces that keep one fold short, until the log has it.
    pub(super) async fn assign(
        &self,
        (node, boot): (NodeId, Boot),
        shards: Vec<Shard>,
        cause: &str,
        kept: &[(Seq, Fence)],
    ) {
        let open = self.with.replica.state.read(|state| state.open_by_shard());
        let mut pieces: Vec<Vec<Shard>> = Vec::new();
        let mut size = usize::MAX;
        for shard in shards {
            let attempts = open.get(usize::from(shard.0)).copied().unwrap_or(0);
            if size.saturating_add(attempts) > ASSIGN_MAX {
                pieces.push(Vec::new());
                size = 0;
            }
            size += attempts;
            if let Some(piece) = pieces.last_mut() {
                piece.push(shard);
            }
        }
        for shards in pieces {
            let event = Assign {
                shards,
                node,
                boot,
                cause: cause.into(),
                kept: kept.to_vec(),
            };
            if !self.term.decide(event.into()).await {
                return;
            }
        }
    }

    /// Hands out again what a node had begun in shards that are not its own any more.
    pub(super) async fn again(&self, node: NodeId, cause: &str) {
        loop {
            let attempts = self.with.replica.state.read(|state| state.strays(node));
            let more = attempts.len() >= ASSIGN_MAX;
            if attempts.is_empty() {
                return;
            }
            let event = Again {
                attempts,
                cause: cause.into(),
            };
            if !self.term.decide(event.into()).await || !more {
                return;
            }
        }
    }
}
