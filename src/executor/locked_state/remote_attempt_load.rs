//! Load accounting for outbound remote attempts, node selection, and requeueing of rejected
//! attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::attempt_phases::AttemptPhase;
use super::node_placement::{NodeChoice, PlacementContext};
use super::{AttemptRef, Core, FlowKey};
use crate::model::{NodeId, Placement, Time};
use crate::raft::{LiveNode, LiveNodes, random_below};

/// Maximum number of concurrent remote attempts per peer: half of what one connection can carry.
const MAX_REMOTE_PER_NODE: usize = 256;

/// Outbound remote attempts per node, and the nodes to avoid.
#[derive(Default)]
pub struct OutboundAttempts {
    by_node: BTreeMap<NodeId, usize>,
    /// Until when each node is avoided, on the monotonic clock.
    avoid_until: BTreeMap<NodeId, Duration>,
    round_robin: u64,
    /// When to check next whether queued attempts should move to other nodes, on the monotonic
    /// clock.
    pub next_offload_at: Duration,
}

impl OutboundAttempts {
    /// Counts one remote attempt on `node`.
    pub fn add(&mut self, node: NodeId) {
        *self.by_node.entry(node).or_default() += 1;
    }

    /// Counts one remote attempt less on `node`.
    pub fn remove(&mut self, node: NodeId) {
        if let Some(count) = self.by_node.get_mut(&node) {
            *count = count.saturating_sub(1);
        }
    }

    /// Excludes `node` from placement until `until` (monotonic clock).
    pub fn avoid(&mut self, node: NodeId, until: Duration) {
        self.avoid_until.insert(node, until);
    }

    fn utilisation(&self, node: NodeId) -> f64 {
        let count = self.by_node.get(&node).copied().unwrap_or(0);
        count as f64 / MAX_REMOTE_PER_NODE as f64
    }

    fn accepts(&self, node: NodeId, monotonic: Duration) -> bool {
        self.utilisation(node) < 1.0
            && self
                .avoid_until
                .get(&node)
                .is_none_or(|until| monotonic >= *until)
    }
}

impl Core {
    /// Returns this node's load from 0 to 1: the higher of permit usage and memory usage.
    pub fn load(&self) -> f64 {
        let permits = self.flows.in_flight() as f64 / self.flows.total() as f64;
        let memory = self.waiting() as f64 / self.held_max as f64;
        permits.max(memory).clamp(0.0, 1.0)
    }

    /// Chooses the node for an attempt. `late` says that the local backlog is too old.
    pub fn choose(
        &mut self,
        (placement, hash, handler): (&Placement, u64, Option<&str>),
        cluster: &LiveNodes,
        (threshold, late): (f64, bool),
        monotonic: Duration,
    ) -> NodeChoice {
        let own = self.load();
        // An old backlog counts as full load, however many permits are free.
        let own = if late { 1.0 } else { own };
        let (outbound, me) = (&self.outbound, self.node);
        let load = |peer: &LiveNode| match peer.node == me {
            true => Some(own),
            false => outbound
                .accepts(peer.node, monotonic)
                .then(|| peer.load.max(outbound.utilisation(peer.node))),
        };
        let turn = outbound.round_robin;
        let view = PlacementContext {
            me,
            cluster,
            load,
            threshold,
            round_robin: turn,
            random: random_below,
        };
        let choice = view.choose(placement, hash, handler);
        self.outbound.round_robin += u64::from(*placement == Placement::RoundRobin);
        match choice {
            NodeChoice::Remote(node) if !self.outbound.accepts(node, monotonic) => {
                NodeChoice::Unavailable
            }
            choice => choice,
        }
    }

    /// Dequeues the oldest attempt that may run on another node. If that frees capacity for
    /// attempts that were dropped from memory, schedules their reload.
    pub fn dequeue_for_offload(&mut self) -> Option<(FlowKey, AttemptRef)> {
        let (key, reference) = self.flows.dequeue_for_offload()?;
        if let Some(position) = self.flows.unspill(&key) {
            self.mark_missing(position);
        }
        Some((key, reference))
    }

    fn requeue(&mut self, key: &FlowKey, reference: AttemptRef) {
        self.attempts.set_phase(reference.id, AttemptPhase::Queued);
        if !self.flows.push(key, reference) {
            self.attempts.remove(reference.id);
        }
    }

    /// Reverts the start of an attempt that certainly was not delivered, and makes it wait again.
    ///
    /// Returns false if the shard has been released. This node has then promised to finish the
    /// attempt, so it must be redispatched through the log.
    pub fn revert_start(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
        until: Option<Time>,
    ) -> bool {
        let id = reference.id;
        let Some(entry) = self.attempts.get(id) else {
            return true;
        };
        match entry.phase {
            AttemptPhase::Started { closed: true } => self.attempts.remove(id),
            AttemptPhase::Started { closed: false } if self.released.contains(id, entry.hash) => {
                return false;
            }
            AttemptPhase::Started { closed: false } => match until {
                Some(until) => self.hold_until(id, until),
                None => self.requeue(key, reference),
            },
            _ => {}
        }
        true
    }
}
