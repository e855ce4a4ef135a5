//! The detail page of a schedule: its health, its runs, its settings and their versions.

use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use serde_json::value::RawValue;

use super::attention::{alerts_with_schedules, fetch_rules, firing_alerts, item};
use super::schedule_list::health_badges;
use super::task_actions::retry_runs_button;
use super::{schedule_runs, schedule_settings};
use crate::api::display_principal;
use crate::api::response_types::{
    NextOccurrences, RunHistoryPage, ScheduleHealth, ScheduleView, VersionList,
};
use crate::console::charts::run_calendar::{
    CalendarData, CalendarScale, ZoneClock, render_calendar,
};
use crate::console::client::{ConsoleClient, parse_response};
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, app_url, menu, optional, page_actions, panel, primary, raw_json, relative_time,
    schedule_url, summary_list, table, time_with_relative,
};
use crate::console::layout::page_with_heading;
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{SCHEDULE_ZONE_PARAM, Visitor, VisitorRole};
use crate::model::{Time, split_schedule_id};

/// Number of run history entries read beyond those that the visitor has paged past: two API pages.
const ENTRIES_READ: usize = 2_000;
const PAGE_SIZE: usize = 1_000;
/// Number of upcoming runs listed.
const UPCOMING_ROWS: usize = 5;

pub async fn show(
    visitor: Visitor,
    Path(id): Path<String>,
    Query(params): Query<FormFields>,
) -> Response {
    let (app, name) = split_schedule_id(&id);
    let separator = id
        .strip_suffix(name)
        .and_then(|rest| rest.strip_prefix(app));
    let heading = html! {
        @if let Some(separator) = separator { a.soft href=(app_url(app)) { (app) } span.soft { (separator) } wbr; }
        (name)
    };
    let body = body(&visitor, &id, &params).await;
    page_with_heading(&visitor, &id, &heading, body)
}

async fn body(visitor: &Visitor, id: &str, params: &FormFields) -> PageResult<Markup> {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let skipped: usize = param("skip").parse().unwrap_or(0);
    let path = format!("/v1/schedules/{}", url_encode(id));
    let next = format!("{path}/next?count=50");
    let versions = format!("{path}/history");
    let client = &visitor.client;
    let (raw, mut next, history, versions, rules) = tokio::try_join!(
        client.get_local_raw(&path),
        client.get_local::<NextOccurrences>(&next),
        fetch_run_history(client, &path, skipped.saturating_add(ENTRIES_READ)),
        client.get_local::<VersionList>(&versions),
        fetch_rules(visitor),
    )?;
    let schedule: ScheduleView = parse_response(&raw)?;
    // The URL may spell the id without its group, so use the canonical id.
    let id = &*schedule.definition.id;
    if schedule.next.is_none() {
        next.fires.clear();
    }
    let zone = &next.zone;
    let base = schedule_url(id);

    let health = history.health.as_ref();
    let alerts =
        firing_alerts(&rules).filter(|(_, alert, _)| alert.schedule.as_deref() == Some(id));
    let has_failures = |health: &&ScheduleHealth| health.is_failing() || health.error.is_some();
    let failing = health.filter(|health| has_failures(health) && schedule.state != "deleted");
    let failing = failing.map(|health| (&schedule, health));
    let (mut problems, failing) = alerts_with_schedules(visitor, alerts, failing.as_slice());
    problems.extend(failing);

    let from = Time::parse(param("from")).unwrap_or(Time(0));
    let to = Time::parse(param("to")).unwrap_or(Time::MAX);
    let listed = history
        .fires
        .iter()
        .filter(|entry| (from..to).contains(&entry.planned));
    let listed = Vec::from_iter(listed.skip(skipped).cloned());
    let (runs, shown) = schedule_runs::render(client, &listed).await;
    let older = (skipped + shown).to_string();
    let older = ["by", "from", "to"]
        .map(|name| (name, param(name)))
        .into_iter()
        .chain([("skip", &*older)]);

    let upcoming = Vec::from_iter(next.fires.iter().map(|fire| fire.fires_at));
    let data = CalendarData {
        fires: &history.fires,
        upcoming: &upcoming,
        kept_from: history.kept_from,
        wall: &ZoneClock::for_zone(zone),
        now: client.now(),
        base: &base,
        ahead: false,
    };
    Ok(html! {
        (page_actions(&buttons(visitor, &schedule, &path, zone)))
        @if let Some(description) = schedule.definition.description() { p.lead { (description) } }
        (summary(&schedule, health_badges(&schedule, health, &rules), zone))
        @if let Some(problem) = &schedule.problem { p.problem { "This schedule cannot fire: " (problem) } }
        (item::list("Needs attention", &problems))
        @for note in &schedule.notes { p.notice { (note) } }
        div.split data-zone=(zone) {
            div {
                div #lines { (panel("Runs", Some(("Dead runs", &build_url("/ui/tasks", [("schedule", id), ("stage", "dead")]))), &html! {
                    (runs)
                    div.actions {
                        @if shown < listed.len() { a.button href={ (build_url(&base, older)) "#lines" } { "Older" } }
                        @if skipped > 0 || from > Time(0) { a.button href={ (base) "#lines" } { "Latest" } }
                    }
                })) }
                @if !history.fires.is_empty() {
                    (panel("History", None, &html! {
                        (scale_tabs(&base, param("by")))
                        (render_calendar(&data, CalendarScale::from_name(param("by"))))
                        p.hint { (totals(&schedule)) }
                    }))
                }
                (panel("Versions", None, &version_table(visitor, id, &path, &versions)))
            }
            div {
                (panel("Next runs", None, &upcoming_list(&next)))
                (panel("Settings", None, &schedule_settings::render(&schedule.definition)))
            }
        }
        (raw_json(&raw))
    })
}

