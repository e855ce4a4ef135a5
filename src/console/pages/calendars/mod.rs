//! The calendars page, and the page of one calendar.

pub mod import;
mod month;

use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::Response;
use jiff::civil::Date;
use maud::{Markup, html};

use self::month::Days;
use crate::api::display_principal;
use crate::api::response_types::{CalendarDto, CalendarList, CalendarView};
use crate::console::counts::{format_count, plural};
use crate::console::error::{ApiFailure, PageResult};
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, absolute_time, calendar_url, menu, optional, page_actions, panel, primary,
    relative_time, schedule_link, table,
};
use crate::console::layout::page;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};

/// Number of schedules that a calendar's page links to.
const SCHEDULES_LISTED: usize = 20;

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Calendars", list(&visitor).await)
}

pub async fn show_one(
    visitor: Visitor,
    Path(name): Path<String>,
    Query(query): Query<FormFields>,
) -> Response {
    page(&visitor, &name, detail(&visitor, &name, &query).await)
}

async fn list(visitor: &Visitor) -> PageResult<Markup> {
    let response: CalendarList = visitor.client.get("/v1/calendars").await?;
    let mut rows = Vec::new();
    for view in &response.calendars {
        let calendar = &view.version.calendar;
        let days = Days::new(calendar, visitor.client.now())?;
        rows.push(vec![
            html! {
                a.name href=(calendar_url(&view.name)) { (view.name) }
                @if let Some(note) = &calendar.note { div.soft { (note) } }
                @if let Some(warning) = &view.warning { div.warn { (warning) } }
            },
            html! { (summary(calendar)) },
            html! { @if let Some(day) = days.next_holiday() { span.nowrap { (day) } " " span.soft { (optional(calendar.name_on(day))) } } },
            html! { (format_count(view.schedules.len() as u64)) },
        ]);
    }
    let headers = ["Calendar", "Excludes", "Next holiday", "#Schedules"];
    Ok(html! {
        (page_actions(&html! {
            (form_link(visitor, ("New calendar", "new-calendar"), None, &[]))
            (primary(&import::link(visitor, "")))
        }))
        (table(&headers, rows, "No calendars. A calendar keeps schedules from running on holidays or during a freeze."))
    })
}

fn summary(calendar: &CalendarDto) -> String {
    let counts = [
        (calendar.dates.len(), "date"),
        (calendar.freezes.len(), "freeze period"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts = counts.map(|(count, noun)| plural(count as u64, noun));
    let rules = calendar.weekdays.iter().chain(&calendar.hours).cloned();
    Vec::from_iter(counts.chain(rules)).join(", ")
}

async fn detail(visitor: &Visitor, name: &str, query: &FormFields) -> PageResult<Markup> {
    let path = format!("/v1/calendars/{}", url_encode(name));
    let view: CalendarView = visitor.client.get(&path).await?;
    let days = Days::new(&view.version.calendar, visitor.client.now())?;
    let month = match query.get("month") {
        Some(month) => format!("{month}-01").parse::<Date>().map_err(|_| {
            let detail = format!("{month:?} is not a month; expected a value such as 2030-01");
            ApiFailure::new(StatusCode::BAD_REQUEST, detail)
        })?,
        None => days.today.first_of_month(),
    };
    let delete = ActionButton {
        name: "Delete",
        call: format!("DELETE {path}"),
        body: &[],
        confirm: Some(format!("Calendar {name} will be deleted")),
        needs: VisitorRole::Manage,
        app: None,
    };
    let base = calendar_url(name);
    // The API refuses to delete a calendar that a schedule uses.
    let delete = Some(delete.render_returning_to(visitor, "/ui/calendars"))
        .filter(|button| view.schedules.is_empty() && !button.0.is_empty());
    Ok(html! {
        (page_actions(&html! {
            (import::link(visitor, name))
            (primary(&form_link(visitor, ("Edit", "edit-calendar"), None, &[("name", name)])))
            (menu(&html! { @if let Some(delete) = delete { span.destructive { (delete) } } }))
        }))
        @if let Some(note) = &view.version.calendar.note { p.lead { (note) } }
        @if let Some(warning) = &view.warning { p.notice { (warning) } }
        div.split {
            (days.render_month(month, &base))
            div {
                (panel(&format!("Dates in {}", month.year()), None, &days.render_year(month, &base)))
                (panel("Settings", None, &settings(&view)))
            }
        }
    })
}

fn settings(view: &CalendarView) -> Markup {
    let calendar = &view.version.calendar;
    let more = view.schedules.len().saturating_sub(SCHEDULES_LISTED);
    html! {
        dl.pairs {
            dt { "Time zone" } dd { (calendar.zone.as_deref().unwrap_or("That of each schedule")) }
            @for (name, items) in [("Weekdays off", &calendar.weekdays), ("Hours off", &calendar.hours)] {
                @if !items.is_empty() { dt { (name) } dd { (items.join(", ")) } }
            }
            @for freeze in &calendar.freezes {
                dt { "Freeze" } dd { (absolute_time(freeze.from)) " to " (absolute_time(freeze.to)) }
            }
            @if let Some(day) = &view.runs_out_on { dt { "Complete until" } dd { (day) } }
            dt { "Schedules" }
            dd {
                @for id in view.schedules.iter().take(SCHEDULES_LISTED) { div { (schedule_link(id)) } }
                @if more > 0 { "and " (format_count(more as u64)) " more" }
                @if view.schedules.is_empty() { span.none { "None" } }
            }
            dt { "Changed" } dd { (relative_time(view.version.at)) " by " (display_principal(&view.version.by)) }
        }
    }
}
