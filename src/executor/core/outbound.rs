//! Bookkeeping for attempts that other nodes execute for this one: counts them per node, chooses a
//! node by load, and requeues attempts that a node rejects.

use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::Duration;

use super::attempt_table::AttemptPhase;
use super::placement::{PlacementChoice, PlacementContext};
use super::{AttemptRef, Core, FlowKey};
use crate::bugs::{self, Bug};
use crate::executor::flow::{App, OffloadCandidate};
use crate::model::{NodeId, Placement, Time};
use crate::raft::{LiveNode, LiveNodes, random_below};

/// Maximum number of task attempts that any one other node may be executing for this node at a
/// time. It is half of the 512 concurrent requests that a connection between nodes allows
/// (`MAX_CONCURRENT_REQUESTS` in `src/rpc/server.rs`).
const MAX_REMOTE_PER_NODE: usize = 256;
/// An application may hold this multiple of the room that is still free on a node, so that it leaves an
/// eighth of what it found.
const APP_MULTIPLE_OF_FREE: f64 = 7.0;

/// Why another node is asked to execute an attempt. That it rejects one kind says nothing about the
/// others: it may have no slot left for one target's backlog, and otherwise be idle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delegation {
    /// This node is busy.
    Offload,
    /// The task's placement or handler requires it.
    Placement,
    /// The receiver may treat that node better.
    Reroute,
}

/// Tracks the number of attempts delegated to each peer, and which peers to avoid for a while.
#[derive(Default)]
pub struct OutboundAttempts {
    by_node: BTreeMap<NodeId, usize>,
    by_app: BTreeMap<(NodeId, App), usize>,
    /// For each node that recently rejected an attempt or did not respond, the monotonic time until
    /// which it is sent no attempts of that kind.
    avoid_until: BTreeMap<(NodeId, Delegation), Duration>,
    round_robin: u64,
    /// When to check next whether queued attempts should move to other nodes, on the monotonic
    /// clock.
    pub next_offload_at: Duration,
}

impl OutboundAttempts {
    /// Records that `node` is executing one more attempt for this node.
    pub fn add(&mut self, node: NodeId, app: &App) {
        *self.by_app.entry((node, app.clone())).or_default() += 1;
        *self.by_node.entry(node).or_default() += 1;
    }

    /// Records that `node` is no longer executing one of this node's attempts.
    pub fn remove(&mut self, node: NodeId, app: &App) {
        if let Entry::Occupied(mut count) = self.by_app.entry((node, app.clone())) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if let Some(count) = self.by_node.get_mut(&node) {
            *count = count.saturating_sub(1);
        }
    }

    /// Stops sending one kind of attempt to `node` until `until` (monotonic clock).
    pub fn avoid(&mut self, node: NodeId, kind: Delegation, until: Duration) {
        let end = self.avoid_until.entry((node, kind)).or_default();
        *end = until.max(*end);
    }

    pub fn avoid_entirely(&mut self, node: NodeId, until: Duration) {
        for kind in [
            Delegation::Offload,
            Delegation::Placement,
            Delegation::Reroute,
        ] {
            self.avoid(node, kind, until);
        }
    }

    /// Returns the share of [`MAX_REMOTE_PER_NODE`] that is in use.
    pub fn utilisation(&self, node: NodeId) -> f64 {
        let count = self.by_node.get(&node).copied().unwrap_or(0);
        count as f64 / MAX_REMOTE_PER_NODE as f64
    }

    fn held_by(&self, node: NodeId, app: &App) -> usize {
        self.by_app.get(&(node, app.clone())).copied().unwrap_or(0)
    }

    /// Returns whether `app` holds less on `node` than `share` times the room that is still free.
    pub fn is_below_share(&self, node: NodeId, app: &App, share: f64) -> bool {
        let held = self.held_by(node, app);
        let free = (1.0 - self.utilisation(node)) * MAX_REMOTE_PER_NODE as f64;
        (held as f64) < share * free || bugs::on(Bug::PeersNotShared)
    }

