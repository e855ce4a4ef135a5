//! The bridges page: the state and progress of each connector.

use axum::response::Response;
use maud::{Markup, html};

use crate::console::api_client::{PageResult, Visitor, VisitorRole};
use crate::console::layout::components::{
    ActionButton, array_items, count_cell, field_text, status_badge, table, url_encode,
};
use crate::console::layout::page;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Bridges", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let response = visitor.client.get_local("/v1/bridges").await?;
    let rows = array_items(&response, "bridges").map(|bridge| {
        let paused = bridge["paused"].is_object();
        let (name, verb) = if paused { ("Resume", "resume") } else { ("Pause", "pause") };
        let button = ActionButton {
            name,
            call: format!("POST /v1/bridges/{}/{verb}", url_encode(&field_text(bridge, "name"))),
            body: &[],
            confirm: None,
            needs: VisitorRole::Operate,
            app: None,
        };
        let error = field_text(bridge, "error");
        let status = match (paused, error.is_empty()) {
            (true, _) => "paused",
            (false, true) => "active",
            (false, false) => "failed",
        };
        vec![
            html! { strong { (field_text(bridge, "name")) } div.soft { (field_text(bridge, "kind")) " " (field_text(bridge, "type")) } },
            html! { (status_badge(status)) @if !error.is_empty() { div.bad { (error) } } },
            html! { (field_text(bridge, "node")) },
            count_cell(&bridge["passed"]),
            count_cell(&bridge["rejected"]),
            count_cell(&bridge["lag"]),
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
        p.hint { "Bridges create tasks from messages in other systems, and publish events to them. \
             They are configured in the settings." }
        (table(&headers, rows.collect(), "No bridge has run yet."))
    })
}
