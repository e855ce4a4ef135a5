//! The bridges page: the state and progress of each connector.

use axum::response::Response;
use maud::{Markup, html};

use crate::api::response_types::Bridges;
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::layout::components::{ActionButton, count_cell, optional, status_badge, table};
use crate::console::layout::page;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Bridges", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let response: Bridges = visitor.client.get_local("/v1/bridges").await?;
    let rows = response.bridges.iter().map(|bridge| {
        let status = &bridge.standing;
        let paused = status.paused.is_some();
        let (name, verb) = if paused {
            ("Resume", "resume")
        } else {
            ("Pause", "pause")
        };
        let button = ActionButton {
            name,
            call: format!("POST /v1/bridges/{}/{verb}", url_encode(&bridge.name)),
            body: &[],
            confirm: None,
            needs: VisitorRole::Operate,
            app: None,
        };
        let error = status.error.as_deref().unwrap_or_default();
        let state = match (paused, error.is_empty()) {
            (true, _) => "paused",
            (false, true) => "active",
            (false, false) => "failed",
        };
        vec![
            html! { strong { (bridge.name) } div.soft { (status.kind) " " (status.r#type) } },
            html! { (status_badge(state)) @if !error.is_empty() { div.bad { (error) } } },
            html! { (status.node) },
            count_cell(status.passed),
            count_cell(status.rejected),
            optional(status.lag.map(format_count)),
            button.render(visitor),
        ]
    });
    let headers = [
        "Bridge",
        "State",
        "Node",
        "#Processed",
        "#Rejected",
        "#Lag",
        "",
    ];
    Ok(html! {
        p.lead { "Bridges create tasks from messages in other systems, and publish events to them. \
             They are configured in the settings." }
        (table(&headers, rows.collect(), "No bridge has run yet."))
    })
}
