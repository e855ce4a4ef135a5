//! One try of a request: what is sent, what comes back, and whether horolog sent it.

mod https;
mod response;

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::Serialize;

pub(crate) use self::https::Https;
pub(crate) use self::response::{Media, Problem, Response};
use crate::error::Origin;
use crate::{BoxFuture, Error, ErrorKind, TraceContext};

/// Limits one try, which bounds the time lost to an unresponsive node.
pub(crate) const TRY_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const SUBMIT_PATH: &str = "/v1/tasks";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Sends a request once, to the node with this base URL. The caller applies the deadline.
pub(crate) trait Transport: Send + Sync {
    fn send(&self, node: &str, request: &Request) -> BoxFuture<Result<Response, Error>>;
}

#[derive(Clone)]
pub(crate) struct Request {
    pub method: Method,
    pub path: String,
    pub body: Bytes,
    pub content_type: Option<&'static str>,
    pub if_match: Option<String>,
    /// Lets the server tell a retry from new work.
    pub idempotency_key: Option<String>,
    pub trace: Option<TraceContext>,
    pub try_timeout: Duration,
    /// Gives up once every node has failed, for a caller that does its own backoff.
    pub is_single_round: bool,
}

impl Request {
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            body: Bytes::new(),
            content_type: None,
            if_match: None,
            idempotency_key: None,
            trace: None,
            try_timeout: TRY_TIMEOUT,
            is_single_round: false,
        }
    }

    pub fn json(self, body: &impl Serialize) -> Result<Self, Error> {
        Ok(self.body("application/json", encode(body)?))
    }

    pub fn body(mut self, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        self.content_type = Some(content_type);
        self.body = body.into();
        self
    }

    pub fn is_submit(&self) -> bool {
        self.method == Method::POST && self.path == SUBMIT_PATH
    }

    /// The error of a try that got no complete response. A read or an unsent request had no effect.
    pub fn unanswered(&self, node: &str, was_sent: bool, reason: &str) -> Error {
        let kind = if was_sent && self.method != Method::GET {
            ErrorKind::Unknown
        } else {
            ErrorKind::Unavailable
        };
        let message = format!("{node}{}: {reason}", self.path);
        Error::new(kind, Origin::Network, message)
    }

    pub fn timed_out(&self, node: &str, was_sent: bool) -> Error {
        self.unanswered(node, was_sent, "the request timed out")
    }
}

pub(crate) fn encode(value: &(impl Serialize + ?Sized)) -> Result<String, Error> {
    serde_json::to_string(value)
        .map_err(|error| Error::invalid(format!("cannot encode as JSON: {error}")))
}

/// Escapes a path segment or the value of a query parameter.
pub(crate) fn escape(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, RESERVED)
}
