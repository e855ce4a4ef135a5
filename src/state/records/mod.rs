//! What the state is made of: a task with its hash, what is small, and the layers in which changes
//! gather.

pub mod hash;
pub mod label;
pub mod layer;
pub mod pace;
pub mod past;
pub mod progress;
pub mod record;
pub mod revoked;
pub mod schedule;

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::limits::SHARDS_DEFAULT;
use crate::model::{Boot, By, Epoch, Key, Level, NodeId, Paused, ShardSet, Stage, Time, encode};
use hash::StateHash;
use progress::Progress;

/// Shard sets by name; the default one is among them once it was filled.
pub(crate) type Sets = BTreeMap<Arc<str>, ShardSet>;

/// Who runs the tasks of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Ownership {
    /// 0 before the first assignment.
    pub node: NodeId,
    pub boot: Boot,
    pub epoch: Epoch,
}

/// A completion that came before its submit.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Mark {
    pub(crate) at: Time,
    pub(crate) by: By,
}

/// A text that the cluster keeps for whoever wrote it, and the log index of its last change.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Memo {
    pub version: u64,
    pub text: Arc<str>,
}

/// All of them by name.
pub(crate) type Memos = BTreeMap<Arc<str>, Memo>;

/// The small part of the state: everything that is not a row per task.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Core {
    /// The log index folded last.
    pub(crate) applied: u64,
    /// The highest stamp seen.
    pub(crate) stamp: Time,
    /// Everything due up to here has been triggered.
    pub(crate) hand: Time,
    pub(crate) next_seq: u64,
    /// Counts assignments over all shards.
    pub(crate) epoch: Epoch,
    pub(crate) shards: Vec<Ownership>,
    /// What is open in each shard, by the log position of its submit.
    pub(crate) progress: Vec<Progress>,
    /// Retired so far: done and cancelled, dead.
    pub(crate) floors: [Time; 2],
    /// Histories of retired tasks that finished up to here are gone.
    pub(crate) history_floor: Time,
    /// Named shard sets.
    pub(crate) sets: Sets,
    /// Applications whose tasks are not called at present.
    pub(crate) paused: BTreeMap<Arc<str>, Paused>,
    /// The time-zone data by which schedules were planned last.
    pub(crate) tz: Arc<str>,
    /// What every member knows how to fold; zero: nobody has led yet.
    pub(crate) level: Level,
}

impl Default for Core {
    fn default() -> Core {
        Core {
            applied: 0,
            stamp: Time(0),
            hand: Time(0),
            next_seq: 1,
            epoch: Epoch(0),
            shards: vec![Ownership::default(); usize::from(SHARDS_DEFAULT)],
            progress: vec![Progress::default(); usize::from(SHARDS_DEFAULT)],
            floors: [Time(0); 2],
            history_floor: Time(0),
            sets: Sets::new(),
            paused: BTreeMap::new(),
            tz: "".into(),
            level: Level::default(),
        }
    }
}

/// What every handler knows about the entry it is folding.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) stamp: Time,
    pub(crate) now: Time,
}

/// Finished tasks leave in two classes, because dead ones are kept longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Done or cancelled.
    Finished = 0,
    Dead = 1,
}

impl Class {
    pub(crate) fn of(stage: Stage) -> Option<Class> {
        match stage {
            Stage::Done | Stage::Cancelled => Some(Class::Finished),
            Stage::Dead => Some(Class::Dead),
            _ => None,
        }
    }
}

/// The hash of the whole state, from that of its rows. The log index is part of what is hashed, so that
/// two nodes can only agree about the same moment.
pub(crate) fn whole_hash(rows: StateHash, core: &Core, memos: &Memos) -> StateHash {
    let mut sum = rows;
    sum.add(StateHash::of(&encode(core)));
    // Without any it is the sum of versions that know none.
    if !memos.is_empty() {
        sum.add(StateHash::of(&encode(memos)));
    }
    sum
}

impl Mark {
    /// A mark's part in the sum.
    pub(crate) fn own_hash(&self, key: &Key) -> StateHash {
        StateHash::of(&encode(&(key.clone(), self.clone())))
    }
}
