//! Completions that arrive before their task, and tombstones of purged ids.

use bincode::{Decode, Encode};

use super::state_hash::StateHash;
use crate::model::{By, Key, Time, encode};

/// A report that a task is complete, received before that task was submitted. It is kept so that
/// the task finishes as soon as it is submitted. Also stores the tombstone of a purged id.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct CompletionMark {
    pub(crate) at: Time,
    pub(crate) by: By,
}

impl CompletionMark {
    /// Hashes this completion, which arrived before its task `key` was submitted. The result is
    /// added to the state hash that replicas compare.
    pub(crate) fn content_hash(&self, key: &Key) -> StateHash {
        StateHash::of(&encode(&(key.clone(), self.clone())))
    }
}
