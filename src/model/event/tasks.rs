//! Task events: client requests and the results of attempts.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use crate::model::primitives::ids::{By, Digest, Fence, Key, NodeId, Seq};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use crate::model::spec::When;
use crate::model::task::history::AttemptEnd;

/// Submits a new task.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct SubmitV1 {
    pub key: Key,
    pub when: When,
    /// An encoded `Spec`.
    #[serde(serialize_with = "crate::model::spec::redaction::spec")]
    pub spec: Arc<[u8]>,
    #[serde(serialize_with = "crate::model::spec::redaction::hex")]
    pub digest: Digest,
    pub by: By,
}

/// Submits a new task, replacing a finished task with the same key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct ReplaceV1 {
    pub submit: SubmitV1,
}

/// An `If-Match` precondition: the expected sequence number and version of the task.
pub type IfMatch = Option<(Seq, u32)>;

/// Cancels a task that has not started.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct CancelV1 {
    pub key: Key,
    pub if_match: IfMatch,
    /// If the task was already dispatched, the fencing token of the pending attempt that its owner
    /// node withdrew so that it cannot start.
    pub withdrawn: Option<Fence>,
    pub by: By,
}

/// Updates a task that has not started.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct ChangeV1 {
    pub key: Key,
    pub if_match: IfMatch,
    pub withdrawn: Option<Fence>,
    /// The new due time, or `None` to keep the current one.
    pub when: Option<When>,
    /// The complete new spec, or `None` to keep the current one.
    #[serde(serialize_with = "crate::model::spec::redaction::spec_or_none")]
    pub spec: Option<Arc<[u8]>>,
    pub by: By,
}

/// Runs a task now.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RunV1 {
    pub key: Key,
    pub if_match: IfMatch,
    /// Whether to run the task even if it is already done.
    pub again: bool,
    pub by: By,
}

/// Completes or fails a task on behalf of an external caller.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct CompleteV1 {
    pub key: Key,
    /// If set, the fencing token of the attempt to complete.
    pub fence: Option<u64>,
    /// The fencing token of the attempt that the task's owner node was asked to withdraw before
    /// this event was proposed. Valid only while that is still the task's current attempt.
    ///
    /// By now the owner has either withdrawn the attempt or already started it. So no delivery can
    /// start after the client gets its response.
    pub asked: Option<Fence>,
    pub ok: bool,
    pub error: Option<Arc<str>>,
    pub result: Option<Arc<str>>,
    /// Whether to remember the completion if the task does not exist yet. A later submit then
    /// creates the task as done.
    pub mark: bool,
    pub by: By,
}

/// Pauses an application. No new deliveries of its tasks start; all other operations continue.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct PauseV1 {
    pub app: Arc<str>,
    pub reason: Option<Arc<str>>,
    pub by: By,
}

/// Resumes deliveries for a paused application.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct ResumeV1 {
    pub app: Arc<str>,
    pub by: By,
}

/// Triggers all tasks that are due by `until`, in order of (due time, sequence number).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct TriggerV1 {
    pub until: Time,
    /// Maximum number of tasks to trigger with this event.
    pub max: u32,
}

/// Records that attempts have started, and when. It is written only for attempts that have been
/// running for a while; a quick attempt reports only its result.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct StartedV1 {
    pub node: NodeId,
    pub attempts: Vec<(Seq, Fence, Time)>,
}

/// Leases tasks from a worker queue to one worker, for one attempt each. Skips tasks that are no
/// longer waiting for a worker.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct LeaseV1 {
    /// The node that grants the lease. The event is ignored unless this node still owns the queue.
    pub node: NodeId,
    pub worker: Arc<str>,
    pub attempts: Vec<(Seq, Fence)>,
}

/// Records a worker's progress on a task.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct ProgressV1 {
    pub seq: Seq,
    pub fence: Fence,
    /// Arbitrary JSON.
    pub progress: Arc<str>,
}

/// The receiver responded with 202 and will report the result later.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct AcceptedV1 {
    pub seq: Seq,
    pub fence: Fence,
    pub node: NodeId,
    pub end: AttemptEnd,
}

/// The attempt succeeded, for example with a 2xx response.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct DoneV1 {
    pub seq: Seq,
    pub fence: Fence,
    pub node: NodeId,
    pub end: AttemptEnd,
}

/// The classification of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Retry if the policy allows, after at least this delay.
    Retry { not_before: Span },
    /// The failure is permanent, for example because the receiver responded with HTTP status 410
    /// or 489. The task is not retried.
    Final,
    /// The attempt did not start before `expires_at`.
    Expired,
}

/// The attempt failed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct FailedV1 {
    pub seq: Seq,
    pub fence: Fence,
    pub node: NodeId,
    pub verdict: Verdict,
    pub end: AttemptEnd,
}
