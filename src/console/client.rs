//! Calls the in-process API on behalf of the console's visitor.

use axum::body::{Body, Bytes, to_bytes};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use axum::response::Response;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;
use tower::ServiceExt as _;

use super::error::{ApiFailure, PageResult};
use super::state::ConsoleState;
use crate::api::SkipAccessLog;
use crate::api::response_types::ProblemView;
use crate::api::serve::RemoteAddr;
use crate::model::Time;

/// Name of the session cookie.
pub const SESSION_COOKIE: &str = "horolog";
/// Request header that a page sends when it refreshes itself. Its value is the hash of the content
/// that the page currently shows.
pub const REFRESH_HEADER: &str = "x-again";
/// Headers of the page request that are forwarded to the API.
const FORWARDED_HEADERS: [&str; 5] = [
    "host",
    "origin",
    "sec-fetch-site",
    "sec-fetch-mode",
    "last-event-id",
];

/// Calls the API with one visitor's credential.
#[derive(Clone)]
pub struct ConsoleClient {
    pub site: Arc<ConsoleState>,
    headers: HeaderMap,
    remote: Option<RemoteAddr>,
    /// True if the request is an automatic refresh and not a user action.
    is_refresh: bool,
}

impl ConsoleClient {
    /// Creates a client that authenticates with `token`, or else with the session cookie.
    pub fn new(site: &Arc<ConsoleState>, parts: &Parts, token: Option<&str>) -> ConsoleClient {
        let mut headers = HeaderMap::new();
        for name in FORWARDED_HEADERS {
            if let Some(value) = parts.headers.get(name) {
                headers.insert(name, value.clone());
            }
        }
        // HTTP/2 carries the host name in the URI.
        let authority = parts.uri.authority().map(|name| name.as_str());
        if let Some(Ok(name)) = authority.map(HeaderValue::from_str) {
            headers.entry(header::HOST).or_insert(name);
        }
        let token = token
            .map(str::to_owned)
            .or_else(|| cookie(&parts.headers, SESSION_COOKIE));
        let bearer = token.map(|token| format!("Bearer {token}"));
        if let Some(Ok(bearer)) = bearer.map(|bearer| HeaderValue::from_str(&bearer)) {
            headers.insert(header::AUTHORIZATION, bearer);
        }
        ConsoleClient {
            site: Arc::clone(site),
            headers,
            remote: parts.extensions.get().copied(),
            is_refresh: parts.headers.contains_key(REFRESH_HEADER),
        }
    }

    pub fn now(&self) -> Time {
        self.site.clock.wall()
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> PageResult<T> {
        parse_response(&self.request(Method::GET, path, None).await?)
    }

    /// Sends a GET that reads this node's local state without waiting for the leader. That is fresh
    /// enough, because opening a page has already done one linearizable read; see
    /// `Visitor`.
    pub async fn get_local<T: DeserializeOwned>(&self, path: &str) -> PageResult<T> {
        parse_response(&self.get_local_raw(path).await?)
    }

    /// Like `get_local`, but returns the unparsed body.
    pub async fn get_local_raw(&self, path: &str) -> PageResult<Bytes> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}read=local");
        self.request(Method::GET, &path, None).await
    }

    /// Returns a response without buffering its body.
    pub async fn stream(&self, path: &str, accept: &'static str) -> PageResult<Response> {
        let accept = (header::ACCEPT, HeaderValue::from_static(accept));
        let response = self.send(Method::GET, path, None, Some(accept)).await?;
        match response.status() {
            StatusCode::OK => Ok(response),
            _ => Err(parse_failure(response).await),
        }
    }

    /// Sends a request and returns the body of a successful response.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> PageResult<Bytes> {
        let body = body.map(Value::to_string);
        Ok(self.versioned(method, path, body, None).await?.0)
    }

    /// Sends a request that is conditional on the entity tag `if_match`, if given. Returns the body
    /// and the entity tag of a successful response.
    pub async fn versioned(
        &self,
        method: Method,
        path: &str,
        body: Option<String>,
        if_match: Option<&str>,
    ) -> PageResult<(Bytes, String)> {
        let if_match = if_match.map(HeaderValue::from_str).transpose();
        let if_match = if_match.map_err(|error| bad_request(error.to_string()))?;
        let if_match = if_match.map(|tag| (header::IF_MATCH, tag));
        let response = self.send(method, path, body, if_match).await?;
        if !response.status().is_success() {
            return Err(parse_failure(response).await);
        }
        let etag = response.headers().get(header::ETAG);
        let etag = etag.and_then(|tag| tag.to_str().ok()).unwrap_or_default();
        let etag = etag.to_owned();
        Ok((read_body(response).await?, etag))
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<String>,
        header: Option<(HeaderName, HeaderValue)>,
    ) -> PageResult<Response> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(headers) = request.headers_mut() {
            headers.extend(self.headers.clone());
            headers.extend(header);
            if body.is_some() {
                let json = HeaderValue::from_static("application/json");
                headers.insert(header::CONTENT_TYPE, json);
            }
        }
        if let Some(remote) = self.remote {
            request = request.extension(remote);
        }
        if self.is_refresh {
            request = request.extension(SkipAccessLog);
        }
        let body = body.map_or_else(Body::empty, Body::from);
        let request = request
            .body(body)
            .map_err(|error| bad_request(error.to_string()))?;
        match self.site.api.clone().oneshot(request).await {
            Ok(response) => Ok(response),
            Err(never) => match never {},
        }
    }
}

/// Parses the body of a successful response.
pub fn parse_response<T: DeserializeOwned>(body: &[u8]) -> PageResult<T> {
    serde_json::from_slice(body).map_err(|error| ApiFailure {
        status: StatusCode::INTERNAL_SERVER_ERROR,
        detail: format!("Cannot parse the API response: {error}"),
    })
}

fn bad_request(detail: String) -> ApiFailure {
    ApiFailure::new(StatusCode::BAD_REQUEST, detail)
}

async fn read_body(response: Response) -> PageResult<Bytes> {
    // The API bounds its responses, and this one is already in memory.
    let bytes = to_bytes(response.into_body(), usize::MAX).await;
    bytes.map_err(|error| bad_request(error.to_string()))
}

/// Converts an error response into an `ApiFailure`.
async fn parse_failure(response: Response) -> ApiFailure {
    let status = response.status();
    let bytes = read_body(response).await.unwrap_or_default();
    let detail = match serde_json::from_slice::<ProblemView<'_>>(&bytes) {
        Ok(problem) => problem.detail.into_owned(),
        Err(_) => "The API gave no reason".to_owned(),
    };
    ApiFailure { status, detail }
}

/// Returns the value of a cookie.
pub fn cookie(headers: &HeaderMap, wanted: &str) -> Option<String> {
    let all = headers.get_all(header::COOKIE).into_iter();
    let all = all.filter_map(|value| value.to_str().ok());
    let mut pairs = all
        .flat_map(|value| value.split(';'))
        .filter_map(|pair| pair.trim().split_once('='));
    pairs.find_map(|(name, value)| (name == wanted).then(|| value.to_owned()))
}
