//! The detail page of a schedule: run history, upcoming occurrences and versions.

use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use serde_json::value::RawValue;

use super::schedule_list::{format_timing, group, next_run, schedule_button};
use super::task_list::format_target;
use crate::api::response_types::{
    NextOccurrences, RunHistoryEntry, RunHistoryPage, ScheduleTargetView, ScheduleView, VersionList,
};
use crate::api::{display_principal, display_text};
use crate::console::charts::run_calendar::{
    CalendarData, CalendarScale, ZoneClock, render_calendar,
};
use crate::console::client::{ConsoleClient, parse_response};
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, absolute_time_text, panel, raw_json, status_badge, summary_list, table,
    task_link, time_with_relative,
};
use crate::console::layout::page_with_heading;
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::Time;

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
    let next = format!("{path}/next?count=50");
    let history = format!("{path}/history");
    let limit = TABLE_ENTRIES.to_string();
    let entries = ["from", "to", "outcome", "before"].map(|name| (name, param(name)));
    let entries = entries.into_iter().chain([("limit", limit.as_str())]);
    let entries = build_url(&format!("{path}/fires"), entries);
    let client = &visitor.client;
    let (raw, mut next, fires, entries, history) = tokio::try_join!(
        client.get_local_raw(&path),
        client.get_local::<NextOccurrences>(&next),
        fetch_run_history(client, &path),
        client.get_local::<RunHistoryPage>(&entries),
        client.get_local::<VersionList>(&history),
    )?;
    let schedule: ScheduleView = parse_response(&raw)?;
    // The URL may spell the id without its group, so use the canonical id.
    let id = &*schedule.definition.id;
    if next_run(&schedule).is_none() {
        next.fires.clear();
    }
    let zone = &next.zone;
    let upcoming: Vec<Time> = next.fires.iter().map(|fire| fire.planned).collect();
    let base = format!("/ui/schedules/{}", url_encode(id));
    let data = CalendarData {
        fires: &fires,
        upcoming: &upcoming,
        kept_from: entries.kept_from,
        wall: &ZoneClock::for_zone(zone),
        now: client.now(),
        base: &base,
        ahead: false,
    };
    Ok(html! {
        @if let Some(description) = schedule.definition.description() { p { (description) } }
        (buttons(visitor, id, &path, &schedule))
        (summary(&schedule, zone))
        @if let Some(problem) = &schedule.problem { p.problem { "This schedule cannot fire: " (problem) } }
        @for note in &schedule.notes { p.hint { (note) } }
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
                    p.hint { "Showing entries planned from " (absolute_time_text(param("from"))) ". " a href={ (base) "#lines" } { "All entries" } }
                }
                (history_table(&entries))
                @if let Some(before) = entries.next {
                    @let rest = ["by", "from", "to", "outcome"].map(|name| (name, param(name)));
                    p.actions { a.button href={ (build_url(&base, rest.into_iter().chain([("before", before.to_string().as_str())]))) "#lines" } { "Older entries" } }
                }
            })) }
            (panel("Versions", None, &versions(visitor, id, &path, &history)))
        }
        (raw_json(&raw))
    })
}

/// Fetches the latest run history entries, newest first.
async fn fetch_run_history(client: &ConsoleClient, path: &str) -> PageResult<Vec<RunHistoryEntry>> {
    let mut entries = Vec::new();
    let mut before = String::new();
    while entries.len() < CALENDAR_ENTRIES {
        let page: RunHistoryPage = client
            .get_local(&format!("{path}/fires?limit={PAGE_SIZE}{before}"))
            .await?;
        entries.extend(page.fires);
        match page.next {
            Some(next) => before = format!("&before={next}"),
            None => break,
        }
    }
    Ok(entries)
}

fn buttons(visitor: &Visitor, id: &str, path: &str, schedule: &ScheduleView) -> Markup {
    let state = &*schedule.state;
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
    let stop = ActionButton {
        name: "Stop runs",
        call: format!("POST {path}/pause?cancel_runs=true"),
        body: &[],
        confirm: Some(format!(
            "{id} will be paused, and its unfinished runs cancelled"
        )),
        needs: VisitorRole::Manage,
        app: Some(group(id)),
    };
    let link = |form| form_link(visitor, form, Some(group(id)), &[("id", id)]);
    html! {
        div.actions {
            (link(("Edit", "edit-schedule")))
            (schedule_button(visitor, id, "Run now", "run"))
            (link(("Run with parameters…", "run-schedule")))
            (link(("Backfill…", "backfill")))
            @if state == "paused" { (schedule_button(visitor, id, "Resume", "resume")) } @else {
                form.action.joined method="post" action="/ui/do" {
                    input type="hidden" name="call" value={ "POST " (path) "/pause" };
                    input type="hidden" name="back" value=(visitor.url);
                    input name="text.reason" placeholder="reason (optional)" aria-label="Reason for pausing" size="16";
                    button { "Pause" }
                }
            }
            @if schedule.running + schedule.queued > 0 { (stop.render(visitor)) }
            (delete.render(visitor))
        }
    }
}

