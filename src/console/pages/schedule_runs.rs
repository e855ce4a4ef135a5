//! The table of a schedule's runs: the result, duration and error of each.

use futures::future::join_all;
use maud::{Markup, html};

use crate::api::display_text;
use crate::api::response_types::{AttemptView, RunHistoryEntry, TaskAttempts};
use crate::console::client::ConsoleClient;
use crate::console::counts::{format_count, plural};
use crate::console::durations::format_duration;
use crate::console::layout::components::{
    absolute_time, error_text, status_badge, table, task_url,
};
use crate::console::url::url_encode;

/// Rows per page.
const ROWS_MAX: usize = 10;

/// Renders the first `entries`, and returns how many that are. Consecutive occurrences that did not
/// run for the same reason share a row, so that they do not hide the runs.
pub async fn render(client: &ConsoleClient, entries: &[RunHistoryEntry]) -> (Markup, usize) {
    let is_alike = |a: &RunHistoryEntry, b: &RunHistoryEntry| {
        a.task.is_none()
            && (&a.outcome, &a.reason, &a.calendar) == (&b.outcome, &b.reason, &b.calendar)
    };
    let groups = Vec::from_iter(entries.chunk_by(is_alike).take(ROWS_MAX));
    let attempts = join_all(groups.iter().map(|group| fetch_attempts(client, &group[0]))).await;
    let rows = groups
        .iter()
        .zip(&attempts)
        .map(|(group, attempts)| row(group, attempts));
    let headers = ["Planned", "Result", "Duration", "Details"];
    let shown = groups.iter().map(|group| group.len()).sum();
    (table(&headers, rows.collect(), "No runs yet."), shown)
}

/// Returns no attempts once the task's history has expired.
async fn fetch_attempts(client: &ConsoleClient, entry: &RunHistoryEntry) -> Vec<AttemptView> {
    let Some(task) = &entry.task else {
        return Vec::new();
    };
    let path = format!(
        "/v1/tasks/{}/{}/attempts",
        url_encode(&task.app),
        url_encode(&task.id)
    );
    let response = client.get_local::<TaskAttempts>(&path).await;
    response.map_or_else(|_| Vec::new(), |response| response.attempts)
}

fn row(group: &[RunHistoryEntry], attempts: &[AttemptView]) -> Vec<Markup> {
    let entry = &group[0];
    let last_ended = attempts.iter().rfind(|attempt| attempt.ended.is_some());
    let result = match (&entry.task, entry.stage.as_deref(), last_ended) {
        (None, ..) => &*entry.outcome,
        (_, Some(stage), _) => stage,
        (_, None, Some(attempt)) if attempt.error.is_some() => "retrying",
        _ if attempts.iter().any(|attempt| attempt.started.is_some()) => "running",
        _ => "waiting",
    };
    let took = last_ended.and_then(|attempt| Some(attempt.ended?.since(attempt.started?)));
    let mut notes = Vec::new();
    notes.extend((entry.cause != "planned").then(|| entry.cause.to_string()));
    notes.extend(
        (entry.outcome == "late" && entry.cause == "planned").then(|| "started late".to_owned()),
    );
    notes.extend((attempts.len() > 1).then(|| plural(attempts.len() as u64, "attempt")));
    notes.extend(match (&entry.calendar, &entry.reason) {
        (Some(calendar), _) if entry.task.is_some() => {
            Some(format!("moved by the calendar {calendar}"))
        }
        (Some(calendar), _) => Some(format!("excluded by the calendar {calendar}")),
        (None, reason) => reason
            .as_ref()
            .map(|reason| display_text(reason).replace('_', "-")),
    });
    vec![
        html! {
            @match &entry.task {
                Some(task) => a href=(task_url(&task.app, &task.id)) { (absolute_time(entry.planned)) },
                None => (absolute_time(entry.planned)),
            }
            @if group.len() > 1 { div.soft { "and " (format_count(group.len() as u64 - 1)) " before" } }
        },
        status_badge(result),
        html! { @if let Some(took) = took { span.nowrap { (format_duration(took)) } } },
        html! {
            @if let Some((attempt, error)) = last_ended.and_then(|attempt| Some((attempt, attempt.error.as_ref()?))) {
                (error_text(error, attempt.message.as_deref())) " "
            }
            @if !notes.is_empty() { span.soft { (notes.join(", ")) } }
        },
    ]
}
