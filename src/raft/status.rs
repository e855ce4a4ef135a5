//! What a node tells of itself and of its cluster: to operators, and to metrics.

use prometheus_client::metrics::histogram::Histogram;
use std::collections::BTreeMap;
use std::time::Duration;

use super::base::own::Scrubbed;
use super::base::rim::HandlerNames;
use super::base::tallies::{Duty, Tally};
use super::cluster::Cluster;
use super::consensus::types::Member;
use super::nodes::facts::Facts;
use super::peer::kinds;
use crate::model::{Level, NodeId, Time};

/// How long a peer may take to tell its facts.
const VIEW_WITHIN: Duration = Duration::from_millis(300);

/// A node as the cluster sees it.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The feature level that it knows.
    pub level: Level,
    pub id: NodeId,
    pub http: String,
    pub peer: String,
    /// `leader`, `follower` or `learner`.
    pub role: &'static str,
    pub alive: bool,
    /// 0…1.
    pub load: f64,
    /// For how long what has waited longest at a target has been due.
    pub queue_age_ms: u64,
    /// It is to own nothing: it was drained, is about to stop, is stalled, or its clock is off.
    pub resigns: bool,
    pub last_applied: u64,
    pub checkpoint: u64,
    pub clock_skew_ms: i64,
    pub version: String,
    pub labels: BTreeMap<String, String>,
    pub handlers: HandlerNames,
    pub state_hashes: Vec<(u64, String)>,
    pub scrub: Scrubbed,
    /// Where its scrub is, in words; of this node only.
    pub scrub_place: String,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// What every member knows how to fold.
    pub level: Level,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub nodes: Vec<NodeView>,
    pub shards_total: u16,
    pub shards_owned: BTreeMap<NodeId, u64>,
    /// Every shard, by number.
    pub shards: Vec<ShardView>,
}

/// A shard as this node's state knows it.
#[derive(Clone, Copy, Debug)]
pub struct ShardView {
    pub shard: u16,
    /// `None` before the first assignment.
    pub owner: Option<NodeId>,
    pub epoch: u64,
    /// Tasks that are not final.
    pub open: u64,
    /// Nothing submitted at or below this log index is open.
    pub committed: u64,
}

impl Cluster {
    /// Bytes free on this node's disk, and whether that is less than it should be.
    pub fn disk(&self) -> (u64, bool) {
        self.0.disk.free()
    }

    /// Why a node cannot keep up with the log, as it last reported.
    pub(crate) fn stall_of(&self, node: NodeId) -> Option<String> {
        Some(self.0.nodes.profile(node)?.stall?.to_string())
    }

