//! The targets page: this node's view of its receivers and their circuit breakers.

use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use crate::console::api_client::{PageResult, Visitor};
use crate::console::layout::components::{
    array_items, count_cell, field_text, status_badge, table,
};
use crate::console::layout::page;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Targets", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let response = visitor.client.get("/v1/targets").await?;
    let mut targets: Vec<&Value> = array_items(&response, "targets").collect();
    // Show targets that need attention first.
    targets.sort_by_key(|target| {
        let queued = target["queued"].as_u64().unwrap_or_default();
        (
            target["breaker"] == "closed",
            std::cmp::Reverse(queued),
            field_text(target, "target"),
        )
    });
    let rows = targets.iter().map(|target| {
        let retry_in = target["tried_again_in"].as_str();
        vec![
            html! { span.name { (field_text(target, "target")) } },
            html! { (status_badge(&field_text(target, "breaker"))) @if let Some(retry_in) = retry_in { div.soft { "retry in " (retry_in) } } },
            count_cell(&target["queued"]),
            html! { (field_text(target, "in_flight")) span.soft { " of " (field_text(target, "places")) } },
            count_cell(&target["calls"]),
            count_cell(&target["failed"]),
        ]
    });
    let headers = [
        "Target",
        "Circuit breaker",
        "#Queued",
        "#Running",
        "#Recent deliveries",
        "#Failed",
    ];
    Ok(html! {
        p.hint {
            "As seen by node " (field_text(&response, "node")) "; each node tracks only its own deliveries. An open circuit breaker means that \
                 a target failed too often, so its due tasks wait."
        }
        (table(&headers, rows.collect(), "This node has made no deliveries yet."))
    })
}
