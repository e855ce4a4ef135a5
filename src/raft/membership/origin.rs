//! The choice between starting alone, bootstrapping with listed nodes, and joining.

use std::collections::BTreeMap;

use crate::model::NodeId;

/// How a node with an empty data directory finds its cluster.
#[derive(Clone, Debug, Default)]
pub enum Origin {
    /// Bootstrap a single-node cluster.
    #[default]
    Alone,
    /// Bootstrap a cluster of these nodes, given as peer addresses by id.
    Listed(BTreeMap<NodeId, String>),
    /// Join a running cluster through the member at this peer address.
    Join(String),
}
