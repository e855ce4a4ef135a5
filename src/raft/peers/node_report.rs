//! The status report that nodes exchange in heartbeats.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;

use crate::model::{Boot, Level, NodeId};
use crate::raft::common::executor_hooks::HandlerNames;
use crate::raft::common::local_status::ScrubStats;
use crate::state::StateHash;

/// A node's status, as sent in heartbeats. Its wire format must not change, because other releases
/// decode it.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub(crate) struct NodeReport {
    pub(crate) node: NodeId,
    pub(crate) boot: Boot,
    pub(crate) version: String,
    /// The number of task attempts running on the node divided by its capacity, in thousandths.
    pub(crate) load: u16,
    pub(crate) applied: u64,
    pub(crate) checkpoint: u64,
    /// Hashes of the node's state, newest last, each with its log index. All nodes hash at the same
    /// indexes, so that replicas can be compared. A report that was requested in full also has the
    /// hash of the current state.
    pub(crate) hashes: Vec<(u64, StateHash)>,
    pub(crate) scrub: ScrubStats,
    /// The node's disk is nearly full.
    pub(crate) disk_low: bool,
    /// The node wants no shards: it is drained, stopping or stalled, or its clock is skewed.
    pub(crate) declines_shards: bool,
    /// How overdue the oldest attempt is that still waits on the node for delivery, in
    /// milliseconds.
    pub(crate) queue_age_ms: u64,
    /// The node's monotonic clock, which includes suspended time, when it built this report; in
    /// microseconds.
    pub(crate) monotonic_us: u64,
    /// The highest feature level that the node supports.
    pub(crate) level: Level,
    /// The node's labels, matched by task placement rules.
    pub(crate) labels: BTreeMap<String, String>,
    /// Names of the in-process task handlers on the node, registered by the program that embeds
    /// horolog as a library.
    pub(crate) handlers: HandlerNames,
}
