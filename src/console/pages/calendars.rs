//! The calendars page: holidays, freeze periods and the schedules that use them.

use axum::response::Response;
use maud::{Markup, html};

use crate::api::display_principal;
use crate::api::response_types::{CalendarDto, CalendarList, CalendarView};
use crate::console::error::PageResult;
use crate::console::forms::form_link;
use crate::console::layout::components::{ActionButton, table, time_with_relative};
use crate::console::layout::page;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Calendars", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let response: CalendarList = visitor.client.get("/v1/calendars").await?;
    let rows = response.calendars.iter().map(|calendar| {
        let CalendarView { name, version, schedules, warning, .. } = calendar;
        let delete = ActionButton {
            name: "Delete",
            call: format!("DELETE /v1/calendars/{}", url_encode(name)),
            body: &[],
            confirm: Some(format!("Calendar {name} will be deleted")),
            needs: VisitorRole::Manage,
            app: None,
        };
        vec![
            html! { strong { (name) } @if let Some(note) = &version.calendar.note { div.soft { (note) } } @if let Some(warning) = warning { div.warn { (warning) } } },
            exclusions(&version.calendar),
            html! { @for id in schedules { a href={ "/ui/schedules/" (url_encode(id)) } { (id) } " " } },
            html! { (time_with_relative(version.at)) " by " (display_principal(&version.by)) },
            html! { div.actions {
                (form_link(visitor, ("Edit", "edit-calendar"), None, &[("name", name)]))
                // The API refuses to delete a calendar that a schedule uses.
                @if schedules.is_empty() { (delete.render(visitor)) }
            } },
        ]
    });
    let headers = ["Name", "Excluded dates", "Schedules", "Changed", ""];
    Ok(html! {
        div.actions { span.push {} (form_link(visitor, ("New calendar", "new-calendar"), None, &[])) }
        (table(&headers, rows.collect(), "No calendars."))
    })
}

/// Renders the days, hours and freeze periods that a calendar excludes.
fn exclusions(calendar: &CalendarDto) -> Markup {
    let lists = [&calendar.weekdays, &calendar.dates, &calendar.hours];
    let words: Vec<&str> = lists.into_iter().flatten().map(String::as_str).collect();
    html! {
        (words.join(", "))
        @if !calendar.working_days.is_empty() { div.soft { "working days: " (calendar.working_days.join(", ")) } }
        @for freeze in &calendar.freezes {
            div { (time_with_relative(freeze.from)) " to " (time_with_relative(freeze.to)) }
        }
    }
}
