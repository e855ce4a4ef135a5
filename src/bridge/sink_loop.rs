//! The sink loop: publishes the change feed to an external system, at least once.

use std::time::Duration;

use super::claim::{BridgeClaim, StopReason};
use super::error::{BridgeError, ConfigError};
use super::mirror_audit::{AUDIT_INTERVAL, MirrorAudit};
use super::rewind::Rewind;
use super::seek::Seek;
use super::settings::{Begin, Events};
use super::sink::{Sink, SinkEvent};
use crate::api::FeedEvent;
use crate::feed::{Feed, FeedPosition};
use crate::model::json_line;
use crate::model::limits::PAGE_MAX;

use crate::raft::Cluster;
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

/// Publishes events until another node takes over or an error occurs.
pub async fn run<S: Sink>(
    claim: &mut BridgeClaim,
    sink: &mut S,
    selection: &Events,
) -> Result<(), StopReason> {
    let cluster = claim.context.cluster.clone();
    let feed = cluster.feed().ok_or(ConfigError::FeedDisabled)?;
    let filter = selection.feed_filter()?;
    let id = format!("{:032x}", cluster.id());
    let tasks = TaskFilter {
        app: selection.app.clone(),
        labels: selection.labels.clone().into_iter().collect(),
        ..TaskFilter::default()
    };
    let mut audit = MirrorAudit::new(tasks.clone());
    let is_rebuild = S::MIRRORS_TASKS && Seek::pending(&claim.status) == Some(Seek::Oldest);
    let start = start_position(claim, feed, selection.begin)?.filter(|_| !is_rebuild);
    let rewound = start.and_then(|_| Rewind::after_failover(claim, sink.epoch()));
    // A mirror copies all tasks if the feed no longer has the events. Other sinks send what is left.
    let rewound = rewound.map(|to| {
        if S::MIRRORS_TASKS {
            to
        } else {
            to.max(feed.oldest())
        }
    });
    let mut after = match start.map(|start| rewound.map_or(start, |to| to.min(start))) {
        Some(after) if !S::MIRRORS_TASKS || cluster.follow(after).await.is_ok() => after,
        _ => copy_all(&cluster, sink, &tasks).await?,
    };
    let mut rewind = Rewind::new(claim, sink.epoch(), after);
    save_offset(claim, feed, after, &mut rewind).await?;
    if claim.status.paused.is_some() {
        return Ok(());
    }
    let mut saved = after;
    let mut saved_at = claim.context.clock.steady();
    let mut checked_at = saved_at;
    let mut has_unsaved = false;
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
                    json: json_line(&serde_json::to_string(&event).unwrap_or_default()).into(),
                    id: event.id().to_owned(),
                    index: position.index(),
                    news,
                }
            })
            .collect();
        if !events.is_empty() {
            claim.ensure_current()?;
            let skipped = sink.send(&events).await?;
            claim.status.rejected += skipped;
            claim.status.passed += events.len() as u64 - skipped;
            claim.status.error = None;
            claim.progressed = true;
            has_unsaved = true;
        }
        let now = claim.context.clock.steady();
        if now.saturating_sub(checked_at) >= SAVE_INTERVAL {
            claim.ensure_current()?;
            sink.check_server().await?;
            checked_at = now;
        }
        let caught_up = batch.upto == after;
        after = batch.upto;
        if S::MIRRORS_TASKS && audit.finds_loss(&cluster, sink, after).await? {
            tracing::warn!(
                bridge = claim.name,
                "the mirror has lost tasks and is being rebuilt"
            );
            // If the copy fails, the next start must repeat it.
            claim.status.places.clear();
            claim.save_status().await?;
            let started = tokio::time::Instant::now();
            after = copy_all(&cluster, sink, &tasks).await?;
            audit.rest_after_copy(started.elapsed());
            save_offset(claim, feed, after, &mut rewind).await?;
            continue;
        }
        let save_is_due = claim.context.clock.steady().saturating_sub(saved_at) >= SAVE_INTERVAL;
        if has_unsaved && save_is_due || after.index() > saved.index() + IDLE_SAVE_ENTRIES {
            has_unsaved = false;
            save_offset(claim, feed, after, &mut rewind).await?;
            saved = after;
            saved_at = claim.context.clock.steady();
        } else if caught_up {
            // Wait for more events. If some were sent since the offset was last saved, limit the
            // wait, so that the offset is saved soon even if no more arrive.
            let timeout = if has_unsaved {
                SAVE_INTERVAL
            } else {
                AUDIT_INTERVAL
            };
            // A saved lag includes entries without matching events, so no later save may clear it.
            let is_status_stale = match claim.status.error {
                Some(_) => !S::MIRRORS_TASKS || audit.has_run(),
                None => !has_unsaved && claim.status.lag != Some(0),
            };
            if is_status_stale {
                claim.report_progress(Some(0)).await?;
            }
            let _ = tokio::time::timeout(timeout, feed.wait_beyond(after)).await;
        }
    }
}

/// Shows why a sink has failed, and how far it is behind. A sink that cannot connect would otherwise
/// keep its last lag.
pub async fn report_failure(claim: &mut BridgeClaim, error: String) -> Result<(), StopReason> {
    let saved = claim.status.places.get(OFFSET_KEY);
    let saved = saved.and_then(|position| position.parse::<FeedPosition>().ok());
    let Some((feed, saved)) = claim.context.cluster.feed().zip(saved) else {
        return claim.report_error(error).await;
    };
    claim.status.lag = Some(lag(feed, saved));
    claim.status.error = Some(error);
    claim.save_status().await
}

/// Returns how many log entries the feed has beyond a position.
fn lag(feed: &Feed, after: FeedPosition) -> u64 {
    feed.end_position().index().saturating_sub(after.index())
}

async fn save_offset(
    claim: &mut BridgeClaim,
    feed: &Feed,
    after: FeedPosition,
    rewind: &mut Rewind,
) -> Result<(), StopReason> {
    let status = &mut claim.status;
    status.reader.rewind = rewind.advance(after, claim.context.clock.steady());
    status.places = [(OFFSET_KEY.to_owned(), after.to_string())].into();
    status.lag = Some(lag(feed, after));
    status.from = None;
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
    let seek = Seek::pending(status);
    let position = match (&seek, status.places.get(OFFSET_KEY), begin) {
        (Some(Seek::Oldest), ..) => feed.oldest(),
        (Some(Seek::Newest), ..) => feed.end_position(),
        (Some(Seek::To(position)), ..) | (None, Some(position), _) => {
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
    cluster: &Cluster,
    sink: &mut impl Sink,
    filter: &TaskFilter,
) -> Result<FeedPosition, StopReason> {
    cluster.barrier().await?;
    let index = cluster.state().read(|state| state.applied());
    let mut after = None;
    loop {
        let page = cluster.list(filter, after.as_ref(), PAGE_MAX)?;
        sink.copy_page(&page.tasks, index).await?;
        after = page.next;
        if after.is_none() {
            sink.finish_copy(cluster, filter.app.as_deref(), index)
                .await?;
            return Ok(FeedPosition::after_entry(index));
        }
    }
}
