//! The state that is not stored per task.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::ownership::Ownership;
use super::progress::ProgressTracker;
use crate::model::limits::SHARDS_DEFAULT;
use crate::model::{Epoch, Level, Paused, ShardSet, Time};

/// Shard sets (task partitionings for external consumers) by name. The default set always exists
/// implicitly, and is added to this map only when it is first used.
pub(crate) type Sets = BTreeMap<Arc<str>, ShardSet>;

/// The part of the state that is not stored per task. Always in memory.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CoreState {
    /// The last applied log index.
    pub(crate) applied: u64,
    /// The highest timestamp of any applied log entry.
    pub(crate) stamp: Time,
    /// All tasks due at or before this time have been triggered, or are in a flow's backlog.
    pub(crate) triggered_until: Time,
    pub(crate) next_seq: u64,
    /// Incremented by every shard assignment.
    pub(crate) epoch: Epoch,
    pub(crate) shards: Vec<Ownership>,
    /// The unfinished tasks of each shard, counted by the log index of their submission.
    pub(crate) progress: Vec<ProgressTracker>,
    /// The finish time up to which tasks have been purged: first for done or cancelled tasks, then
    /// for dead ones.
    pub(crate) purged_until: [Time; 2],
    /// The archive's expiry cutoff: a purged task that finished at or before this time no longer
    /// has a readable history.
    pub(crate) history_floor: Time,
    /// Named partitionings of the tasks, for external consumers.
    pub(crate) sets: Sets,
    /// Paused applications, whose tasks are not delivered.
    pub(crate) paused: BTreeMap<Arc<str>, Paused>,
    /// The version of the time-zone data last used to plan schedules.
    pub(crate) tz: Arc<str>,
    /// The cluster's feature level, which determines the features that nodes may use. It is zero
    /// until the first leader is elected.
    pub(crate) level: Level,
}

impl Default for CoreState {
    fn default() -> CoreState {
        CoreState {
            applied: 0,
            stamp: Time(0),
            triggered_until: Time(0),
            next_seq: 1,
            epoch: Epoch(0),
            shards: vec![Ownership::default(); usize::from(SHARDS_DEFAULT)],
            progress: vec![ProgressTracker::default(); usize::from(SHARDS_DEFAULT)],
            purged_until: [Time(0); 2],
            history_floor: Time(0),
            sets: Sets::new(),
            paused: BTreeMap::new(),
            tz: "".into(),
            level: Level::default(),
        }
    }
}
