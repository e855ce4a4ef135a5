//! What nodes ask the keeper of a queue.

use bincode::{Decode, Encode};
use std::sync::Arc;

use super::AttemptId;
use crate::model::{Fence, Group, Key, Seq, Span, Time};

/// A worker asks for tasks.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Fetch {
    pub worker: Arc<str>,
    /// In the order in which they are asked.
    pub queues: Vec<Arc<str>>,
    /// It may have tasks of these applications only; none: of any.
    pub apps: Vec<Arc<str>>,
    /// Zero makes this a watch: it returns when tasks are ready, and leases none.
    pub max: u32,
    pub wait: Span,
    /// The same request again has the same answer.
    pub request: Option<Arc<str>>,
}

impl Fetch {
    /// Whether this neither claims nor waits, and only asks for the earlier response to `request`.
    pub(super) fn is_replay_only(&self) -> bool {
        self.max == 0 && self.wait == Span::ZERO
    }
}

/// A task that a worker gets.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Given {
    pub key: Key,
    pub seq: Seq,
    pub fence: Fence,
    /// An encoded `Spec`.
    pub spec: Arc<[u8]>,
    pub due: Time,
    /// When it was ready.
    pub at: Time,
    /// When the worker got it.
    pub started: Time,
    pub until: Time,
    pub group: Option<Group>,
}

impl Given {
    pub(super) fn id(&self) -> AttemptId {
        (self.seq, self.fence)
    }
}

/// A lease that is to last on.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Extended {
    pub queue: Arc<str>,
    pub seq: Seq,
    pub fence: Fence,
    /// How far the worker has come, as JSON.
    pub progress: Option<Arc<str>>,
}

/// A worker that has asked lately.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Seen {
    pub worker: Arc<str>,
    pub queues: Vec<Arc<str>>,
    pub at: Time,
    pub leased: u32,
}

/// A queue, and what holds back its tasks that are ready, as its keeper knows.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Kept {
    pub queue: Arc<str>,
    /// Workers that wait for something.
    pub waiting: u32,
    /// The rate is used up for the moment.
    pub by_rate: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Question {
    Fetch(Fetch),
    Extend {
        worker: Arc<str>,
        leases: Vec<Extended>,
    },
    Leave(Arc<str>),
    Look,
    // Nodes below feature level 8 reject the following; callers treat that like an unavailable node.
    LeaveScoped {
        worker: Arc<str>,
        apps: Vec<Arc<str>>,
    },
    /// A response with these leases did not reach the worker.
    Undelivered(Vec<AttemptId>),
    SaveProgress(Vec<AttemptId>),
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Answer {
    Given(Vec<Given>),
    /// The worker has left.
    Gone,
    /// Until when each lasts; `None`: the worker has it no more.
    Extended(Vec<Option<Time>>),
    Left(Vec<(Seq, Fence)>),
    Seen(Vec<Seen>, Vec<Kept>),
    Done,
}
