//! Task history: one entry (`Row`) for each event that affected a task.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use crate::model::primitives::ids::{By, Fence, NodeId};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;

/// The reason why an attempt had to wait on its owner node after it became due.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// The attempt waited for a free concurrency slot, or was queued behind other attempts (to the
    /// same target, or of other applications).
    #[default]
    Turn,
    /// The target's circuit breaker was open.
    Breaker,
    /// The application was paused.
    Paused,
    /// No node was able to run it: none satisfied the task's placement policy or had its handler
    /// registered.
    Node,
}

/// The timing and result of a finished attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct AttemptEnd {
    /// The time at which the attempt started. For an HTTP target, that is when the request was
    /// sent.
    pub started: Time,
    pub ended: Time,
    /// How long the attempt was queued after it became due.
    pub queued: Span,
    /// The reason for the queueing delay.
    pub waited_for: Wait,
    /// The HTTP status, or 0 if there was no response.
    pub status: u16,
    pub error: Option<Arc<str>>,
    /// The first KiB of the response body.
    pub answer: Option<Arc<str>>,
}

/// The type of an event in a task's history. Variant names match the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum RowKind {
    Submitted,
    Changed,
    Run,
    Triggered,
    Started,
    Accepted,
    Retry,
    Redispatched,
    Done,
    Dead,
    Cancelled,
    Expired,
    /// An outcome arrived with a stale fencing token and was ignored.
    Stale,
    /// The task finished and submitted a follow-up task, or tried to.
    Followed,
    /// A member of this group task finished.
    Gathered,
    /// The worker reported progress.
    Progress,
}

impl RowKind {
    /// All types of history event.
    pub const ALL: &'static [RowKind] = &[
        RowKind::Submitted,
        RowKind::Changed,
        RowKind::Run,
        RowKind::Triggered,
        RowKind::Started,
        RowKind::Accepted,
        RowKind::Retry,
        RowKind::Redispatched,
        RowKind::Done,
        RowKind::Dead,
        RowKind::Cancelled,
        RowKind::Expired,
        RowKind::Stale,
        RowKind::Followed,
        RowKind::Gathered,
        RowKind::Progress,
    ];

    /// Returns the name used in the API.
    pub const fn name(self) -> &'static str {
        match self {
            RowKind::Submitted => "submitted",
            RowKind::Changed => "changed",
            RowKind::Run => "run",
            RowKind::Triggered => "triggered",
            RowKind::Started => "started",
            RowKind::Accepted => "accepted",
            RowKind::Retry => "retry",
            RowKind::Redispatched => "redispatched",
            RowKind::Done => "done",
            RowKind::Dead => "dead",
            RowKind::Cancelled => "cancelled",
            RowKind::Expired => "expired",
            RowKind::Stale => "stale",
            RowKind::Followed => "followed",
            RowKind::Gathered => "gathered",
            RowKind::Progress => "progress",
        }
    }
}

/// One event in a task's history.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Row {
    /// The log index of the event.
    pub index: u64,
    /// The timestamp of the event's log entry.
    pub at: Time,
    pub kind: RowKind,
    pub fence: Fence,
    /// The node that owned the task or that reported this event, or 0 if no node was involved.
    pub node: NodeId,
    /// The time that this event set for the task: its due time, next retry or deadline.
    pub until: Time,
    pub error: Option<Arc<str>>,
    pub by: Option<By>,
    /// The result of the attempt, if this event ended one.
    pub end: Option<Box<AttemptEnd>>,
}
