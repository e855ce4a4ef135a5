//! The replicated description of each flow, which a checkpoint's header saves below feature level 15.

use bincode::{Decode, Encode};
use std::sync::Arc;

use super::flow_index::{FIRST_POSITION, FlowId, Position};
use super::state_hash::StateHash;
use crate::bugs::{self, Bug};
use crate::model::{Endpoint, encode};

/// The application and the policy that the flows of a group share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct FlowGroupKey {
    pub queue: Option<Arc<str>>,
    pub app: Arc<str>,
    pub kind: FlowGroupKind,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) enum FlowGroupKind {
    /// Handlers, and URLs without an endpoint.
    Default,
    /// One flow, which lists the application's waiting tasks by the time at which they expire.
    Expiry,
    Queue {
        priority: u8,
    },
    /// The tasks with a key in an ordered queue. Their priority is ignored.
    OrderedQueue,
    Endpoint {
        name: Arc<str>,
        /// Only for tasks that have a key.
        ordered: bool,
        /// See [`Endpoint::is_limited`].
        limited: bool,
    },
    /// One ordered flow per notification rule and webhook. A recovery thus follows its alert, and a
    /// corrected rule does not wait for the retries to its old URL.
    Notification,
}

impl FlowGroupKey {
    pub fn is_ordered(&self) -> bool {
        matches!(
            self.kind,
            FlowGroupKind::OrderedQueue
                | FlowGroupKind::Notification
                | FlowGroupKind::Endpoint { ordered: true, .. }
        )
    }

    pub fn endpoint(&self) -> Option<&Arc<str>> {
        match &self.kind {
            FlowGroupKind::Endpoint { name, .. } => Some(name),
            _ => None,
        }
    }

    pub fn is_limited(&self) -> bool {
        matches!(self.kind, FlowGroupKind::Endpoint { limited: true, .. })
    }

    /// For a limited endpoint, returns the hash that selects the shard of all its attempts.
    pub fn shard_hash(&self) -> Option<u64> {
        let name = self
            .endpoint()
            .filter(|_| self.is_limited() && !bugs::on(Bug::LimitPerNode))?;
        let name = Endpoint::memo_name(&self.app, name);
        Some(xxhash_rust::xxh3::xxh3_64(name.as_bytes()))
    }
}

/// The replicated part of a flow.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FlowDescriptor {
    pub group: Arc<FlowGroupKey>,
    /// The hash of the path class, handler or key that the flow's tasks share. `None` for the
    /// group's overflow flow.
    pub lane: Option<u64>,
    /// The hash of the queue, or of the application and origin. A change of policy moves tasks only
    /// between flows with the same destination. The overflow flow of a default group has the hash
    /// of its application.
    pub destination: u64,
    /// The flow's policy has changed. It takes no new tasks, and its tasks move to other flows.
    pub retired: bool,
    /// The number of waiting tasks.
    pub waiting: u64,
    /// How many of the waiting tasks are due.
    pub backlog: u64,
}

/// All flows, as of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StoredFlows {
    pub next_id: FlowId,
    /// The waiting tasks up to this position are counted as due.
    pub watermark: Position,
    /// Empty from feature level 15, when the flows are in the catalog.
    pub flows: Vec<(FlowId, FlowDescriptor)>,
}

impl Default for StoredFlows {
    fn default() -> StoredFlows {
        StoredFlows {
            next_id: FlowId::FIRST,
            watermark: FIRST_POSITION,
            flows: Vec::new(),
        }
    }
}

/// Returns the flows' share of the state hash. The descriptors are left out: a difference in them
/// shows in the records, which name their flows.
pub(crate) fn flows_hash(next_id: FlowId, watermark: Position) -> StateHash {
    StateHash::of(&encode(&(next_id, watermark)))
}
