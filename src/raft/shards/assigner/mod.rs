//! The leader's shard assigner, which reacts to changes in the health of shard owners.
//!
//! * The owner restarted: it gets its shards back immediately. This is safe because its previous
//!   process is gone.
//! * Its dispatch lease expired: other nodes get its shards immediately. This is safe because it
//!   starts no more attempts.
//! * It is draining: other nodes get its shards after it releases them. It finishes its running
//!   attempts.
//! * It is stalled: handled like draining (see `health/`).
//! * It does not respond to the request to release them: its lease is no longer renewed.
//! * It is overloaded, or shards are unevenly distributed: handled like draining, but rate limited
//!   (see plan.rs).
//!
//! A single loop makes all decisions and waits for each event to commit, so no two decisions rest
//! on the same state. A leader change alone moves no shard.

mod moves;
mod owner_status;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::ShardContext;
use super::plan::{self, MoveBudget, ShardMove};
use crate::model::{Boot, NodeId, Shard};
use crate::raft::proposal::leader_term::LeaderTerm;
use crate::state::Ownership;
use owner_status::OwnerStatus;

/// How many times shard ownership is re-evaluated within the duration of one dispatch lease.
const RUNS_PER_LEASE: u32 = 5;

/// The cause recorded in a shard assignment (`Assign`) or redispatch (`Again`) event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MoveCause {
    /// The owner has started or restarted.
    Start,
    /// The owner's dispatch lease has expired.
    Lease,
    Drain,
    Balance,
}

impl MoveCause {
    /// Returns the text that is stored in the log. Must not change.
    fn name(self) -> &'static str {
        match self {
            MoveCause::Start => "start",
            MoveCause::Lease => "lease",
            MoveCause::Drain => "drain",
            MoveCause::Balance => "balance",
        }
    }
}

/// Assigns shards during one term of leadership.
pub(crate) struct ShardAssigner<'a> {
    deps: &'a ShardContext,
    term: &'a LeaderTerm,
    term_start: Duration,
    /// Whether every dispatch lease granted by earlier leaders had already expired when this term
    /// started.
    prior_leases_expired: bool,
    budget: MoveBudget,
    uneven_since: Option<Duration>,
    last_shed: Duration,
    loads: BTreeMap<NodeId, f64>,
    last_run: Duration,
    boots: BTreeMap<NodeId, Boot>,
    /// The cluster's members when shard ownership was last evaluated, kept to detect membership
    /// changes.
    members: BTreeSet<NodeId>,
    /// Nodes that were removed from the cluster but still have unfinished attempts. They are
    /// tracked here because the membership no longer lists them.
    removed: BTreeSet<NodeId>,
    /// Nodes whose dispatch lease expired and whose unfinished attempts have already been
    /// dispatched again, so that this is not repeated.
    redispatched: BTreeSet<NodeId>,
    /// Shard moves still to be completed, because the old owner did not respond to the request to
    /// release the shard.
    unfinished: Vec<ShardMove>,
}