fn summary(schedule: &ScheduleView, zone: &str) -> Markup {
    let totals = schedule.totals.iter().filter(|(_, n)| **n > 0);
    let totals: Vec<String> = totals
        .map(|(name, n)| format!("{} {}", format_count(*n), total_label(name)))
        .collect();
    let mut items = vec![
        (
            "State",
            html! {
                (status_badge(&schedule.state))
                @if let Some(paused) = &schedule.paused {
                    div.soft { "by " (display_principal(&paused.by)) @if let Some(reason) = &paused.reason { ": " (reason) } }
                }
            },
        ),
        ("Fires", html! { code { (format_timing(schedule)) } }),
        (
            "Next",
            html! { span data-zone=(zone) { (time_with_relative(next_run(schedule))) } },
        ),
        (
            "Target",
            html! { code { (format_schedule_target(&schedule.definition.target)) } },
        ),
        (
            "Overlap policy",
            html! { (schedule.definition.overlap.to_string().replace('_', " ")) },
        ),
    ];
    if !totals.is_empty() {
        items.push(("Totals", html! { (totals.join(", ")) }));
    }
    summary_list(&items)
}

fn format_schedule_target(target: &ScheduleTargetView) -> String {
    match target {
        ScheduleTargetView::Http { http } => http.url.clone(),
        ScheduleTargetView::Remote { invoke, url, .. } => format!("{invoke} at {url}"),
        ScheduleTargetView::Handler { invoke, .. } => invoke.clone(),
        ScheduleTargetView::Queue(target) => format_target(target),
    }
}

/// Returns the label for a key of a schedule's `totals`.
fn total_label(name: &str) -> String {
    match name {
        // The `skipped_paused` total also includes occurrences that a calendar excludes.
        "skipped_paused" => "skipped: paused or excluded by a calendar".to_owned(),
        _ => name.replacen('_', ": ", 1).replace('_', " "),
    }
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

fn upcoming_table(next: &NextOccurrences) -> Markup {
    let rows = next.fires.iter().take(UPCOMING_ROWS).map(|fire| {
        vec![
            time_with_relative(fire.fires_at),
            html! { (fire.weekday) " " (fire.local.get(..25).unwrap_or_default().replace('T', " ")) },
        ]
    });
    table(
        &["Time", "Schedule time zone"],
        rows.collect(),
        "No upcoming occurrences.",
    )
}

fn history_table(entries: &RunHistoryPage) -> Markup {
    let rows = entries.fires.iter().map(|entry| {
        vec![
            time_with_relative(entry.planned),
            html! { (status_badge(&entry.outcome)) @if let Some(reason) = &entry.reason { " " span.soft { (display_text(reason).replace('_', " ")) } } },
            status_badge(entry.stage.as_deref().unwrap_or_default()),
            html! { @if let Some(task) = &entry.task { (task_link(&task.app, &task.id)) } },
            html! { (entry.cause) span.soft { ", version " (entry.version) } },
        ]
    });
    let headers = ["Planned", "Outcome", "Stage", "Task", "Cause"];
    table(&headers, rows.collect(), "No occurrences yet.")
}

fn versions(visitor: &Visitor, id: &str, path: &str, history: &VersionList) -> Markup {
    let rows = history.versions.iter().enumerate().map(|(n, version)| {
        let number = version.version.to_string();
        let revert = ActionButton {
            name: "Roll back",
            call: format!("POST {path}/revert"),
            body: &[("version", &number)],
            confirm: Some(format!("{id} will be rolled back to version {number}")),
            needs: VisitorRole::Manage,
            app: Some(group(id)),
        };
        vec![
            html! { (number) },
            time_with_relative(version.at),
            html! { (display_principal(&version.by)) },
            html! { (version.why) },
            html! {
                @for (name, [old, new]) in version.changed.iter().flatten() {
                    div.change { strong { (name) } " " del { (format_value(old.as_deref())) } " → " ins { (format_value(new.as_deref())) } }
                }
            },
            html! { @if n > 0 { (revert.render(visitor)) } },
        ]
    });
    let headers = ["#Version", "Since", "By", "Change type", "Changes", ""];
    table(&headers, rows.collect(), "")
}

/// Returns the old or new value of a changed field as JSON.
fn format_value(value: Option<&RawValue>) -> &str {
    value.map_or("null", RawValue::get)
}
