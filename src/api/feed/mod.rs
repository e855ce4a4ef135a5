//! `GET /v1/feed`: streams the change feed as NDJSON or server-sent events.
//!
//! `event.rs` defines the event format, and `stream.rs` serves one connection.

pub(crate) mod event;
pub(crate) mod filter;
mod stream;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use std::sync::Arc;

pub use self::event::FeedEvent;
use self::filter::FeedFilter;
use self::stream::{FeedStream, StreamFormat};
use crate::api::request::ApiState;
use crate::api::request::auth::scope::Scope;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::feed::{FeedGone, FeedPosition};
use crate::raft::Cluster;

const EVENT_STREAM: &str = "text/event-stream";
const NDJSON: &str = "application/x-ndjson";
/// The header in which a reconnecting browser sends its last position.
const LAST_EVENT_ID: &str = "last-event-id";

/// Streams the change feed from a given position, delivering each event once and in order.
///
/// Each NDJSON line or server-sent event is a CloudEvent. Events of type `horolog.feed.bookmark.v1`
/// are sent every 5 s and only report how far the feed has been scanned.
#[utoipa::path(get, path = "/v1/feed", tag = "feed", params(
    ("from" = Option<String>, Query, description = "Start after this position: the `sequence` or `id` of an event, a log index, `oldest`, \
         or `now` (the default)"),
    ("follow" = Option<bool>, Query, description = "`false`: close the stream at the current end of the feed"),
    ("app" = Option<String>, Query),
    ("id" = Option<String>, Query, description = "Only events of the task with this ID"),
    ("kinds" = Option<String>, Query, description = "Only events of these comma-separated kinds, such as `done,dead`"),
    ("label.KEY" = Option<String>, Query),
    ("payload" = Option<bool>, Query, description = "`true`: include the full task as it was after the event"),
    ("last-event-id" = Option<String>, Header, description = "Overrides `from`; browsers send it when they reconnect"),
), responses(
    (status = 200, description = "One event per line", body = FeedEvent, content_type = "application/x-ndjson"),
    (status = 404, description = "`/problems/no-feed`: the change feed is disabled on this node"),
    (status = 410, description = "`/problems/feed-gone`: events after this position have been deleted; list the tasks and \
         resume from there. A server-sent event stream receives `event: reset` instead")))]
pub async fn feed(
    State(api): State<Arc<ApiState>>,
    scope: Scope,
    params: Params,
    headers: HeaderMap,
) -> ApiResult {
    let filter = FeedFilter::from_params(&params, scope)?;
    let follow = params.flag_or("follow", true)?;
    let payload = params.flag("payload")?;
    let cluster = api.cluster()?;
    let Some(feed) = cluster.feed() else {
        return Err(Problem::new(
            Kind::NoFeed,
            "to enable the change feed, set feed.keep on every node, for example to \"3d\"",
        ));
    };
    let accepted = headers.get(header::ACCEPT).and_then(|a| a.to_str().ok());
    let (format, media_type) = if accepted.is_some_and(|a| a.contains(EVENT_STREAM)) {
        (StreamFormat::Sse, EVENT_STREAM)
    } else {
        (StreamFormat::Ndjson, NDJSON)
    };
    let last_event_id = headers.get(LAST_EVENT_ID).and_then(|id| id.to_str().ok());
    let from = match last_event_id.or(params.get("from")) {
        None | Some("now") => Ok(feed.end_position()),
        Some("oldest") => Ok(feed.oldest()),
        Some(from) => resolve_start(&api, cluster, from).await?,
    };
    let mut stream = FeedStream::new(&api, cluster.clone(), filter, format);
    stream.include_task = payload;
    stream.until = (!follow).then(|| feed.end_position());
    match (from, format) {
        (Ok(from), _) => stream.start_after(from),
        (Err(gone), StreamFormat::Sse) => stream.reset(gone),
        (Err(gone), StreamFormat::Ndjson) => return Err(gone_problem(gone)),
    }
    Ok(streaming_response(stream, media_type))
}

/// Parses the change feed position that a client asked to resume from. Returns `Ok(Err(_))` if the
/// position is valid but its events are no longer available.
async fn resolve_start(
    api: &ApiState,
    cluster: &Cluster,
    from: &str,
) -> Result<Result<FeedPosition, FeedGone>, Problem> {
    let invalid = |reason: String| Problem::invalid(format!("`from`: {reason}"));
    let (is_same_cluster, position) = match event::without_kind(from).split_once('/') {
        Some((id, position)) => (id == event::cluster_id(cluster), position),
        None => (true, from),
    };
    let from: FeedPosition = position.parse().map_err(invalid)?;
    if !is_same_cluster {
        // The position belongs to another cluster, for example the one whose backup this cluster
        // was restored from.
        let now = cluster.feed().map_or(from, |feed| feed.end_position());
        return Ok(Err(FeedGone { oldest: now, now }));
    }
    if cluster
        .feed()
        .is_some_and(|feed| from > feed.end_position())
    {
        // The client may have got this feed position from a node that is slightly ahead of this
        // one. Catch up with the leader before rejecting it as lying in the future.
        let cluster = api.read_barrier(false).await?;
        let now = FeedPosition::after_entry(cluster.state().read(|state| state.applied()));
        if from > now {
            return Err(invalid(format!(
                "{from} is beyond the end of the feed ({now})"
            )));
        }
    }
    Ok(cluster.follow(from).await.map(|_| from))
}

fn gone_problem(gone: FeedGone) -> Problem {
    Problem {
        feed: Some(Box::new((gone.oldest.to_string(), gone.now.to_string()))),
        ..Problem::new(
            Kind::FeedGone,
            "list the tasks and resume from the `Horolog-Index` of that response, or resume from \
             `oldest` and skip the missing events",
        )
    }
}

fn streaming_response(stream: FeedStream, media_type: &'static str) -> Response {
    let mut response = stream.into_body().into_response();
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_TYPE, media_type),
        // Without these headers, proxies buffer the stream.
        (header::CACHE_CONTROL, "no-cache, no-transform"),
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
