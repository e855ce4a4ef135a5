//! This node's replica: its log and state, and accessors for Raft's view of the cluster.

use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bincode::{Decode, Encode};

use super::apply_context::ApplyContext;
use super::election_backoff::ElectionBackoff;
use super::member::Member;
use super::preloader::Preloader;
use super::snapshot::transfers::SnapshotTransfers;
use super::types::{Raft, Types, Vote};
use super::vote_hold::VoteHold;
use crate::log::LogStore;
use crate::model::NodeId;
use crate::raft::common::context::NodeContext;
use crate::raft::common::retry_timer::{ELECTION_TIMEOUT, LEADER_TIMEOUT};
use crate::rpc::{CallError, PeerClient};
use crate::state::SharedState;

/// How often a request that waits for the leader's response checks that the node still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Handles to the local log, state and Raft instance, shared by the replication components.
pub(crate) struct Replica {
    pub(crate) ctx: Arc<NodeContext>,
    pub(crate) log: LogStore,
    pub(crate) state: SharedState,
    pub(crate) apply_ctx: Arc<ApplyContext>,
    pub(crate) client: Arc<PeerClient>,
    /// Snapshots being sent to other nodes.
    pub(crate) snapshot_transfers: Arc<SnapshotTransfers>,
    pub(crate) vote_hold: Arc<VoteHold>,
    pub(crate) election: Arc<ElectionBackoff>,
    /// The term in which this node has resigned as the leader, or 0. It sends no appends for that term,
    /// so that the followers elect another node.
    pub(crate) resigned_term: Arc<AtomicU64>,
    /// The leader's id according to peer heartbeats, or 0 for none. Used while this node's disk or
    /// state machine is stuck, when Raft's own view of the leader may be out of date.
    leader_override: AtomicU64,
    raft: OnceLock<Raft>,
    /// The log's last index when this process opened it.
    index_at_startup: u64,
    /// The log index of the latest checkpoint.
    checkpoint: AtomicU64,
    /// When the latest checkpoint was recorded, or the node started, in monotonic milliseconds.
    checkpoint_at_ms: AtomicU64,
}

impl Replica {
    pub(crate) fn new(
        ctx: Arc<NodeContext>,
        log: LogStore,
        state: SharedState,
        apply_ctx: Arc<ApplyContext>,
        client: Arc<PeerClient>,
    ) -> Replica {
        Replica {
            snapshot_transfers: SnapshotTransfers::new(ctx.clock.clone()),
            vote_hold: Arc::default(),
            election: Arc::default(),
            resigned_term: Arc::default(),
            leader_override: AtomicU64::new(0),
            raft: OnceLock::new(),
            index_at_startup: log.bounds().last.map_or(0, |at| at.index),
            checkpoint: AtomicU64::new(0),
            checkpoint_at_ms: AtomicU64::new(ctx.now().as_millis() as u64),
            ctx,
            log,
            state,
            apply_ctx,
            client,
        }
    }

