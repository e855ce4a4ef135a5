//! Heartbeats between nodes, and what is derived from them: liveness, the current leader and
//! dispatch leases.

pub(crate) mod authorization;
pub(crate) mod clock_skew;
pub(crate) mod cluster_timing;
mod election_timer;
pub(crate) mod health;
pub(crate) mod heartbeat;
pub(crate) mod impairment;
mod lagging;
pub(crate) mod leader_lease;
pub(crate) mod leader_tracker;
mod link;
pub(crate) mod live_nodes;
pub(crate) mod liveness;
pub(crate) mod node_report;
pub(crate) mod owner_leases;
mod owner_report;
pub(crate) mod profiles;
pub(crate) mod registry;
pub(crate) mod stale_check;
pub(crate) mod votes;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

use crate::model::NodeId;
use crate::raft::common::context::NodeContext;
use crate::raft::common::executor_hooks::{ExecutorHooks, HandlerNames};
use crate::raft::common::local_status::LocalStatus;
use crate::raft::consensus::replica::Replica;
use crate::raft::proposal::proposer::Proposer;

use health::PeerHealth;
use lagging::LaggingPeers;
use leader_tracker::LeaderTracker;
use node_report::NodeReport;
use owner_leases::OwnerLeases;
use profiles::PeerProfiles;
use registry::PeerRegistry;
use stale_check::StaleCheck;

/// Number of state hashes in a heartbeat.
const HEARTBEAT_HASHES: usize = 3;

/// This node's knowledge of its peers, maintained by heartbeats.
pub(crate) struct Peers {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    executor: Arc<dyn ExecutorHooks>,
    /// This node's labels, matched by task placement rules.
    labels: BTreeMap<String, String>,
    handlers: HandlerNames,
    pub(crate) registry: PeerRegistry,
    pub(crate) leases: OwnerLeases,
    lagging_peers: LaggingPeers,
    leader_tracker: LeaderTracker,
    stale_check: StaleCheck,
    profiles: PeerProfiles,
    health: PeerHealth,
    /// When this node last accepted an append from a member, in monotonic microseconds.
    last_append_us: AtomicU64,
    /// When this node first learned of its removal, on the monotonic clock.
    removed: OnceLock<Duration>,
    /// How far this node's clock is ahead of the cluster's median.
    skew_us: AtomicI64,
    /// Requests an immediate heartbeat round.
    heartbeat_now: Notify,
    /// Wakes the loop that renews the leader lease, when this node becomes the leader.
    became_leader: Notify,
}

impl Peers {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        executor: Arc<dyn ExecutorHooks>,
        labels: BTreeMap<String, String>,
        handlers: HandlerNames,
    ) -> Peers {
        Peers {
            ctx: replica.ctx.clone(),
            local,
            replica,
            proposer,
            executor,
            labels,
            handlers,
            registry: PeerRegistry::default(),
            leases: OwnerLeases::default(),
            lagging_peers: LaggingPeers::default(),
            leader_tracker: LeaderTracker::default(),
            stale_check: StaleCheck::default(),
            profiles: PeerProfiles::default(),
            health: PeerHealth::default(),
            last_append_us: AtomicU64::new(0),
            removed: OnceLock::new(),
            skew_us: AtomicI64::new(0),
            heartbeat_now: Notify::new(),
            became_leader: Notify::new(),
        }
    }

    /// Like [`Peers::report`], but with all recent hashes and that of the current state, for
    /// comparison between replicas. Takes the state lock.
    pub(crate) fn full_report(&self) -> NodeReport {
        let report = self.report();
        let mut hashes: Vec<_> = self.replica.state.read(|state| {
            let current = (state.applied(), state.hash());
            state.hashes().chain([current]).collect()
        });
        hashes.dedup_by_key(|(index, _)| *index);
        NodeReport { hashes, ..report }
    }

    /// Builds the status report that this node sends in heartbeats, without the state lock.
    pub(crate) fn report(&self) -> NodeReport {
        let summary = &self.replica.apply_ctx.summary;
        // Report an entry as applied only once the executor has received its changes, because the
        // leader relies on this index when it grants a dispatch lease.
        let applied = self.replica.applied();
        // Report only fsynced entries, because peers use this index to detect a data directory that
        // was rolled back.
        let applied = applied.min(self.replica.durable());
        NodeReport {
            node: self.ctx.node,
            boot: self.ctx.boot,
            version: env!("CARGO_PKG_VERSION").into(),
            load: (self.executor.load() * 1_000.0) as u16,
            applied,
            checkpoint: self.replica.checkpoint(),
            hashes: summary.recent_hashes(HEARTBEAT_HASHES),
            scrub: self.local.scrub_stats(),
            disk_low: self.local.is_disk_low(),
            declines_shards: self.local.declines_shards()
                || self.local.is_clock_skewed()
                || self.local.is_on_probation(),
            queue_age_ms: self.executor.queue_age().as_millis() as u64,
            monotonic_us: self.ctx.now().as_micros() as u64,
            level: self.replica.apply_ctx.levels.supported(),
            labels: self.labels.clone(),
            handlers: self.handlers.clone(),
        }
    }

    /// Returns whether `id` is this node or has responded within the last eight heartbeats.
    pub(crate) fn is_reachable(&self, id: NodeId) -> bool {
        let fresh = self.ctx.timing.waits().heartbeat() * 8;
        let silent = self.registry.time_since_report(id, self.ctx.now());
        id == self.ctx.node || silent.is_some_and(|silent| silent <= fresh)
    }

    /// Returns whether a peer wants to own no shards (it is draining or stalled), according to its
    /// last lease request or heartbeat response.
    pub(crate) fn declines_shards(&self, id: NodeId) -> bool {
        let latest = self.leases.last_request(id).map(|request| request.report);
        let latest = latest.or_else(|| self.registry.report(id).map(|(report, _)| report));
        latest.is_some_and(|report| report.declines_shards)
    }

    /// Reports a change in this node's status to the leader immediately.
    pub(crate) fn announce_status(&self) {
        self.heartbeat_now.notify_one();
        self.replica.apply_ctx.owners_changed.notify_one();
    }

    /// Returns whether this node has learned that it was removed from the cluster.
    pub(crate) fn is_removed(&self) -> bool {
        self.removed.get().is_some()
    }
}
