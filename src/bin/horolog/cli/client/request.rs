//! Builds and sends API requests.

use anyhow::{Result, anyhow};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use http::{Method, header};
use http_body_util::Full;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::time::Duration;

use super::ApiClient;
use super::response::{ApiResponse, BodyStream, LineStream, problem_to_error, read_body};
use crate::cli::input::parse_label_filter;
use horolog::model::Span;
use horolog::node::credential_values;

/// Request timeout, excluding any time that the request asks the server to wait.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Characters that are percent-encoded in path segments and query values.
const PERCENT_ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'-');

/// A request builder. Awaiting it sends the request.
pub struct ApiRequest<'a> {
    server: &'a ApiClient,
    method: Method,
    target: String,
    body: Option<(&'static str, Vec<u8>)>,
    idempotency_key: Option<http::HeaderValue>,
    if_match: Option<u64>,
    extra_timeout: Span,
    keep_positions: bool,
}

impl<'a> ApiRequest<'a> {
    pub(super) fn new(server: &'a ApiClient, method: Method, target: String) -> Self {
        ApiRequest {
            server,
            method,
            target,
            body: None,
            idempotency_key: None,
            if_match: None,
            extra_timeout: Span::ZERO,
            keep_positions: false,
        }
    }

    /// Adds a query parameter if `value` is `Some`.
    pub fn query(mut self, name: &str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            let separator = if self.target.contains('?') { '&' } else { '?' };
            let name = encode(name);
            let value = encode(&value.to_string());
            self.target.push_str(&format!("{separator}{name}={value}"));
        }
        self
    }

    /// Adds a `label.KEY=VALUE` query parameter for each `--label` flag.
    ///
    /// # Errors
    /// Fails if a label is not of the form `KEY=VALUE`.
    pub fn with_labels(self, labels: &[String]) -> Result<Self> {
        let labels = parse_label_filter(labels)?.into_iter();
        Ok(labels.fold(self, |request, (key, value)| {
            request.query(&format!("label.{key}"), Some(value))
        }))
    }

    pub fn json(self, body: &Value) -> Self {
        self.raw_json(body.to_string())
    }

    /// Sets a JSON body that is sent verbatim.
    pub fn raw_json(self, body: impl Into<Vec<u8>>) -> Self {
        let body = Some(("application/json", body.into()));
        Self { body, ..self }
    }

    pub fn ndjson(self, body: Vec<u8>) -> Self {
        let body = Some(("application/x-ndjson", body));
        Self { body, ..self }
    }

    /// Sets whether errors keep their line and column in the JSON body. By default they do not,
    /// because the user never sees a body that was built from flags.
    pub fn keep_error_positions(self, keep_positions: bool) -> Self {
        Self {
            keep_positions,
            ..self
        }
    }

    pub fn idempotency_key(mut self, key: Option<http::HeaderValue>) -> Self {
        self.idempotency_key = key;
        self
    }

    /// Makes the request conditional on the resource's version.
    pub fn if_match(self, version: u64) -> Self {
        let if_match = Some(version);
        Self { if_match, ..self }
    }

    /// Extends the timeout by `wait`.
    pub fn extend_timeout(self, wait: Span) -> Self {
        Self {
            extra_timeout: wait,
            ..self
        }
    }

    #[cfg(test)]
    pub fn target(&self) -> &str {
        &self.target
    }

    fn build(self) -> Result<http::Request<Full<Bytes>>> {
        let server = self.server;
        let mut request = http::Request::builder()
            .method(self.method)
            .uri(&self.target);
        // During a rotation, the server's token file holds several values. All are valid.
        if let Some(token) = server
            .token
            .as_deref()
            .and_then(|text| credential_values(text).next())
        {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(key) = self.idempotency_key {
            request = request.header("idempotency-key", key);
        }
        if let Some(version) = self.if_match {
            request = request.header(header::IF_MATCH, format!("\"{version}\""));
        }
        if let Some((media_type, _)) = &self.body {
            request = request.header(header::CONTENT_TYPE, *media_type);
        }
        let bytes = self.body.map(|(_, bytes)| bytes).unwrap_or_default();
        Ok(request.body(Full::from(bytes))?)
    }

    /// Sends the request and streams the possibly endless response line by line.
    ///
    /// # Errors
    /// Fails if the request fails; with [`RequestRejected`](super::RequestRejected) if a retry would not help.
    pub async fn lines(self) -> Result<LineStream> {
        Ok(LineStream::new(self.stream().await?))
    }

    /// Sends the request and streams the response as raw bytes.
    ///
    /// # Errors
    /// See [`ApiRequest::lines`].
    pub async fn stream(self) -> Result<BodyStream> {
        let server = self.server;
        let timeout = REQUEST_TIMEOUT + self.extra_timeout.std();
        let keep_positions = self.keep_positions;
        let request = self.build()?;
        let result = tokio::time::timeout(timeout, server.send_streaming(request)).await;
        let response = result.map_err(|_| anyhow!("{} did not respond", server.base()))??;
        let status = response.status();
        if !status.is_success() {
            let body = tokio::time::timeout(REQUEST_TIMEOUT, read_body(response)).await;
            let body = body.map_err(|_| anyhow!("{} did not respond", server.base()))??;
            return Err(problem_to_error(status, &body, keep_positions));
        }
        Ok(BodyStream(response))
    }

    async fn send(self) -> Result<ApiResponse> {
        let server = self.server;
        let timeout = REQUEST_TIMEOUT + self.extra_timeout.std();
        let keep_positions = self.keep_positions;
        let request = self.build()?;
        match tokio::time::timeout(timeout, server.send_buffered(request, keep_positions)).await {
            Ok(result) => result,
            Err(_) => Err(anyhow!(
                "{} did not respond within {timeout:?}; the request may or may not have taken \
                 effect",
                server.base()
            )),
        }
    }
}

impl<'a> IntoFuture for ApiRequest<'a> {
    type Output = Result<ApiResponse>;
    type IntoFuture = BoxFuture<'a, Result<ApiResponse>>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}

/// Builds an API path under `/v1` from percent-encoded segments.
pub fn api_path<const N: usize>(segments: [&str; N]) -> String {
    let segments = segments
        .iter()
        .map(|segment| format!("/{}", encode(segment)));
    segments.fold("/v1".to_owned(), |path, segment| path + &segment)
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, PERCENT_ENCODED).to_string()
}
