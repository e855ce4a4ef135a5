//! A stored task, and the requests that change it.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{Json, Placement, Retry, Submission, Target, Update, wire};

type LabelChange = Option<String>;

/// The state of a task.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Task {
    /// The application.
    pub app: String,
    /// The id within the application.
    pub id: String,
    /// How far the task has got.
    pub stage: Stage,
    /// When the task, or its next attempt, is due.
    #[serde(with = "wire")]
    pub due_at: SystemTime,
    /// The number of attempts that have started.
    pub attempt: u32,
    /// When the task was submitted.
    #[serde(with = "wire")]
    pub created_at: SystemTime,
    /// When the task reached a final stage.
    #[serde(default, with = "wire")]
    pub finished_at: Option<SystemTime>,
    /// When the task dies unless an attempt has started.
    #[serde(default, with = "wire")]
    pub expires_at: Option<SystemTime>,
    /// How long the server waits for a completion after a 202 response.
    #[serde(default, with = "wire")]
    pub accept_timeout: Option<Duration>,
    /// How the task ended.
    pub outcome: Option<String>,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// What a done task returned: a string as it is, and any other value as JSON, cut to 1 KiB.
    /// Only [`get`](crate::Client::get) and [`wait`](crate::Client::wait) set it.
    pub result: Option<String>,
    /// What about the task is unlikely to work as intended.
    pub warning: Option<String>,
    /// The labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Where the task runs.
    pub target: Target,
    /// The retry policy.
    #[serde(default)]
    pub retry: Retry,
    /// Which node delivers the task.
    pub placement: Option<Placement>,
    /// The task that starts when this one is done.
    pub on_success: Option<Box<Submission>>,
    /// The task that starts when this one is dead.
    pub on_failure: Option<Box<Submission>>,
    /// The id of the group that the task is a member of.
    pub part_of: Option<String>,
    /// The outcomes of the members, if the task is a group.
    pub group: Option<Group>,
    /// The upsert that replaces the task when its running attempt ends.
    pub successor: Option<Box<Successor>>,
    /// The task's shard.
    pub shard: u32,
    /// The node that owns the shard.
    pub owner: Option<u64>,
    /// The log index of the last change.
    pub index: u64,
    /// Identifies this version, for [`if_match`](crate::Call::if_match).
    #[serde(skip)]
    pub etag: String,
}

/// How far a task has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Stage {
    /// It is not due yet.
    Scheduled,
    /// It waits for a delivery or a worker, or has just started.
    Triggered,
    /// An attempt is running.
    Running,
    /// The receiver has responded with 202, and will report the outcome.
    Accepted,
    /// It waits for its next attempt.
    Retrying,
    /// It has succeeded.
    Done,
    /// It has failed, and is not retried.
    Dead,
    /// It was cancelled.
    Cancelled,
    /// A stage that this version of the library does not know.
    #[serde(other)]
    Other,
}

impl Stage {
    /// Whether the task is done, dead or cancelled.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Dead | Self::Cancelled)
    }
}

/// The outcomes of a group's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Group {
    /// The number of members that the group waits for.
    pub tasks: u32,
    /// The members that have succeeded.
    pub done: u32,
    /// The members that have failed.
    pub dead: u32,
    /// The members that were cancelled.
    pub cancelled: u32,
}

/// An upsert that waits for the running attempt to end.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Successor {
    /// When it is due.
    #[serde(with = "wire")]
    pub due_at: SystemTime,
    /// The time of the first submit that it stands for.
    #[serde(with = "wire")]
    pub pending_since: SystemTime,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Where it runs.
    pub target: Target,
}

settings! {
    /// The changes for [`change`](crate::Client::change). What is not set stays as it is.
    #[derive(Default)]
    pub struct Patch {
        optional {
            /// The new due time.
            due_at: Option<SystemTime> as "wire",
            /// The new due time, counted from now.
            delay: Option<Duration> as "wire",
            /// Merged into the task's target.
            target: Option<Target>,
            /// Merged into the task's retry policy.
            retry: Option<Retry>,
            /// When the task dies unless an attempt has started.
            expires_at: Update<SystemTime> as "wire",
            /// How long the server waits for a completion after a 202 response.
            accept_timeout: Option<Duration> as "wire",
            /// Which node delivers the task.
            placement: Option<Placement>,
            /// Merged into the task's labels. `None` removes one.
            labels: BTreeMap<String, LabelChange>,
        }
    }
}

settings! {
    /// The outcome for [`done`](crate::Client::done). It is a success unless it has an `error`.
    #[derive(Default)]
    pub struct Completion {
        optional {
            /// What the task returns. The server stores its first KiB.
            result: Option<Json>,
            /// Why the attempt has failed.
            error: Option<String>,
            /// Limits the completion to the attempt with this fencing token.
            fence: Option<u64>,
        }
    }
}
