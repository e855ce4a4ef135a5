//! The schedule list page, with each schedule's latest outcomes.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use crate::api::response_types::{ListedSchedule, SchedulePage, ScheduleView};
use crate::console::bulk_actions::bulk_filter;
use crate::console::charts::run_calendar::outcome_strip;
use crate::console::counts::format_count;
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, error_message, optional, status_badge, table, time_with_relative,
};
use crate::console::layout::page;
use crate::console::layout::row_selection::{RowAction, selectable, selection_bar};
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::Time;

/// Schedules per page.
const PAGE_SIZE: usize = 100;
/// Number of recent occurrences shown per schedule.
const RECENT_OCCURRENCES: usize = 14;
const FILTER_PARAMS: [&str; 4] = ["search", "id", "group", "state"];
const STATES: [&str; 4] = ["active", "paused", "finished", "deleted"];

const ROW_ACTIONS: [RowAction; 4] = [
    (
        "Run selected",
        "POST /v1/schedules/{row}/run",
        "The selected schedules will run now",
    ),
    (
        "Pause selected",
        "POST /v1/schedules/{row}/pause",
        "The selected schedules will be paused",
    ),
    (
        "Resume selected",
        "POST /v1/schedules/{row}/resume",
        "The selected schedules will be resumed",
    ),
    (
        "Delete selected",
        "DELETE /v1/schedules/{row}",
        "The selected schedules will be deleted and stop firing",
    ),
];

pub async fn show(visitor: Visitor, Query(params): Query<FormFields>) -> Response {
    page(&visitor, "Schedules", body(&visitor, &params).await)
}

/// Renders a button that triggers the action `verb`, such as `pause`, on a schedule.
pub fn schedule_button(visitor: &Visitor, id: &str, name: &str, verb: &str) -> Markup {
    let button = ActionButton {
        name,
        call: format!("POST /v1/schedules/{}/{verb}", url_encode(id)),
        body: &[],
        confirm: None,
        needs: VisitorRole::Manage,
        app: Some(group(id)),
    };
    button.render(visitor)
}

/// Returns the group part of a schedule id (`group.name`). The tasks that the schedule creates
/// belong to the application of that name.
pub fn group(id: &str) -> &str {
    crate::model::split_schedule_id(id).0
}

/// Returns when a schedule will run next. The API also reports the occurrence that a paused
/// schedule will skip.
pub fn next_run(schedule: &ScheduleView) -> Option<Time> {
    schedule.next.filter(|_| schedule.state == "active")
}

async fn body(visitor: &Visitor, params: &FormFields) -> PageResult<Markup> {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let rows = PAGE_SIZE.to_string();
    let fires = RECENT_OCCURRENCES.to_string();
    let query = FILTER_PARAMS.map(|name| (name, param(name))).into_iter();
    let query = query.chain([
        ("limit", &*rows),
        ("fires", &fires),
        ("cursor", param("cursor")),
    ]);
    let response: SchedulePage = match visitor
        .client
        .get_local(&build_url("/v1/schedules", query))
        .await
    {
        Ok(response) => response,
        Err(failure) => {
            return Ok(html! { (filter_form(params)) (error_message(&failure.detail)) });
        }
    };
    let is_selectable = |schedule: &ScheduleView| {
        let app = group(&schedule.definition.id);
        schedule.state != "deleted" && visitor.is_allowed(VisitorRole::Manage, Some(app))
    };
    let has_selectable = (response.schedules.iter()).any(|listed| is_selectable(&listed.schedule));
    let rows = response
        .schedules
        .iter()
        .map(|ListedSchedule { schedule, fires }| {
            let id = &*schedule.definition.id;
            vec![
                selectable(id, is_selectable(schedule), &html! {
                    a.name href={ "/ui/schedules/" (url_encode(id)) } { (id) }
                    @if let Some(description) = schedule.definition.description() { div.soft { (description) } }
                }),
                html! { code { (format_timing(schedule)) } },
                status_badge(&schedule.state),
                outcome_strip(fires),
                html! { span data-zone=(schedule.definition.plan_spec().zone) { (time_with_relative(next_run(schedule))) } },
                optional(schedule.totals.get("missed").copied().map(format_count)),
                match &*schedule.state {
                    "paused" => schedule_button(visitor, id, "Resume", "resume"),
                    "active" => schedule_button(visitor, id, "Pause", "pause"),
                    _ => html! {},
                },
            ]
        });
    let next = response.next.as_deref().map(|cursor| {
        let rest = FILTER_PARAMS.map(|name| (name, param(name))).into_iter();
        build_url("/ui/schedules", rest.chain([("cursor", cursor)]))
    });
    let headers = [
        "Schedule",
        "When",
        "State",
        "Last runs",
        "Next",
        "#Missed",
        "",
    ];
    Ok(html! {
        (filter_form(params))
        div.actions {
            a.button href="/ui/schedules/preview" { "Preview a cron expression" }
            span.push {}
            (bulk_buttons(visitor, params))
            (form_link(visitor, ("New schedule", "new-schedule"), visitor.app_or_own(""), &[]))
        }
        @if has_selectable { (selection_bar(visitor, &ROW_ACTIONS)) }
        (table(&headers, rows.collect(), if next.is_some() { "None so far. The search continues on the next page." } else { "No matching schedules." }))
        @if let Some(next) = next { div.actions { a.button href=(next) { "Next page" } } }
    })
}

