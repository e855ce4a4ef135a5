//! The schedule list page, with each schedule's health and latest results.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use super::attention::{fetch_rules, firing_alerts};
use crate::api::response_types::{
    ListedSchedule, RuleList, ScheduleHealth, SchedulePage, ScheduleView,
};
use crate::console::bulk_actions::{bulk_filter, paused_together_url};
use crate::console::charts::run_calendar::outcome_strip;
use crate::console::error::PageResult;
use crate::console::form_fields::FormFields;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, error_message, error_text, menu, page_actions, primary, relative_time,
    schedule_link, status_badge, table,
};
use crate::console::layout::page;
use crate::console::layout::row_selection::{RowAction, selectable, selection_bar};
use crate::console::url::build_url;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::split_schedule_id;

/// Schedules per page.
const PAGE_SIZE: &str = "50";
/// Number of recent occurrences shown per schedule.
pub const RECENT_OCCURRENCES: usize = 10;
const FILTER_PARAMS: [&str; 5] = ["search", "id", "group", "state", "pause_reason"];
const STATES: [&str; 6] = ["", "failing", "active", "paused", "finished", "deleted"];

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

/// Returns the parameters of the filter. A reason is compared exactly, so it is not trimmed.
fn filter(params: &FormFields) -> [(&str, &str); 5] {
    FILTER_PARAMS.map(|name| match params.get(name) {
        Some(value) if name == "pause_reason" => (name, &**value),
        value => (name, value.map_or("", |value| value.trim())),
    })
}

async fn body(visitor: &Visitor, params: &FormFields) -> PageResult<Markup> {
    let fires = RECENT_OCCURRENCES.to_string();
    let cursor = params.get("cursor").map_or("", String::as_str);
    let paging = [("limit", PAGE_SIZE), ("fires", &*fires), ("cursor", cursor)];
    let url = build_url("/v1/schedules", filter(params).into_iter().chain(paging));
    let rules = fetch_rules(visitor).await?;
    let response = visitor.client.get_local::<SchedulePage>(&url).await;
    let is_selectable = |schedule: &ScheduleView| {
        let (app, _) = split_schedule_id(&schedule.definition.id);
        schedule.state != "deleted" && visitor.is_allowed(VisitorRole::Manage, Some(app))
    };
    Ok(html! {
        (page_actions(&html! {
            (bulk_button(visitor, params))
            (primary(&form_link(visitor, ("New schedule", "new-schedule"), visitor.app_or_own(""), &[])))
            (menu(&html! { a.button href="/ui/schedules/preview" { "Try a cron expression" } }))
        }))
        (filter_form(params))
        @match &response {
            Err(failure) => (error_message(&failure.detail)),
            Ok(page) => {
                @if page.schedules.iter().any(|listed| is_selectable(&listed.schedule)) { (selection_bar(visitor, &ROW_ACTIONS)) }
                (schedule_table(page, &rules, is_selectable, if page.next.is_some() { "None so far. The search continues on the next page." } else { "No matching schedules." }))
                @if let Some(cursor) = page.next.as_deref() {
                    div.actions { a.button href=(build_url("/ui/schedules", filter(params).into_iter().chain([("cursor", cursor)]))) { "Next page" } }
                }
            }
        }
    })
}

/// Renders a schedule's health and, unless it is simply active, its state.
pub fn health_badges(
    schedule: &ScheduleView,
    health: Option<&ScheduleHealth>,
    rules: &RuleList,
) -> Markup {
    let id = &*schedule.definition.id;
    let has_alert = firing_alerts(rules).any(|(_, alert, _)| alert.schedule.as_deref() == Some(id));
    let status = match health.map(|health| &*health.status) {
        _ if schedule.problem.is_some() => ScheduleHealth::FAILING,
        Some(ScheduleHealth::FAILING) => ScheduleHealth::FAILING,
        _ if has_alert => "alert firing",
        Some(ScheduleHealth::RETRYING) => ScheduleHealth::RETRYING,
        _ if schedule.state != "active" => "",
        Some(ScheduleHealth::HEALTHY) => ScheduleHealth::HEALTHY,
        _ => "no results yet",
    };
    html! { (status_badge(status)) @if schedule.state != "active" { " " (status_badge(&schedule.state)) } }
}

