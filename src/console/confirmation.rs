//! The question before an irreversible action. For many items, it shows their scope and count.

use maud::{Markup, html};
use serde_json::Value;

use super::bulk_actions::{BulkCount, BulkRoute};
use super::bulk_report::skipped_sentences;
use super::client::parse_response;
use super::counts::plural;
use super::error::PageResult;
use super::form_fields::FormFields;
use super::form_request::FormRequest;
use super::layout::components::{absolute_time, error_text, task_link};
use super::layout::json_text::text_or_json;
use super::layout::row_selection::{ROW_PLACEHOLDER, selected_rows};
use super::posted_form::return_path;
use super::url::url_encode;
use super::visitor::Visitor;
use crate::api::response_types::{BackfillPreview, TaskEvents};
use crate::model::Time;

/// The label of each field of a bulk request's filter.
const SCOPE_LABELS: [(&str, &str); 12] = [
    ("app", "Application"),
    ("group", "Application"),
    ("schedule", "Schedule"),
    ("stage", "Stage"),
    ("state", "State"),
    ("queue", "Queue"),
    ("labels", "Labels"),
    ("search", "Containing"),
    ("id", "Id containing"),
    ("pause_reason", "Paused with the reason"),
    ("due_from", "Due from"),
    ("due_to", "Due before"),
];

/// Renders the question `what` among the `fields`, and the form that sends the request they describe.
pub async fn render(visitor: &Visitor, fields: &FormFields) -> PageResult<Markup> {
    let request = FormRequest::from_fields(fields)?;
    let mut as_of = None;
    let (count, scope) = if let Some(route) = BulkRoute::of(&request.method, &request.path) {
        let count = route.count(visitor, request.body.clone()).await?;
        let scope = bulk_scope(visitor, &request.body["filter"], &count).await;
        let corrects =
            request.body["rewrite_url"].is_object() || request.body["current_definition"] == true;
        let keeps_url = (count.example.as_ref())
            .is_some_and(|task| task.url.is_some() && task.new_url.is_none());
        as_of = count.as_of;
        (
            count.items,
            html! { (scope) @if corrects && keeps_url { p.notice { "Its URL does not change." } } },
        )
    } else if request.path.contains(ROW_PLACEHOLDER) {
        let rows = Vec::from_iter(selected_rows(fields));
        let scope = html! {
            p { strong { (rows.len()) " selected" } @if rows.is_empty() { ". Go back and select some rows." } @else { ": " (rows.join(", ")) } }
        };
        (rows.len() as u64, scope)
    } else if request.path.ends_with("/backfill") {
        (1, backfill_scope(visitor, &request).await?)
    } else {
        (1, html! {})
    };
    Ok(html! {
        div.ask.question {
            p { (fields.get("what").map(String::as_str).unwrap_or_default()) "." }
            (scope)
            form method="post" action="/ui/do" {
                @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
                @if let Some(as_of) = as_of { input type="hidden" name="text.as_of" value=(as_of); }
                div.actions {
                    @if count > 0 { button.main { "Confirm" } }
                    a.button href=(return_path(fields)) { @if count > 0 { "No" } @else { "Back" } }
                }
            }
        }
    })
}

async fn bulk_scope(visitor: &Visitor, filter: &Value, count: &BulkCount) -> Markup {
    let example = count.example.as_ref();
    let error = match example.filter(|_| filter["mistake"].is_string()) {
        Some(example) => latest_error(visitor, &example.app, &example.id).await,
        None => None,
    };
    let names_app = ["app", "group", "schedule"]
        .iter()
        .any(|name| filter[name].is_string());
    html! {
        p.count { "This affects " strong { (count.text) } "." }
        dl.pairs {
            @if !names_app { dt { "Application" } dd { "all" } }
            @for (name, label) in SCOPE_LABELS {
                @if let Some(value) = filter.get(name) { dt { (label) } dd { (scope_value(name, value)) } }
            }
            @if let Some(error) = error { dt { "Error like" } dd { (error) } }
            @if let Some(example) = example {
                dt { "For example" } dd { (task_link(&example.app, &example.id)) }
                @if let Some(url) = &example.url { dt { "Its URL" } dd { code { (url) } } }
                @if let Some(url) = &example.new_url { dt { "Its new URL" } dd { code { ins { (url) } } } }
            }
        }
        @for warning in &count.warnings { p.notice { (warning) } }
        @if !count.skipped.is_empty() {
            p.notice { span { (skipped_sentences(&count.skipped)) @if let Some(reason) = &count.invalid { " " (reason) } } }
        }
    }
}

fn scope_value(name: &str, value: &Value) -> Markup {
    let time = value.as_str().filter(|_| name.starts_with("due_"));
    match (
        time.and_then(|text| Time::parse(text).ok()),
        value.as_object(),
    ) {
        (Some(at), _) => absolute_time(at),
        (_, Some(labels)) => {
            html! { @for (key, value) in labels { span.chip { (key) "=" (value.as_str().unwrap_or_default()) } } }
        }
        _ => html! { (text_or_json(&value.to_string())) },
    }
}

async fn latest_error(visitor: &Visitor, app: &str, id: &str) -> Option<Markup> {
    let path = format!("/v1/tasks/{}/{}/events", url_encode(app), url_encode(id));
    let history: TaskEvents = visitor.client.get_local(&path).await.ok()?;
    let mut events = history.events.iter().rev();
    let event = events.find(|event| matches!(&*event.kind, "dead" | "retry" | "expired"))?;
    Some(error_text(
        event.error.as_deref()?,
        event.message.as_deref(),
    ))
}

async fn backfill_scope(visitor: &Visitor, request: &FormRequest) -> PageResult<Markup> {
    let path = format!("{}?dry_run=true", request.path);
    let response = (visitor.client).request(request.method.clone(), &path, Some(&request.body));
    let BackfillPreview { planned } = parse_response(&response.await?)?;
    Ok(html! {
        p.count { "This starts " strong { (plural(planned.len() as u64, "run")) } "." }
        dl.pairs {
            dt { "First" } dd { (absolute_time(planned.first().copied())) }
            dt { "Last" } dd { (absolute_time(planned.last().copied())) }
        }
    })
}
