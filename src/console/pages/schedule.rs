//! The detail page of a schedule: run history, upcoming occurrences and versions.

use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use serde_json::{Value, json};

use super::schedules::{format_timing, group, schedule_button};
use crate::console::actions::FormFields;
use crate::console::api_client::{ConsoleClient, PageResult, Visitor, VisitorRole};
use crate::console::charts::run_calendar::{
    CalendarData, CalendarScale, ZoneClock, render_calendar,
};
use crate::console::layout::components::{
    ActionButton, absolute_time, array_items, build_url, field_text, format_count, panel,
    parse_time, status_badge, summary_list, table, task_link, time_with_relative, url_encode,
};
use crate::console::layout::page_with_heading;

/// Number of run history entries shown in the calendar: two API pages.
const CALENDAR_ENTRIES: usize = 2_000;
const PAGE_SIZE: usize = 1_000;
/// Number of run history entries listed in the table.
const TABLE_ENTRIES: usize = 25;
/// Number of upcoming occurrences listed.
const UPCOMING_ROWS: usize = 8;

pub async fn show(
    visitor: Visitor,
    Path(id): Path<String>,
    Query(params): Query<FormFields>,
) -> Response {
    let (_, name) = crate::model::split_schedule_id(&id);
    let heading = html! { span.soft { (id.strip_suffix(name).unwrap_or_default()) } wbr; (name) };
    let body = body(&visitor, &id, &params).await;
    page_with_heading(&visitor, &id, &heading, body)
}

async fn body(visitor: &Visitor, id: &str, params: &FormFields) -> PageResult<Markup> {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let path = format!("/v1/schedules/{}", url_encode(id));
    let (next, history) = (format!("{path}/next?count=50"), format!("{path}/history"));
    let limit = TABLE_ENTRIES.to_string();
    let entries = ["from", "to", "outcome", "before"].map(|name| (name, param(name)));
    let entries = entries.into_iter().chain([("limit", limit.as_str())]);
    let entries = build_url(&format!("{path}/fires"), entries);
    let client = &visitor.client;
    let (schedule, next, fires, entries, history) = tokio::try_join!(
        client.get_local(&path),
        client.get_local(&next),
        fetch_run_history(client, &path),
        client.get_local(&entries),
        client.get_local(&history),
    )?;
    // The URL may spell the id without its group, so use the canonical id.
    let id = schedule["id"].as_str().unwrap_or(id);
    let zone = field_text(&next, "zone");
    let base = format!("/ui/schedules/{}", url_encode(id));
    let data = CalendarData {
        fires: &fires,
        next: &next,
        kept_from: parse_time(&entries["kept_from"]),
        wall: &ZoneClock::for_zone(&zone),
        now: client.now(),
        base: &base,
        ahead: false,
    };
    Ok(html! {
        (buttons(visitor, id, &path, &field_text(&schedule, "state")))
        (summary(&schedule, &zone))
        @if let Some(problem) = schedule["problem"].as_str() { p.problem { "This schedule cannot fire: " (problem) } }
        @for note in array_items(&schedule, "notes") { p.hint { (note.as_str().unwrap_or_default()) } }
        div.panels data-zone=(zone) {
            (panel("Run history", None, &html! {
                (scale_tabs(&base, param("by")))
                (render_calendar(&data, CalendarScale::from_name(param("by"))))
            }))
            (panel("Next", None, &upcoming_table(&next)))
        }
        div data-zone=(zone) {
            div #lines { (panel("History entries", None, &html! {
                @if !param("from").is_empty() {
                    p.hint { "Showing entries planned from " (absolute_time(&json!(param("from")))) ". " a href={ (base) "#lines" } { "All entries" } }
                }
                (history_table(&entries))
                @if let Some(before) = entries["next"].as_u64() {
                    @let rest = ["by", "from", "to", "outcome"].map(|name| (name, param(name)));
                    p.actions { a.button href={ (build_url(&base, rest.into_iter().chain([("before", before.to_string().as_str())]))) "#lines" } { "Older entries" } }
                }
            })) }
            (panel("Versions", None, &versions(visitor, id, &path, &history)))
        }
        details { summary { "Raw JSON" } pre { (serde_json::to_string_pretty(&schedule).unwrap_or_default()) } }
    })
}

/// Fetches the latest run history entries, newest first.
async fn fetch_run_history(client: &ConsoleClient, path: &str) -> PageResult<Vec<Value>> {
    let (mut entries, mut before) = (Vec::new(), String::new());
    while entries.len() < CALENDAR_ENTRIES {
        let mut page = client
            .get_local(&format!("{path}/fires?limit={PAGE_SIZE}{before}"))
            .await?;
        if let Some(fires) = page["fires"].as_array_mut() {
            entries.append(fires);
        }
        match page["next"].as_u64() {
            Some(next) => before = format!("&before={next}"),
            None => break,
        }
    }
    Ok(entries)
}

