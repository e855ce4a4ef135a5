//! Receives webhooks, in any framework that uses the `http` crate's types.
//!
//! [`Verifier::receive`] does everything. For more control, such as responding with 202 and calling
//! [`Client::done`](crate::Client::done) later, use [`Verifier::verify`] and [`respond`].

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::handler::{catch_panic, stored_result};
use crate::model::{json, wire::Wire};
use crate::{Error, Failure, FailureKind, TraceContext, trace};

/// The most by which the clocks of horolog and the receiver may differ.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5 * 60);

/// Authenticates webhooks by their Standard Webhooks signature. That covers the message id, the
/// timestamp and the body, but not the `Horolog-*` headers, so use HTTPS.
#[derive(Clone, Debug)]
pub struct Verifier {
    keys: Vec<hmac::Key>,
}

/// A verified webhook. A field is empty or zero if a proxy has removed its header.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Delivery {
    /// The `webhook-id`, which is the same for all attempts. Deduplicate by it.
    pub message_id: String,
    /// The task's application.
    pub app: String,
    /// The task's id.
    pub id: String,
    /// The number of the attempt.
    pub attempt: u32,
    /// The fencing token, which rises with every attempt.
    pub fence: u64,
    /// When the attempt was due.
    pub due_at: Option<SystemTime>,
    /// The schedule that the task is a run of.
    pub schedule: Option<String>,
    /// The occurrence of that schedule.
    pub planned_at: Option<SystemTime>,
    /// The trace that the task was submitted in.
    pub trace_context: Option<TraceContext>,
    /// The request's body.
    pub body: Bytes,
}

/// Why a request is not a webhook from horolog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum VerifyError {
    /// A `webhook-*` header is missing or malformed.
    Unsigned,
    /// The timestamp is more than five minutes from this machine's clock.
    Expired,
    /// None of the secrets has made the signature.
    Mismatch,
}

