//! The targets page: this node's view of its receivers and their circuit breakers.

use axum::response::Response;
use maud::{Markup, html};
use std::cmp::Reverse;

use crate::api::response_types::Targets;
use crate::console::durations::format_duration;
use crate::console::error::PageResult;
use crate::console::layout::components::{count_cell, status_badge, table};
use crate::console::layout::page;
use crate::console::visitor::Visitor;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Targets", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let Targets {
        node,
        mut targets,
        holds,
    } = visitor.client.get("/v1/targets").await?;
    // Show targets that need attention first.
    targets.sort_by_key(|target| {
        (
            target.breaker == "closed",
            Reverse(target.queued),
            target.target.clone(),
        )
    });
    let rows = targets.iter().map(|target| {
        vec![
            html! { span.name { (target.target) } },
            html! { (status_badge(&target.breaker)) @if let Some(retry_in) = target.tried_again_in { div.soft { "retry in " (format_duration(retry_in)) } } },
            count_cell(target.queued as u64),
            html! { (target.in_flight) span.soft { " of " (target.places) } },
            count_cell(target.calls.into()),
            count_cell(target.failed.into()),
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
    let hold_rows = holds
        .iter()
        .map(|hold| vec![html! { (hold.explanation) }, count_cell(hold.queued)]);
    Ok(html! {
        p.lead {
            "As seen by node " (node) "; each node tracks only its own deliveries. An open circuit breaker means that \
                 a target failed too often, so its due tasks wait."
        }
        (table(&headers, rows.collect(), "This node has made no deliveries yet."))
        h2 { "Held deliveries" }
        (table(&["Reason", "#Queued"], hold_rows.collect(), "No node is holding deliveries back."))
    })
}
