//! Streams the change feed to one client connection.

use axum::body::{Body, Bytes};
use std::convert::Infallible;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use super::event::{self, FeedEvent};
use super::filter::FeedFilter;
use crate::api::request::ApiState;
use crate::feed::{FeedGone, FeedPosition};
use crate::model::{Clock, json_line};
use crate::raft::Cluster;
use std::sync::Arc;

/// How often an idle stream sends a bookmark: an event that only reports the current feed position.
/// It also serves as a keep-alive.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(5);

/// The wire format of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamFormat {
    Ndjson,
    Sse,
}

/// The state of one client's change feed stream.
pub struct FeedStream {
    cluster: Cluster,
    clock: Arc<dyn Clock>,
    /// Cancelled when the server shuts down.
    shutdown: CancellationToken,
    filter: FeedFilter,
    format: StreamFormat,
    cluster_id: String,
    pub include_task: bool,
    /// All matching events up to this position have been written.
    after: FeedPosition,
    /// If set, the stream ends at this position.
    pub until: Option<FeedPosition>,
    /// Encoded events that have not been sent yet.
    buffer: Vec<u8>,
    /// Monotonic time of the last send.
    last_sent: Duration,
    ended: bool,
}

impl FeedStream {
    pub fn new(
        api: &ApiState,
        cluster: Cluster,
        filter: FeedFilter,
        format: StreamFormat,
    ) -> FeedStream {
        FeedStream {
            cluster_id: event::cluster_id(&cluster),
            cluster,
            clock: api.clock.clone(),
            shutdown: api.shutdown.clone(),
            filter,
            format,
            include_task: false,
            after: FeedPosition::default(),
            until: None,
            buffer: Vec::new(),
            last_sent: Duration::ZERO,
            ended: false,
        }
    }

    /// Starts after position `from`, and sends a bookmark event that reports this position to the
    /// client.
    pub fn start_after(&mut self, from: FeedPosition) {
        self.after = from;
        self.write(
            Some("bookmark"),
            &FeedEvent::bookmark(&self.cluster_id, from),
        );
    }

    /// Tells the client that its position is no longer available (a reset event), and continues
    /// from the end of the feed.
    pub fn reset(&mut self, gone: FeedGone) {
        self.after = gone.now;
        let reset = FeedEvent::reset(&self.cluster_id, gone.now, gone.oldest);
        self.write(Some("reset"), &reset);
    }

    /// Converts the stream into a response body. Applies backpressure: the feed is only read once
    /// the client has consumed the previous chunk.
    pub fn into_body(self) -> Body {
        let next = |mut stream: FeedStream| async move {
            let bytes = stream.next().await?;
            Some((Ok::<_, Infallible>(bytes), stream))
        };
        Body::from_stream(futures::stream::unfold(self, next))
    }

    async fn next(&mut self) -> Option<Bytes> {
        let shutdown = self.shutdown.clone();
        tokio::select! {
            () = shutdown.cancelled() => None,
            next = self.next_chunk() => next,
        }
    }

    async fn next_chunk(&mut self) -> Option<Bytes> {
        while self.buffer.is_empty() {
            if self.ended {
                return None;
            }
            let before = self.after;
            match self.cluster.follow(before).await {
                Ok(page) => {
                    // These events may come from a node that is ahead of this one. Apply the log up
                    // to them first, so that a revocation of the reader's token is noticed before
                    // they are sent.
                    if let Some((last, _)) = page.events.last() {
                        self.cluster.wait_applied(last.index()).await;
                    }
                    let shards = self.include_task.then(|| {
                        let shards = |state: &crate::state::State| state.shard_total();
                        self.cluster.state().read(shards)
                    });
                    for (position, change) in &page.events {
                        if self.filter.matches(change) {
                            let event = FeedEvent::new(&self.cluster_id, *position, change, shards);
                            self.write(None, &event);
                        }
                    }
                    self.after = page.upto;
                }
                // The client read so slowly that its next events have been deleted. End the stream;
                // the client gets a 410 when it reconnects.
                Err(_) if self.format == StreamFormat::Ndjson => return None,
                Err(gone) => self.reset(gone),
            }
            self.ended = self.until.is_some_and(|until| self.after >= until);
            if self.ended {
                self.bookmark();
            } else if self.buffer.is_empty() {
                self.wait(before).await;
            }
        }
        self.last_sent = self.clock.steady();
        Some(std::mem::take(&mut self.buffer).into())
    }

    /// Waits for new events if the stream has caught up, and periodically writes a bookmark event
    /// with the current position.
    async fn wait(&mut self, before: FeedPosition) {
        let idle = self.clock.steady().saturating_sub(self.last_sent);
        let remaining = BOOKMARK_INTERVAL.saturating_sub(idle);
        let is_bookmark_due = match self.cluster.feed() {
            Some(feed) if self.after == before => {
                let new_events = feed.wait_beyond(self.after);
                tokio::time::timeout(remaining, new_events).await.is_err()
            }
            _ => {
                // The filter may be skipping many events, so yield to other tasks.
                tokio::task::yield_now().await;
                remaining.is_zero()
            }
        };
        if is_bookmark_due {
            self.bookmark();
        }
    }

    fn bookmark(&mut self) {
        let bookmark = FeedEvent::bookmark(&self.cluster_id, self.after);
        self.write(Some("bookmark"), &bookmark);
    }

    /// Appends an event to the send buffer. `name` becomes the event name of a server-sent event;
    /// browsers pass a named event only to listeners for that name.
    fn write(&mut self, name: Option<&str>, event: &FeedEvent) {
        // Serialising a `FeedEvent` cannot fail.
        let json = serde_json::to_string(event).unwrap_or_default();
        let json = json_line(&json);
        let text = match (self.format, name) {
            (StreamFormat::Ndjson, _) => format!("{json}\n"),
            (StreamFormat::Sse, None) => {
                format!("id: {}\ndata: {json}\n\n", event::without_kind(event.id()))
            }
            (StreamFormat::Sse, Some(name)) => {
                format!(
                    "event: {name}\nid: {}\ndata: {json}\n\n",
                    event::without_kind(event.id())
                )
            }
        };
        self.buffer.extend_from_slice(text.as_bytes());
    }
}
