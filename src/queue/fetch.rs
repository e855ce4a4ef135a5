//! A worker's request for tasks, and the tasks that it receives.

use bincode::{Decode, Encode};
use std::sync::Arc;

use super::AttemptId;
use crate::model::{Fence, Group, Key, Seq, Span, Time};

/// A worker's request for tasks.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Fetch {
    pub worker: Arc<str>,
    /// The queues to try, in order.
    pub queues: Vec<Arc<str>>,
    /// The applications whose tasks the worker may receive. Empty means all.
    pub apps: Vec<Arc<str>>,
    /// Maximum number of tasks. With zero, the request only waits until tasks are ready and leases
    /// none (a *watch*).
    pub max: u32,
    pub wait: Span,
    /// Idempotency key: a retry with the same key receives the same leases.
    pub request: Option<Arc<str>>,
}

impl Fetch {
    /// Returns whether this request only asks for the tasks that an earlier request with the same
    /// idempotency key received. Such a request neither leases new tasks nor waits.
    pub(super) fn is_replay_only(&self) -> bool {
        self.max == 0 && self.wait == Span::ZERO
    }
}

/// A task leased to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct GrantedTask {
    pub key: Key,
    pub seq: Seq,
    pub fence: Fence,
    /// The task's definition (`Spec`), in encoded form.
    pub spec: Arc<[u8]>,
    pub due: Time,
    /// When the task became ready.
    pub at: Time,
    /// When the leased task was sent to the worker.
    pub started: Time,
    /// When the lease expires unless it is extended.
    pub expires_at: Time,
    pub group: Option<Group>,
}

impl GrantedTask {
    pub(super) fn id(&self) -> AttemptId {
        (self.seq, self.fence)
    }
}
