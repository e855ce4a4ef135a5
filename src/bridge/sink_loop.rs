//! The sink loop: publishes the change feed to an external system, at least once.

use std::time::Duration;

use super::error::{BridgeError, ConfigError};
use super::ownership_and_offsets::{BridgeClaim, StopReason};
use super::settings::{Begin, Events};
use crate::api::FeedEvent;
use crate::feed::{Feed, FeedPosition};
use crate::model::limits::PAGE_MAX;
use crate::model::{News, Task};
use crate::state::TaskFilter;

/// The name under which a sink saves its position in the change feed. Offsets are stored in a map,
/// and a sink has only this one.
const OFFSET_KEY: &str = "feed";
/// How often an active sink saves its offset. Events sent since then may be sent again after a
/// failover.
const SAVE_INTERVAL: Duration = Duration::from_millis(500);
/// A sink with nothing to send still saves its position each time the log advances by this many
/// entries. Otherwise the saved position could become older than the oldest event that the change
/// feed retains.
const IDLE_SAVE_ENTRIES: u64 = 10_000;

/// A change-feed event, ready to publish.
pub struct SinkEvent {
    /// The event's id, which stays the same when the event is resent.
    pub id: String,
    /// The event as the change feed serialises it.
    pub json: String,
    /// The log index of the event.
    pub index: u64,
    pub news: News,
}

/// An external system that receives change-feed events.
pub trait Sink: Send {
    type Error: Into<BridgeError> + Send;

    /// Whether the sink keeps the current state of every task, and so must copy all existing tasks
    /// before it follows the change feed.
    const MIRRORS_TASKS: bool = false;

    /// Sends events in order, and returns once the external system has confirmed all of them.
    fn send(
        &mut self,
        events: &[SinkEvent],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Writes one page of the initial copy of all existing tasks to the sink. The tasks are at
    /// least as recent as the given log index.
    fn copy_page(
        &mut self,
        _: &[Task],
        _: u64,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        std::future::ready(Ok(()))
    }

    /// Called after all existing tasks have been copied to the sink. The sink may now delete data
    /// older than the given log index.
    fn finish_copy(&mut self, _: u64) -> impl Future<Output = Result<(), Self::Error>> + Send {
        std::future::ready(Ok(()))
    }
}

/// Publishes events until another node takes over or an error occurs.
pub async fn run<S: Sink>(
    claim: &mut BridgeClaim,
    sink: &mut S,
    selection: &Events,
) -> Result<(), StopReason> {
    let cluster = claim.context.cluster.clone();
    let feed = cluster.feed().ok_or(ConfigError::FeedDisabled)?;
    let (filter, id) = (selection.feed_filter()?, format!("{:032x}", cluster.id()));
    let mut after = match start_position(claim, feed, selection.begin)? {
        Some(after) if !S::MIRRORS_TASKS || cluster.follow(after).await.is_ok() => after,
        _ => copy_all(claim, sink, selection).await?,
    };
    save_offset(claim, feed, after).await?;
    let (mut saved, mut saved_at, mut sent) = (after, claim.context.clock.steady(), 0);
    loop {
        let batch = cluster
            .follow(after)
            .await
            .map_err(|expired| BridgeError::EventsDeleted {
                after,
                oldest: expired.oldest,
            })?;
        let shards = (selection.payload).then(|| cluster.state().read(|state| state.shard_total()));
        let events = batch
            .events
            .into_iter()
            .filter(|(_, news)| filter.matches(news));
        let events: Vec<SinkEvent> = events
            .map(|(position, news)| {
                let event = FeedEvent::new(&id, position, &news, shards);
                SinkEvent {
                    json: serde_json::to_string(&event).unwrap_or_default(),
                    id: event.id().to_owned(),
                    index: position.index(),
                    news,
                }
            })
            .collect();
        if !events.is_empty() {
            sink.send(&events).await?;
            sent += events.len() as u64;
        }
        let caught_up = batch.upto == after;
        after = batch.upto;
        let save_is_due = claim.context.clock.steady().saturating_sub(saved_at) >= SAVE_INTERVAL;
        if sent > 0 && save_is_due || after.index() > saved.index() + IDLE_SAVE_ENTRIES {
            claim.status.passed += std::mem::take(&mut sent);
            save_offset(claim, feed, after).await?;
            (saved, saved_at) = (after, claim.context.clock.steady());
        } else if caught_up {
            // Wait for more events. If some were sent since the offset was last saved, limit the
            // wait, so that the offset is saved soon even if no more arrive.
            let more = feed.wait_beyond(after);
            match sent {
                0 => more.await,
                _ => drop(tokio::time::timeout(SAVE_INTERVAL, more).await),
            }
        }
    }
}

async fn save_offset(
    claim: &mut BridgeClaim,
    feed: &Feed,
    after: FeedPosition,
) -> Result<(), StopReason> {
    let status = &mut claim.status;
    status.places = [(OFFSET_KEY.to_owned(), after.to_string())].into();
    status.lag = Some(feed.end_position().index().saturating_sub(after.index()));
    (status.from, status.error) = (None, None);
    claim.save_status().await
}

/// Returns the feed position to resume from: the one an operator requested, else the saved offset,
/// else the configured start. Returns `None` for a sink that mirrors all tasks and has not made its
/// initial copy yet.
fn start_position(
    claim: &BridgeClaim,
    feed: &Feed,
    begin: Option<Begin>,
) -> Result<Option<FeedPosition>, BridgeError> {
    let status = &claim.status;
    let position = match (&status.from, status.places.get(OFFSET_KEY), begin) {
        (Some(from), ..) if from == "oldest" => feed.oldest(),
        (Some(from), ..) if from == "newest" => feed.end_position(),
        (Some(position), ..) | (None, Some(position), _) => {
            let parsed = position.parse::<FeedPosition>();
            parsed.map_err(|error| BridgeError::InvalidPosition(error.into()))?
        }
        (None, None, Some(Begin::Oldest)) => feed.oldest(),
        (None, None, Some(Begin::Newest)) => feed.end_position(),
        (None, None, None) => return Ok(None),
    };
    Ok(Some(position))
}

/// Copies all existing tasks to a mirror, and returns the feed position to continue from.
async fn copy_all(
    claim: &BridgeClaim,
    sink: &mut impl Sink,
    selection: &Events,
) -> Result<FeedPosition, StopReason> {
    let cluster = &claim.context.cluster;
    cluster.barrier().await?;
    let index = cluster.state().read(|state| state.applied());
    let filter = TaskFilter {
        app: selection.app.clone(),
        labels: selection.labels.clone().into_iter().collect(),
        ..TaskFilter::default()
    };
    let mut after = None;
    loop {
        let page = cluster.list(&filter, after.as_ref(), PAGE_MAX)?;
        sink.copy_page(&page.tasks, index).await?;
        after = page.next;
        if after.is_none() {
            sink.finish_copy(index).await?;
            return Ok(FeedPosition::after_entry(index));
        }
    }
}
