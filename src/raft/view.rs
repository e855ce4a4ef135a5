//! Node and cluster status, for operators and metrics.

use prometheus_client::metrics::histogram::Histogram;
use std::collections::BTreeMap;
use std::time::Duration;

use super::cluster::Cluster;
use super::common::executor_hooks::HandlerNames;
use super::common::local_status::ScrubStats;
use super::common::maintenance::{JobStats, MaintenanceJob};
use super::common::timing::TimingProfile;
use super::consensus::member::Member;
use super::disk::projection::StoreSize;
use super::peers::impairment::Impairment;
use super::peers::node_report::NodeReport;
use crate::model::{Level, NodeId, Time};
use crate::rpc::kind;

/// Timeout for fetching a peer's status report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(300);

/// The status of one cluster member.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The highest feature level that the node supports.
    pub level: Level,
    pub id: NodeId,
    pub http: String,
    pub peer: String,
    /// `leader`, `follower` or `learner`.
    pub role: &'static str,
    pub alive: bool,
    /// The number of task attempts running on the node divided by its capacity, from 0 to 1.
    pub load: f64,
    /// How overdue the oldest attempt in this node's delivery queues is.
    pub queue_age_ms: u64,
    /// Whether the node refuses to own shards, because it is drained, stopping or stalled, or its
    /// clock is skewed.
    pub draining: bool,
    pub last_applied: u64,
    pub checkpoint: u64,
    pub clock_skew_ms: i64,
    pub version: String,
    pub labels: BTreeMap<String, String>,
    pub handlers: HandlerNames,
    pub state_hashes: Vec<(u64, String)>,
    pub scrub: ScrubStats,
    /// How far the background corruption scan has got, as text. Empty unless this is the local
    /// node.
    pub scrub_position: String,
}

/// The status of the cluster, as seen by one node.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The cluster's feature level, which every member supports.
    pub level: Level,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub nodes: Vec<NodeView>,
    pub shards_total: u16,
    pub shards_owned: BTreeMap<NodeId, u64>,
    /// All shards, ordered by number.
    pub shards: Vec<ShardView>,
}

/// The owner and progress of one shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardView {
    pub shard: u16,
    /// `None` before the first assignment.
    pub owner: Option<NodeId>,
    pub epoch: u64,
    /// Number of unfinished tasks.
    pub open: u64,
    /// The shard's progress: every task in it that was submitted at or below this log index has
    /// finished.
    pub committed: u64,
}

impl Cluster {
    /// Returns the free bytes on this node's disk, and whether they are below the threshold at
    /// which submits are rejected.
    pub fn disk(&self) -> (u64, bool) {
        self.0.disk.free()
    }

    /// Returns the current and the projected size of this node's store.
    pub(crate) fn store_size(&self) -> StoreSize {
        self.0.disk.store_size()
    }

    /// Returns why `node` makes no progress, according to its last report.
    pub(crate) fn stall_of(&self, node: NodeId) -> Option<String> {
        match self.impairment_of(node)? {
            Impairment::Stalled { reason, .. } => Some(reason),
            _ => None,
        }
    }

    /// Returns why `node` takes no work, if it does not.
    pub(crate) fn impairment_of(&self, node: NodeId) -> Option<Impairment> {
        self.0.peers.impairment_of(node)
    }

    /// Returns the members that take no work, each with the reason.
    pub(crate) fn impairments(&self) -> impl Iterator<Item = (NodeId, Impairment)> {
        let members = self.0.replica.members().into_keys();
        members.filter_map(|id| Some((id, self.impairment_of(id)?)))
    }

    /// Returns the cluster's replicated timing, or `None` below feature level 9.
    pub fn timing(&self) -> Option<TimingProfile> {
        self.0.replica.apply_ctx.summary.timing()
    }

    /// Returns the timing that `node` uses: the cluster's, or else its `raft.timing` setting, if it
    /// has reported that.
    pub(crate) fn timing_of(&self, node: NodeId) -> Option<TimingProfile> {
        let setting = || Some(self.0.peers.profile(node)?.timing?.profile());
        self.timing().or_else(setting)
    }

    /// Returns the number of members that are reported as dead.
    pub fn silent(&self) -> u64 {
        let replica = &self.0.replica;
        let now = self.0.replica.ctx.now();
        let is_dead = |id: &NodeId| {
            let since = self.0.peers.registry.time_since_report(*id, now);
            *id != self.node() && since.is_none_or(|since| since >= self.0.node_timeout)
        };
        replica.members().keys().filter(|id| is_dead(id)).count() as u64
    }

    /// Returns how far this node's clock is ahead of the cluster's median, in microseconds.
    pub fn skew_us(&self) -> i64 {
        self.0.peers.skew_us()
    }

    /// Returns the wall-clock time corrected for this node's clock skew.
    pub fn common_time(&self) -> Time {
        let skew_ms = self.skew_us() / 1_000;
        Time(
            self.0
                .replica
                .ctx
                .clock
                .wall()
                .0
                .saturating_add_signed(-skew_ms),
        )
    }

    /// Returns how many times a process has started on this data directory.
    pub fn starts(&self) -> u64 {
        self.0.replica.ctx.boot
    }

    /// Returns whether the background integrity scan has found corruption on this node and has not
    /// completed a clean pass since. The flag survives restarts.
    pub fn is_damaged(&self) -> bool {
        self.0.disk.is_corrupt()
    }

    /// Returns how many bytes inside this node's database files are free and can be reused for new
    /// tasks. They are counted only while disk space is low.
    pub fn disk_reusable(&self) -> u64 {
        self.0.disk.reusable()
    }