    /// A node's `raft.timing`, if it has reported it.
    pub(crate) fn timing_of(&self, node: NodeId) -> Option<&'static str> {
        Some(self.0.nodes.profile(node)?.timing?.name())
    }

    /// Members that were not heard of for so long that they are listed as dead.
    pub fn silent(&self) -> u64 {
        let (replica, now) = (&self.0.replica, self.0.replica.here.now());
        let silent = |id: &NodeId| {
            let since = self.0.nodes.registry.silent_for(*id, now);
            *id != self.node() && since.is_none_or(|since| since >= self.0.node_timeout)
        };
        replica.members().keys().filter(|id| silent(id)).count() as u64
    }

    /// How far this node's clock is ahead of the others', µs.
    pub fn skew_us(&self) -> i64 {
        self.0.nodes.skew_us()
    }

    /// The time by the clocks of the cluster: this node's own may be wrong.
    pub fn common_time(&self) -> Time {
        let skew_ms = self.skew_us() / 1_000;
        Time(
            self.0
                .replica
                .here
                .clock
                .wall()
                .0
                .saturating_add_signed(-skew_ms),
        )
    }

    /// How often a process was started on this node's directory.
    pub fn starts(&self) -> u64 {
        self.0.replica.here.boot
    }

    /// Whether the scrub found damage, in this run or an earlier one, and no pass without any since.
    pub fn is_damaged(&self) -> bool {
        self.0.disk.is_damaged()
    }

    /// Bytes in free pages of this node's own files that new tasks can take; counted only while its disk
    /// has little room.
    pub fn disk_reusable(&self) -> u64 {
        self.0.disk.reusable()
    }

    /// The whole cluster, asked freshly.
    pub async fn view(&self) -> ClusterView {
        let replica = &self.0.replica;
        let (leader, voters) = (self.leader(), replica.voters());
        let term = replica.term();
        let mut members = replica.members();
        if self.0.nodes.is_removed() {
            // The last it has of the log may still hold itself.
            members.remove(&self.node());
        }
        let facts = members
            .iter()
            .map(|(id, member)| self.ask_facts(*id, member));
        let facts = futures::future::join_all(facts).await;
        let nodes = members.iter().zip(facts).map(|((id, member), facts)| {
            let role = match () {
                () if leader == Some(*id) => "leader",
                () if voters.contains(id) => "follower",
                () => "learner",
            };
            self.node_view(*id, member, role, facts)
        });
        let nodes = nodes.collect();
        let owners = self.0.nodes.current_owners().await;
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
            level: replica.folded.levels.reached(),
            leader,
            term,
            nodes,
            shards_total: shards.len() as u16,
            shards_owned,
            shards,
        }
    }

    async fn ask_facts(&self, id: NodeId, member: &Member) -> Option<Facts> {
        if id == self.node() {
            return Some(self.0.nodes.facts(true));
        }
        let (to, peers) = ((id, member.peer.as_str()), &self.0.replica.peers);
        peers.ask(to, kinds::VIEW, &(), VIEW_WITHIN).await.ok()
    }

    fn node_view(
        &self,
        id: NodeId,
        member: &Member,
        role: &'static str,
        fresh: Option<Facts>,
    ) -> NodeView {
        let (registry, now) = (&self.0.nodes.registry, self.0.replica.here.now());
        let me = id == self.node();
        let (heard, offset_us) = registry.facts(id).unwrap_or_default();
        let silent = registry.silent_for(id, now);
        let alive = me || fresh.is_some() || silent.is_some_and(|s| s < self.0.node_timeout);
        let facts = fresh.unwrap_or(heard);
        let own_skew = self.skew_us();
        NodeView {
            id,
            http: member.http.clone(),
            peer: member.peer.clone(),
            role,
            alive,
            load: f64::from(facts.load) / 1_000.0,
            queue_age_ms: facts.queue_age_ms,
            resigns: facts.resigns,
            last_applied: facts.applied,
            checkpoint: facts.checkpoint,
            clock_skew_ms: (own_skew + if me { 0 } else { offset_us }) / 1_000,
            version: facts.version,
            level: facts.level,
            labels: facts.labels,
            handlers: facts.handlers,
            scrub: facts.scrub,
            scrub_place: if me {
                self.0.disk.scrub_place()
            } else {
                String::new()
            },
            state_hashes: facts
                .hashes
                .iter()
                .map(|(at, hash)| (*at, hash.to_string()))
                .collect(),
        }
    }

    /// How long entries took from their proposal here to their fold.
    pub fn commits(&self) -> Histogram {
        self.0.proposer.commits()
    }

    /// How long entries that could be folded waited for the state: for readers, for the window
    /// being loaded, for a checkpoint.
    pub fn fold_waits(&self) -> Histogram {
        self.0.replica.folded.waits.clone()
    }

    /// How long the fold of an entry took, with reading what it names.
    pub fn folds(&self) -> Histogram {
        self.0.replica.folded.folds.clone()
    }

    /// The log index of the newest snapshot.
    pub fn checkpoint(&self) -> u64 {
        self.0.replica.checkpoint()
    }

    /// Since that snapshot was made, or since this node started.
    pub fn checkpoint_age(&self) -> Duration {
        self.0.replica.checkpoint_age()
    }

    /// Begins a pass of the scrub at once and without pauses; one under way hurries to its end.
    pub fn scrub_now(&self) {
        self.0.disk.scrub_now();
    }

    /// What the scrub of this node has done.
    pub fn scrubbed(&self) -> Scrubbed {
        self.0.disk.scrubbed()
    }

    /// Since its last pass ended, or since this node started.
    pub fn scrub_age(&self) -> Duration {
        self.0.disk.scrub_age()
    }

    /// Bytes and rows of the log, and what its engine promises.
    pub fn log_status(&self) -> crate::log::LogStatus {
        self.0.replica.log.status()
    }

    /// What a duty has done on this node since its process started.
    pub fn tally(&self, duty: Duty) -> Tally {
        self.0.replica.folded.tallies.of(duty)
    }
}
