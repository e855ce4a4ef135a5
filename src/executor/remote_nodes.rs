//! The executor's interface to the other nodes of the cluster.

use futures::future::BoxFuture;

use crate::model::NodeId;
use crate::raft::{LiveNodes, RemoteAttempt, RemoteResult};

/// The executor's interface to the other nodes of the cluster.
pub trait RemoteNodes: Send + Sync + 'static {
    /// Returns the current view of the live nodes and their load.
    fn cluster_view(&self) -> LiveNodes;
    /// Returns whether the cluster has other members. Called for every attempt.
    fn has_peers(&self) -> bool {
        self.cluster_view().live.len() > 1
    }
    /// Returns whether a loopback address leads all nodes to the same host.
    fn share_host(&self) -> bool {
        false
    }
    /// Passes a message to [`ExecutorHooks::on_announcement`] on the other nodes that can be reached.
    ///
    /// [`ExecutorHooks::on_announcement`]: crate::raft::ExecutorHooks::on_announcement
    fn announce(&self, _message: Vec<u8>) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
    /// Asks `node` to execute an attempt that this node has started.
    fn execute_remote(
        &self,
        node: NodeId,
        execute_remote: RemoteAttempt,
    ) -> BoxFuture<'static, RemoteResult>;
}