    /// Queries every member and returns the current cluster status.
    pub async fn view(&self) -> ClusterView {
        let replica = &self.0.replica;
        let leader = self.leader();
        let voters = replica.voters();
        let term = replica.term();
        let mut members = replica.members();
        if self.0.peers.is_removed() {
            // This node has been removed from the cluster, so leave it out. Its own membership may
            // still list it, because a removed node may never receive the log entry that removes
            // it.
            members.remove(&self.node());
        }
        let requests = members
            .iter()
            .map(|(id, member)| self.fetch_report(*id, member));
        let reports = futures::future::join_all(requests).await;
        let nodes = members.iter().zip(reports).map(|((id, member), report)| {
            let role = match () {
                () if leader == Some(*id) => "leader",
                () if voters.contains(id) => "follower",
                () => "learner",
            };
            self.node_view(*id, member, role, report)
        });
        let nodes = nodes.collect();
        let owners = self.0.peers.current_owners().await;
        let mut shards_owned: BTreeMap<NodeId, u64> = BTreeMap::new();
        for (owner, _) in owners.iter().filter(|(owner, _)| *owner != 0) {
            *shards_owned.entry(*owner).or_default() += 1;
        }
        let shards: Vec<ShardView> = replica.state.read(|state| {
            let progress = owners.into_iter().zip(state.progress());
            progress
                .map(|((owner, epoch), (shard, committed))| ShardView {
                    shard: shard.0,
                    owner: (owner != 0).then_some(owner),
                    epoch,
                    open: committed.open,
                    committed: committed.position,
                })
                .collect()
        });
        ClusterView {
            level: replica.apply_ctx.levels.current(),
            leader,
            term,
            nodes,
            shards_total: shards.len() as u16,
            shards_owned,
            shards,
        }
    }

    async fn fetch_report(&self, id: NodeId, member: &Member) -> Option<NodeReport> {
        if id == self.node() {
            return Some(self.0.peers.full_report());
        }
        let to = (id, member.peer.as_str());
        let client = &self.0.replica.client;
        client
            .request(to, kind::REPORT, &(), REPORT_TIMEOUT)
            .await
            .ok()
    }

    fn node_view(
        &self,
        id: NodeId,
        member: &Member,
        role: &'static str,
        fresh: Option<NodeReport>,
    ) -> NodeView {
        let registry = &self.0.peers.registry;
        let now = self.0.replica.ctx.now();
        let me = id == self.node();
        let (cached, offset_us) = registry.report(id).unwrap_or_default();
        let last_heard = registry.time_since_report(id, now);
        let alive = me || fresh.is_some() || last_heard.is_some_and(|s| s < self.0.node_timeout);
        let report = fresh.unwrap_or(cached);
        let own_skew = self.skew_us();
        NodeView {
            id,
            http: member.http.clone(),
            peer: member.peer.clone(),
            role,
            alive,
            load: f64::from(report.load) / 1_000.0,
            queue_age_ms: report.queue_age_ms,
            draining: report.declines_shards,
            last_applied: report.applied,
            checkpoint: report.checkpoint,
            clock_skew_ms: (own_skew + if me { 0 } else { offset_us }) / 1_000,
            version: report.version,
            level: report.level,
            labels: report.labels,
            handlers: report.handlers,
            scrub: report.scrub,
            scrub_position: if me {
                self.0.disk.scrub_position()
            } else {
                String::new()
            },
            state_hashes: report
                .hashes
                .iter()
                .map(|(at, hash)| (*at, hash.to_string()))
                .collect(),
        }
    }

    /// Returns the histogram of the time from proposing an entry to applying it.
    pub fn commits(&self) -> Histogram {
        self.0.proposer.commit_latency()
    }

    /// Returns a histogram of how long committed log entries waited before they were applied.
    /// Readers of the state, task prefetching and checkpoints can all cause such waits.
    pub fn apply_wait_latency(&self) -> Histogram {
        self.0.replica.apply_ctx.wait_latency.clone()
    }

    /// Returns the histogram of the time to apply an entry, including reading its records from
    /// disk.
    pub fn apply_latency(&self) -> Histogram {
        self.0.replica.apply_ctx.apply_latency.clone()
    }

    /// Returns the log index of the latest checkpoint.
    pub fn checkpoint(&self) -> u64 {
        self.0.replica.checkpoint()
    }

    /// Returns the time since the latest checkpoint, or since startup if there has been none.
    pub fn checkpoint_age(&self) -> Duration {
        self.0.replica.checkpoint_age()
    }

    /// Runs the background corruption scan (scrub) now at full speed, or lifts the rate limit of
    /// the pass in progress.
    pub fn scrub_now(&self) {
        self.0.disk.scrub_now();
    }

    /// Returns the statistics of this node's background corruption scan (scrub).
    pub fn scrubbed(&self) -> ScrubStats {
        self.0.disk.scrub_stats()
    }

    /// Returns the time since the last corruption scan (scrub) finished, or since startup.
    pub fn scrub_age(&self) -> Duration {
        self.0.disk.scrub_age()
    }

    /// Returns the log's size and the durability guarantees of its storage engine.
    pub fn log_status(&self) -> crate::log::LogStatus {
        self.0.replica.log.status()
    }

    /// Returns a maintenance job's statistics since this process started.
    pub fn job_stats(&self, job: MaintenanceJob) -> JobStats {
        self.0.replica.apply_ctx.jobs.get(job)
    }
}