pub fn schedule_table(
    page: &SchedulePage,
    rules: &RuleList,
    is_selectable: impl Fn(&ScheduleView) -> bool,
    empty_text: &str,
) -> Markup {
    let rows = page.schedules.iter().map(|ListedSchedule { schedule, fires }| {
        let definition = &schedule.definition;
        let id = &*definition.id;
        let health = page.health.get(id);
        vec![
            selectable(id, is_selectable(schedule), &html! {
                (schedule_link(id))
                @if let Some(description) = definition.description() { div.soft { (description) } }
            }),
            html! {
                (health_badges(schedule, health, rules))
                @if let Some((health, error)) = health.and_then(|health| Some((health, health.error.as_ref()?))) {
                    div.cut.small { (error_text(error, health.message.as_deref())) }
                }
                @if let Some(reason) = schedule.paused.as_ref().and_then(|pause| pause.reason.as_deref()) {
                    div.soft { a href=(paused_together_url(reason)) title="All schedules that were paused with this reason" { (reason) } }
                }
            },
            outcome_strip(fires),
            html! { span.cut { (definition.timing_in_words().unwrap_or_default()) } },
            html! { @if schedule.next.is_some() { span data-zone=(definition.plan_spec().zone) { (relative_time(schedule.next)) } } },
        ]
    });
    table(
        &["Schedule", "Health", "Last runs", "~When", "Next"],
        rows.collect(),
        empty_text,
    )
}

fn filter_form(params: &FormFields) -> Markup {
    let [(_, search), id, (_, group), state, reason] = filter(params);
    html! {
        form.filter action="/ui/schedules" role="search" {
            label.wide { span.unseen { "Find" } input type="search" name="search" value=(search) placeholder="Part of a name, a description or a label's value"; }
            label { span.unseen { "Application" } input name="group" value=(group) size="14" placeholder="Application"; }
            @for (name, value) in [id, state, reason].into_iter().filter(|(_, value)| !value.is_empty()) {
                input type="hidden" name=(name) value=(value);
            }
            button { "Search" }
            @if filter(params).iter().any(|(_, value)| !value.is_empty()) { a.button href="/ui/schedules" { "Clear" } }
        }
        nav.tabs aria-label="States" { @for tab in STATES {
            a href=(build_url("/ui/schedules", [("search", search), id, ("group", group), ("state", tab)])) aria-current=[(tab == state.1).then_some("page")] {
                @if tab.is_empty() { "all" } @else { (tab) }
            }
        } }
        @if !reason.1.is_empty() { p.hint { "Showing only the schedules that were paused with the reason " q { (reason.1) } ". Resuming all of them leaves other pauses alone." } }
    }
}

/// Renders the button that pauses or resumes all schedules that match the filter.
fn bulk_button(visitor: &Visitor, params: &FormFields) -> Markup {
    let [.., (_, group), (_, state), (_, reason)] = filter(params);
    let (name, action, question) = match (state, reason) {
        ("paused", "") => (
            "Resume all",
            "resume",
            "These schedules will be resumed, whoever paused them and why",
        ),
        ("paused", _) => ("Resume all", "resume", "These schedules will be resumed"),
        ("" | "active" | "failing", _) => (
            "Pause all",
            "pause",
            "These schedules will be paused, and can be resumed together",
        ),
        _ => return html! {},
    };
    let button = ActionButton {
        name,
        call: "POST /v1/schedules/bulk".into(),
        body: &[
            (
                "filter",
                &Value::Object(bulk_filter(filter(params))).to_string(),
            ),
            ("action", action),
        ],
        confirm: Some(question.to_owned()),
        needs: VisitorRole::Manage,
        app: Some(group).filter(|group| !group.is_empty()),
    };
    button.render(visitor)
}
