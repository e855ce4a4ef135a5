//! One connection that follows the feed.

use axum::body::{Body, Bytes};
use std::convert::Infallible;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use super::Filter;
use super::event::{self, FeedEvent};
use crate::api::request::Api;
use crate::feed::{Gone, Position};
use crate::model::Clock;
use crate::raft::Cluster;
use std::sync::Arc;

/// How often a connection with nothing to tell hears how far the feed has come. It shows as well that
/// the connection stands.
const BOOKMARK_EVERY: Duration = Duration::from_secs(5);

/// How events are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// NDJSON.
    Lines,
    /// Server-sent events.
    Stream,
}

/// See the module.
pub struct Follower {
    cluster: Cluster,
    clock: Arc<dyn Clock>,
    /// Ends when the server stops.
    leaving: CancellationToken,
    filter: Filter,
    form: Form,
    /// The cluster's.
    id: String,
    pub payload: bool,
    /// Everything up to here was told.
    after: Position,
    /// It ends there.
    pub until: Option<Position>,
    /// Written and not sent yet.
    text: Vec<u8>,
    /// When something was sent last.
    sent: Duration,
    ended: bool,
}

impl Follower {
    pub fn new(api: &Api, cluster: Cluster, filter: Filter, form: Form) -> Follower {
        Follower {
            id: event::id(&cluster),
            cluster,
            clock: api.clock.clone(),
            leaving: api.leaving.clone(),
            filter,
            form,
            payload: false,
            after: Position::default(),
            until: None,
            text: Vec::new(),
            sent: Duration::ZERO,
            ended: false,
        }
    }

    /// Goes on behind a position, and says so at once.
    pub fn begin(&mut self, from: Position) {
        self.after = from;
        self.write(Some("bookmark"), &FeedEvent::bookmark(&self.id, from));
    }

    /// Says that what was asked for is gone, and goes on from the end.
    pub fn reset(&mut self, gone: Gone) {
        self.after = gone.now;
        let reset = FeedEvent::reset(&self.id, gone.now, gone.oldest);
        self.write(Some("reset"), &reset);
    }

    /// The body of the answer. Nothing is read before the client has taken what was written.
    pub fn into_body(self) -> Body {
        let next = |mut follower: Follower| async move {
            let bytes = follower.next().await?;
            Some((Ok::<_, Infallible>(bytes), follower))
        };
        Body::from_stream(futures::stream::unfold(self, next))
    }

    async fn next(&mut self) -> Option<Bytes> {
        let leaving = self.leaving.clone();
        tokio::select! {
            () = leaving.cancelled() => None,
            next = self.more() => next,
        }
    }

    async fn more(&mut self) -> Option<Bytes> {
        while self.text.is_empty() {
            if self.ended {
                return None;
            }
            let before = self.after;
            match self.cluster.follow(before).await {
                Ok(page) => {
                    // A page from another node may extend past the removal of the reader's token.
                    if let Some((last, _)) = page.events.last() {
                        self.cluster.folded(last.index()).await;
                    }
                    let shards = self.payload.then(|| {
                        let shards = |state: &crate::state::State| state.shard_total();
                        self.cluster.state().read(shards)
                    });
                    for (position, news) in &page.events {
                        if self.filter.takes(news) {
                            let event = FeedEvent::new(&self.id, *position, news, shards);
                            self.write(None, &event);
                        }
                    }
                    self.after = page.upto;
                }
                // It was read too slowly. Whoever asks again hears why.
                Err(_) if self.form == Form::Lines => return None,
                Err(gone) => self.reset(gone),
            }
            self.ended = self.until.is_some_and(|until| self.after >= until);
            if self.ended {
                self.bookmark();
            } else if self.text.is_empty() {
                self.wait(before).await;
            }
        }
        self.sent = self.clock.steady();
        Some(std::mem::take(&mut self.text).into())
    }

    /// Waits for more, if there is nothing to read yet.
    async fn wait(&mut self, before: Position) {
        let quiet = self.clock.steady().saturating_sub(self.sent);
        let left = BOOKMARK_EVERY.saturating_sub(quiet);
        let is_over = match self.cluster.feed() {
            Some(feed) if self.after == before => {
                let more = feed.more(self.after);
                tokio::time::timeout(left, more).await.is_err()
            }
            _ => {
                // Much may have been left out: others have their turn.
                tokio::task::yield_now().await;
                left.is_zero()
            }
        };
        if is_over {
            self.bookmark();
        }
    }

    fn bookmark(&mut self) {
        let bookmark = FeedEvent::bookmark(&self.id, self.after);
        self.write(Some("bookmark"), &bookmark);
    }

    /// Writes an event. One with a `name` reaches only those in a browser who listen for that.
    fn write(&mut self, name: Option<&str>, event: &FeedEvent) {
        // It has no member that could fail.
        let json = serde_json::to_string(event).unwrap_or_default();
        let text = match (self.form, name) {
            (Form::Lines, _) => format!("{json}\n"),
            (Form::Stream, None) => format!("id: {}\ndata: {json}\n\n", event.id()),
            (Form::Stream, Some(name)) => {
                format!("event: {name}\nid: {}\ndata: {json}\n\n", event.id())
            }
        };
        self.text.extend_from_slice(text.as_bytes());
    }
}