    pub(crate) fn preloader(&self) -> Preloader<'_> {
        Preloader {
            control: &self.apply_ctx.preloads,
            state: &self.state,
            runner: &*self.ctx.runner,
        }
    }

    /// Stores the Raft handle. Called once, before the background tasks start.
    pub(crate) fn set_raft(&self, raft: Raft) {
        let _ = self.raft.set(raft);
    }

    /// Returns the Raft handle, or `None` during startup.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft.get()
    }

    /// Returns the latest membership known to this node, including learners.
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

    pub(crate) fn member_count(&self) -> usize {
        self.raft().map_or(0, |raft| {
            raft.server_metrics()
                .borrow_watched()
                .membership_config
                .nodes()
                .count()
        })
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let Some(raft) = self.raft() else {
            return Vec::new();
        };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().collect()
    }

    /// Returns the incarnation (the random id of the data directory) of member `id`, `None` for a
    /// non-member, or an error if no membership is known yet.
    pub(crate) fn incarnation_of(&self, id: NodeId) -> Result<Option<u128>, ()> {
        let raft = self.raft().ok_or(())?;
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut nodes = metrics.membership_config.nodes().peekable();
        nodes.peek().ok_or(())?;
        let found = nodes.find(|(node, _)| **node == id);
        Ok(found.map(|(_, member)| member.incarnation))
    }

    /// Returns the node to which leader-only requests are routed. The node may be dead;
    /// `Peers::live_leader` also checks heartbeats.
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

    /// Records an append from the leader with this vote. The leader may base its leader lease on this
    /// node's acknowledgement, so this node withholds its votes until that lease has expired.
    pub(crate) fn record_append(&self, vote: &Vote) {
        let term = vote.leader_id().term;
        let node = vote.leader_id().node_id;
        if term >= self.term() {
            self.vote_hold.record_append((term, node), self.ctx.now());
        }
    }

    /// Returns how long a request waits for a leader: through an election if the last leader was
    /// lost recently, and only briefly once that election is overdue.
    pub(crate) fn leader_timeout(&self) -> Duration {
        if self.ctx.now() < self.vote_hold.election_lease_end() + ELECTION_TIMEOUT {
            self.ctx.timing.waits().election_lease() + ELECTION_TIMEOUT
        } else {
            LEADER_TIMEOUT
        }
    }

    /// Whether a node owns a shard according to this node's state machine.
    pub(crate) fn owns_shards(&self, node: NodeId) -> bool {
        self.apply_ctx.summary.owner_boot(node).is_some()
    }

    /// Returns the term of this node's latest vote.
    pub(crate) fn term(&self) -> u64 {
        self.raft().map_or(0, |raft| {
            let metrics = raft.server_metrics();
            metrics.borrow_watched().vote.leader_id().term
        })
    }

    /// Returns the current term if this node is its leader.
    ///
    /// A committed vote is not enough, because a restarted leader still holds the one from its last
    /// term. So the server state is checked too. Both are read from the watch channel that waiters
    /// subscribe to. `Raft::as_leader` is avoided, because it uses metrics that openraft publishes
    /// slightly later.
    ///
    /// Returns `None` once Raft has stopped, whatever it last published. Otherwise a caller could
    /// spin without ever yielding.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        let raft = self.raft()?;
        if raft.metrics().borrow_watched().running_state.is_err() {
            return None;
        }
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader && metrics.vote.is_committed())
            .then(|| metrics.vote.leader_id().term)
    }

    /// Returns the index of the last log entry that has been applied and whose resulting changes
    /// have been passed to the task executor.
    pub(crate) fn applied(&self) -> u64 {
        *self.apply_ctx.applied.borrow()
    }

    /// The log's last index when this process opened it.
    pub(crate) fn index_at_startup(&self) -> u64 {
        self.index_at_startup
    }

    /// Returns the last fsynced log index, or the checkpoint index if that is higher.
    pub(crate) fn durable(&self) -> u64 {
        let synced = self.log.synced();
        let ends = [synced.last, synced.purged];
        let log = ends.into_iter().flatten().map(|at| at.index).max();
        log.unwrap_or(0).max(self.checkpoint())
    }

    /// Records that a checkpoint covers the log up to `index`.
    pub(crate) fn record_checkpoint(&self, index: u64) {
        if self.checkpoint.fetch_max(index, Ordering::Relaxed) < index {
            let now = self.ctx.now().as_millis() as u64;
            self.checkpoint_at_ms.store(now, Ordering::Relaxed);
        }
    }

    /// Returns the log index of the latest checkpoint.
    pub(crate) fn checkpoint(&self) -> u64 {
        self.checkpoint.load(Ordering::Relaxed)
    }

    /// Returns the time since the latest checkpoint, or since startup.
    pub(crate) fn checkpoint_age(&self) -> Duration {
        let at = Duration::from_millis(self.checkpoint_at_ms.load(Ordering::Relaxed));
        self.ctx.now().saturating_sub(at)
    }

    /// Sends a request to a member. If [`CallError::is_lost`] holds for the error, the request may
    /// have taken effect; after any other error it has not.
    pub(crate) async fn request<A: Decode<()>>(
        &self,
        node: NodeId,
        kind: u8,
        body: &impl Encode,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let member = self.members().remove(&node);
        let member = member.ok_or_else(|| CallError::Unsent {
            address: format!("node {node}"),
            reason: "not a member of the cluster".into(),
        })?;
        let to = (node, member.peer.as_str());
        self.client.request(to, kind, body, timeout).await
    }

    /// Sends a request to a member if possible, and ignores the response. Unlike a request that times
    /// out, this does not close the connection of a member that has stalled briefly.
    pub(crate) async fn notify(
        &self,
        node: NodeId,
        kind: u8,
        body: &impl Encode,
        timeout: Duration,
    ) {
        if let Some(member) = self.members().remove(&node) {
            let to = (node, member.peer.as_str());
            let _ = self.client.notify(to, kind, body, timeout).await;
        }
    }

    /// Like [`Replica::request`], but treats the request as lost soon after another node has replaced
    /// `leader`. A leader that is frozen or cut off never closes the connection.
    pub(crate) async fn request_to_leader<A: Decode<()>>(
        &self,
        leader: NodeId,
        kind: u8,
        body: &impl Encode,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let replaced = async {
            // Wait one more interval after the change, in which a healthy former leader responds.
            let mut is_replaced = false;
            loop {
                #[allow(clippy::disallowed_methods)] // Cheaper than a subscription per request.
                tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
                if is_replaced {
                    return;
                }
                is_replaced = self.leader().is_some_and(|current| current != leader);
            }
        };
        tokio::select! {
            biased;
            response = self.request(leader, kind, body, timeout) => response,
            () = replaced => Err(CallError::Lost {
                address: format!("node {leader}"),
                reason: "it is no longer the leader".into(),
            }),
        }
    }
}

/// Returns the highest log index that follower `by` has acknowledged to this leader.
pub(crate) fn acknowledged(metrics: &RaftMetrics<Types>, by: NodeId) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&by)?;
    matched.as_ref().map(|at| at.index())
}
