//! The detail page of a task: stage, explanation, attempts and events.

use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};

use super::task_list::{format_target, label_search_url};
use crate::api::response_types::{
    AttemptView, Explanation, PurgedTaskView, TaskAttempts, TaskEvents, TaskHistoryEvent, TaskView,
};
use crate::api::{display_outcome, display_principal, display_text};
use crate::console::charts::attempt_timeline::{AttemptTimeline, attempt_duration};
use crate::console::client::parse_response;
use crate::console::error::PageResult;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, absolute_time, exact_time, explain_sentence, format_duration, optional, panel,
    raw_json, status_badge, summary_list, table, task_link, time_with_relative,
};
use crate::console::layout::json_text::text_or_json;
use crate::console::layout::page_with_heading;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{NodeId, Time};

/// The fields that the page shows for both existing and purged tasks.
#[derive(Default)]
struct TaskSummary<'a> {
    stage: &'a str,
    created_at: Option<Time>,
    due_at: Option<Time>,
    finished_at: Option<Time>,
    owner: Option<NodeId>,
    outcome: Option<&'a str>,
    error: Option<&'a str>,
}

impl<'a> From<&'a TaskView> for TaskSummary<'a> {
    fn from(task: &'a TaskView) -> TaskSummary<'a> {
        TaskSummary {
            stage: &task.stage,
            created_at: Some(task.created_at),
            due_at: Some(task.due_at),
            finished_at: task.finished_at,
            owner: task.owner,
            outcome: task.outcome.as_deref(),
            error: task.error.as_deref(),
        }
    }
}

impl<'a> From<&'a PurgedTaskView> for TaskSummary<'a> {
    fn from(task: &'a PurgedTaskView) -> TaskSummary<'a> {
        TaskSummary {
            stage: &task.stage,
            created_at: Some(task.created_at),
            due_at: Some(task.due_at),
            finished_at: task.finished_at,
            owner: None,
            outcome: task.outcome.as_deref(),
            error: task.error.as_deref(),
        }
    }
}

pub async fn show(visitor: Visitor, Path((app, id)): Path<(String, String)>) -> Response {
    let title = format!("{app}/{id}");
    let heading = html! { span.soft { (app) "/" } wbr; (id) };
    let body = body(&visitor, &app, &id).await;
    page_with_heading(&visitor, &title, &heading, body)
}

async fn body(visitor: &Visitor, app: &str, id: &str) -> PageResult<Markup> {
    let path = format!("/v1/tasks/{}/{}", url_encode(app), url_encode(id));
    let [events, attempts, explain] =
        ["events", "attempts", "explain"].map(|part| format!("{path}/{part}"));
    let client = &visitor.client;
    let (events, attempts, explanation) = tokio::try_join!(
        client.get_local::<TaskEvents>(&events),
        client.get_local::<TaskAttempts>(&attempts),
        client.get_local::<Explanation>(&explain),
    )?;
    // This read fails for a purged task. That is not an error, because its history can still be
    // shown.
    let raw = client.get_local_raw(&path).await.ok();
    let task: Option<TaskView> = raw.as_deref().map(parse_response).transpose()?;
    let common = match (&task, &events.retirement.task) {
        (Some(task), _) => task.into(),
        (None, Some(purged)) => purged.into(),
        (None, None) => TaskSummary::default(),
    };
    Ok(html! {
        @match &task {
            Some(task) => (buttons(visitor, task, &path)),
            None => p.hint { "This task has been purged. Only its history remains." },
        }
        (summary(&common, &attempts.attempts))
        div.panels {
            (panel("History", None, &html! {
                ol.story { @for line in &explanation.sentences { li { (explain_sentence(line)) } } }
            }))
            (panel("Details", None, &details_list(&common, task.as_ref())))
        }
        (panel("Attempts", None, &attempts_table(&attempts.attempts, client.now())))
        (panel("Events", None, &events_table(&events.events)))
        @if let Some(raw) = &raw { (raw_json(raw)) }
    })
}

fn buttons(visitor: &Visitor, task: &TaskView, path: &str) -> Markup {
    let app = &*task.app;
    let stage = &*task.stage;
    let button_with_body = |name, call: String, confirm: Option<&str>, body| {
        let button = ActionButton {
            name,
            call,
            body,
            confirm: confirm.map(str::to_owned),
            needs: VisitorRole::Manage,
            app: Some(app),
        };
        button.render(visitor)
    };
    let button = |name, call, confirm| button_with_body(name, call, confirm, &[]);
    let link = |form| form_link(visitor, form, Some(app), &[("app", app), ("id", &task.id)]);
    html! {
        div.actions {
            @match stage {
                "scheduled" | "retrying" | "triggered" => (link(("Edit", "edit-task"))),
                "dead" => (link(("Correct and retry", "retry-task"))),
                _ => {},
            }
            @match stage {
                "scheduled" | "retrying" => (button("Run now", format!("POST {path}/run"), None)),
                "dead" | "cancelled" => (button("Run again", format!("POST {path}/run"), Some("This task will run again"))),
                "done" => (button_with_body("Run again", format!("POST {path}/run"), Some("This task is done, and will run again"), &[("again", "true")])),
                _ => {},
            }
            @if ["scheduled", "retrying", "triggered"].contains(&stage) {
                (button("Cancel", format!("DELETE {path}"), Some("This task will be cancelled and will not run")))
            }
            @if !["done", "dead", "cancelled"].contains(&stage) {
                (button("Mark as done", format!("POST {path}/done"), Some("This task will be marked as done and will not run again")))
            }
        }
    }
}