    /// `app` is `None` if the attempt has yet to be chosen.
    pub fn accepts(
        &self,
        node: NodeId,
        kind: Delegation,
        app: Option<&App>,
        monotonic: Duration,
    ) -> bool {
        let used = self.utilisation(node);
        let has_room = match app {
            Some(app) => used < 1.0 && self.is_below_share(node, app, APP_MULTIPLE_OF_FREE),
            None => used < APP_MULTIPLE_OF_FREE * (1.0 - used),
        };
        has_room
            && self
                .avoid_until
                .get(&(node, kind))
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

    /// Chooses the node that executes an attempt. `late` means that attempts have been queued on
    /// this node for too long, so that it counts as fully loaded.
    pub fn choose(
        &mut self,
        (placement, hash, handler): (&Placement, u64, Option<&str>),
        app: Option<&App>,
        cluster: &LiveNodes,
        (threshold, late): (f64, bool),
        monotonic: Duration,
    ) -> PlacementChoice {
        let own = self.load();
        // If attempts have been queued here for too long, treat this node as fully loaded, even if
        // it has free concurrency permits.
        let own = if late { 1.0 } else { own };
        let kind = if *placement == Placement::Owner && handler.is_none() {
            Delegation::Offload
        } else {
            Delegation::Placement
        };

        let outbound = &self.outbound;
        let me = self.node;
        let load = |peer: &LiveNode| {
            if peer.node == me {
                Some(own)
            } else {
                outbound
                    .accepts(peer.node, kind, app, monotonic)
                    .then(|| peer.load.max(outbound.utilisation(peer.node)))
            }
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

        let lacks_room = |node: &NodeId| {
            *node != me
                && app.is_some_and(|app| {
                    !self
                        .outbound
                        .is_below_share(*node, app, APP_MULTIPLE_OF_FREE)
                })
        };
        match choice {
            PlacementChoice::Broadcast(nodes) if nodes.iter().any(lacks_room) => {
                PlacementChoice::Unavailable
            }
            PlacementChoice::Remote(node) if !self.outbound.accepts(node, kind, app, monotonic) => {
                PlacementChoice::Unavailable
            }
            choice => choice,
        }
    }

    /// Dequeues the oldest attempt that may run on `node`. If that frees capacity for
    /// attempts that were dropped from memory, schedules their reload.
    pub fn dequeue_for_offload(
        &mut self,
        candidates: &mut Vec<OffloadCandidate>,
        node: NodeId,
    ) -> Option<(Arc<FlowKey>, AttemptRef)> {
        let held = |app: &App| self.outbound.held_by(node, app);
        let (key, reference) = self.flows.dequeue_for_offload(candidates, held)?;
        self.prepared.take(reference.id);
        if let Some(position) = self.flows.unspill(&key) {
            self.mark_missing(position);
        }
        Some((key, reference))
    }

    fn requeue(&mut self, key: &FlowKey, reference: AttemptRef) {
        self.attempts.set_phase(reference.id, AttemptPhase::Queued);
        if !self.flows.take_back_offer(key, reference) {
            self.attempts.remove(reference.id);
        }
    }

    /// Marks a started attempt as waiting again, when it certainly was not delivered.
    ///
    /// Returns false if this node has reported the attempt as started, because it took long or its shard
    /// is being moved. The caller must then propose an event that dispatches it again.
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
        let is_reported = entry.is_reported && !bugs::on(Bug::RunningRequeued);
        match entry.phase {
            AttemptPhase::Started { closed: true } => self.attempts.remove(id),
            AttemptPhase::Started { closed: false }
                if is_reported || self.released.contains(id, entry.hash) =>
            {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_application_leaves_an_eighth_of_the_free_room_on_a_node() {
        let mut outbound = OutboundAttempts::default();
        let mut fill = |node, app: &str| {
            let app = App::from(app);
            let mut taken = 0;
            while outbound.accepts(node, Delegation::Placement, Some(&app), Duration::ZERO) {
                outbound.add(node, &app);
                taken += 1;
            }
            taken
        };

        assert_eq!(fill(2, "mail"), 224);
        assert_eq!(fill(2, "shop"), 28);
        assert_eq!(fill(2, "billing"), 4);
        assert_eq!(fill(2, "search"), 0);
        assert_eq!(fill(3, "mail"), 224);
    }
}