fn filter_form(params: &FormFields) -> Markup {
    let param = |name: &str| params.get(name).cloned().unwrap_or_default();
    html! {
        form.filter action="/ui/schedules" role="search" {
            label.wide { span { "Find" } input type="search" name="search" value=(param("search")) placeholder="name, description or label"; }
            @if !param("id").is_empty() { input type="hidden" name="id" value=(param("id")); }
            label { span { "Group" } input name="group" value=(param("group")) size="14"; }
            label { span { "State" } select name="state" {
                option value="" { "all except deleted" }
                @for state in STATES { option value=(state) selected[param("state") == state] { (state) } }
            } }
            button.main { "Show" }
            @if FILTER_PARAMS.iter().any(|name| !param(name).is_empty()) { a.button href="/ui/schedules" { "Clear" } }
        }
    }
}

/// Renders the bulk action buttons for the current filter.
fn bulk_buttons(visitor: &Visitor, params: &FormFields) -> Markup {
    let param = |name: &str| params.get(name).map_or("", |value| value.trim());
    let filter_json =
        Value::Object(bulk_filter(FILTER_PARAMS.map(|name| (name, param(name))))).to_string();
    let actions = match param("state") {
        "paused" => vec![(
            "Resume all",
            "resume",
            "All schedules that match this filter will be resumed",
        )],
        "" | "active" => vec![(
            "Pause all",
            "pause",
            "All schedules that match this filter will be paused",
        )],
        _ => vec![],
    };
    html! {
        @for (name, action, confirmation) in actions {
            (ActionButton {
                name,
                call: "POST /v1/schedules/bulk".into(),
                body: &[("filter", &filter_json), ("action", action)],
                confirm: Some(confirmation.to_owned()),
                needs: VisitorRole::Manage,
                app: Some(param("group")).filter(|group| !group.is_empty()),
            }.render(visitor))
        }
    }
}

/// Formats a schedule's timing rules. Those that depend on the time zone are shown with it.
pub fn format_timing(schedule: &ScheduleView) -> String {
    let plan = schedule.definition.plan_spec();
    let every = plan.every.as_ref().map(|every| {
        if every.trim_end().ends_with("local") {
            format!("every {every} {}", plan.zone)
        } else {
            format!("every {every}")
        }
    });
    let at = plan.at.map(|at| format!("at {at}"));
    let crons =
        (!plan.crons.is_empty()).then(|| format!("{} {}", plan.crons.join(" | "), plan.zone));
    let delay = schedule.definition.fixed_delay();
    let delay = delay.map(|delay| format!("{delay} after each run"));
    let rules: Vec<String> = [every, delay, at, crons].into_iter().flatten().collect();
    rules.join(" | ")
}
