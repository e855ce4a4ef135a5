//! What the executor reads from the state for one attempt.

use std::sync::Arc;

use crate::model::{Fence, Group, Key, Level, Seq, Time};
use crate::state::table::flows::policies::ActiveEndpoint;

/// The data that the node owning a task's shard needs to execute one attempt of the task.
#[derive(Clone, Debug)]
pub struct Dispatch {
    pub seq: Seq,
    pub fence: Fence,
    /// Tells the task's work items apart; 0 for work from before feature level 15.
    pub work: u64,
    pub key: Key,
    /// An encoded `Spec`.
    pub spec: Arc<[u8]>,
    pub due: Time,
    /// The earliest time at which the attempt may start.
    pub at: Time,
    /// Number of finished attempts since the task was submitted or rerun.
    pub tries: u32,
    /// Whether an earlier attempt of this work item has failed.
    pub has_failed: bool,
    /// Whether the task's `expires_at`, if any, applies to this attempt.
    pub may_expire: bool,
    /// If the task is a group (it waits for other tasks), the counts of its member tasks.
    pub group: Option<Group>,
    /// The endpoint that covers the task.
    pub endpoint: Option<Arc<ActiveEndpoint>>,
    /// The attempt was triggered under another policy. It must not start, and will be recalled.
    pub outdated: bool,
    /// The cluster's feature level, which limits the events that may report the outcome.
    pub level: Level,
}
