//! The error of a request, and what it allows the caller to do next.

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::timing::backoff;

/// Bounds a requested delay, so that a gateway's maintenance page cannot idle a worker for hours.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Why a request failed. Match on [`kind`](Self::kind).
#[derive(Clone, Debug)]
pub struct Error(Box<Details>);

#[derive(Clone, Debug)]
struct Details {
    kind: ErrorKind,
    origin: Origin,
    message: String,
    status: Option<u16>,
    problem_type: Option<String>,
    retry_after: Option<Duration>,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request or the configuration is invalid. The message says how to fix it.
    Invalid,
    /// The token is missing or invalid, or its role lacks the permission.
    Denied,
    /// The object does not exist.
    NotFound,
    /// A different object exists already, or its stage does not allow the operation.
    Conflict,
    /// The object no longer has the `ETag` that was passed to [`if_match`](crate::Call::if_match).
    Changed,
    /// A rate limit is exceeded, or a backlog is full. The request had no effect.
    TooFast,
    /// No node could accept the request. It had no effect.
    Unavailable,
    /// The request may have taken effect. Read the object, or repeat the request.
    Unknown,
    /// The task had not finished when [`wait`](crate::Client::wait) timed out.
    TimedOut,
}

/// Who reported an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// This library, without a request.
    Local,
    /// horolog, in a problem document.
    Cluster,
    /// Something else that answered in its place.
    Gateway,
    Network,
    /// The TLS handshake, which found the server's certificate untrusted.
    Certificate,
}

impl Error {
    /// The class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// The HTTP status, if there was a response.
    pub fn status(&self) -> Option<u16> {
        self.0.status
    }

    /// The stable name of the problem, such as `content-differs`, if horolog reported it.
    pub fn problem_type(&self) -> Option<&str> {
        self.0.problem_type.as_deref()
    }

    /// The delay after which the same request may succeed, if the response gave one.
    pub fn retry_after(&self) -> Option<Duration> {
        self.0.retry_after
    }

    pub(crate) fn new(kind: ErrorKind, origin: Origin, message: impl Into<String>) -> Self {
        Self(Box::new(Details {
            kind,
            origin,
            message: message.into(),
            status: None,
            problem_type: None,
            retry_after: None,
            source: None,
        }))
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, Origin::Local, message)
    }

    pub(crate) fn with_response(
        mut self,
        status: u16,
        problem_type: Option<&str>,
        retry_after: Option<Duration>,
    ) -> Self {
        self.0.status = Some(status);
        self.0.problem_type = problem_type.map(str::to_owned);
        self.0.retry_after = retry_after;
        self
    }

    pub(crate) fn with_source(mut self, source: impl StdError + Send + Sync + 'static) -> Self {
        self.0.source = Some(Arc::new(source));
        self
    }

    /// Puts the subject of the error in front of its message.
    pub(crate) fn about(mut self, subject: impl fmt::Display) -> Self {
        self.0.message = format!("{subject}: {}", self.0.message);
        self
    }

    pub(crate) fn origin(&self) -> Origin {
        self.0.origin
    }

    /// Whether horolog itself responded with an error of this kind.
    pub(crate) fn is_own(&self, kind: ErrorKind) -> bool {
        self.origin() == Origin::Cluster && self.kind() == kind
    }

    /// Whether a call repeats its request after this error.
    pub(crate) fn is_retryable(&self) -> bool {
        use ErrorKind::{TooFast, Unavailable, Unknown};
        matches!(self.kind(), TooFast | Unavailable | Unknown) && !self.needs_upgrade()
    }

    /// Whether the cluster lacks a feature. That lasts until every node is upgraded.
    pub(crate) fn needs_upgrade(&self) -> bool {
        self.problem_type() == Some("feature-level")
    }

    /// Whether a smaller request may succeed.
    pub(crate) fn is_too_large(&self) -> bool {
        self.status() == Some(413)
    }

    /// The delay after this many failures in a row, of which this error is the last.
    pub(crate) fn pause(&self, failures: u32) -> Duration {
        let requested = self.retry_after().unwrap_or_default();
        requested.clamp(backoff(failures), RETRY_AFTER_MAX)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(self.0.source.as_deref()?)
    }
}

/// Describes an error and its causes in one line. A cause that the text already quotes is left out.
pub(crate) fn describe(error: &(dyn StdError + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    one_line(&text)
}

pub(crate) fn one_line(text: &str) -> String {
    let parts = text.split(char::is_control).map(str::trim);
    let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
    parts.join(" ")
}

/// Returns at most `bytes` bytes from the start of `text`.
pub(crate) fn truncate(text: &str, bytes: usize) -> &str {
    let end = (0..=bytes).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_delay_is_honoured_up_to_a_limit() {
        let pause = |delay| {
            Error::invalid("")
                .with_response(503, None, Some(delay))
                .pause(1)
        };
        assert_eq!(pause(RETRY_AFTER_MAX / 2), RETRY_AFTER_MAX / 2);
        assert_eq!(pause(Duration::MAX), RETRY_AFTER_MAX);
    }
}
