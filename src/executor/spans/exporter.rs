//! Sends spans to a collector, by OTLP over HTTP as JSON.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use http::uri::InvalidUri;
use http::{HeaderMap, Request, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{AttemptSpan, Counts};
use crate::executor::http::{Connector, Guard, TrustStore};
use crate::model::NodeId;

const TRACES_PATH: &str = "/v1/traces";
/// Maximum number of spans per request, which stays far below a collector's 20 MiB limit.
const BATCH_MAX: usize = 1_024;
/// How long to wait for a batch to fill.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Timeout of one export request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit for the response, which only reports the number of rejected spans.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Retry delays in seconds. After the last retry the batch is dropped, because more spans keep
/// arriving.
const RETRY_DELAYS: [u64; 3] = [1, 4, 16];
/// Cap on `Retry-After`, in seconds.
const RETRY_AFTER_MAX: u64 = 60;

// OTLP's numeric codes for span kinds, and for the status `ERROR`.
const INTERNAL: u8 = 1;
const CLIENT: u8 = 3;
const CONSUMER: u8 = 5;
const ERROR: u8 = 2;

/// A client for an OTLP/HTTP collector.
pub struct Collector {
    traces: Uri,
    headers: HeaderMap,
    client: Client<Connector, Full<Bytes>>,
}

/// Why the settings of a collector are invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCollector {
    #[error("{url:?}: {source}")]
    Url { url: String, source: InvalidUri },
    #[error("{url:?}: expected http://HOST:4318 or https://HOST")]
    NotHttp { url: String },
    #[error("invalid header name or value")]
    Header,
}

/// A failed export request.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
struct ExportError {
    reason: String,
    /// `Some` if the request may be retried. The inner value is the collector's `Retry-After`.
    retry: Option<Option<Duration>>,
}

impl Collector {
    /// Creates a client that posts to `{url}/v1/traces`, or to `url` if it has that path already.
    ///
    /// # Errors
    /// Fails if the URL or a header is invalid.
    pub fn new(
        url: &str,
        headers: &BTreeMap<String, String>,
        ca_file: Option<PathBuf>,
    ) -> Result<Collector, InvalidCollector> {
        let base = url.trim_end_matches('/');
        let traces = format!(
            "{}{TRACES_PATH}",
            base.strip_suffix(TRACES_PATH).unwrap_or(base)
        );
        let traces: Uri = traces.parse().map_err(|source| InvalidCollector::Url {
            url: url.to_owned(),
            source,
        })?;
        if !matches!(traces.scheme_str(), Some("http" | "https")) || traces.host().is_none() {
            return Err(InvalidCollector::NotHttp {
                url: url.to_owned(),
            });
        }
        let header = |(name, value): (&String, &String)| {
            let name = HeaderName::from_bytes(name.as_bytes());
            let value = HeaderValue::from_str(value);
            name.ok().zip(value.ok())
        };
        let headers: Option<HeaderMap> = headers.iter().map(header).collect();
        let trust = TrustStore::new("callbacks.ca_file", ca_file);
        Ok(Collector {
            traces,
            headers: headers.ok_or(InvalidCollector::Header)?,
            client: Client::builder(TokioExecutor::new()).build(Connector::new(
                Guard::none(),
                trust.into(),
                None,
            )),
        })
    }

    /// Exports spans in batches until the channel closes, or until `stop` is cancelled and the
    /// queue is drained.
    pub(super) async fn run(
        self,
        mut inbox: mpsc::Receiver<AttemptSpan>,
        node: NodeId,
        counts: Arc<Counts>,
        stop: CancellationToken,
    ) {
        let mut spans = Vec::new();
        loop {
            let first = tokio::select! {
                received = inbox.recv_many(&mut spans, BATCH_MAX) => received,
                () = stop.cancelled(), if !inbox.is_closed() => {
                    inbox.close();
                    continue;
                }
            };
            if first == 0 {
                return;
            }
            let fill = async {
                while let left @ 1.. = BATCH_MAX - spans.len()
                    && inbox.recv_many(&mut spans, left).await > 0
                {}
            };
            tokio::select! {
                _ = timeout(BATCH_DELAY, fill) => {}
                () = stop.cancelled() => {}
            }
            let total = spans.len() as u64;
            let body = Bytes::from(export_request(node, &spans).to_string());
            spans.clear();
            let rejected = match self.post_with_retries(body, &stop).await {
                Ok(rejected) => rejected.min(total),
                Err(error) => {
                    tracing::warn!("dropping spans: {}: {error}", self.traces);
                    total
                }
            };
            counts.sent.fetch_add(total - rejected, Relaxed);
            counts.dropped.fetch_add(rejected, Relaxed);
        }
    }

    /// Posts a batch, with retries, and returns the number of spans that the collector rejected.
    async fn post_with_retries(
        &self,
        body: Bytes,
        stop: &CancellationToken,
    ) -> Result<u64, ExportError> {
        let mut waits = RETRY_DELAYS.into_iter().map(Duration::from_secs);
        loop {
            let tried = timeout(REQUEST_TIMEOUT, self.post(body.clone())).await;
            let timed_out = || ExportError {
                reason: format!("no response within {REQUEST_TIMEOUT:?}"),
                retry: Some(None),
            };
            let error = match tried.unwrap_or_else(|_| Err(timed_out())) {
                Ok(rejected) => return Ok(rejected),
                Err(error) => error,
            };
            let wait = error
                .retry
                .and_then(|retry_after| Some(waits.next()?.max(retry_after.unwrap_or_default())));
            let Some(wait) = wait.filter(|_| !stop.is_cancelled()) else {
                return Err(error);
            };
            // Wait before retrying. This delays no deliveries, and the queue of spans that builds
            // up meanwhile is bounded.
            let _ = timeout(wait, stop.cancelled()).await;
        }
    }

