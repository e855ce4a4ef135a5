//! Tasks as stored by the state machine, with their histories, application pauses and the
//! partitions in which consumers read them.

pub(crate) mod history;
mod message;
pub(crate) mod pause;
pub(crate) mod shard_set;
pub(crate) mod stage;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};
use serde::Serialize;
use std::fmt;
use std::sync::Arc;

use crate::model::primitives::ids::{Digest, Fence, Key, NodeId, Seq, Shard};
use crate::model::primitives::time::Time;
use stage::Stage;

/// A stored task. The spec stays encoded, because the state machine rarely needs its fields.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Task {
    pub seq: Seq,
    pub key: Key,
    /// The current [`Spec`](crate::model::Spec), encoded.
    pub spec: Arc<[u8]>,
    /// The digest of the content as first submitted. Until the spec is changed, it may be a
    /// placeholder; compare it with [`Spec::is_content_of`](crate::model::Spec::is_content_of).
    pub digest: Digest,
    pub stage: Stage,
    /// The due time that the user requested.
    pub due: Time,
    /// A time whose meaning depends on the stage:
    ///
    /// * waiting: the next attempt's time;
    /// * `Triggered`: the current attempt's time;
    /// * `Running` and `Accepted`: the deadline;
    /// * final: the finish time.
    pub at: Time,
    /// The fencing token of the latest attempt. `attempt` is 0 before the first one.
    pub fence: Fence,
    /// The number of finished attempts that count towards the retry policy. Reset when the task is
    /// rerun.
    pub tries: u32,
    /// The owner of the task's shard. Set when an attempt is triggered.
    pub owner: NodeId,
    pub created: Time,
    pub finished: Option<Time>,
    /// The log index of the submit.
    pub submitted: u64,
    /// Log index of the last change.
    pub index: u64,
    /// Incremented on every change. Forms the ETag together with `seq`.
    pub version: u32,
    /// A short description of how the task finished, such as `delivered`, `marked done` or
    /// `expired`.
    pub outcome: Option<Arc<str>>,
    pub error: Option<Arc<str>>,
    /// Whether the task has reached a final stage at least once.
    pub ended: bool,
    /// If this is a group task (one that waits for other tasks), how many of its members have
    /// finished.
    pub group: Option<Group>,
}

/// The progress of a group: the expected number of members, and how many have finished in each
/// final stage. Each member counts once, with its first outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Group {
    pub tasks: u32,
    pub done: u32,
    pub dead: u32,
    pub cancelled: u32,
}

impl Group {
    pub fn of(tasks: u32) -> Group {
        Group {
            tasks,
            ..Group::default()
        }
    }

    /// Returns how many of the task group's member tasks have not finished.
    pub fn left(&self) -> u32 {
        let ended = self.done + self.dead + self.cancelled;
        self.tasks.saturating_sub(ended)
    }

    /// Records that a member finished in stage `end`.
    pub fn add(&mut self, end: Stage) {
        match end {
            Stage::Done => self.done += 1,
            Stage::Dead => self.dead += 1,
            Stage::Cancelled => self.cancelled += 1,
            _ => {}
        }
    }

    /// Removes one member that finished in stage `end` from the counts, so that the group waits for
    /// it again. If the member was run again, it may have been counted under a different stage, and
    /// the counter for `end` may be zero. Another counter is then decremented, so that the number
    /// of unfinished members stays correct.
    pub fn take_back(&mut self, end: Stage) {
        let done = &mut self.done;
        let dead = &mut self.dead;
        let cancelled = &mut self.cancelled;
        let counts = match end {
            Stage::Done => [done, dead, cancelled],
            Stage::Dead => [dead, done, cancelled],
            _ => [cancelled, dead, done],
        };
        if let Some(count) = counts.into_iter().find(|count| **count > 0) {
            *count -= 1;
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Group {
            tasks,
            done,
            dead,
            cancelled,
        } = self;
        write!(
            f,
            "tasks={tasks}, done={done}, dead={dead}, cancelled={cancelled}"
        )
    }
}

impl Task {
    /// Returns whether `expires_at` still applies: no attempt has ended, and the task is not being
    /// re-run manually.
    pub(crate) fn may_expire(&self) -> bool {
        self.tries == 0 && !self.ended
    }

    /// Returns the ETag, an opaque string that changes whenever the task does.
    pub fn etag(&self) -> String {
        format!("\"{}-{}\"", self.seq.0, self.version)
    }

    /// Parses the output of [`Task::etag`]. Returns `None` if the text is not a valid ETag.
    pub fn parse_etag(text: &str) -> Option<(Seq, u32)> {
        let (seq, version) = text
            .trim()
            .strip_prefix('"')?
            .strip_suffix('"')?
            .split_once('-')?;
        Some((Seq(seq.parse().ok()?), version.parse().ok()?))
    }

    pub fn shard(&self, total: u16) -> Shard {
        self.key.shard(total)
    }
}
