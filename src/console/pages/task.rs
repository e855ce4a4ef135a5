//! The detail page of a task: stage, explanation, attempts and events.

use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::Value;

use crate::console::api_client::{PageResult, Visitor, VisitorRole};
use crate::console::charts::attempts::{AttemptTimeline, attempt_duration};
use crate::console::layout::components::{
    ActionButton, absolute_time, array_items, exact_time, explain_sentence, field_text,
    format_duration, panel, parse_time, status_badge, summary_list, table, task_link,
    time_with_relative, url_encode,
};
use crate::console::layout::page_with_heading;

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
        client.get_local(&events),
        client.get_local(&attempts),
        client.get_local(&explain),
    )?;
    // A task's history outlives the task, so this read may fail.
    let task = client.get_local(&path).await.ok();
    let details = task.as_ref().unwrap_or(&events["task"]);
    Ok(html! {
        @match &task {
            Some(task) => (buttons(visitor, app, &path, &field_text(task, "stage"))),
            None => p.hint { "This task has been purged. Only its history remains." },
        }
        (summary(details, &attempts))
        div.panels {
            (panel("History", None, &html! {
                ol.story { @for line in array_items(&explanation, "sentences") { li { (explain_sentence(line.as_str().unwrap_or_default())) } } }
            }))
            (panel("Details", None, &details_list(details)))
        }
        (panel("Attempts", None, &attempts_table(&attempts, client.now())))
        (panel("Events", None, &events_table(&events)))
        @if let Some(task) = &task {
            details { summary { "Raw JSON" } pre { (serde_json::to_string_pretty(task).unwrap_or_default()) } }
        }
    })
}

fn buttons(visitor: &Visitor, app: &str, path: &str, stage: &str) -> Markup {
    let button = |name, call: String, confirm: Option<&str>| {
        let button = ActionButton {
            name,
            call,
            body: &[],
            confirm: confirm.map(str::to_owned),
            needs: VisitorRole::Manage,
            app: Some(app),
        };
        button.render(visitor)
    };
    html! {
        div.actions {
            @match stage {
                "scheduled" | "retrying" => (button("Run now", format!("POST {path}/run"), None)),
                "dead" | "cancelled" | "done" => (button("Run again", format!("POST {path}/run"), Some("This task will run again"))),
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
fn summary(task: &Value, attempts: &Value) -> Markup {
    let due = parse_time(&task["due_at"]);
    let first = array_items(attempts, "attempts").next();
    let started = first.and_then(|attempt| parse_time(&attempt["started"]));
    let late = started.zip(due).filter(|(started, due)| started > due);
    let mut items = vec![
        ("Stage", status_badge(&field_text(task, "stage"))),
        ("Submitted", time_with_relative(&task["created_at"])),
        ("Due", time_with_relative(&task["due_at"])),
    ];
    if let Some(first) = first {
        let started = html! {
            (absolute_time(&first["started"]))
            @if let Some((started, due)) = late { " " span.soft { (format_duration(started.since(due))) " late" } }
        };
        items.push(("First attempt", started));
    }
    if !task["finished_at"].is_null() {
        items.push(("Finished", time_with_relative(&task["finished_at"])));
    }
    if !task["owner"].is_null() {
        items.push(("Node", html! { (field_text(task, "owner")) }));
    }
    summary_list(&items)
}

/// Renders the task's target, labels and outcome.
fn details_list(task: &Value) -> Markup {
    let http = &task["target"]["http"];
    let labels = task["labels"].as_object();
    html! {
        dl.pairs {
            @if http.is_object() {
                dt { "Target" } dd { code { (field_text(http, "method")) " " (field_text(http, "url")) } }
                @if !http["body"].is_null() { dt { "Body" } dd { pre.short { (field_text(http, "body")) } } }
            } @else if !task["target"].is_null() {
                dt { "Target" } dd { code { (field_text(&task["target"], "invoke")) } }
            }
            @if labels.is_some_and(|labels| !labels.is_empty()) {
                dt { "Labels" }
                dd.chips { @for (key, value) in labels.into_iter().flatten() {
                    @let value = value.as_str().unwrap_or_default();
                    a.chip href=(super::tasks::label_search_url(key, value)) { (key) "=" (value) }
                } }
            }
            @if !task["outcome"].is_null() { dt { "Outcome" } dd { (field_text(task, "outcome")) } }
            @if !task["error"].is_null() { dt { "Error" } dd.bad { (field_text(task, "error")) } }
            @if let Some(group) = task["part_of"].as_str() { dt { "Parent" } dd { (task_link(&field_text(task, "app"), group)) } }
        }
    }
}

fn attempts_table(attempts: &Value, now: crate::model::Time) -> Markup {
    let timeline = AttemptTimeline::from_attempts(attempts, now);
    let rows = array_items(attempts, "attempts").map(|attempt| {
        let failed = !attempt["error"].is_null();
        vec![
            html! { (field_text(attempt, "attempt")) },
            exact_time(&attempt["started"]),
            html! { (attempt_duration(attempt)) },
            html! { @if let Some(timeline) = timeline { (timeline.bar(attempt, now)) } },
            html! { (field_text(attempt, "node")) },
            html! {
                @if failed { span.bad { (field_text(attempt, "error")) } }
                @else if !attempt["status"].is_null() { "HTTP " (field_text(attempt, "status")) }
                @if let Some(response) = attempt["answer"].as_str().filter(|response| !response.is_empty()) {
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

fn events_table(events: &Value) -> Markup {
    let rows = array_items(events, "events").map(|event| {
        vec![
            exact_time(&event["at"]),
            status_badge(&field_text(event, "kind")),
            html! { (field_text(event, "attempt")) },
            html! { (field_text(event, "node")) },
            html! { (field_text(event, "by")) },
            html! { (field_text(event, "error")) },
            html! { (field_text(event, "index")) },
        ]
    });
    let headers = [
        "Time",
        "Event",
        "#Attempt",
        "Node",
        "By",
        "Error",
        "#Log index",
    ];
    table(&headers, rows.collect(), "")
}
