//! The node's services as a bridge sees them, and which node owns a bridge.

use axum::Router;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

use crate::api::Compat;
use crate::model::{Clock, Key, Shard};
use crate::raft::Cluster;

/// The actor that the log records for a bridge's requests.
pub const BRIDGE_ACTOR: &str = "bridge";

/// The services that all bridges on a node share.
#[derive(Clone)]
pub struct BridgeContext {
    pub cluster: Cluster,
    pub clock: Arc<dyn Clock>,
    /// The node's API router, called in-process.
    pub api: Router,
    /// Field names and stage numbers of the legacy format.
    pub compat: Compat,
    pub stop: CancellationToken,
}

impl BridgeContext {
    /// Returns whether this node owns the shard that a bridge's name hashes to.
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
