//! Passes a message from this node's executor to those of the other nodes.

use std::time::Duration;

use super::Forwarder;
use crate::rpc::kind;

/// How long it may take to connect to a node. The next message to all others waits meanwhile.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

impl Forwarder {
    /// Awaits no responses: announcements are repeated, and a node of an earlier release does without them.
    pub(crate) async fn announce(&self, message: Vec<u8>) {
        let peers = self.peers.responsive_peers().into_iter();
        let sent = peers.map(|node| {
            self.replica
                .notify(node, kind::ANNOUNCEMENT, &message, CONNECT_TIMEOUT)
        });
        futures::future::join_all(sent).await;
    }
}
