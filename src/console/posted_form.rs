//! Accepts a posted form: checks where it came from, and who sent it.

use axum::extract::{Form, FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::Response;
use std::sync::Arc;

use super::error::ApiFailure;
use super::form_fields::FormFields;
use super::layout::error_page;
use super::state::ConsoleState;
use super::visitor::Visitor;
use crate::api::is_listed_origin;

/// A form that a signed-in visitor has posted from one of this node's pages.
pub struct PostedForm {
    pub visitor: Visitor,
    pub fields: FormFields,
}

impl FromRequest<Arc<ConsoleState>> for PostedForm {
    type Rejection = Response;

    async fn from_request(request: Request, site: &Arc<ConsoleState>) -> Result<Self, Response> {
        let (parts, body) = request.into_parts();
        check_origin(site, &parts).map_err(|failure| error_page(&failure))?;
        let form = Form::from_request(Request::from_parts(parts.clone(), body), site).await;
        let Form(fields): Form<FormFields> = form.map_err(|rejection| {
            error_page(&ApiFailure::new(rejection.status(), rejection.body_text()))
        })?;
        // A request cannot be repeated after sign-in, so return to the page that had the form.
        let visitor = Visitor::authenticate(site, &parts, Some(return_path(&fields))).await?;
        Ok(PostedForm { visitor, fields })
    }
}

/// Returns the page to redirect to after a form. Only console pages are allowed, which prevents
/// open redirects.
pub fn return_path(fields: &FormFields) -> &str {
    let is_console_page = |back: &&str| {
        let is_below = *back == "/ui" || back.starts_with("/ui/") || back.starts_with("/ui?");
        is_below && !back.contains(char::is_control)
    };
    let back = fields.get("back").map(String::as_str);
    back.filter(is_console_page).unwrap_or("/ui")
}

/// CSRF check: verifies that a form was submitted by one of this node's pages.
///
/// Browsers state this in `Sec-Fetch-Site`, whatever a proxy does to `Host`, but only over HTTPS
/// and on loopback. Otherwise `Origin` must name this node, including the port: browsers also send
/// the session cookie for forms served by another program on the same host.
pub fn check_origin(site: &ConsoleState, parts: &Parts) -> Result<(), ApiFailure> {
    let text = |name: &str| parts.headers.get(name)?.to_str().ok();
    // HTTP/2 carries the host name in the URI.
    let authority = parts.uri.authority().map(|name| name.as_str());
    let host = text(header::HOST.as_str()).or(authority);
    let origin = text(header::ORIGIN.as_str());
    let is_own = |origin: &str| {
        let from = origin.split_once("://").map(|(_, from)| from);
        from.is_some() && from == host || is_listed_origin(origin, &site.names)
    };
    if text("sec-fetch-site") == Some("same-origin") || origin.is_some_and(is_own) {
        return Ok(());
    }
    let origin = origin.unwrap_or("an unknown origin");
    let host = host.unwrap_or("an unknown host");
    let detail = format!(
        "Cross-origin request rejected: it came from {origin}, but was addressed to {host}. If \
         the node is behind a proxy, add the proxy's name and port to api.hosts"
    );
    Err(ApiFailure::new(StatusCode::FORBIDDEN, detail))
}
