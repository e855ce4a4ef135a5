//! The calendars page: holidays, freeze periods and the schedules that use them.

use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use crate::console::api_client::{PageResult, Visitor, VisitorRole};
use crate::console::layout::components::{
    ActionButton, array_items, field_text, table, time_with_relative, url_encode,
};
use crate::console::layout::page;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Calendars", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let response = visitor.client.get("/v1/calendars").await?;
    let rows = array_items(&response, "calendars").map(|calendar| {
        let name = field_text(calendar, "name");
        let delete = ActionButton {
            name: "Delete",
            call: format!("DELETE /v1/calendars/{}", url_encode(&name)),
            body: &[],
            confirm: Some(format!("Calendar {name} will be deleted")),
            needs: VisitorRole::Manage,
            app: None,
        };
        let schedules: Vec<String> = array_items(calendar, "schedules")
            .filter_map(|id| id.as_str().map(str::to_owned))
            .collect();
        vec![
            html! { strong { (name) } @if let Some(note) = calendar["note"].as_str() { " " (note) } },
            exclusions(calendar),
            html! { @for id in &schedules { a href={ "/ui/schedules/" (url_encode(id)) } { (id) } " " } },
            html! { (time_with_relative(&calendar["at"])) " by " (field_text(calendar, "by")) },
            // The server rejects deleting a calendar that is in use.
            html! { @if schedules.is_empty() { (delete.render(visitor)) } },
        ]
    });
    let headers = ["Name", "Excluded dates", "Schedules", "Changed", ""];
    Ok(html! {
        (table(&headers, rows.collect(), "No calendars."))
        p { "Create or replace one with " code { "horolog calendar create holidays --date 12-25,12-26" } "." }
    })
}

/// Renders the days, hours and freeze periods that a calendar excludes.
fn exclusions(calendar: &Value) -> Markup {
    let lists = ["weekdays", "dates", "hours"].into_iter();
    let words = lists.flat_map(|list| array_items(calendar, list).filter_map(Value::as_str));
    let words: Vec<&str> = words.collect();
    html! {
        (words.join(", "))
        @for freeze in array_items(calendar, "freezes") {
            div { (time_with_relative(&freeze["from"])) " to " (time_with_relative(&freeze["to"])) }
        }
    }
}
