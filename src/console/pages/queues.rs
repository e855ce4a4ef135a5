//! The queues page: queues, their limits and their workers.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};

use crate::api::response_types::{BlockedBy, OpenEnum, QueueSettings, QueueView, Queues, Workers};
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, count_cell, page_actions, panel, primary, status_badge, table, time_with_relative,
};
use crate::console::layout::page;
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::queue::Rate;

/// Queues per page.
const PAGE_SIZE: &str = "500";

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    let after = params.get("after").map_or("", |name| name.trim());
    page(&visitor, "Queues", body(&visitor, after).await)
}

async fn body(visitor: &Visitor, after: &str) -> PageResult<Markup> {
    let client = &visitor.client;
    let url = build_url("/v1/queues", [("limit", PAGE_SIZE), ("after", after)]);
    let (queues, workers) = tokio::try_join!(
        client.get::<Queues>(&url),
        client.get::<Workers>("/v1/workers")
    )?;
    let rows = queues.queues.iter().map(|queue| row(visitor, queue));
    let headers = [
        "Queue",
        "State",
        "#Ready",
        "#Leased",
        "~Oldest",
        "#Workers waiting",
        "Limits",
        "",
    ];
    let worker_rows = workers.workers.iter().map(|worker| {
        vec![
            html! { span.name { (worker.worker) } },
            html! { (worker.queues.join(", ")) },
            count_cell(worker.leased.into()),
            time_with_relative(worker.seen_at),
        ]
    });
    let worker_headers = ["Worker", "Queues", "#Tasks", "Last seen"];
    let empty_text = if after.is_empty() {
        "No queued tasks and no polling workers."
    } else {
        "No more queues."
    };
    Ok(html! {
        (page_actions(&primary(&form_link(visitor, ("New queue", "new-queue"), None, &[]))))
        p.lead { "Workers lease tasks from queues instead of receiving webhooks. A queue exists as soon as a task names it." }
        (table(&headers, rows.collect(), empty_text))
        @if queues.next.is_some() || !after.is_empty() {
            div.actions {
                @if let Some(next) = &queues.next { a.button href=(build_url("/ui/queues", [("after", &**next)])) { "Next page" } }
                @if !after.is_empty() { a.button href="/ui/queues" { "First page" } }
            }
        }
        (panel("Workers", None, &table(&worker_headers, worker_rows.collect(), "No worker has polled in the last two minutes.")))
    })
}

fn row(visitor: &Visitor, queue: &QueueView) -> Vec<Markup> {
    let name = &queue.queue;
    let settings = &queue.settings;
    let paused = settings.paused.is_some();
    let (label, verb) = if paused {
        ("Resume", "resume")
    } else {
        ("Pause", "pause")
    };
    let button = ActionButton {
        name: label,
        call: format!("POST /v1/queues/{}/{verb}", url_encode(name)),
        body: &[],
        confirm: None,
        needs: VisitorRole::Operate,
        app: None,
    };
    let blocked_by = match queue.held_by.as_ref().and_then(OpenEnum::known) {
        Some(BlockedBy::Concurrency) => "concurrency limit reached",
        Some(BlockedBy::Rate) => "rate limit reached",
        Some(BlockedBy::Keys) => "all keys are at their limits",
        Some(BlockedBy::Worker) => "no worker is polling",
        Some(BlockedBy::Pause) | None => "",
    };
    vec![
        html! { a.name href=(build_url("/ui/tasks", [("queue", &**name)])) { (name) } },
        html! { (status_badge(match (paused, blocked_by) { (true, _) => "paused", (_, "") => "active", _ => "blocked" })) @if !blocked_by.is_empty() { div.soft { (blocked_by) } } },
        count_cell(queue.ready as u64),
        count_cell(queue.leased as u64),
        time_with_relative(queue.oldest_at),
        count_cell(queue.waiting_workers.into()),
        html! { span.soft { (format_limits(settings)) } },
        html! { div.actions { (form_link(visitor, ("Edit", "edit-queue"), None, &[("queue", name)])) (button.render(visitor)) } },
    ]
}

/// Formats a pair of limits, such as `200 concurrent, 500/s`.
pub fn format_limit(concurrency: Option<u32>, rate: Option<Rate>) -> String {
    let concurrency = concurrency.map(|n| format!("{n} concurrent"));
    let rate = rate.map(|rate| rate.to_string());
    Vec::from_iter(concurrency.into_iter().chain(rate)).join(", ")
}

/// Formats a queue's limits, such as `200 concurrent, 500/s; per key 2 concurrent`.
fn format_limits(settings: &QueueSettings) -> String {
    let per_key = &settings.per_key;
    let keys =
        Some(format_limit(per_key.concurrency, per_key.rate)).filter(|text| !text.is_empty());
    let keys = keys.map(|text| format!("per key {text}"));
    let overall =
        Some(format_limit(settings.concurrency, settings.rate)).filter(|text| !text.is_empty());
    overall
        .into_iter()
        .chain(keys)
        .collect::<Vec<_>>()
        .join("; ")
}