fn buttons(visitor: &Visitor, id: &str, path: &str, state: &str) -> Markup {
    if state == "deleted" || !visitor.is_allowed(VisitorRole::Manage, Some(group(id))) {
        return html! {};
    }
    let delete = ActionButton {
        name: "Delete",
        call: format!("DELETE {path}"),
        body: &[],
        confirm: Some(format!("{id} will be deleted and stop firing")),
        needs: VisitorRole::Manage,
        app: Some(group(id)),
    };
    html! {
        div.actions {
            (schedule_button(visitor, id, "Run now", "run"))
            @if state == "paused" { (schedule_button(visitor, id, "Resume", "resume")) } @else {
                form.action.joined method="post" action="/ui/do" {
                    input type="hidden" name="call" value={ "POST " (path) "/pause" };
                    input type="hidden" name="back" value=(visitor.url);
                    input name="text.reason" placeholder="reason (optional)" aria-label="Reason for pausing" size="16";
                    button { "Pause" }
                }
            }
            (delete.render(visitor))
        }
    }
}

fn summary(schedule: &Value, zone: &str) -> Markup {
    let totals = schedule["totals"].as_object().into_iter().flatten();
    let totals = totals.filter_map(|(name, n)| Some((name, n.as_u64().filter(|n| *n > 0)?)));
    let totals: Vec<String> = totals
        .map(|(name, n)| format!("{} {}", format_count(n), name.replace('_', ": ")))
        .collect();
    let paused = &schedule["paused"];
    let mut items = vec![
        (
            "State",
            html! {
                (status_badge(&field_text(schedule, "state")))
                @if paused.is_object() {
                    div.soft { "by " (field_text(paused, "by")) @if let Some(reason) = paused["reason"].as_str() { ": " (reason) } }
                }
            },
        ),
        ("Fires", html! { code { (format_timing(schedule)) } }),
        (
            "Next",
            html! { span data-zone=(zone) { (time_with_relative(&schedule["next"])) } },
        ),
        (
            "Overlap policy",
            html! { (field_text(schedule, "overlap").replace('_', " ")) },
        ),
    ];
    if !totals.is_empty() {
        items.push(("Totals", html! { (totals.join(", ")) }));
    }
    summary_list(&items)
}

fn scale_tabs(base: &str, chosen: &str) -> Markup {
    let scales = [
        ("", "Auto"),
        ("day", "Days"),
        ("hour", "Hours"),
        ("minutes", "5 minutes"),
    ];
    html! {
        nav.tabs.small aria-label="Scale" {
            @for (by, name) in scales {
                a href=(build_url(base, [("by", by)])) aria-current=[(by == chosen).then_some("page")] { (name) }
            }
        }
    }
}

fn upcoming_table(next: &Value) -> Markup {
    let rows = array_items(next, "fires").take(UPCOMING_ROWS).map(|fire| {
        let local = field_text(fire, "local");
        vec![
            time_with_relative(&fire["fires_at"]),
            html! { (field_text(fire, "weekday")) " " (local.get(..25).unwrap_or_default().replace('T', " ")) },
        ]
    });
    table(
        &["Time", "Schedule time zone"],
        rows.collect(),
        "No upcoming occurrences.",
    )
}

fn history_table(entries: &Value) -> Markup {
    let rows = array_items(entries, "fires").map(|entry| {
        let task = &entry["task"];
        vec![
            time_with_relative(&entry["planned"]),
            html! { (status_badge(&field_text(entry, "outcome"))) @if let Some(reason) = entry["reason"].as_str() { " " span.soft { (reason.replace('_', " ")) } } },
            status_badge(&field_text(entry, "stage")),
            html! { @if task.is_object() { (task_link(&field_text(task, "app"), &field_text(task, "id"))) } },
            html! { (field_text(entry, "cause")) span.soft { ", version " (field_text(entry, "version")) } },
        ]
    });
    let headers = ["Planned", "Outcome", "Stage", "Task", "Cause"];
    table(&headers, rows.collect(), "No occurrences yet.")
}

fn versions(visitor: &Visitor, id: &str, path: &str, history: &Value) -> Markup {
    let rows = array_items(history, "versions").enumerate().map(|(n, version)| {
        let number = field_text(version, "version");
        let revert = ActionButton {
            name: "Roll back",
            call: format!("POST {path}/revert"),
            body: &[("version", &number)],
            confirm: Some(format!("{id} will be rolled back to version {number}")),
            needs: VisitorRole::Manage,
            app: Some(group(id)),
        };
        let changed = version["changed"].as_object();
        vec![
            html! { (number) },
            time_with_relative(&version["at"]),
            html! { (field_text(version, "by")) },
            html! { (field_text(version, "why")) },
            html! {
                @for (name, pair) in changed.into_iter().flatten() {
                    div.change { strong { (name) } " " del { (pair[0]) } " → " ins { (pair[1]) } }
                }
            },
            html! { @if n > 0 { (revert.render(visitor)) } },
        ]
    });
    let headers = ["#Version", "Since", "By", "Change type", "Changes", ""];
    table(&headers, rows.collect(), "")
}
