//! Handles button clicks. Each button is a form that describes one API request.

use axum::extract::Query;
use axum::response::{IntoResponse, Redirect, Response};
use maud::html;

use super::bulk_actions::{BulkRoute, paused_together_url};
use super::bulk_report::BulkReport;
use super::client::parse_response;
use super::confirmation;
use super::error::ApiFailure;
use super::form_fields::FormFields;
use super::form_request::FormRequest;
use super::layout::components::{error_message, task_url};
use super::layout::page;
use super::layout::row_selection::{ROW_PLACEHOLDER, selected_rows};
use super::posted_form::{PostedForm, return_path};
use super::url::url_encode;
use super::visitor::Visitor;
use crate::api::bulk_pause_reason;
use crate::api::response_types::{CreatedToken, TaskView};

impl FormRequest {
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
    let mut call = match FormRequest::from_fields(&fields) {
        Ok(call) => call,
        Err(failure) => return failure_page(&visitor, back, &[failure], None),
    };
    let mut report = BulkReport::default();
    let mut next_page = back.to_owned();
    let failures = if let Some(route) = BulkRoute::of(&call.method, &call.path) {
        if call.body["action"] == "pause" {
            let reason = bulk_pause_reason(visitor.client.now());
            next_page = paused_together_url(&reason);
            call.body["reason"] = reason.into();
        }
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
        Redirect::to(&report.append_to(&next_page)).into_response()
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
    let body = confirmation::render(&visitor, &fields).await;
    page(&visitor, "Are you sure?", body)
}
