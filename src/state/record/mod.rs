//! The data types of the state: task records, the core state, and the layers that buffer changes.

pub mod archive;
pub mod delay_stats;
pub mod flow_descriptor;
pub mod flow_index;
mod key_filter;
pub mod label_index;
pub mod layer;
pub mod memo_table;
pub mod progress;
pub mod purged_ids;
pub mod revoked_lease;
pub mod rule_table;
pub mod schedule_hash;
pub mod schedule_index;
pub mod schedule_stats;
pub mod state_hash;
pub mod task;
pub mod upsert;
pub mod work_item;

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::limits::SHARDS_DEFAULT;
use crate::model::{Boot, By, Epoch, Key, Level, NodeId, Paused, ShardSet, Stage, Time, encode};
use memo_table::MemoTable;
use progress::ProgressTracker;
use state_hash::StateHash;

/// Shard sets (task partitionings for external consumers) by name. The default set always exists
/// implicitly, and is added to this map only when it is first used.
pub(crate) type Sets = BTreeMap<Arc<str>, ShardSet>;

/// The owner of a shard, and the epoch of its assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Ownership {
    /// The owner's node id, or 0 before the shard is first assigned.
    pub node: NodeId,
    pub boot: Boot,
    pub epoch: Epoch,
}

/// A report that a task is complete, received before that task was submitted. It is kept so that
/// the task finishes as soon as it is submitted. Also stores the tombstone of a purged id.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct CompletionMark {
    pub(crate) at: Time,
    pub(crate) by: By,
}

/// A replicated memo. Its version is the log index of its last change.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Memo {
    pub version: u64,
    pub text: Arc<str>,
}

/// All memos by name.
pub(crate) type Memos = BTreeMap<Arc<str>, Memo>;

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

/// The log index, log timestamp and leader's wall clock of the entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryContext {
    pub(crate) index: u64,
    pub(crate) stamp: Time,
    pub(crate) now: Time,
}

/// The retention class of a finished task. Dead tasks are kept longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RetentionClass {
    /// Done or cancelled.
    Finished = 0,
    Dead = 1,
}

impl RetentionClass {
    pub(crate) fn of(stage: Stage) -> Option<RetentionClass> {
        match stage {
            Stage::Done | Stage::Cancelled => Some(RetentionClass::Finished),
            Stage::Dead => Some(RetentionClass::Dead),
            _ => None,
        }
    }
}

/// Combines the summed record hashes `rows` with the flows, core state and memos. The
/// applied index is included, so hashes can match only at the same log position.
pub(crate) fn full_state_hash(
    rows: StateHash,
    flows: StateHash,
    core: &CoreState,
    memos: &MemoTable,
) -> StateHash {
    let mut sum = rows;
    sum.add(StateHash::of(&encode(core)));
    if core.level >= Level::FLOWS {
        sum.add(flows);
        sum.add(memos.hash());
    } else if !memos.is_empty() {
        // Without memos, the hash must equal that of versions that do not support them.
        sum.add(StateHash::of(&encode(&**memos)));
    }
    sum
}

impl CompletionMark {
    /// Hashes this completion, which arrived before its task `key` was submitted. The result is
    /// added to the state hash that replicas compare.
    pub(crate) fn content_hash(&self, key: &Key) -> StateHash {
        StateHash::of(&encode(&(key.clone(), self.clone())))
    }
}
