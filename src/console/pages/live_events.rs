//! The events page: a live view of the change feed.

use axum::body::Body;
use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use maud::{Markup, html};
use std::time::Duration;

use crate::api::response_types::TaskStats;
use crate::console::error::{ApiFailure, PageResult};
use crate::console::form_fields::FormFields;
use crate::console::layout::components::error_message;
use crate::console::layout::page;
use crate::console::url::build_url;
use crate::console::visitor::Visitor;

/// Event kinds shown by default. Excludes triggers and starts, which are the most frequent.
const DEFAULT_KINDS: &str = "submitted,changed,run,retry,redispatched,done,dead,cancelled,expired,schedule.created,schedule.changed,\
schedule.paused,schedule.resumed,schedule.deleted,app.paused,app.resumed";
const FAILURE_KINDS: &str = "retry,dead,expired,redispatched";

/// Number of recent log entries whose events are shown when the page opens.
const RECENT_ENTRIES: u64 = 50;
/// Pause between the chunks of change-feed events sent to the browser, which slows the page to
/// reading speed.
const CHUNK_INTERVAL: Duration = Duration::from_millis(250);

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    page(&visitor, "Events", body(&visitor, &params).await)
}

fn feed_url(params: &FormFields, more: &[(&str, &str)]) -> String {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let kinds = match param("kinds") {
        "" => DEFAULT_KINDS,
        "all" => "",
        "failures" => FAILURE_KINDS,
        kinds => kinds,
    };
    let query = [("app", param("app")), ("id", param("id")), ("kinds", kinds)];
    build_url("/v1/feed", query.into_iter().chain(more.iter().copied()))
}

async fn body(visitor: &Visitor, params: &FormFields) -> PageResult<Markup> {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    // Send a trial request first, to check that the change feed is enabled and the filter is valid.
    let probe_url = feed_url(params, &[("follow", "false")]);
    // Get the current log index, so that the stream can start with the most recent events.
    let stats: TaskStats = visitor.client.get_local("/v1/stats").await?;
    let from = stats.index.saturating_sub(RECENT_ENTRIES).to_string();
    let filters = ["app", "id", "kinds"]
        .map(|name| (name, param(name)))
        .into_iter();
    let stream = build_url(
        "/ui/events/stream",
        filters.chain([("from", from.as_str())]),
    );
    let probe_error = visitor
        .client
        .stream(&probe_url, "text/event-stream")
        .await
        .err();
    let kinds = [
        ("", "Important"),
        ("failures", "Failures only"),
        ("all", "All"),
    ];
    Ok(html! {
        form.filter action="/ui/events" role="search" {
            label { span { "Application" } input name="app" value=(param("app")) size="14"; }
            label { span { "Id" } input name="id" value=(param("id")) size="20"; }
            label { span { "Events" } select name="kinds" {
                @for (kinds, name) in kinds { option value=(kinds) selected[param("kinds") == kinds] { (name) } }
            } }
            button { "Show" }
        }
        @match probe_error {
            Some(ApiFailure { status: StatusCode::NOT_FOUND, .. }) => div.notice {
                span { "The change feed is disabled on this node. Set " code { "feed.keep" } " on every node, for example to " code { "\"1d\"" } ", to see live events." }
            },
            Some(failure) => (error_message(&failure.detail)),
            None => {
                p.hint #told role="status" { "Requires JavaScript: events appear here as they happen." }
                div.table data-stream=(stream) {
                    table {
                        thead { tr { @for head in ["Time", "Event", "Subject", "Details"] { th scope="col" { (head) } } } }
                        tbody {}
                    }
                }
            }
        }
    })
}

/// Streams the feed to an open page as server-sent events.
pub async fn stream(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    let from = params.get("from").map_or("now", String::as_str);
    let feed = feed_url(&params, &[("from", from)]);
    let response = visitor.client.stream(&feed, "text/event-stream").await;
    match response {
        Ok(response) => {
            response.map(|body| Body::from_stream(body.into_data_stream().then(throttle)))
        }
        Err(failure) => (failure.status, failure.detail).into_response(),
    }
}

/// Delays one chunk of events, so that the page updates slowly enough to read. The delay also slows
/// the reading of the change feed (backpressure).
async fn throttle<T>(chunk: T) -> T {
    #[allow(clippy::disallowed_methods)] // This sleep throttles the stream on purpose.
    tokio::time::sleep(CHUNK_INTERVAL).await;
    chunk
}
