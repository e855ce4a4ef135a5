//! What the state remembers of purged tasks, from feature level 15, because their ids can be reused.
//!
//! A [`Tombstone`] is exact but expires. The [`PurgeFloor`] covers all other purged tasks in constant
//! space. A purge on request leaves a tombstone, so the floor rises only with retention, about once
//! per retention period, and epochs cannot run out.

use serde::{Deserialize, Serialize};

use super::{CompletionMark, Memo};
use crate::model::{Stage, Time};

/// Bounds on the tasks that have been purged. Stored as JSON in a memo.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PurgeFloor {
    /// The lowest epoch of a new fencing token: above that of every purged task without a tombstone.
    pub epoch: u32,
    /// The log index of the latest change to a task that has since been purged.
    pub index: u64,
    /// The sequence number of the first task from feature level 15. Earlier ones keep their
    /// `webhook-id` until their content changes.
    pub first_seq: u64,
}

impl PurgeFloor {
    pub const MEMO: &str = "purge-floor";

    pub fn of(memo: &Memo) -> PurgeFloor {
        serde_json::from_str(&memo.text).unwrap_or_default()
    }

    pub fn to_memo(self, version: u64) -> Memo {
        let text = serde_json::to_string(&self).unwrap_or_default().into();
        Memo { version, text }
    }
}

/// What the next task with a purged id takes over. It is stored as the id's [`CompletionMark`], which
/// every submit reads anyway, and expires like one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tombstone {
    /// The last fencing token.
    pub fence: u64,
    /// The sequence number of the waiting group that has counted the task.
    pub group: Option<u64>,
    /// The task's final stage, as an index into [`Stage::ALL`].
    pub stage: u8,
}

/// Tells a tombstone from the name of a principal.
const TOMBSTONE_PREFIX: char = '\0';

impl Tombstone {
    pub fn of(mark: &CompletionMark) -> Option<Tombstone> {
        serde_json::from_str(mark.by.strip_prefix(TOMBSTONE_PREFIX)?).ok()
    }

    /// Returns a mark whose retention period starts at `at`.
    pub fn to_mark(self, at: Time) -> CompletionMark {
        let text = serde_json::to_string(&self).unwrap_or_default();
        let by = format!("{TOMBSTONE_PREFIX}{text}").into();
        CompletionMark { at, by }
    }

    pub fn stage(&self) -> Stage {
        let stage = Stage::ALL.get(usize::from(self.stage));
        stage.copied().unwrap_or(Stage::Done)
    }
}