    async fn post(&self, body: Bytes) -> Result<u64, ExportError> {
        let mut request = Request::post(self.traces.clone()).body(Full::new(body));
        if let Ok(request) = &mut request {
            request.headers_mut().extend(self.headers.clone());
            let json = HeaderValue::from_static("application/json");
            request.headers_mut().insert(CONTENT_TYPE, json);
        }
        let export_error = |error: &dyn std::error::Error, retry| ExportError {
            reason: error
                .source()
                .map_or(error.to_string(), |reason| reason.to_string()),
            retry,
        };
        let request = request.map_err(|error| export_error(&error, None))?;
        let result = self.client.request(request).await;
        let response = result.map_err(|error| export_error(&error, Some(None)))?;
        let status = response.status();
        if !status.is_success() {
            let retry_after = response.headers().get(RETRY_AFTER);
            let retry_after =
                retry_after.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
            let retry_after =
                retry_after.map(|seconds| Duration::from_secs(seconds.min(RETRY_AFTER_MAX)));
            return Err(ExportError {
                reason: format!("the collector responded with {status}"),
                retry: [429, 502, 503, 504]
                    .contains(&status.as_u16())
                    .then_some(retry_after),
            });
        }
        let response = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect();
        let response = response
            .await
            .map(|response| response.to_bytes())
            .unwrap_or_default();
        let response: Value = serde_json::from_slice(&response).unwrap_or_default();
        if let Some(reason) = response["partialSuccess"]["errorMessage"]
            .as_str()
            .filter(|reason| !reason.is_empty())
        {
            tracing::warn!("{} rejected spans: {reason:?}", self.traces);
        }
        // OTLP/JSON may encode a 64-bit integer as a string or as a number.
        let rejected = &response["partialSuccess"]["rejectedSpans"];
        let number = rejected.as_str().and_then(|text| text.parse().ok());
        Ok(number.or(rejected.as_u64()).unwrap_or_default())
    }
}

/// Builds an `ExportTraceServiceRequest`.
fn export_request(node: NodeId, spans: &[AttemptSpan]) -> Value {
    let text = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
    let spans: Vec<Value> = spans.iter().map(AttemptSpan::to_json).collect();
    json!({ "resourceSpans": [{
        "resource": { "attributes": [
            text("service.name", "horolog"),
            text("service.version", env!("CARGO_PKG_VERSION")),
            text("service.instance.id", &node.to_string()),
        ] },
        "scopeSpans": [{ "scope": { "name": "horolog" }, "spans": spans }],
    }] })
}

impl AttemptSpan {
    /// Encodes the span as OTLP JSON, using the semantic conventions for HTTP clients.
    fn to_json(&self) -> Value {
        let text =
            |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
        let number = |key: &str, value: u64| {
            let value = value.to_string();
            json!({ "key": key, "value": { "intValue": value } })
        };
        let mut attributes = vec![
            text("horolog.app", &self.key.app),
            text("horolog.task", &self.key.id),
            number("horolog.attempt", self.attempt.into()),
        ];
        if let Some(method) = &self.method {
            attributes.push(text("http.request.method", method));
            attributes.push(text("url.full", &self.target));
            let uri = self.target.parse::<Uri>().unwrap_or_default();
            attributes.extend(uri.host().map(|host| text("server.address", host)));
            let port = uri.port_u16();
            attributes.extend(port.map(|port| number("server.port", port.into())));
        }
        if let Some(queue) = &self.queue {
            attributes.push(text("messaging.system", "horolog"));
            attributes.push(text("messaging.operation.name", "process"));
            attributes.push(text("messaging.destination.name", queue));
        }
        attributes.extend(
            self.error
                .as_ref()
                .map(|(kind, _)| text("error.type", kind)),
        );
        if self.status != 0 {
            attributes.push(number("http.response.status_code", self.status.into()));
        }
        let kind = match (&self.method, &self.queue) {
            (Some(_), _) => CLIENT,
            (_, Some(_)) => CONSUMER,
            _ => INTERNAL,
        };
        let mut span = json!({
            "traceId": format!("{:032x}", self.context.trace),
            "spanId": format!("{:016x}", self.context.span),
            "name": self.method.as_ref().unwrap_or(&self.target),
            "kind": kind,
            "startTimeUnixNano": format!("{}000", self.start_us),
            "endTimeUnixNano": format!("{}000", self.end_us),
            "attributes": attributes,
        });
        if let Some(parent) = self.parent {
            span["parentSpanId"] = json!(format!("{parent:016x}"));
        }
        if let Some(state) = &self.state {
            span["traceState"] = json!(state);
        }
        if let Some((_, error)) = &self.error {
            span["status"] = json!({ "code": ERROR, "message": error });
        }
        span
    }
}
