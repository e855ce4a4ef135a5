//! What a task remembers of the submits with `replace` that created or changed it.

use bincode::{Decode, Encode};

use crate::capacity::Capacity;
use crate::model::limits::REQUEST_IDS_KEPT;
use crate::model::{RequestId, Submit, Time};

pub(crate) const REQUESTS_KEPT: Capacity = Capacity::new("requests kept", REQUEST_IDS_KEPT, 4..=8);

/// Part of a task's record. Only tasks that a submit with `replace` created or changed have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct UpsertState {
    /// The latest requests for this key, oldest first. A replacing task inherits them.
    pub requests: Vec<RequestId>,
    /// The time from which `max_delay` counts, if it is not the task's creation. Beside a successor,
    /// it is set only if that may replace a first attempt that has not started.
    pub pending_since: Option<Time>,
    /// Only an unfinished task has a successor.
    pub successor: Option<Successor>,
}

impl UpsertState {
    pub fn remember(&mut self, request: Option<RequestId>) {
        self.requests.extend(request);
        let surplus = self.requests.len().saturating_sub(REQUESTS_KEPT.get());
        self.requests.drain(..surplus);
    }
}

/// The newest submit that arrived while an attempt of the task may have been running. It replaces
/// the task when that finishes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Successor {
    /// Its due time is absolute.
    pub submit: Submit,
    /// The time of the first submit that this successor stands for.
    pub pending_since: Time,
}

impl Successor {
    pub fn due(&self) -> Time {
        self.submit.when.resolve(self.pending_since)
    }
}
