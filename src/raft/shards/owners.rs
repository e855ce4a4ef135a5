//! Who owns the shards: what the leader does about it.
//!
//! ```text
//! started again ─► the same node, at once          its earlier run is over
//! lease ran out ─► other nodes, at once            it begins nothing any more
//! resigns       ─► other nodes, after it let go    it ends what it has begun
//! stalled       ─► likewise: it resigns            see disk/stall.rs
//! uneven, hot   ─► gently (balance.rs), likewise
//! ```
//!
//! One loop decides, and waits for each of its events to be in the log, so that no two of its
//! decisions rest on the same picture. A change of leader alone changes no owner.

mod hands;
mod standing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Shards;
use super::balance::{self, Allowance, Move};
use crate::model::{Boot, NodeId, Shard};
use crate::raft::entry::term::Term;
use crate::state::Ownership;
use standing::Standing;

/// So often the leader looks while the dispatch lease lasts.
const LOOKS_PER_LEASE: u32 = 5;

/// The causes that events and explanations show.
mod cause {
    pub(super) const START: &str = "start";
    pub(super) const LEASE: &str = "lease";
    pub(super) const DRAIN: &str = "drain";
    pub(super) const BALANCE: &str = "balance";
}

/// One term of looking after owners.
pub(crate) struct Owners<'a> {
    with: &'a Shards,
    term: &'a Term,
    became: Duration,
    /// Whatever an earlier leader granted had run out then.
    clean: bool,
    allowance: Allowance,
    uneven_since: Option<Duration>,
    relieved: Duration,
    loads: BTreeMap<NodeId, f64>,
    looked: Duration,
    boots: BTreeMap<NodeId, Boot>,
    /// The members, as of the last look.
    members: BTreeSet<NodeId>,
    /// Who left with attempts that it had begun: nobody else would look after these.
    removed: BTreeSet<NodeId>,
    /// What these had outside of their shards was handed out again when their lease had run out.
    buried: BTreeSet<NodeId>,
    /// A former owner was asked to let go of these, and no assignment followed yet.
    unfinished: Vec<Move>,
}

