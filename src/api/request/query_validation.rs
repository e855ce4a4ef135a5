//! Middleware that validates the query string against the OpenAPI document. Undocumented parameters
//! are rejected, which keeps the document complete.

use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use std::collections::BTreeMap;

use crate::api::types::params::Params;

/// Response header that marks a possibly stale local read.
const READ_HEADER: &str = "horolog-read";

/// The documented query parameters of each operation, keyed by method and path, such as `GET
/// /v1/tasks`.
pub type AllowedQueryParams = BTreeMap<String, Vec<String>>;

/// Validates the query parameters and runs the handler. If the request asked for a possibly stale
/// read (`?read=local`), adds a response header that says so.
pub async fn validate(queries: &AllowedQueryParams, request: &mut Request, next: Next) -> Response {
    let Some(allowed) = allowed_params(queries, request) else {
        return next.run(std::mem::take(request)).await;
    };
    let params = match Params::read(request.uri(), allowed) {
        Ok(params) => params,
        Err(problem) => return problem.into_response(),
    };
    let local = params.get("read") == Some("local");
    request.extensions_mut().insert(params);
    let mut response = next.run(std::mem::take(request)).await;
    if local && response.status().is_success() {
        let local = HeaderValue::from_static("local");
        response.headers_mut().insert(READ_HEADER, local);
    }
    response
}

/// Returns the parameters allowed for this request, or `None` if it has no query string or its
/// route ignores it.
fn allowed_params<'a>(queries: &'a AllowedQueryParams, request: &Request) -> Option<&'a [String]> {
    request.uri().query()?;
    let path = request.extensions().get::<MatchedPath>()?.as_str();
    let method = match *request.method() {
        Method::HEAD => &Method::GET,
        ref method => method,
    };
    queries.get(&format!("{method} {path}")).map(Vec::as_slice)
}
