//! Handles button clicks. Each button is a form that describes one API request.

use axum::extract::Query;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use serde_json::{Map, Value};

use super::bulk_actions::BulkRoute;
use super::bulk_report::BulkReport;
use super::client::parse_response;
use super::error::{ApiFailure, PageResult};
use super::form_fields::FormFields;
use super::layout::components::{error_message, task_url};
use super::layout::page;
use super::layout::row_selection::{ROW_PLACEHOLDER, selected_rows};
use super::posted_form::{PostedForm, return_path};
use super::url::url_encode;
use super::visitor::Visitor;
use crate::api::response_types::{CreatedToken, TaskView};

/// An API request decoded from an HTML form. The form field `call` holds the method and path. Form
/// fields whose names start with `text.`, `json.` or `list.` become the fields of the JSON body.
struct FormRequest {
    method: Method,
    path: String,
    body: Value,
}

fn bad_request(detail: &str) -> ApiFailure {
    ApiFailure::new(StatusCode::BAD_REQUEST, detail)
}

impl FormRequest {
    fn from_fields(fields: &FormFields) -> Result<FormRequest, ApiFailure> {
        let call = fields.get("call").map(String::as_str).unwrap_or_default();
        let (method, path) = call
            .split_once(' ')
            .ok_or_else(|| bad_request("`call` is missing"))?;
        let method = method
            .parse()
            .map_err(|_| bad_request("`call` has no method"))?;
        // A `{name}` placeholder in the path is filled from the `path.name` field.
        let mut path = path.to_owned();
        let mut body = Map::new();
        for (name, text) in fields.iter().filter(|(_, text)| !text.is_empty()) {
            if let Some(name) = name.strip_prefix("text.") {
                body.insert(name.to_owned(), text.as_str().into());
            } else if let Some(name) = name.strip_prefix("json.") {
                // Treat invalid JSON as a string.
                let value = serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into());
                body.insert(name.to_owned(), value);
            } else if let Some(name) = name.strip_prefix("list.") {
                let items = text
                    .split(',')
                    .map(str::trim)
                    .filter(|item| !item.is_empty());
                body.insert(name.to_owned(), items.collect::<Vec<_>>().into());
            } else if let Some(name) = name.strip_prefix("path.") {
                let segment = url_encode(text);
                path = path.replace(&format!("{{{name}}}"), &segment);
            }
        }
        Ok(FormRequest {
            method,
            path,
            body: Value::Object(body),
        })
    }

    /// Sends the request for each selected row. Returns the errors, each with its row.
    async fn send_for_rows(
        &self,
        visitor: &Visitor,
        fields: &FormFields,
        report: &mut BulkReport,
    ) -> Vec<ApiFailure> {
        let mut failures = Vec::new();
        for row in selected_rows(fields) {
            let segments: Vec<String> = row.split('/').map(url_encode).collect();
            let path = self.path.replace(ROW_PLACEHOLDER, &segments.join("/"));
            let sent = (visitor.client).request(self.method.clone(), &path, Some(&self.body));
            match sent.await {
                Ok(_) => report.changed += 1,
                Err(ApiFailure { status, detail }) => {
                    failures.push(ApiFailure::new(status, format!("{row}: {detail}")));
                }
            }
        }
        failures
    }
}

/// Sends the API request that a submitted form describes.
pub async fn execute(PostedForm { visitor, fields }: PostedForm) -> Response {
    let back = return_path(&fields);
    let call = match FormRequest::from_fields(&fields) {
        Ok(call) => call,
        Err(failure) => return failure_page(&visitor, back, &[failure], None),
    };
    let mut report = BulkReport::default();
    let failures = if let Some(route) = BulkRoute::of(&call.method, &call.path) {
        let result = route.run(&visitor.client, call.body, &mut report).await;
        result.err().into_iter().collect()
    } else if call.path.contains(ROW_PLACEHOLDER) {
        call.send_for_rows(&visitor, &fields, &mut report).await
    } else {
        let sent = (visitor.client).request(call.method, &call.path, Some(&call.body));
        return match sent.await {
            Ok(response) if fields.contains_key("shows") => token_page(&visitor, back, &response),
            Ok(response) if call.path.ends_with("/test") => {
                let task = parse_response(&response).map(|t: TaskView| task_url(&t.app, &t.id));
                Redirect::to(task.as_deref().unwrap_or(back)).into_response()
            }
            Ok(_) => Redirect::to(back).into_response(),
            Err(failure) => failure_page(&visitor, back, &[failure], None),
        };
    };
    if failures.is_empty() {
        Redirect::to(&report.append_to(back)).into_response()
    } else {
        failure_page(&visitor, back, &failures, Some(&report))
    }
}

/// Shows a newly created token right away, because the API returns it only once.
fn token_page(visitor: &Visitor, back: &str, response: &[u8]) -> Response {
    let body = parse_response(response).map(|created: CreatedToken| {
        html! {
            div.ask {
                p { "Copy this now. It cannot be shown again." }
                p { code.secret { (created.token) } }
                p { a.button href=(back) { "Back" } }
            }
        }
    });
    page(visitor, "Done", body)
}

/// Shows why an action failed, and how far it got if it concerned many items.
fn failure_page(
    visitor: &Visitor,
    back: &str,
    failures: &[ApiFailure],
    report: Option<&BulkReport>,
) -> Response {
    let body = html! {
        @if let Some(report) = report { (report.render()) }
        @for failure in failures { (error_message(&failure.detail)) }
        p { a.button href=(back) { "Back" } }
    };
    let mut response = page(visitor, "Action failed", Ok(body));
    if let Some(first) = failures.first() {
        *response.status_mut() = first.status;
    }
    response
}

/// Shows a confirmation page for an irreversible action, with the number of affected items. A form
/// with several buttons passes the fields of the pressed one in the query.
pub async fn confirm(Query(button): Query<FormFields>, submission: PostedForm) -> Response {
    let PostedForm {
        visitor,
        mut fields,
    } = submission;
    fields.extend(button);
    let body = confirmation_form(&visitor, &fields).await;
    page(&visitor, "Are you sure?", body)
}

async fn confirmation_form(visitor: &Visitor, fields: &FormFields) -> PageResult<Markup> {
    let call = FormRequest::from_fields(fields)?;
    let description = fields.get("what").map(String::as_str).unwrap_or_default();
    let rows: Option<Vec<&str>> =
        (call.path.contains(ROW_PLACEHOLDER)).then(|| selected_rows(fields).collect());
    let count = match BulkRoute::of(&call.method, &call.path) {
        Some(route) => Some(route.count(visitor, call.body).await?),
        None => None,
    };
    let is_empty = count.as_ref().is_some_and(|count| count.items == 0)
        || rows.as_ref().is_some_and(Vec::is_empty);
    Ok(html! {
        div.ask.question {
            p { (description) "." }
            @if let Some(count) = &count { p { "This affects " strong { (count.text) } "." } }
            @if let Some(rows) = &rows {
                p { strong { (rows.len()) " selected" } @if is_empty { ". Go back and select some rows." } @else { ": " (rows.join(", ")) } }
            }
            form method="post" action="/ui/do" {
                @for (name, value) in fields {
                    input type="hidden" name=(name) value=(value);
                }
                @if let Some(as_of) = count.and_then(|count| count.as_of) {
                    input type="hidden" name="text.as_of" value=(as_of);
                }
                div.actions {
                    @if !is_empty { button.danger { "Confirm" } }
                    a.button href=(return_path(fields)) { @if is_empty { "Back" } @else { "No" } }
                }
            }
        }
    })
}