impl<'a> Owners<'a> {
    /// Call it right when the lead begins.
    pub(crate) fn new(with: &'a Shards, term: &'a Term) -> Owners<'a> {
        with.nodes.leases.clear();
        let now = with.here.now();
        Owners {
            with,
            term,
            became: now,
            clean: !with.nodes.refuses_votes(now),
            allowance: Allowance::new(now),
            uneven_since: None,
            relieved: now,
            loads: BTreeMap::new(),
            looked: now,
            boots: BTreeMap::new(),
            members: BTreeSet::new(),
            removed: BTreeSet::new(),
            buried: BTreeSet::new(),
            unfinished: Vec::new(),
        }
    }

    /// Rests until the next look; less, when something has happened.
    pub(crate) async fn rest(&self) {
        let pause = self.with.here.timing.owner_lease() / LOOKS_PER_LEASE;
        #[allow(clippy::disallowed_methods)] // Leases run out without anything to wake us.
        let pause = tokio::time::sleep(pause);
        tokio::select! {
            () = pause => {}
            () = self.with.replica.folded.owners.notified() => {}
        }
    }

    fn owned(&self) -> Vec<Ownership> {
        let state = &self.with.replica.state;
        state.read(|state| state.shards().map(|(_, held)| held).collect())
    }

    /// Notes who is a member no more and has something open still. That is looked for only when the
    /// members have changed: a node that left is given nothing.
    fn note_removed(&mut self) {
        let members: BTreeSet<NodeId> = self.with.replica.members().into_keys().collect();
        if members != self.members {
            let busy = self.with.replica.state.read(|state| state.busy());
            self.removed = busy.difference(&members).copied().collect();
            self.members = members;
        }
    }

    /// Nothing is about to change hands within moments: what is triggered now goes to its owner.
    pub(crate) fn is_settled(&self) -> bool {
        let (nodes, here) = (&self.with.nodes, &self.with.here);
        if here.now() >= self.became + here.timing.lost_after() {
            return true;
        }
        let owned = self.owned();
        let standings = self.standings(&owned);
        owned.iter().all(|held| {
            let Some(standing) = standings.get(&held.node) else {
                return false; // Nobody's.
            };
            let heard = nodes.registry.facts(held.node).map(|(facts, _)| facts.boot);
            let same = standing.boot.or(heard) == Some(held.boot);
            same && (standing.live || !self.clean || !self.was_silent(held.node))
        })
    }

    /// Looks once, and does the most urgent thing that there is to do, wholly.
    pub(crate) async fn look(&mut self) {
        self.note_removed();
        let owned = self.owned();
        let standings = self.standings(&owned);
        self.note_loads(&standings);
        for (node, standing) in &standings {
            if standing.live {
                self.buried.remove(node);
            }
            self.started_again(*node, standing, &owned).await;
        }
        let owned = self.owned();
        if self.lost(&owned, &standings).await || self.finish(&owned, &standings).await {
            return;
        }
        self.resigned(&owned, &standings).await;
        self.balance(&standings).await;
    }

    /// A node that was started again has lost what its earlier run held: its shards stay with it.
    async fn started_again(&mut self, node: NodeId, standing: &Standing, owned: &[Ownership]) {
        let Some(boot) = standing.boot else { return };
        let before = self.boots.insert(node, boot);
        let older = |held: &Ownership| held.node == node && held.boot < boot;
        let any = owned.iter().any(older);
        if any || before.is_some_and(|before| before < boot) {
            // First, while nothing of the new run can be among them.
            self.again(node, cause::START).await;
        }
        if !any || !standing.live {
            return;
        }
        let shards = with_numbers(owned).filter(|(_, held)| older(held));
        let shards: Vec<Shard> = shards.map(|(shard, _)| shard).collect();
        tracing::info!(node, boot, count = shards.len(), "was started again");
        self.assign((node, boot), shards, cause::START, &[]).await;
    }

    /// Shards that nobody owns, or whose owner's lease has run out, go to others at once.
    async fn lost(&mut self, owned: &[Ownership], standings: &BTreeMap<NodeId, Standing>) -> bool {
        let candidates = self.candidates(standings);
        let owners: Vec<NodeId> = owned.iter().map(|held| held.node).collect();
        let over = |node: NodeId| standings.get(&node).is_some_and(|standing| standing.over);
        // A cluster that is being formed is given a moment, so that all get their share.
        let all_here = standings.values().all(|standing| standing.takes);
        let late = self.with.here.now() >= self.became + self.with.here.timing.lost_after();
        let gone = |node: NodeId| {
            if node == 0 {
                all_here || late
            } else {
                over(node)
            }
        };
        let moves = balance::homes(&owners, gone, &candidates);
        for (from, to, shards) in grouped(&moves) {
            let Some(boot) = standings.get(&to).and_then(|standing| standing.boot) else {
                continue;
            };
            self.take(from, (to, boot), shards).await;
        }
        let dead = standings.iter().filter(|(_, standing)| standing.over);
        let dead: Vec<NodeId> = dead.map(|(node, _)| *node).collect();
        for node in dead {
            if !candidates.is_empty() && !self.buried.contains(&node) {
                self.again(node, cause::LEASE).await;
                self.buried.insert(node);
                self.removed.remove(&node);
            }
        }
        !moves.is_empty()
    }

    /// What was begun and not finished: a former owner may have let go without our knowing.
    async fn finish(
        &mut self,
        owned: &[Ownership],
        standings: &BTreeMap<NodeId, Standing>,
    ) -> bool {
        let of = |step: &Move| owned.get(usize::from(step.shard.0)).map(|held| held.node);
        self.unfinished.retain(|step| of(step) == Some(step.from));
        let moves = std::mem::take(&mut self.unfinished);
        for (from, to, shards) in grouped(&moves) {
            let takes = self
                .candidates(standings)
                .iter()
                .any(|candidate| candidate.node == to);
            let to = if takes { to } else { from };
            self.give(from, to, shards, cause::BALANCE, standings).await;
        }
        !moves.is_empty()
    }

    /// A node that is about to stop gives all away, and no number of moves is too high.
    async fn resigned(&mut self, owned: &[Ownership], standings: &BTreeMap<NodeId, Standing>) {
        let owners: Vec<NodeId> = owned.iter().map(|held| held.node).collect();
        let candidates = self.candidates(standings);
        let resigns = |node: NodeId| {
            let standing = standings.get(&node);
            standing.is_some_and(|standing| standing.resigns && !standing.over)
                && candidates.iter().all(|candidate| candidate.node != node)
        };
        let moves = balance::homes(&owners, resigns, &candidates);
        for (from, to, shards) in grouped(&moves) {
            self.give(from, to, shards, cause::DRAIN, standings).await;
        }
    }

    async fn balance(&mut self, standings: &BTreeMap<NodeId, Standing>) {
        let now = self.with.here.now();
        let owners: Vec<NodeId> = self.owned().iter().map(|held| held.node).collect();
        let candidates = self.candidates(standings);
        if balance::is_uneven(&owners, &candidates) {
            self.uneven_since.get_or_insert(now);
        }
        let mut moves = match self.uneven_since {
            Some(_) => balance::even(&owners, &candidates),
            None => Vec::new(),
        };
        if moves.is_empty() {
            self.uneven_since = None;
            if now >= self.relieved + balance::RELIEVE_EVERY
                && let Some(step) = balance::relieve(&owners, &candidates)
            {
                self.relieved = now;
                moves.push(step);
            }
        }
        if self
            .uneven_since
            .is_some_and(|since| now < since + balance::UNEVEN_FOR)
        {
            return;
        }
        moves.truncate(self.allowance.take(moves.len(), now));
        for (from, to, shards) in grouped(&moves) {
            self.give(from, to, shards, cause::BALANCE, standings).await;
        }
    }
}

fn with_numbers(owned: &[Ownership]) -> impl Iterator<Item = (Shard, &Ownership)> {
    let numbered = owned.iter().enumerate();
    numbered.map(|(n, held)| (Shard(n as u16), held))
}

/// Moves between the same two nodes go together.
fn grouped(moves: &[Move]) -> Vec<(NodeId, NodeId, Vec<Shard>)> {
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
