//! Effects that the state machine emits for the executor, the queues and waiting clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::primitives::ids::{Boot, Epoch, Fence, NodeId, Seq};
use crate::model::primitives::time::Time;
use crate::model::task::stage::Stage;

/// A notification that the state machine emits while applying an event, for the executor or for
/// waiting clients. If a variant names a node, only that node acts on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A task has a new attempt, which the node `owner` must start at the time `at`.
    Triggered {
        seq: Seq,
        fence: Fence,
        at: Time,
        owner: NodeId,
        /// Hash of the task key. Selects the shard for any shard count.
        hash: u64,
    },
    /// The attempt finished, was withdrawn or was superseded. A node that still holds it must drop
    /// it.
    Closed { seq: Seq, fence: Fence },
    /// The task reached a final stage. Wakes clients that wait for its outcome.
    Finished { seq: Seq, stage: Stage },
    /// Tasks in a worker queue are ready for workers to fetch, or will be soon.
    Fetchable,
    /// Shards were assigned to a new owner.
    Assigned {
        node: NodeId,
        boot: Boot,
        epoch: Epoch,
    },
    /// The set of paused applications changed. `apps` is the complete new set.
    Paused { apps: Arc<BTreeSet<Arc<str>>> },
}

/// Returns the name under which the executor queues and pauses an application's notifications, apart
/// from its other tasks. No application can have this name.
pub(crate) fn notification_sender(app: &str) -> Arc<str> {
    format!("{app}/notifications").into()
}
