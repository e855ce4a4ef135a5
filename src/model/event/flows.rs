//! Events of flow control. A flow is a sequence of waiting tasks that share a destination; see
//! `src/state/table/flows/mod.rs`.
//!
//! The leader decides which tasks to trigger and names them, so applying these events depends on no
//! credit, limit or setting.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use crate::model::primitives::ids::{Fence, NodeId, Seq};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use crate::model::task::history::AttemptEnd;

/// Times out attempts, counts the tasks that have become due, and acts on the listed tasks.
/// Replaces `Trigger`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct TriggerFlows {
    /// Only tasks that are due by this time are triggered.
    pub until: Time,
    /// Maximum number of attempts to time out. From feature level 15, 0 also means that no tasks are
    /// counted, which the leader uses under backpressure.
    pub max_timeouts: u32,
    /// A task to which its action no longer applies is skipped.
    pub tasks: Vec<(Seq, FlowAction)>,
}

/// The action that [`TriggerFlows`] applies to a waiting task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FlowAction {
    Trigger,
    /// Triggers a task that had to wait for credit, and notes that in its history.
    TriggerAfterBacklog,
    /// Triggers a task that had to wait for the end of a pause, and notes that in its history.
    TriggerAfterPause,
    /// Moves a task that has no flow, or a retired one, to the flow where it now belongs.
    Reindex,
    /// Moves a task from its group's overflow flow to a flow of its own.
    Promote,
    /// Dead-letters a task that is past its `expires_at` or `max_age`.
    Expire,
}

impl FlowAction {
    /// The actor in the history of a task after [`FlowAction::TriggerAfterBacklog`].
    pub const BACKLOG_CAUSE: &str = "backlog";
    /// The actor in the history of a task after [`FlowAction::TriggerAfterPause`].
    pub const PAUSE_CAUSE: &str = "pause";
}

/// Takes back attempts that were triggered under an outdated policy and have not started. Their
/// tasks wait again, in the flows where they now belong. Also used for attempts that a newer submit
/// replaces.
///
/// Unless a task targets a queue, its owner must have withdrawn the attempt first.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Recall {
    pub attempts: Vec<(Seq, Fence)>,
}

impl Recall {
    /// The actor in the history of a recalled task.
    pub const CAUSE: &str = "policy";
}

/// Takes back attempts that cannot start, so that other flows get their room. Each comes with the time
/// until which its flow triggers nothing more.
///
/// Unless a task targets a queue, its owner must have withdrawn the attempt first.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Defer {
    pub attempts: Vec<(Seq, Fence, Time)>,
}

impl Defer {
    /// The actor in the history of a deferred task.
    pub const CAUSE: &str = "deferred";
    /// An attempt that can start sooner than this is not worth deferring.
    pub(crate) const SHORTEST: Span = Span::seconds(2);
    /// The number of attempts per event, which bounds how long the state is locked.
    pub(crate) const ATTEMPTS_MAX: usize = 1_024;
}

/// Tells the leader which queues workers poll, while there is not enough room to offer the tasks of
/// all queues. Changes no replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Demand {
    /// Each with the application that its workers serve, or `None` if they serve all.
    pub queues: Vec<(Arc<str>, Option<Arc<str>>)>,
}

impl Demand {
    /// The number of queues per event, which bounds its size.
    pub(crate) const QUEUES_MAX: usize = 1_024;
}

/// A rejection whose retry does not count towards the task's attempt limit.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RetryUncounted {
    pub seq: Seq,
    pub fence: Fence,
    pub node: NodeId,
    /// The minimum delay before the retry.
    pub not_before: Span,
    pub end: AttemptEnd,
}

impl RetryUncounted {
    /// The actor in the history of a task after such a retry.
    pub const CAUSE: &str = "uncounted";
}

/// A rejection that other requests to the receiver have caused, from feature level 16. It neither counts
/// towards the task's attempt limit nor advances its back-off, so the sender must bound their number.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(transparent)]
pub struct CrowdedOut(pub RetryUncounted);

impl CrowdedOut {
    /// The actor in the history of a task after such a rejection.
    pub const CAUSE: &str = "crowded";
}
