//! A work item is one piece of work: what a client has asked a task to do, with all attempts at it.
//!
//! An id and its record can outlive a work item. A new one begins with
//!
//! * a submit, including one that replaces a waiting task in place;
//! * a change of the target or payload, including the correction of a dead task;
//! * running a done task again.
//!
//! A work item has one `webhook-id`, one back-off sequence, one follow-up for each outcome and one
//! place in its ordered key. Retries keep all of these, also the manual retry of a dead task.

use bincode::{Decode, Encode};

use super::EntryContext;
use crate::bugs::{self, Bug};
use crate::model::{Seq, Time};

/// The state of a task's current work item, from feature level 15. Most tasks keep the default,
/// which takes no space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WorkItem {
    /// The log index at which it began, or 0 for the first one of its task. With the task's sequence
    /// number, this identifies the work item within one log.
    pub since: u64,
    /// The time of that log entry.
    pub began: Time,
    /// How many of the task's counted attempts belong to earlier work items.
    pub earlier_tries: u32,
    /// The failed attempts that did not count towards the retry limit.
    pub uncounted_tries: u32,
    /// The due time that sorts it within an ordered key, if a retry has changed the task's own.
    pub place: Option<Time>,
    /// Whether it has had an attempt in an ordered key, so that no other task may overtake it.
    pub holds_key: bool,
    /// Set for a follow-up task.
    pub origin: Option<WorkItemOrigin>,
    /// The origin of the task's successor, if that is a follow-up task.
    pub successor_origin: Option<WorkItemOrigin>,
}

/// The work item that has started a follow-up task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct WorkItemOrigin {
    /// The hash of the parent's key.
    pub parent: u64,
    /// The parent's sequence number and [`WorkItem::since`].
    pub work: (Seq, u64),
    /// Whether the task is an `on_failure` or descends from one.
    pub handles_failure: bool,
}

impl WorkItem {
    /// Begins the work item for new content in `entry`. It keeps the task's place
    /// in its key. `tries` is the task's number of counted attempts.
    pub fn revise(&mut self, entry: EntryContext, tries: u32) {
        if !bugs::on(Bug::EditKeepsWebhookId) {
            self.since = entry.index;
            self.began = entry.stamp;
        }
        self.earlier_tries = tries;
        self.uncounted_tries = 0;
    }

    /// Returns the part of the `webhook-id` that tells a task's work items apart. It contains a time,
    /// because a restore rewinds sequence numbers and log indexes. `created` is that of the task.
    pub fn number(&self, created: Time) -> u64 {
        const INDEXES: u64 = 1_000_000;
        match self.since {
            0 => created.0,
            since => (self.began.0.wrapping_mul(INDEXES)).wrapping_add(since % INDEXES),
        }
    }

    /// Returns the number of the back-off step that follows the task's counted attempt `tries`.
    pub fn backoff_step(&self, tries: u32) -> u32 {
        tries.saturating_sub(self.earlier_tries)
    }

    pub fn handles_failure(&self) -> bool {
        self.origin.is_some_and(|origin| origin.handles_failure)
    }
}