/// Renders the key facts at the top of the page.
fn summary(task: &TaskSummary<'_>, attempts: &[AttemptView]) -> Markup {
    let first = attempts.first();
    let started = first.and_then(|attempt| attempt.started);
    let late = started
        .zip(task.due_at)
        .filter(|(started, due)| started > due);
    let mut items = vec![
        ("Stage", status_badge(task.stage)),
        ("Submitted", time_with_relative(task.created_at)),
        ("Due", time_with_relative(task.due_at)),
    ];
    if let Some(first) = first {
        let started = html! {
            (absolute_time(first.started))
            @if let Some((started, due)) = late { " " span.soft { (format_duration(started.since(due))) " late" } }
        };
        items.push(("First attempt", started));
    }
    if task.finished_at.is_some() {
        items.push(("Finished", time_with_relative(task.finished_at)));
    }
    if let Some(owner) = task.owner {
        items.push(("Node", html! { (owner) }));
    }
    summary_list(&items)
}

/// Renders the task's target, labels and outcome. `task` is `None` if the task has been purged.
fn details_list(common: &TaskSummary<'_>, task: Option<&TaskView>) -> Markup {
    html! {
        dl.pairs {
            @if let Some(task) = task {
                @if let Some(http) = &task.target.http {
                    dt { "Target" } dd { code { (optional(http.method.as_ref())) " " (http.url) } }
                    @if let Some(body) = &http.body { dt { "Body" } dd { pre.short { (text_or_json(body.get())) } } }
                } @else {
                    dt { "Target" } dd { code { (format_target(&task.target)) } }
                    @if let Some(priority) = task.target.priority { dt { "Priority" } dd { (priority) } }
                    @if let Some(payload) = &task.target.payload { dt { "Payload" } dd { pre.short { (payload.get()) } } }
                    @if let Some(params) = &task.target.params { dt { "Parameters" } dd { pre.short { (params.get()) } } }
                }
                @if !task.labels.is_empty() {
                    dt { "Labels" }
                    dd.chips { @for (key, value) in &task.labels {
                        a.chip href=(label_search_url(key, value)) { (key) "=" (value) }
                    } }
                }
            }
            @if let Some(outcome) = common.outcome { dt { "Outcome" } dd { (display_outcome(outcome)) } }
            @if let Some(error) = common.error { dt { "Error" } dd.bad { (display_text(error)) } }
            @if let Some(TaskView { app, part_of: Some(group), .. }) = task { dt { "Member of" } dd { (task_link(app, group)) } }
        }
    }
}

fn attempts_table(attempts: &[AttemptView], now: Time) -> Markup {
    let timeline = AttemptTimeline::from_attempts(attempts, now);
    let rows = attempts.iter().map(|attempt| {
        vec![
            html! { (attempt.attempt) },
            exact_time(attempt.started),
            html! { (attempt_duration(attempt)) },
            html! { @if let Some(timeline) = timeline { (timeline.bar(attempt, now)) } },
            optional(attempt.node),
            html! {
                @if let Some(error) = &attempt.error { span.bad { (display_text(error)) } }
                @else if let Some(status) = attempt.status { "HTTP " (status) }
                @if let Some(response) = attempt.answer.as_deref().filter(|response| !response.is_empty()) {
                    pre.short { (response) }
                }
            },
        ]
    });
    let headers = [
        "#Attempt",
        "Started",
        "#Duration",
        "Timeline",
        "Node",
        "Response",
    ];
    table(&headers, rows.collect(), "No attempts yet.")
}

fn events_table(events: &[TaskHistoryEvent]) -> Markup {
    let rows = events.iter().map(|event| {
        vec![
            exact_time(event.at),
            status_badge(&event.kind),
            html! { (event.attempt) },
            optional(event.node),
            optional(event.by.as_deref().map(display_principal)),
            optional(event.error.as_deref().map(display_text)),
            html! { (event.index) },
        ]
    });
    let headers = [
        "Time",
        "Event",
        "#Attempt",
        "Node",
        "By",
        "Details",
        "#Log index",
    ];
    table(&headers, rows.collect(), "")
}
