//! Handles button clicks. Each button is a form that describes one API request.

use axum::body::Bytes;
use axum::extract::{Form, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::api_client::{
    ApiFailure, ConsoleClient, ConsoleState, PageResult, Visitor, check_origin, parse_response,
};
use super::charts::plural;
use super::layout::{error_page, page};
use crate::api::response_types::{BulkProgress, CreatedToken, ScheduleProgress};

pub type FormFields = BTreeMap<String, String>;

/// Time limit for counting the items that a bulk action would affect.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// An API route that applies an action to many items. Each request handles one page of them and
/// returns a cursor for the next.
#[derive(Clone, Copy)]
enum BulkRoute {
    Tasks,
    Schedules,
}

impl BulkRoute {
    fn noun(self) -> &'static str {
        match self {
            BulkRoute::Tasks => "task",
            BulkRoute::Schedules => "schedule",
        }
    }

    /// Returns the number of changed items and the next cursor from a response.
    fn progress(self, response: &[u8]) -> PageResult<(usize, Option<String>)> {
        match self {
            BulkRoute::Tasks => {
                parse_response(response).map(|page: BulkProgress| (page.changed, page.next))
            }
            BulkRoute::Schedules => {
                parse_response(response).map(|page: ScheduleProgress| (page.changed, page.next))
            }
        }
    }
}

/// An API request decoded from an HTML form. The form field `call` holds the method and path. Form
/// fields whose names start with `text.`, `json.` or `list.` become the fields of the JSON body.
struct FormRequest {
    method: Method,
    path: String,
    body: Value,
}

fn bad_request(detail: &str) -> ApiFailure {
    ApiFailure {
        status: StatusCode::BAD_REQUEST,
        detail: detail.to_owned(),
    }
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
                let segment = super::layout::components::url_encode(text);
                path = path.replace(&format!("{{{name}}}"), &segment);
            }
        }
        Ok(FormRequest {
            method,
            path,
            body: Value::Object(body),
        })
    }

    fn bulk_route(&self) -> Option<BulkRoute> {
        match (&self.method, self.path.as_str()) {
            (&Method::POST, "/v1/tasks/bulk") => Some(BulkRoute::Tasks),
            (&Method::POST, "/v1/schedules/bulk") => Some(BulkRoute::Schedules),
            _ => None,
        }
    }

    /// Sends the request, once per page for a bulk route. Returns the last response.
    async fn send(mut self, client: &ConsoleClient) -> PageResult<Bytes> {
        loop {
            let (method, body) = (self.method.clone(), Some(&self.body));
            let response = client.request(method, &self.path, body).await?;
            let Some(route) = self.bulk_route() else {
                return Ok(response);
            };
            match route.progress(&response)? {
                (_, Some(cursor)) => self.body["cursor"] = cursor.into(),
                (_, None) => return Ok(response),
            }
        }
    }

    /// Counts the items that the request would affect, using dry runs. Also returns whether
    /// counting stopped early.
    async fn count_affected(&self, route: BulkRoute, visitor: &Visitor) -> PageResult<(u64, bool)> {
        let (mut dry_run_body, mut affected) = (self.body.clone(), 0);
        dry_run_body["dry_run"] = true.into();
        loop {
            let response = visitor
                .client
                .request(Method::POST, &self.path, Some(&dry_run_body))
                .await?;
            let (changed, next) = route.progress(&response)?;
            affected += changed as u64;
            let more = next.is_some();
            if !more || visitor.elapsed() >= COUNT_TIMEOUT {
                return Ok((affected, more));
            }
            dry_run_body["cursor"] = next.into();
        }
    }
}

/// Returns the page to redirect to after a form. Only console pages are allowed, which prevents
/// open redirects.
pub fn return_path(fields: &FormFields) -> &str {
    let back = fields.get("back").map(String::as_str);
    let is_console_page =
        |back: &&str| *back == "/ui" || back.starts_with("/ui/") || back.starts_with("/ui?");
    back.filter(is_console_page).unwrap_or("/ui")
}

pub fn forbidden(detail: String) -> Response {
    error_page(&ApiFailure {
        status: StatusCode::FORBIDDEN,
        detail,
    })
}

/// Sends the API request that a submitted form describes.
pub async fn execute(
    State(site): State<Arc<ConsoleState>>,
    visitor: Visitor,
    parts: Parts,
    Form(fields): Form<FormFields>,
) -> Response {
    if let Err(reason) = check_origin(&site, &parts.headers) {
        return forbidden(reason);
    }
    let result = match FormRequest::from_fields(&fields) {
        Ok(call) => call.send(&visitor.client).await,
        Err(failure) => Err(failure),
    };
    match (result, fields.get("shows")) {
        (Ok(_), None) => Redirect::to(return_path(&fields)).into_response(),
        // Show a newly created token right away, because the API returns it only once.
        (Ok(response), Some(_)) => {
            let body = parse_response(&response).map(|created: CreatedToken| {
                html! {
                    div.ask {
                        p { "Copy this now. It cannot be shown again." }
                        p { code.secret { (created.token) } }
                        p { a.button href=(return_path(&fields)) { "Back" } }
                    }
                }
            });
            page(&visitor, "Done", body)
        }
        (Err(failure), _) => {
            let status = failure.status;
            let body = html! {
                (super::layout::components::error_message(&failure.detail))
                p { a.button href=(return_path(&fields)) { "Back" } }
            };
            let mut response = page(&visitor, "Action failed", Ok(body));
            *response.status_mut() = status;
            response
        }
    }
}

/// Shows a confirmation page for an irreversible action, with the number of affected items.
pub async fn confirm(
    State(site): State<Arc<ConsoleState>>,
    visitor: Visitor,
    parts: Parts,
    Form(fields): Form<FormFields>,
) -> Response {
    if let Err(reason) = check_origin(&site, &parts.headers) {
        return forbidden(reason);
    }
    page(
        &visitor,
        "Are you sure?",
        confirmation_form(&visitor, &fields).await,
    )
}

async fn confirmation_form(visitor: &Visitor, fields: &FormFields) -> PageResult<Markup> {
    let call = FormRequest::from_fields(fields)?;
    let description = fields.get("what").map(String::as_str).unwrap_or_default();
    let affected = match call.bulk_route() {
        Some(route) => {
            let (count, more) = call.count_affected(route, visitor).await?;
            Some((
                count,
                format!(
                    "{}{}",
                    if more { "more than " } else { "" },
                    plural(count, route.noun())
                ),
            ))
        }
        None => None,
    };
    let is_empty = affected.as_ref().is_some_and(|(count, _)| *count == 0);
    Ok(html! {
        div.ask.question {
            p { (description) "." }
            @if let Some((_, affected)) = &affected { p { "This affects " strong { (affected) } "." } }
            form method="post" action="/ui/do" {
                @for (name, value) in fields {
                    input type="hidden" name=(name) value=(value);
                }
                div.actions {
                    @if !is_empty { button.danger { "Confirm" } }
                    a.button href=(return_path(fields)) { @if is_empty { "Back" } @else { "No" } }
                }
            }
        }
    })
}

/// Builds the filter of a bulk request from the fields that are not empty.
pub fn bulk_filter<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Map<String, Value> {
    let non_empty = fields.into_iter().filter(|(_, value)| !value.is_empty());
    non_empty
        .map(|(name, value)| (name.to_owned(), json!(value)))
        .collect()
}
