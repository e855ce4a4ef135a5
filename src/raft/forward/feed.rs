//! Reads the change feed, falling back to peers. A node that installed a snapshot lacks the events
//! before it.

use super::Forwarder;
use crate::feed::{FeedChunk, FeedGone, FeedPosition};
use crate::raft::common::runner::blocking;
use crate::rpc::kind;
use std::time::Duration;

/// Timeout for a peer to read one page from its disk.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// A page of change-feed events or, if the requested events are gone, the range that is still
/// available.
pub(crate) type FeedResponse = Result<FeedChunk, FeedGone>;

impl Forwarder {
    /// Reads the page after a position, locally or from a member that still has it.
    ///
    /// # Errors
    /// No reachable member has the events.
    pub(crate) async fn read_feed(&self, after: FeedPosition) -> FeedResponse {
        let mut gone = match self.read_local_feed(after).await {
            Err(gone) => gone,
            local => return local,
        };
        for node in self.replica.members().into_keys() {
            if node == self.ctx.node {
                continue;
            }
            let request = self.replica.request(node, kind::FEED, &after, PAGE_TIMEOUT);
            let response: Result<FeedResponse, _> = request.await;
            match response {
                Ok(Ok(page)) => return Ok(page),
                Ok(Err(remote)) => gone.oldest = gone.oldest.min(remote.oldest),
                // Skip this peer: it is down, has its change feed disabled, or runs a release that
                // has no change feed.
                Err(_) => {}
            }
        }
        Err(gone)
    }

    /// Reads the page after a position from the local feed only.
    pub(crate) async fn read_local_feed(&self, after: FeedPosition) -> FeedResponse {
        let now = FeedPosition::after_entry(self.replica.applied());
        let Some(feed) = self.replica.apply_ctx.feed.clone() else {
            return Err(FeedGone { oldest: now, now });
        };
        match feed.read_from_memory(after)? {
            Some(page) => Ok(page),
            None => {
                let read = move || feed.read(after);
                let read = blocking(&*self.ctx.runner, "reading the change feed", read);
                read.await.unwrap_or(Err(FeedGone { oldest: now, now }))
            }
        }
    }
}
