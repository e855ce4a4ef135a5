//! The node services that a bridge (a Kafka, Redis or SQL connector) uses, and the check for
//! whether this node should run a given bridge.

use axum::Router;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

use crate::api::Compat;
use crate::model::{Clock, Key, Shard};
use crate::raft::Cluster;

/// The name that the log records as the author of requests made by a bridge (a connector to an
/// external system).
pub const BRIDGE_ACTOR: &str = "bridge";

/// The services that all bridges on a node share.
#[derive(Clone)]
pub struct BridgeContext {
    pub cluster: Cluster,
    pub clock: Arc<dyn Clock>,
    /// The node's API router, called in-process.
    pub api: Router,
    /// The field names and numeric task states used by the legacy scheduler's message format.
    pub compat: Compat,
    pub stop: CancellationToken,
}

impl BridgeContext {
    /// Returns whether this node should run the bridge `name`. A bridge runs on the node that owns
    /// the shard to which its name hashes.
    pub fn owns(&self, name: &str) -> bool {
        let key = Key {
            app: "bridge".into(),
            id: name.into(),
        };
        let me = (self.cluster.node(), self.cluster.starts());
        self.cluster.state().read(|state| {
            let shard: Shard = key.shard(state.shard_total());
            let mut shards = state.shards();
            shards.any(|(number, owner)| number == shard && (owner.node, owner.boot) == me)
        })
    }
}