impl<'a> ShardAssigner<'a> {
    /// Creates the assigner. Must be called at the very start of the term.
    pub(crate) fn new(deps: &'a ShardContext, term: &'a LeaderTerm) -> ShardAssigner<'a> {
        deps.peers.leases.clear();
        let now = deps.ctx.now();
        ShardAssigner {
            deps,
            term,
            term_start: now,
            prior_leases_expired: !deps.peers.is_holding_votes(now),
            budget: MoveBudget::new(now),
            uneven_since: None,
            last_shed: now,
            loads: BTreeMap::new(),
            last_run: now,
            boots: BTreeMap::new(),
            members: BTreeSet::new(),
            removed: BTreeSet::new(),
            redispatched: BTreeSet::new(),
            unfinished: Vec::new(),
        }
    }

    /// Waits until it is time to re-evaluate shard ownership: the interval has passed, or a node's
    /// status has changed.
    pub(crate) async fn wait(&self) {
        let now = self.deps.ctx.now();
        let timing = self.deps.ctx.timing.waits();
        let mut pause = timing.owner_lease() / RUNS_PER_LEASE;
        // Run as soon as the shards of the previous leader can move; see `lease_deadline`.
        let takeover = self.term_start + timing.lease_margin();
        if now < takeover {
            pause = pause.min(takeover - now);
        }
        #[allow(clippy::disallowed_methods)] // Leases expire without a notification.
        let pause = tokio::time::sleep(pause);
        tokio::select! {
            () = pause => {}
            () = self.deps.replica.apply_ctx.owners_changed.notified() => {}
        }
    }

    fn owned(&self) -> Vec<Ownership> {
        let state = &self.deps.replica.state;
        state.read(|state| state.shards().map(|(_, ownership)| ownership).collect())
    }

    /// Finds removed nodes that still have open attempts. Runs only after a membership change,
    /// because a removed node gets no new attempts.
    fn track_removed(&mut self) {
        let members: BTreeSet<NodeId> = self.deps.replica.members().into_keys().collect();
        if members != self.members {
            let busy = self.deps.replica.state.read(|state| state.busy_nodes());
            self.removed = busy.difference(&members).copied().collect();
            self.members = members;
        }
    }

    /// Returns whether no reassignment is imminent, so that tasks triggered now will reach their
    /// owner.
    pub(crate) fn is_settled(&self) -> bool {
        let peers = &self.deps.peers;
        let ctx = &self.deps.ctx;
        if ctx.now() >= self.term_start + ctx.timing.waits().owner_timeout() {
            return true;
        }
        let owned = self.owned();
        let statuses = self.owner_statuses(&owned);
        owned.iter().all(|ownership| {
            let Some(status) = statuses.get(&ownership.node) else {
                return false; // The shard has no owner.
            };
            let reported_boot = peers
                .registry
                .report(ownership.node)
                .map(|(report, _)| report.boot);
            let same_boot = status.boot.or(reported_boot) == Some(ownership.boot);
            same_boot
                && (status.has_lease
                    || !self.prior_leases_expired
                    || !self.was_silent(ownership.node))
        })
    }

    /// Re-evaluates shard ownership once. Handles, in this order: restarted owners, owners whose
    /// dispatch lease has expired, shard moves left unfinished, draining nodes, and load balancing.
    pub(crate) async fn run_once(&mut self) {
        self.reassign().await;
        let unresponsive = self.unfinished.iter().map(|step| step.from);
        self.deps.peers.leases.withhold(unresponsive.collect());
    }

    async fn reassign(&mut self) {
        self.track_removed();
        let owned = self.owned();
        let statuses = self.owner_statuses(&owned);
        self.update_loads(&statuses);
        for (node, status) in &statuses {
            if status.has_lease {
                self.redispatched.remove(node);
            }
            self.handle_restart(*node, status, &owned).await;
        }
        let owned = self.owned();
        if self.handle_expired(&owned, &statuses).await
            || self.finish_pending_moves(&owned, &statuses).await
        {
            return;
        }
        self.handle_draining(&owned, &statuses).await;
        self.balance(&statuses).await;
    }

    /// Reassigns a restarted node's shards to its new process, which redispatches the attempts that
    /// the old process held.
    async fn handle_restart(&mut self, node: NodeId, status: &OwnerStatus, owned: &[Ownership]) {
        let Some(boot) = status.boot else { return };
        let before = self.boots.insert(node, boot);
        let older = |ownership: &Ownership| ownership.node == node && ownership.boot < boot;
        let any = owned.iter().any(older);
        if any || before.is_some_and(|before| before < boot) {
            // First redispatch the node's unfinished attempts in shards that it no longer owns.
            // Doing so before the new assignment ensures that none of them belongs to the restarted
            // process.
            self.redispatch_unowned_attempts(node, MoveCause::Start)
                .await;
        } else if before.is_none() && !self.redispatch_abandoned_attempts(node).await {
            // Ask again in the next run.
            self.boots.remove(&node);
        }
        if !any || !status.has_lease {
            return;
        }
        let shards = with_numbers(owned).filter(|(_, ownership)| older(ownership));
        let shards: Vec<Shard> = shards.map(|(shard, _)| shard).collect();
        tracing::info!(node, boot, count = shards.len(), "an owner has restarted");
        self.assign((node, boot), shards, MoveCause::Start, &[])
            .await;
    }

    /// Reassigns shards that have no owner or whose owner's lease has expired. Returns whether
    /// there were any.
    async fn handle_expired(
        &mut self,
        owned: &[Ownership],
        statuses: &BTreeMap<NodeId, OwnerStatus>,
    ) -> bool {
        let candidates = self.candidates(statuses);
        let owners: Vec<NodeId> = owned.iter().map(|ownership| ownership.node).collect();
        let expired = |node: NodeId| {
            statuses
                .get(&node)
                .is_some_and(|status| status.lease_expired)
        };
        // In a new cluster, wait briefly for all nodes to be ready before the first assignment, so
        // that each gets its share of the shards.
        let all_ready = statuses.values().all(|status| status.eligible);
        let late =
            self.deps.ctx.now() >= self.term_start + self.deps.ctx.timing.waits().owner_timeout();
        let gone = |node: NodeId| {
            if node == 0 {
                all_ready || late
            } else {
                expired(node)
            }
        };
        let moves = plan::reassign_orphans(&owners, gone, &candidates);
        for (from, to, shards) in grouped(&moves) {
            let Some(boot) = statuses.get(&to).and_then(|status| status.boot) else {
                continue;
            };
            self.revoke(from, (to, boot), shards).await;
        }
        let dead = statuses.iter().filter(|(_, status)| status.lease_expired);
        let dead: Vec<NodeId> = dead.map(|(node, _)| *node).collect();
        for node in dead {
            if !candidates.is_empty() && !self.redispatched.contains(&node) {
                self.redispatch_unowned_attempts(node, MoveCause::Lease)
                    .await;
                self.redispatched.insert(node);
                self.removed.remove(&node);
            }
        }
        !moves.is_empty()
    }

    /// Completes the shard moves in which the old owner did not respond to the release request,
    /// because it may have released the shards anyway. Returns whether there were any.
    async fn finish_pending_moves(
        &mut self,
        owned: &[Ownership],
        statuses: &BTreeMap<NodeId, OwnerStatus>,
    ) -> bool {
        let owner_of = |step: &ShardMove| {
            owned
                .get(usize::from(step.shard.0))
                .map(|ownership| ownership.node)
        };
        self.unfinished
            .retain(|step| owner_of(step) == Some(step.from));
        let moves = std::mem::take(&mut self.unfinished);
        for (from, to, shards) in grouped(&moves) {
            let eligible = self
                .candidates(statuses)
                .iter()
                .any(|candidate| candidate.node == to);
            let to = if eligible { to } else { from };
            self.hand_off(from, to, shards, MoveCause::Balance, statuses)
                .await;
        }
        !moves.is_empty()
    }

    /// Moves all shards off draining nodes, without a rate limit.
    async fn handle_draining(
        &mut self,
        owned: &[Ownership],
        statuses: &BTreeMap<NodeId, OwnerStatus>,
    ) {
        let owners: Vec<NodeId> = owned.iter().map(|ownership| ownership.node).collect();
        let candidates = self.candidates(statuses);
        let is_draining = |node: NodeId| {
            let status = statuses.get(&node);
            status.is_some_and(|status| status.draining && !status.lease_expired)
                && candidates.iter().all(|candidate| candidate.node != node)
        };
        let moves = plan::reassign_orphans(&owners, is_draining, &candidates);
        for (from, to, shards) in grouped(&moves) {
            self.hand_off(from, to, shards, MoveCause::Drain, statuses)
                .await;
        }
    }

    async fn balance(&mut self, statuses: &BTreeMap<NodeId, OwnerStatus>) {
        let now = self.deps.ctx.now();
        let owners: Vec<NodeId> = self
            .owned()
            .iter()
            .map(|ownership| ownership.node)
            .collect();
        let candidates = self.candidates(statuses);
        if plan::is_uneven(&owners, &candidates) {
            self.uneven_since.get_or_insert(now);
        }
        let mut moves = match self.uneven_since {
            Some(_) => plan::rebalance(&owners, &candidates),
            None => Vec::new(),
        };
        if moves.is_empty() {
            self.uneven_since = None;
            if now >= self.last_shed + plan::SHED_INTERVAL
                && let Some(step) = plan::shed_load(&owners, &candidates)
            {
                self.last_shed = now;
                moves.push(step);
            }
        }
        if self
            .uneven_since
            .is_some_and(|since| now < since + plan::REBALANCE_DELAY)
        {
            return;
        }
        moves.truncate(self.budget.take(moves.len(), now));
        for (from, to, shards) in grouped(&moves) {
            self.hand_off(from, to, shards, MoveCause::Balance, statuses)
                .await;
        }
    }
}

fn with_numbers(owned: &[Ownership]) -> impl Iterator<Item = (Shard, &Ownership)> {
    let numbered = owned.iter().enumerate();
    numbered.map(|(n, ownership)| (Shard(n as u16), ownership))
}

/// Groups moves by source and destination.
fn grouped(moves: &[ShardMove]) -> Vec<(NodeId, NodeId, Vec<Shard>)> {
    let mut groups: BTreeMap<(NodeId, NodeId), Vec<Shard>> = BTreeMap::new();
    for step in moves {
        groups
            .entry((step.from, step.to))
            .or_default()
            .push(step.shard);
    }
    let groups = groups.into_iter();
    groups
        .map(|((from, to), shards)| (from, to, shards))
        .collect()
}
