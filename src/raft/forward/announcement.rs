//! Passes a message from this node's executor to those of the other nodes.

use std::time::Duration;

use super::Forwarder;
use crate::rpc::kind;

/// A node that has stalled delays the next message to the others by this much.
const TIMEOUT: Duration = Duration::from_millis(250);

impl Forwarder {
    /// Ignores failures: announcements are repeated, and a node of an earlier release does without them.
    pub(crate) async fn announce(&self, message: Vec<u8>) {
        let live = self.peers.live_nodes().live.into_iter();
        let others = live.filter(|other| other.node != self.ctx.node);

        let requests = others.map(|other| {
            self.replica
                .request::<()>(other.node, kind::ANNOUNCEMENT, &message, TIMEOUT)
        });
        futures::future::join_all(requests).await;
    }
}
