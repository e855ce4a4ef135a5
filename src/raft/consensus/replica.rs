//! This node's copy of log and state, and what Raft says of it and of the others.

use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bincode::{Decode, Encode};

use super::machine::Folded;
use super::sending::Sending;
use super::types::{Member, Raft, Types};
use super::vote_hold::VoteHold;
use crate::log::LogStore;
use crate::model::NodeId;
use crate::raft::base::here::Here;
use crate::raft::peer::{CallError, Peers};
use crate::state::Shared;

/// See the module.
pub(crate) struct Replica {
    pub(crate) here: Arc<Here>,
    pub(crate) log: LogStore,
    pub(crate) state: Shared,
    pub(crate) folded: Arc<Folded>,
    pub(crate) peers: Arc<Peers>,
    /// Snapshots on their way to other nodes.
    pub(crate) sending: Arc<Sending>,
    pub(crate) vote_hold: Arc<VoteHold>,
    /// See [`Replica::override_leader`]; 0 for none.
    leader_override: AtomicU64,
    raft: OnceLock<Raft>,
    /// The log's last index when this process opened it.
    opened_at: u64,
    /// Up to here the store holds everything.
    checkpoint: AtomicU64,
    /// When that was so first, or this node started: ms of the steady clock.
    checkpoint_at_ms: AtomicU64,
}

impl Replica {
    pub(crate) fn new(
        here: Arc<Here>,
        log: LogStore,
        state: Shared,
        folded: Arc<Folded>,
        peers: Arc<Peers>,
    ) -> Replica {
        Replica {
            sending: Sending::new(here.clock.clone()),
            vote_hold: Arc::default(),
            leader_override: AtomicU64::new(0),
            raft: OnceLock::new(),
            opened_at: log.bounds().last.map_or(0, |at| at.index),
            checkpoint: AtomicU64::new(0),
            checkpoint_at_ms: AtomicU64::new(here.now().as_millis() as u64),
            here,
            log,
            state,
            folded,
            peers,
        }
    }

    /// Raft runs from now on. Called once, before anything starts that needs it.
    pub(crate) fn begin(&self, raft: Raft) {
        let _ = self.raft.set(raft);
    }

    /// Raft, once it runs.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft.get()
    }

    /// The members as last heard of: id and address.
    pub(crate) fn members(&self) -> BTreeMap<NodeId, Member> {
        let Some(raft) = self.raft() else {
            return BTreeMap::new();
        };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .nodes()
            .map(|(id, node)| (*id, node.clone()))
            .collect()
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let Some(raft) = self.raft() else {
            return Vec::new();
        };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().collect()
    }

    /// The data directory by which a member is known; an error: there are no members yet.
    pub(crate) fn known_as(&self, id: NodeId) -> Result<Option<u128>, ()> {
        let raft = self.raft().ok_or(())?;
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut nodes = metrics.membership_config.nodes().peekable();
        nodes.peek().ok_or(())?;
        let found = nodes.find(|(node, _)| **node == id);
        Ok(found.map(|(_, member)| member.incarnation))
    }

    /// Whom Raft takes for the leader: where to send what only a leader can do. Whether there is one
    /// is for those to say who hear it.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let raft = self.raft()?;
        let metrics = raft.server_metrics();
        match self.leader_override.load(Ordering::SeqCst) {
            0 => metrics.borrow_watched().current_leader,
            leader => Some(leader),
        }
    }

    /// Routes requests to a leader known from heartbeats. Raft on a stalled node cannot learn of a
    /// new leader, because it has to persist the vote first.
    pub(crate) fn override_leader(&self, leader: Option<NodeId>) {
        self.leader_override
            .store(leader.unwrap_or(0), Ordering::SeqCst);
    }

    /// Holds votes for the lease that a leader may base on this node's acknowledgement.
    pub(crate) fn record_append(&self, term: u64) {
        if term >= self.term() {
            self.vote_hold.record_append(term, self.here.now());
        }
    }

    /// Whether a node owns a shard according to this node's state machine.
    pub(crate) fn owns_shards(&self, node: NodeId) -> bool {
        self.state
            .read(|state| state.shards().any(|(_, held)| held.node == node))
    }

    /// The term of the last vote.
    pub(crate) fn term(&self) -> u64 {
        self.raft().map_or(0, |raft| {
            let metrics = raft.server_metrics();
            metrics.borrow_watched().vote.leader_id().term
        })
    }

    /// The term that this node leads, if it does.
    ///
    /// A leader that was started again has the vote of its last term still, and leads nobody: its state
    /// tells. Both are read at once, from what wakes those who wait for a change: `Raft::as_leader`
    /// goes by other figures, which openraft publishes a moment later. What has ended leads nobody,
    /// whatever it published last: whoever went on by that would never wait for anything again.
    pub(crate) fn led(&self) -> Option<u64> {
        let raft = self.raft()?;
        if raft.metrics().borrow_watched().running_state.is_err() {
            return None;
        }
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader && metrics.vote.is_committed())
            .then(|| metrics.vote.leader_id().term)
    }

    /// The log index folded last, of which everybody here was told.
    pub(crate) fn applied(&self) -> u64 {
        *self.folded.applied.borrow()
    }

    /// The log's last index when this process opened it.
    pub(crate) fn opened_at(&self) -> u64 {
        self.opened_at
    }

    /// The end of the log that is on disk, or of the checkpoint if that is further.
    pub(crate) fn durable(&self) -> u64 {
        let synced = self.log.synced();
        let ends = [synced.last, synced.purged];
        let log = ends.into_iter().flatten().map(|at| at.index).max();
        log.unwrap_or(0).max(self.checkpoint())
    }

    /// The store holds everything up to a log index.
    pub(crate) fn note_checkpoint(&self, index: u64) {
        if self.checkpoint.fetch_max(index, Ordering::Relaxed) < index {
            let now = self.here.now().as_millis() as u64;
            self.checkpoint_at_ms.store(now, Ordering::Relaxed);
        }
    }

    /// The log index of the newest checkpoint.
    pub(crate) fn checkpoint(&self) -> u64 {
        self.checkpoint.load(Ordering::Relaxed)
    }

    /// Since that was made, or since this node started.
    pub(crate) fn checkpoint_age(&self) -> Duration {
        let at = Duration::from_millis(self.checkpoint_at_ms.load(Ordering::Relaxed));
        self.here.now().saturating_sub(at)
    }

    /// Asks a member something. What [`CallError::is_lost`] may have been done; any other error
    /// says that surely nothing was.
    pub(crate) async fn ask<A: Decode<()>>(
        &self,
        node: NodeId,
        kind: u8,
        question: &impl Encode,
        within: Duration,
    ) -> Result<A, CallError> {
        let member = self.members().remove(&node);
        let member = member.ok_or_else(|| CallError::Unsent {
            address: format!("node {node}"),
            why: "it is no member".into(),
        })?;
        let to = (node, member.peer.as_str());
        self.peers.ask(to, kind, question, within).await
    }
}

/// Up to where a follower has told this node, its leader, that it has the log.
pub(crate) fn acknowledged(metrics: &RaftMetrics<Types>, by: NodeId) -> Option<u64> {
    let theirs = metrics.replication.as_ref()?.get(&by)?;
    theirs.as_ref().map(|at| at.index())
}
