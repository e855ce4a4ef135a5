//! The detail page of a task: its state, its timeline and its settings.

use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};

use super::settings;
use super::task_timeline::{self, current_status};
use crate::api::response_types::{
    Explanation, TaskAttempts, TaskEvents, TaskHistoryEvent, TaskView,
};
use crate::api::{display_outcome, display_principal};
use crate::console::client::parse_response;
use crate::console::error::PageResult;
use crate::console::forms::form_link;
use crate::console::layout::components::{
    ActionButton, app_url, error_text, exact_time, menu, optional, page_actions, panel, primary,
    raw_json, schedule_link, status_badge, summary_list, table, task_link, time_with_relative,
};
use crate::console::layout::page_with_heading;
use crate::console::layout::sentences::explain_sentence;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{Key, Schedule, schedule_of_run};

pub async fn show(visitor: Visitor, Path((app, id)): Path<(String, String)>) -> Response {
    let title = format!("{app}/{id}");
    let heading = html! { a.soft href=(app_url(&app)) { (app) } span.soft { "/" } wbr; (id) };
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
    let is_run =
        (events.events.first()).is_some_and(|first| first.by.as_deref() == Some(Schedule::ACTOR));
    let key = Key::new(app, id).ok().filter(|_| is_run);
    let schedule = key.and_then(|key| schedule_of_run(&key));
    let status = current_status(&explanation);
    Ok(html! {
        @match &task {
            Some(task) => (page_actions(&buttons(visitor, task, &path, is_run))),
            None => p.notice { "This task has been purged. Only its history remains." },
        }
        (summary(&explanation.stage, task.as_ref(), &events))
        @if !status.is_empty() { p.notice { span { @for sentence in status { (explain_sentence(sentence)) " " } } } }
        div.split {
            (panel("Timeline", None, &task_timeline::render(&explanation, &attempts.attempts)))
            @if let Some(task) = &task { (panel("Settings", None, &settings_list(task, schedule.as_deref()))) }
        }
        details { summary { "Log entries" } (events_table(&events.events)) }
        @if let Some(raw) = &raw { (raw_json(raw)) }
    })
}

fn buttons(visitor: &Visitor, task: &TaskView, path: &str, is_run: bool) -> Markup {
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
    let run = || format!("POST {path}/run");
    html! {
        @match stage {
            "scheduled" | "retrying" => { (primary(&button("Run now", run(), None))) (link(("Edit", "edit-task"))) },
            "triggered" => (link(("Edit", "edit-task"))),
            "dead" => (primary(&link(("Correct and retry", "retry-task")))),
            "cancelled" => (button("Run again", run(), Some("This task will run again"))),
            "done" => (button_with_body("Run again", run(), Some("This task is done, and will run again"), &[("again", "true")])),
            _ => {},
        }
        (menu(&html! {
            @if stage == "dead" {
                (button("Run again", run(), Some("This task will run again, unchanged")))
                @if is_run {
                    (button("Retry with current definition", format!("POST {path}/retry?current_definition=true"),
                        Some("This run will be retried with the target and settings that its schedule has now")))
                }
            }
            @if ["scheduled", "retrying", "triggered"].contains(&stage) {
                (button("Cancel", format!("DELETE {path}"), Some("This task will be cancelled and will not run")))
            }
            @if !["done", "dead", "cancelled"].contains(&stage) {
                (button("Mark as done", format!("POST {path}/done"), Some("This task will be marked as done and will not run again")))
            }
        }))
    }
}

/// Renders the key facts at the top of the page. `task` is `None` if the task has been purged.
fn summary(stage: &str, task: Option<&TaskView>, events: &TaskEvents) -> Markup {
    let (due_at, finished_at, outcome, error) = match (task, &events.retirement.task) {
        (Some(task), _) => (
            Some(task.due_at),
            task.finished_at,
            task.outcome.as_deref(),
            task.error.as_deref(),
        ),
        (None, Some(task)) => (
            Some(task.due_at),
            task.finished_at,
            task.outcome.as_deref(),
            task.error.as_deref(),
        ),
        (None, None) => (None, None, None, None),
    };
    let mut items = vec![
        (
            "Stage",
            html! { (status_badge(stage)) @if let Some(outcome) = outcome { " " span.soft { (display_outcome(outcome)) } } },
        ),
        ("Due", time_with_relative(due_at)),
    ];
    if finished_at.is_some() {
        items.push(("Finished", time_with_relative(finished_at)));
    }
    if let Some(error) = error {
        let cause = (events.events.iter()).rfind(|event| event.error.as_deref() == Some(error));
        items.push((
            "Error",
            error_text(error, cause.and_then(|event| event.message.as_deref())),
        ));
    }
    summary_list(&items)
}

fn settings_list(task: &TaskView, schedule: Option<&str>) -> Markup {
    html! {
        dl.pairs {
            @if let Some(id) = schedule { dt { "Schedule" } dd { (schedule_link(id)) } }
            (settings::target(&task.target))
            (settings::retry(&task.retry, task.accept_timeout))
            @if task.expires_at.is_some() { dt { "Expires" } dd { (time_with_relative(task.expires_at)) } }
            (settings::labels(&task.labels))
            (settings::follow_ups(task.on_success.as_deref(), task.on_failure.as_deref()))
            @if let Some(group) = &task.part_of { dt { "Member of" } dd { (task_link(&task.app, group)) } }
        }
    }
}

fn events_table(events: &[TaskHistoryEvent]) -> Markup {
    let rows = events.iter().map(|event| {
        vec![
            exact_time(event.at),
            html! { (event.kind) },
            html! { (event.attempt) },
            optional(event.node),
            optional(event.by.as_deref().map(display_principal)),
            html! { (event.index) },
        ]
    });
    let headers = ["Time", "Event", "#Attempt", "#Node", "By", "#Log index"];
    table(&headers, rows.collect(), "")
}
