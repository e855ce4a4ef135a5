//! `GET /v1/cluster`: this node's view of the cluster.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;

use super::store_size::StoreSizeDto;
use crate::api::request::ApiState;
use crate::api::request::propose::json;
use crate::api::types::problem::ApiResult;
use crate::model::{NodeId, Time};
use crate::raft::{Cluster, NodeView, ShardView};

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Cluster)]
pub struct ClusterDto {
    /// The feature level that all nodes support, which determines the available features. Level 1
    /// has tasks; level 2 adds schedules, shard sets (which partition tasks among consumers) and
    /// paused applications. It rises automatically once every member supports a higher level.
    pub feature_level: u16,
    pub leader: Option<NodeId>,
    pub term: u64,
    /// How soon a lost leader is replaced: `fast`, `balanced` or `steady`. Null below feature level
    /// 9, where each node uses its own `raft.timing` setting.
    pub timing: Option<Cow<'static, str>>,
    pub nodes: Vec<NodeDto>,
    pub shards: ShardsDto,
    /// The size of the responding node's store. Earlier releases do not report it.
    pub store: Option<StoreSizeDto>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Node)]
pub struct NodeDto {
    pub id: NodeId,
    pub http: String,
    pub peer: String,
    /// `leader`, `follower` or `learner`.
    pub role: Cow<'static, str>,
    pub alive: bool,
    /// The node's load, from 0 to 1.
    pub load: f64,
    /// How overdue the oldest attempt in this node's delivery queues is, in milliseconds.
    pub queue_age_ms: u64,
    /// True if the node asks not to be assigned any shards, because it was drained, is shutting
    /// down, has clock skew, or is (or recently was) stalled.
    pub resigns: bool,
    /// Why the node makes no progress; null if it does.
    pub stalled: Option<String>,
    /// Why the node takes no work, in words that follow "node 2": it is stalled, drained, recovering or
    /// unreachable, or its clock is wrong. Null for a healthy node.
    pub problem: Option<String>,
    /// The timing that the node uses: the cluster's, or below feature level 9 its `raft.timing`
    /// setting. Null if the node has not reported that.
    pub timing: Option<Cow<'static, str>>,
    pub last_applied: u64,
    pub checkpoint: u64,
    pub clock_skew_ms: i64,
    pub version: String,
    /// The highest feature level (cluster protocol version) that the node supports, capped by its
    /// `cluster.feature_level` setting.
    pub feature_level: u16,
    /// The node's configured labels. A task's `placement` can select nodes by these labels.
    pub labels: BTreeMap<String, String>,
    /// The names of the in-process handlers that the program embedding this node has registered. A
    /// task calls one by naming it in `target.invoke`.
    pub handlers: BTreeSet<String>,
    pub state_hashes: Vec<StateHash>,
    pub scrub: ScrubDto,
}

/// Progress of the background scan for corruption in a node's log and store, since the node
/// started.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Scrub)]
pub struct ScrubDto {
    /// The number of complete passes that found no corruption.
    pub passes: u64,
    /// When the last pass finished.
    #[schema(value_type = Option<String>)]
    pub finished_at: Option<Time>,
    pub findings: u64,
    /// Bytes read in the current pass, or in the last one.
    pub bytes: u64,
    /// Which part of the node's data the corruption scan is currently reading. Only reported for
    /// the responding node, and only during a scan.
    pub place: Option<String>,
}

/// A hash of the replicated state. All nodes must have the same hash at the same index.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StateHash {
    pub index: u64,
    pub hash: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Shards)]
pub struct ShardsDto {
    pub total: u16,
    /// The number of shards that each node owns, by node ID.
    pub owned: BTreeMap<String, u64>,
    /// The progress of each shard, ordered by shard number.
    pub progress: Vec<ShardProgressDto>,
}

/// How far the tasks of one shard have been processed.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ShardProgress)]
pub struct ShardProgressDto {
    pub shard: u16,
    pub owner: Option<NodeId>,
    pub epoch: u64,
    /// The number of tasks that are not done, dead or cancelled.
    pub open: u64,
    /// Every task of this shard that was submitted at or below this Raft log index has finished.
    /// The value may be slightly lower than the true one, but is never higher.
    pub committed: u64,
}

/// Returns the nodes, the leader and the shards, as seen by the responding node.
#[utoipa::path(get, path = "/v1/cluster", tag = "cluster",
    responses((status = 200, description = "The cluster", body = ClusterDto)))]
pub async fn status(State(api): State<Arc<ApiState>>) -> ApiResult {
    Ok(json(&ClusterDto::from_cluster(api.cluster()?).await))
}

impl ClusterDto {
    pub(super) async fn from_cluster(cluster: &Cluster) -> ClusterDto {
        let view = cluster.view().await;
        let owned = view.shards_owned.into_iter();
        ClusterDto {
            feature_level: view.level.0,
            leader: view.leader,
            term: view.term,
            timing: cluster.timing().map(|timing| timing.name().into()),
            nodes: view
                .nodes
                .into_iter()
                .map(|node| NodeDto::new(node, cluster))
                .collect(),
            store: Some(StoreSizeDto::of(cluster)),
            shards: ShardsDto {
                total: view.shards_total,
                owned: owned
                    .map(|(node, shards)| (node.to_string(), shards))
                    .collect(),
                progress: view
                    .shards
                    .into_iter()
                    .map(ShardProgressDto::from)
                    .collect(),
            },
        }
    }
}

impl From<ShardView> for ShardProgressDto {
    fn from(shard: ShardView) -> ShardProgressDto {
        ShardProgressDto {
            shard: shard.shard,
            owner: shard.owner,
            epoch: shard.epoch,
            open: shard.open,
            committed: shard.committed,
        }
    }
}

impl NodeDto {
    fn new(node: NodeView, cluster: &Cluster) -> NodeDto {
        let hashes = node.state_hashes.into_iter();
        NodeDto {
            id: node.id,
            http: node.http,
            peer: node.peer,
            role: node.role.into(),
            alive: node.alive,
            load: node.load.clamp(0.0, 1.0),
            queue_age_ms: node.queue_age_ms,
            resigns: node.draining,
            stalled: cluster.stall_of(node.id),
            problem: cluster.impairment_of(node.id).map(|why| why.to_string()),
            timing: cluster
                .timing_of(node.id)
                .map(|timing| timing.name().into()),
            last_applied: node.last_applied,
            checkpoint: node.checkpoint,
            clock_skew_ms: node.clock_skew_ms,
            version: node.version,
            feature_level: node.level.0,
            labels: node.labels,
            handlers: Arc::unwrap_or_clone(node.handlers),
            scrub: ScrubDto {
                passes: node.scrub.passes,
                finished_at: Some(node.scrub.finished).filter(|at| *at > Time(0)),
                findings: node.scrub.findings,
                bytes: node.scrub.bytes,
                place: Some(node.scrub_position).filter(|place| !place.is_empty()),
            },
            state_hashes: hashes
                .map(|(index, hash)| StateHash { index, hash })
                .collect(),
        }
    }
}
