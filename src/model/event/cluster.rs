//! Cluster events: shard ownership, feature levels, retention, shard sets (task partitionings
//! for external consumers) and repairs.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use super::level::Level;
use super::repair::Repair;

use crate::model::primitives::ids::{Boot, By, Fence, NodeId, Seq, Shard};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;

/// Assigns shards to one boot (process start) of a node. This is the only way in which ownership
/// changes. The previous owner's in-flight attempts in these shards are redispatched, except those
/// that it will finish itself (`kept`).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct AssignV1 {
    pub shards: Vec<Shard>,
    pub node: NodeId,
    pub boot: Boot,
    /// Why the shards are assigned, as one word: `start` (a node started), `lease` (the previous
    /// owner missed its heartbeats), `drain` or `balance`.
    pub cause: Arc<str>,
    /// Attempts that the previous owner has started and will finish itself.
    pub kept: Vec<(Seq, Fence)>,
}

/// Redispatches lost attempts. Each one that is still in flight is replaced by a new attempt on the
/// current owner of its shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct AgainV1 {
    pub attempts: Vec<(Seq, Fence)>,
    /// Why the attempts are considered lost, as one word: `watchdog` (they were overdue), `start`
    /// (their node restarted) or `lease` (their node missed its heartbeats).
    pub cause: Arc<str>,
}

/// Raises the cluster's feature level, which keeps new features off until every node supports them.
/// Later log entries may contain the event kinds that the new level adds.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RaiseV1 {
    pub level: Level,
}

/// Purges data whose retention period has passed. Each kind has its own cutoff time.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RetireV1 {
    /// Purges done and cancelled tasks that finished up to this time.
    pub finished_up_to: Time,
    /// Purges dead tasks that finished up to this time.
    pub dead_up_to: Time,
    /// Purges completion reports for tasks that were never submitted, if they were recorded at or
    /// before this time.
    pub marks_up_to: Time,
    /// Deletes the histories of purged tasks that finished up to this time. Never decreases.
    pub history_up_to: Time,
    /// Maximum number of items of each kind to purge with this event.
    pub max: u32,
}

/// Creates or resizes a shard set (a partitioning of tasks for external consumers), or deletes it
/// if `total` is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct MakeSetV1 {
    pub name: Arc<str>,
    pub total: Option<u16>,
    pub by: By,
}

/// Makes every partition of a shard set (a partitioning of tasks for external consumers) available
/// to consumers again, covering the tasks due within `window`. Applies to all sets if `name` is
/// `None`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct FillSetsV1 {
    pub name: Option<Arc<str>>,
    pub window: Span,
    pub by: By,
}

/// Gives an external consumer the next task partition of a shard set that has not been taken since
/// the last [`FillSetsV1`] event.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct PopShardV1 {
    pub name: Arc<str>,
    pub by: By,
}

/// Repairs inconsistencies that the consistency check found.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct MendV1 {
    pub repairs: Vec<Repair>,
}
