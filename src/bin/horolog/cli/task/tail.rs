//! `horolog task tail`: streams events from the change feed.

use anyhow::{Context, Result};
use clap::Args;
use std::time::Duration;

use crate::cli::client::{ApiClient, LineStream};
use crate::cli::output::{cell, print_note, stored_cell, try_print_data, try_print_line};
use horolog::api::response_types::{FeedData, FeedEvent};

/// A connection that is idle for this long is treated as dead. Even without events, the server
/// sends its change-feed position every 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct TailArgs {
    /// Only events of this application.
    #[arg(long)]
    app: Option<String>,
    /// Only events of the task with this id.
    #[arg(long, requires = "app")]
    id: Option<String>,
    /// Only events of these kinds: `done,dead`.
    #[arg(long, value_name = "KIND,…")]
    kinds: Option<String>,
    /// Only events of tasks with this label; can be repeated.
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Start after this position (an event's `sequence`, or a log index), or at the `oldest` event.
    #[arg(long, value_name = "POSITION", default_value = "now")]
    from: String,
    /// Exit after the existing events instead of following.
    #[arg(long)]
    end: bool,
}

/// Prints events until interrupted or, with `--end`, until the feed is exhausted. Reconnects after
/// a lost connection without skipping events.
pub async fn tail(server: &ApiClient, args: &TailArgs) -> Result<()> {
    let mut from = args.from.clone();
    let mut lines = connect(server, args, &from).await?;
    loop {
        while let Some(line) = next_line(&mut lines).await {
            let event = serde_json::from_str::<FeedEvent>(&line);
            if let Ok(event) = &event {
                from.clone_from(&event.id);
            }
            if server.as_json {
                try_print_data(&line)?;
                continue;
            }
            let event = event.context("cannot parse an event of the change feed")?;
            if let Some(data) = &event.data {
                try_print_line(&format_event(&event, data))?;
            }
        }
        if args.end {
            return Ok(());
        }
        print_note("connection lost; reconnecting");
        lines = loop {
            #[allow(clippy::disallowed_methods)] // This sleep is the delay before reconnecting.
            tokio::time::sleep(RECONNECT_INTERVAL).await;
            match connect(server, args, &from).await {
                Ok(lines) => break lines,
                // The server rejected the request, so retrying would not help.
                Err(error) if error.is::<crate::cli::client::RequestRejected>() => {
                    return Err(error);
                }
                Err(_) => {}
            }
        };
    }
}

async fn connect(server: &ApiClient, args: &TailArgs, from: &str) -> Result<LineStream> {
    let request = server
        .get("/v1/feed")
        .query("from", Some(from))
        .query("follow", args.end.then_some(false))
        .query("app", args.app.as_ref())
        .query("id", args.id.as_ref())
        .query("kinds", args.kinds.as_ref());
    request.with_labels(&args.labels)?.lines().await
}

/// Returns the next line, or `None` if the connection is lost or the response has ended.
async fn next_line(lines: &mut LineStream) -> Option<String> {
    tokio::time::timeout(IDLE_TIMEOUT, lines.next())
        .await
        .ok()?
}

/// Formats an event as one line: time, type, subject and details.
fn format_event(event: &FeedEvent, data: &FeedData) -> String {
    let kind = cell(&event.r#type);
    let kind = kind.trim_start_matches("horolog.").trim_end_matches(".v1");
    let mut line = format!(
        "{}  {:<12} {}",
        cell(&event.time),
        kind.trim_start_matches("task."),
        cell(&event.subject)
    );
    let details = match (&data.event, &data.notice) {
        (Some(event), _) => vec![
            (
                "attempt",
                cell(&(event.attempt > 0).then_some(event.attempt)),
            ),
            ("node", cell(&event.node)),
            ("status", cell(&event.status)),
            ("by", cell(&event.by)),
            ("error", stored_cell(event.error.as_deref())),
        ],
        (None, Some(notice)) => vec![
            ("version", cell(&notice.version)),
            ("by", cell(&notice.by)),
            ("reason", cell(&notice.reason)),
        ],
        (None, None) => Vec::new(),
    };
    for (name, value) in details.iter().filter(|(_, value)| !value.is_empty()) {
        line.push_str(&format!("  {name} {value}"));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn format(kind: &str, subject: &str, data: &Value) -> String {
        let event = json!({
            "specversion": "1.0", "id": "c/1", "source": "/horolog/c", "sequence": "1",
            "type": kind, "subject": subject, "time": "2027-01-01T00:00:00.000Z", "data": data,
        });
        let event: FeedEvent = serde_json::from_str(&event.to_string()).unwrap();
        format_event(&event, event.data.as_ref().unwrap())
    }

    #[test]
    fn formats_event_on_one_line() {
        let data = json!({
            "index": 7, "at": "2027-01-01T00:00:00.000Z", "kind": "retry",
            "attempt": 2, "node": 3, "status": 503, "error": "busy\nvery", "by": null,
        });
        assert_eq!(
            format("horolog.task.retry.v1", "shop/order-17", &data),
            "2027-01-01T00:00:00.000Z  retry        shop/order-17  attempt 2  node 3  status 503  \
             error busy\\nvery"
        );
        let data = json!({ "version": 2, "by": "token" });
        assert_eq!(
            format("horolog.schedule.paused.v1", "shop.report", &data),
            "2027-01-01T00:00:00.000Z  schedule.paused shop.report  version 2  by token"
        );
    }
}
