//! RPC messages between the node that serves a worker and the queue's owner.

use bincode::{Decode, Encode};
use std::sync::Arc;

use super::AttemptId;
use super::fetch::{Fetch, GrantedTask};
use crate::model::{Fence, Seq, Time};

/// A request to extend one lease.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ExtensionRequest {
    pub queue: Arc<str>,
    pub seq: Seq,
    pub fence: Fence,
    /// The worker's latest progress report, as JSON.
    pub progress: Option<Arc<str>>,
}

/// A worker that has polled recently.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RecentWorker {
    pub worker: Arc<str>,
    pub queues: Vec<Arc<str>>,
    pub at: Time,
    pub leased: u32,
}

/// The status of a queue as seen by its owner.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct OwnedQueueStatus {
    pub queue: Arc<str>,
    /// Number of polls waiting on the queue.
    pub waiting: u32,
    /// Whether the queue's rate limit is currently exhausted.
    pub rate_limited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum OwnerRequest {
    Fetch(Fetch),
    Extend {
        worker: Arc<str>,
        leases: Vec<ExtensionRequest>,
    },
    Deregister(Arc<str>),
    Status,
    // Nodes that do not support feature level 8 reject this variant and all that follow it. Callers
    // treat that rejection like an unavailable node.
    DeregisterScoped {
        worker: Arc<str>,
        apps: Vec<Arc<str>>,
    },
    /// Tells the queue's owner that the response carrying these leases did not reach the worker, so
    /// that it can release them.
    Undelivered(Vec<AttemptId>),
    SaveProgress(Vec<AttemptId>),
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum OwnerResponse {
    Tasks(Vec<GrantedTask>),
    /// The worker has deregistered.
    WorkerDeregistered,
    /// The new deadline of each lease, or `None` if the worker has lost it.
    Extended(Vec<Option<Time>>),
    HeldLeases(Vec<(Seq, Fence)>),
    Status(Vec<RecentWorker>, Vec<OwnedQueueStatus>),
    Done,
}
