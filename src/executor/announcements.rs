//! Exchanges the limits for long queues with the other nodes (`flow/wait_limit/lead.rs`).

use bincode::{Decode, Encode};
use tokio::sync::mpsc;

use super::context::ExecutorContext;
use super::flow::Announcement;
use crate::model::{CodecError, NodeId, decode, encode};

/// The most announcements that wait to be sent. Further ones are dropped, and repeated later.
const PENDING_MAX: usize = 1_024;

/// A change to this format needs a new kind of peer request.
#[derive(Encode, Decode)]
struct Message {
    from: NodeId,
    announcements: Vec<Announcement>,
}

impl ExecutorContext {
    /// Sends this node's announcements, one message at a time.
    pub(super) async fn run_announcer(&self) {
        let (sender, mut receiver) = mpsc::channel(PENDING_MAX);
        self.lock().flows.announce_to(sender);

        loop {
            let mut announcements = Vec::new();
            if receiver.recv_many(&mut announcements, PENDING_MAX).await == 0 {
                return;
            }

            let message = Message {
                from: self.settings.node,
                announcements,
            };
            if let Some(nodes) = self.remote_nodes.get() {
                nodes.announce(encode(&message)).await;
            }
        }
    }

    /// Applies a message from another node's [`ExecutorContext::run_announcer`].
    pub(super) fn follow(&self, message: &[u8]) -> Result<(), CodecError> {
        let message: Message = decode(message)?;
        let wins_ties = message.from < self.settings.node;
        let now = self.clock.steady();

        let mut core = self.lock();
        for announcement in message.announcements {
            core.flows.follow(announcement, wins_ties, now);
        }

        // A limit may have risen.
        core.dispatch_requested = true;
        drop(core);
        self.timer.wake();
        Ok(())
    }
}
