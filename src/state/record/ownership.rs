//! Which node owns a shard.

use bincode::{Decode, Encode};

use crate::model::{Boot, Epoch, NodeId};

/// The owner of a shard, and the epoch of its assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Ownership {
    /// The owner's node id, or 0 before the shard is first assigned.
    pub node: NodeId,
    pub boot: Boot,
    pub epoch: Epoch,
}
