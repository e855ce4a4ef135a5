//! A task as the fold keeps it.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::fmt;
use std::sync::Arc;

use super::stage::Stage;
use crate::model::base::ids::{Digest, Fence, Key, NodeId, Seq, Shard};
use crate::model::base::time::Time;

/// One task as the fold knows it. The spec stays encoded: the fold rarely needs to look inside.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Task {
    pub seq: Seq,
    pub key: Key,
    /// An encoded [`Spec`](crate::model::Spec), as it stands now.
    pub spec: Arc<[u8]>,
    /// The content as first sent.
    pub digest: Digest,
    pub stage: Stage,
    /// The instant the user asked for.
    pub due: Time,
    /// The instant that matters now: the next attempt's in a waiting stage, the attempt's own in
    /// `Triggered`, the deadline in `Running` and `Accepted`, the end in a final stage.
    pub at: Time,
    /// Of the last attempt begun; `attempt` is 0 before the first.
    pub fence: Fence,
    /// Attempts of this series that ended and count against the policy.
    pub tries: u32,
    /// Where the shard lives; set when an attempt begins.
    pub owner: NodeId,
    pub created: Time,
    pub finished: Option<Time>,
    /// Log index of its submit.
    pub submitted: u64,
    /// Log index of the last change.
    pub index: u64,
    /// Counts changes: with `seq`, the ETag.
    pub version: u32,
    /// How it ended, in a word for people: `delivered`, `marked done`, `expired`…
    pub outcome: Option<Arc<str>>,
    pub error: Option<Arc<str>>,
    /// It has ended at least once.
    pub ended: bool,
    /// What has come of those that it waits for.
    pub group: Option<Group>,
}

/// The tasks that a group waits for: how many there are to be, and how those ended that have. Each
/// counts once, as it ended first.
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

    /// Those that have not ended.
    pub fn left(&self) -> u32 {
        let ended = self.done + self.dead + self.cancelled;
        self.tasks.saturating_sub(ended)
    }

    /// One more has ended.
    pub fn add(&mut self, end: Stage) {
        match end {
            Stage::Done => self.done += 1,
            Stage::Dead => self.dead += 1,
            Stage::Cancelled => self.cancelled += 1,
            _ => {}
        }
    }

    /// One that had ended is waited for again. How it ended first is not known when it ran again: then
    /// another count gives way, so that as many are left as are waited for.
    pub fn take_back(&mut self, end: Stage) {
        let (done, dead, cancelled) = (&mut self.done, &mut self.dead, &mut self.cancelled);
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
    /// Whether `expires_at` still applies: no attempt has ended, and the task is not being run again by hand.
    pub(crate) fn may_expire(&self) -> bool {
        self.tries == 0 && !self.ended
    }

    /// An opaque string that changes with every change.
    pub fn etag(&self) -> String {
        format!("\"{}-{}\"", self.seq.0, self.version)
    }

    /// Reads [`Task::etag`]; `None` for what never was one.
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
