//! The queues page: queues, their limits and their workers.

use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use crate::console::api_client::{PageResult, Visitor, VisitorRole};
use crate::console::layout::components::{
    ActionButton, array_items, count_cell, field_text, panel, status_badge, table,
    time_with_relative, url_encode,
};
use crate::console::layout::page;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Queues", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let client = &visitor.client;
    let (queues, workers) = tokio::try_join!(client.get("/v1/queues"), client.get("/v1/workers"))?;
    let rows = array_items(&queues, "queues").map(|queue| row(visitor, queue));
    let headers = [
        "Queue",
        "State",
        "#Ready",
        "#Leased",
        "Oldest",
        "#Workers waiting",
        "Limits",
        "",
    ];
    let worker_rows = array_items(&workers, "workers").map(|worker| {
        let queues: Vec<&str> = array_items(worker, "queues")
            .filter_map(Value::as_str)
            .collect();
        vec![
            html! { span.name { (field_text(worker, "worker")) } },
            html! { (queues.join(", ")) },
            count_cell(&worker["leased"]),
            time_with_relative(&worker["seen_at"]),
        ]
    });
    let worker_headers = ["Worker", "Queues", "#Tasks", "Last seen"];
    Ok(html! {
        p.hint { "Workers lease tasks from queues instead of receiving webhooks. A queue exists as \
             soon as a task names it." }
        (table(&headers, rows.collect(), "No queued tasks and no polling workers."))
        (panel("Workers", None, &table(&worker_headers, worker_rows.collect(), "No worker has polled in the last two minutes.")))
    })
}

fn row(visitor: &Visitor, queue: &Value) -> Vec<Markup> {
    let (name, settings) = (field_text(queue, "queue"), &queue["settings"]);
    let paused = settings["paused"].is_object();
    let (label, verb) = if paused {
        ("Resume", "resume")
    } else {
        ("Pause", "pause")
    };
    let button = ActionButton {
        name: label,
        call: format!("POST /v1/queues/{}/{verb}", url_encode(&name)),
        body: &[],
        confirm: None,
        needs: VisitorRole::Operate,
        app: None,
    };
    let blocked_by = match queue["held_by"].as_str() {
        Some("concurrency") => "concurrency limit reached",
        Some("rate") => "rate limit reached",
        Some("keys") => "all keys are at their limits",
        Some("worker") => "no worker is polling",
        _ => "",
    };
    vec![
        html! { strong { (name) } },
        html! { (status_badge(if paused { "paused" } else { "active" })) @if !blocked_by.is_empty() { div.soft { (blocked_by) } } },
        count_cell(&queue["ready"]),
        count_cell(&queue["leased"]),
        time_with_relative(&queue["oldest_at"]),
        count_cell(&queue["waiting_workers"]),
        html! { span.soft { (format_limits(settings)) } },
        button.render(visitor),
    ]
}

/// Formats a queue's limits, such as `200 concurrent, 500/s; per key 2 concurrent`.
fn format_limits(settings: &Value) -> String {
    let format_one = |limits: &Value| {
        let concurrency = limits["concurrency"]
            .as_u64()
            .map(|n| format!("{n} concurrent"));
        let rate = limits["rate"].as_str().map(str::to_owned);
        concurrency
            .into_iter()
            .chain(rate)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let keys = Some(format_one(&settings["per_key"])).filter(|text| !text.is_empty());
    let keys = keys.map(|text| format!("per key {text}"));
    let overall = Some(format_one(settings)).filter(|text| !text.is_empty());
    overall
        .into_iter()
        .chain(keys)
        .collect::<Vec<_>>()
        .join("; ")
}