/// Fetches at least the latest `count` run history entries, newest first.
async fn fetch_run_history(
    client: &ConsoleClient,
    path: &str,
    count: usize,
) -> PageResult<RunHistoryPage> {
    let url = format!("{path}/fires?limit={PAGE_SIZE}");
    let mut history: RunHistoryPage = client.get_local(&url).await?;
    while history.fires.len() < count
        && let Some(before) = history.next
    {
        let older: RunHistoryPage = client.get_local(&format!("{url}&before={before}")).await?;
        history.fires.extend(older.fires);
        history.next = older.next;
    }
    Ok(history)
}

fn buttons(visitor: &Visitor, schedule: &ScheduleView, path: &str, zone: &str) -> Markup {
    let id = &*schedule.definition.id;
    let app = Some(split_schedule_id(id).0);
    if schedule.state == "deleted" || !visitor.is_allowed(VisitorRole::Manage, app) {
        return html! {};
    }
    let button = |name, call, confirm| {
        let button = ActionButton {
            name,
            call,
            body: &[],
            confirm,
            needs: VisitorRole::Manage,
            app,
        };
        button.render(visitor)
    };
    let link = |form| form_link(visitor, form, app, &[("id", id)]);
    let is_paused = schedule.state == "paused";
    let run = button("Run now", format!("POST {path}/run"), None);
    html! {
        (link(("Edit", "edit-schedule")))
        @if is_paused { (primary(&button("Resume", format!("POST {path}/resume"), None))) } @else { (primary(&run)) }
        (menu(&html! {
            @if is_paused { (run) } @else { (link(("Pause…", "pause-schedule"))) }
            (link(("Run with parameters…", "run-schedule")))
            (form_link(visitor, ("Backfill…", "backfill"), app, &[("id", id), (SCHEDULE_ZONE_PARAM, zone)]))
            (retry_runs_button(visitor, id))
            (form_link(visitor, ("Duplicate…", "duplicate-schedule"), app, &[("original", id)]))
            @if schedule.running + schedule.queued > 0 {
                (button("Stop runs", format!("POST {path}/pause?cancel_runs=true"), Some(format!("{id} will be paused, and its unfinished runs cancelled"))))
            }
            span.destructive { (button("Delete", format!("DELETE {path}"), Some(format!("{id} will be deleted and stop firing")))) }
        }))
    }
}

fn summary(schedule: &ScheduleView, badges: Markup, zone: &str) -> Markup {
    let health = html! {
        (badges)
        @if let Some(pause) = &schedule.paused {
            div.soft { (relative_time(pause.since)) " by " (display_principal(&pause.by)) @if let Some(reason) = &pause.reason { ": " (reason) } }
        }
    };
    summary_list(&[
        ("Health", health),
        ("When", optional(schedule.definition.timing_in_words())),
        (
            "Next run",
            html! { span data-zone=(zone) { (time_with_relative(schedule.next)) } },
        ),
    ])
}

/// Counts the regular occurrences that became tasks, and those that did not.
fn totals(schedule: &ScheduleView) -> String {
    let label = |name: &str| match name {
        "fired" => "started on time".to_owned(),
        "late" => "started late".to_owned(),
        "skipped_paused" => "skipped during a pause or by a calendar".to_owned(),
        _ => name.replacen('_', ": ", 1).replace('_', "-"),
    };
    let totals = schedule.totals.iter().filter(|(_, count)| **count > 0);
    let totals = totals.map(|(name, count)| format!("{} {}", format_count(*count), label(name)));
    match Vec::from_iter(totals).join(", ") {
        totals if totals.is_empty() => totals,
        totals => format!("Since it was created: {totals}."),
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

fn upcoming_list(next: &NextOccurrences) -> Markup {
    html! {
        @if next.fires.is_empty() { p.none { "None." } }
        ol.plain { @for fire in next.fires.iter().take(UPCOMING_ROWS) {
            li { (time_with_relative(fire.fires_at)) @if let Some(calendar) = &fire.calendar { div.soft { "moved by the calendar " (calendar) } } }
        } }
    }
}

fn version_table(visitor: &Visitor, id: &str, path: &str, history: &VersionList) -> Markup {
    let rows = history.versions.iter().enumerate().map(|(n, version)| {
        let number = version.version.to_string();
        let revert = ActionButton {
            name: "Roll back",
            call: format!("POST {path}/revert"),
            body: &[("version", &number)],
            confirm: Some(format!("{id} will be rolled back to version {number}")),
            needs: VisitorRole::Manage,
            app: Some(split_schedule_id(id).0),
        };
        vec![
            html! { span.nowrap { "Version " (number) } },
            html! {
                (version.why) " " (relative_time(version.at)) " by " (display_principal(&version.by))
                @for (name, [old, new]) in version.changed.iter().flatten() {
                    div.change { strong { (name) } " " del { (format_value(old.as_deref())) } " → " ins { (format_value(new.as_deref())) } }
                }
            },
            html! { @if n > 0 { (revert.render(visitor)) } },
        ]
    });
    table(&["Version", "Change", ""], rows.collect(), "")
}

/// Returns the old or new value of a changed field as JSON.
fn format_value(value: Option<&RawValue>) -> &str {
    value.map_or("null", RawValue::get)
}