impl Verifier {
    /// Takes the application's signing secret, `whsec_…`, or several during a rotation.
    pub fn new(secrets: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, Error> {
        let mut keys = Vec::new();
        for secret in secrets {
            let encoded = secret.as_ref().trim().trim_start_matches("whsec_");
            let key = BASE64_STANDARD.decode(encoded).unwrap_or_default();
            if key.is_empty() {
                return Err(Error::invalid(
                    "a webhook secret must be whsec_ followed by base64",
                ));
            }
            keys.push(hmac::Key::new(hmac::HMAC_SHA256, &key));
        }
        if keys.is_empty() {
            return Err(Error::invalid("a verifier needs a secret"));
        }
        Ok(Self { keys })
    }

    /// Authenticates a request. Pass the raw body: JSON that was encoded again has another signature.
    pub fn verify(
        &self,
        headers: &HeaderMap,
        body: impl Into<Bytes>,
    ) -> Result<Delivery, VerifyError> {
        let body = body.into();
        let header = |name: &str| headers.get(name)?.to_str().ok();
        let required = |name| header(name).ok_or(VerifyError::Unsigned);
        let message_id = required("webhook-id")?;
        let timestamp = required("webhook-timestamp")?;
        let signatures = required("webhook-signature")?;

        let sent = Duration::from_secs(timestamp.parse().map_err(|_| VerifyError::Unsigned)?);
        if sent.abs_diff(UNIX_EPOCH.elapsed().unwrap_or_default()) > CLOCK_TOLERANCE {
            return Err(VerifyError::Expired);
        }
        let signed = [format!("{message_id}.{timestamp}.").as_bytes(), &body].concat();
        let is_valid = signatures
            .split_whitespace()
            .filter_map(|signature| BASE64_STANDARD.decode(signature.strip_prefix("v1,")?).ok())
            .any(|tag| {
                self.keys
                    .iter()
                    .any(|key| hmac::verify(key, &signed, &tag).is_ok())
            });
        if !is_valid {
            return Err(VerifyError::Mismatch);
        }

        let text = |name| header(name).map(str::to_owned);
        let trace_context = header("traceparent").and_then(TraceContext::new);
        let tracestate = header("tracestate").unwrap_or_default();
        Ok(Delivery {
            message_id: message_id.to_owned(),
            app: text("horolog-app").unwrap_or_default(),
            id: text("horolog-task").unwrap_or_default(),
            attempt: header("horolog-attempt")
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
            fence: header("horolog-fence")
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
            due_at: text("horolog-due").and_then(SystemTime::decode),
            schedule: text("horolog-schedule"),
            planned_at: text("horolog-planned-at").and_then(SystemTime::decode),
            trace_context: trace_context.map(|it| it.with_tracestate(tracestate)),
            body,
        })
    }

    /// Verifies a request, runs the handler in its trace context, and returns the response for the
    /// outcome. An unverified request gets 401. Failures and panics are logged.
    pub async fn receive<F, R>(
        &self,
        headers: &HeaderMap,
        body: impl Into<Bytes>,
        handler: impl FnOnce(Delivery) -> F,
    ) -> Response<String>
    where
        F: Future<Output = Result<R, Failure>>,
        R: Serialize,
    {
        let delivery = match self.verify(headers, body) {
            Ok(delivery) => delivery,
            Err(error) => return text_response(StatusCode::UNAUTHORIZED, error.to_string()),
        };
        let Delivery {
            app,
            id,
            attempt,
            trace_context,
            ..
        } = delivery.clone();
        let running = catch_panic(async { Ok(stored_result(&handler(delivery).await?)) });
        let outcome = trace::scope(trace_context, running).await;
        respond(outcome.inspect_err(|failure| failure.log(&app, &id, attempt)))
    }
}

impl Delivery {
    /// Decodes the body. A body that does not fit is a permanent failure.
    #[track_caller]
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Failure> {
        match json::parse(&self.body) {
            Ok(value) => Ok(value),
            Err(error) => Err(Failure::permanent(error)),
        }
    }
}

/// Returns the response that tells horolog a handler's outcome: 200 with the result, 410 for a
/// permanent failure, 503 for a delayed retry or a snooze, and otherwise 500.
pub fn respond(outcome: Result<impl Serialize, Failure>) -> Response<String> {
    let failure = match outcome.map(|result| stored_result(&result)) {
        Ok(None) => return Response::default(),
        Ok(Some(result)) if result.as_str().starts_with('"') => {
            return text_response(StatusCode::OK, result.parse().unwrap_or_default());
        }
        Ok(Some(result)) => {
            return response(StatusCode::OK, "application/json", result.to_string());
        }
        Err(failure) => failure,
    };
    let (status, delay) = match failure.kind() {
        FailureKind::Error => (StatusCode::INTERNAL_SERVER_ERROR, None),
        FailureKind::Permanent => (StatusCode::GONE, None),
        FailureKind::Retry(delay) | FailureKind::Snooze(delay) => {
            (StatusCode::SERVICE_UNAVAILABLE, Some(delay))
        }
    };
    let mut response = text_response(status, failure.stored_message().to_owned());
    let headers = response.headers_mut();
    if let Some(delay) = delay {
        let seconds = delay.as_secs() + u64::from(delay.subsec_nanos() > 0);
        headers.insert(RETRY_AFTER, seconds.into());
    }
    if let FailureKind::Snooze(delay) = failure.kind() {
        let delay = HeaderValue::try_from(delay.encode()).expect("digits and a unit");
        headers.insert("horolog-snooze", delay);
    }
    response
}

fn text_response(status: StatusCode, text: String) -> Response<String> {
    response(status, "text/plain; charset=utf-8", text)
}

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

impl fmt::Display for VerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unsigned => "the request has no webhook signature",
            Self::Expired => "the webhook's timestamp is too far from now; check the clocks",
            Self::Mismatch => "the webhook's signature is not valid",
        })
    }
}

impl std::error::Error for VerifyError {}
