//! Accepts a posted form: checks where it came from, and who sent it.

use axum::extract::multipart::MultipartError;
use axum::extract::{Form, FromRequest, Multipart, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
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
        let fields = read_fields(Request::from_parts(parts.clone(), body)).await;
        let fields = fields.map_err(|failure| error_page(&failure))?;
        // A request cannot be repeated after sign-in, so return to the page that had the form.
        let visitor = Visitor::authenticate(site, &parts, Some(return_path(&fields))).await?;
        Ok(PostedForm { visitor, fields })
    }
}

/// Reads a form in either encoding. An uploaded file becomes a text for [`decode_upload`].
async fn read_fields(request: Request) -> Result<FormFields, ApiFailure> {
    let media = request.headers().get(header::CONTENT_TYPE);
    if !media.is_some_and(|media| media.as_bytes().starts_with(b"multipart/form-data")) {
        let form = Form::from_request(request, &()).await;
        return Ok(form
            .map_err(|e| ApiFailure::new(e.status(), e.body_text()))?
            .0);
    }
    let form = Multipart::from_request(request, &()).await;
    let mut form = form.map_err(|e| ApiFailure::new(e.status(), e.body_text()))?;
    let failed = |e: MultipartError| ApiFailure::new(e.status(), e.body_text());
    let mut fields = FormFields::new();
    while let Some(field) = form.next_field().await.map_err(failed)? {
        let name = field.name().unwrap_or_default().to_owned();
        let value = match field.file_name() {
            Some(_) => STANDARD.encode(field.bytes().await.map_err(failed)?),
            None => field.text().await.map_err(failed)?,
        };
        fields.insert(name, value);
    }
    Ok(fields)
}

/// Returns the contents of an uploaded file, or nothing if `field` is no upload.
pub fn decode_upload(field: &str) -> Vec<u8> {
    STANDARD.decode(field).unwrap_or_default()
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
