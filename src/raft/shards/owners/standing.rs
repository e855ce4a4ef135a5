//! How the nodes stand: who may own shards, who must lose them, and who has how much to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Owners;
use crate::model::{Boot, NodeId};
use crate::raft::base::timing::Timing;
use crate::raft::nodes::lease::Asked;
use crate::raft::shards::balance::{self, Candidate};
use crate::state::Ownership;

/// A node that is further behind the log than this is given nothing more.
const BEHIND_MAX: u64 = 10_000;

/// What the leader thinks of a node.
#[derive(Clone, Debug)]
pub(super) struct Standing {
    /// What it said last, when it asked; of this node itself, what is true.
    pub(super) boot: Option<Boot>,
    /// It holds a lease, as far as it can be told.
    pub(super) live: bool,
    /// It holds none, surely.
    pub(super) over: bool,
    pub(super) resigns: bool,
    /// It may be given more.
    pub(super) takes: bool,
    /// Takes shards only if no other node does.
    pub(super) standby: bool,
    pub(super) load: f64,
}

impl Owners<'_> {
    /// Every node that is a member, owns something, or left with something open.
    pub(super) fn standings(&self, owned: &[Ownership]) -> BTreeMap<NodeId, Standing> {
        let owners = owned.iter().map(|held| held.node).filter(|node| *node != 0);
        let members = self.with.replica.members().into_keys();
        let removed = self.removed.iter().copied();
        let nodes: BTreeSet<NodeId> = owners.chain(members).chain(removed).collect();
        let voters = self.with.replica.voters();
        let standing = |node: NodeId| (node, self.standing(node, voters.contains(&node)));
        nodes.into_iter().map(standing).collect()
    }

    fn standing(&self, node: NodeId, voter: bool) -> Standing {
        let (with, here) = (self.with, &self.with.here);
        let (now, timing) = (here.now(), with.nodes.lease_bound(here.timing));
        if node == here.node {
            let resigns = with.own.resigns();
            return Standing {
                boot: Some(here.boot),
                live: true,
                over: false,
                resigns,
                takes: voter && !resigns,
                standby: voter && with.own.is_standby(),
                load: with.rim.load(),
            };
        }
        let asked = with.nodes.leases.asked(node);
        let contact = asked.as_ref().and_then(|asked| asked.contact);
        let live = contact.is_some_and(|at| now < at + timing.owner_lease());
        let over = match contact {
            Some(at) => now >= at + timing.lost_after(),
            None => now >= self.given_up_at(node),
        };
        // After a transfer, an owner may still hold a longer lease from the previous leader.
        let over = over && (self.clean || now >= self.became + Timing::SLOWEST.lease_with_margin());
        let fresh = |asked: &&Asked| now.saturating_sub(asked.at) < timing.lost_after();
        let facts = asked.as_ref().filter(fresh).map(|asked| &asked.facts);
        let resigns = facts.is_some_and(|facts| facts.resigns);
        let behind = |applied: u64| with.replica.applied() > applied + BEHIND_MAX;
        let able = voter && live && facts.is_some_and(|facts| !behind(facts.applied));
        Standing {
            boot: facts.map(|facts| facts.boot),
            live,
            over,
            resigns,
            takes: able && !resigns,
            standby: able && with.nodes.profile(node).is_some_and(|peer| peer.standby),
            load: facts.map_or(0.0, |facts| f64::from(facts.load) / 1_000.0),
        }
    }

    /// When a node that was granted nothing in this term has surely no lease.
    fn given_up_at(&self, node: NodeId) -> Duration {
        let timing = self.with.nodes.lease_bound(self.with.here.timing);
        match self.clean && self.was_silent(node) {
            true => self.became + timing.lease_margin(),
            false => self.became + timing.lost_after(),
        }
    }

    /// Nothing was heard of it for a lease when this term began, nor since.
    pub(super) fn was_silent(&self, node: NodeId) -> bool {
        let (now, lease) = (self.with.here.now(), self.with.here.timing.owner_lease());
        let silent = self.with.nodes.registry.silent_for(node, now);
        silent.is_some_and(|silent| silent >= now.saturating_sub(self.became) + lease)
    }

    /// Each look adds a little to the average, by the time that has passed.
    pub(super) fn note_loads(&mut self, standings: &BTreeMap<NodeId, Standing>) {
        let now = self.with.here.now();
        let passed = now.saturating_sub(self.looked).as_secs_f64();
        let weight = (passed / balance::LOAD_OVER.as_secs_f64()).min(1.0);
        self.looked = now;
        self.loads.retain(|node, _| standings.contains_key(node));
        for (node, standing) in standings {
            let load = self.loads.entry(*node).or_insert(standing.load);
            *load += (standing.load - *load) * weight;
        }
    }

    /// The nodes that may be given shards: the healthy ones, or those on standby if there is none.
    pub(super) fn candidates(&self, standings: &BTreeMap<NodeId, Standing>) -> Vec<Candidate> {
        let any_healthy = standings.values().any(|standing| standing.takes);
        let takers = standings
            .iter()
            .filter(|(_, standing)| standing.takes || (standing.standby && !any_healthy));
        takers
            .map(|(node, standing)| Candidate {
                node: *node,
                load: self.loads.get(node).copied().unwrap_or(standing.load),
            })
            .collect()
    }
}
