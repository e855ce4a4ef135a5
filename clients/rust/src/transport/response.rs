//! Tells horolog's responses from those of a gateway, and classifies both.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::HeaderValue;
use http::header::{CONTENT_TYPE, DATE, ETAG, RETRY_AFTER};
use jiff::fmt::rfc2822::DateTimeParser;
use serde::Deserialize;

use crate::error::{Origin, one_line, truncate};
use crate::{Error, ErrorKind};

/// How much of a foreign response an error quotes.
const EXCERPT_BYTES_MAX: usize = 120;

/// A response whose body has been read in full.
pub(crate) struct Response {
    pub status: u16,
    pub media: Media,
    pub etag: Option<String>,
    pub body: Bytes,
    date: Option<HeaderValue>,
    retry_after: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Media {
    Json,
    JsonLines,
    Problem,
    Other,
}

/// An error document, as in RFC 9457.
#[derive(Deserialize)]
pub(crate) struct Problem {
    r#type: String,
    title: Option<String>,
    detail: Option<String>,
    /// In seconds.
    retry_after: Option<u64>,
}

impl Response {
    /// Returns a response with the media type that horolog uses for this status.
    pub fn new(status: u16, body: impl Into<Bytes>) -> Self {
        let media = if status < 400 {
            Media::Json
        } else {
            Media::Problem
        };
        Self {
            status,
            media,
            etag: None,
            body: body.into(),
            date: None,
            retry_after: None,
        }
    }

    pub fn from_http(head: &http::response::Parts, body: Bytes) -> Self {
        let header = |name| head.headers.get(name)?.to_str().ok();
        let media = header(CONTENT_TYPE).and_then(|value| value.split(';').next());
        let is = |name: &str| media.is_some_and(|media| media.trim().eq_ignore_ascii_case(name));
        let media = if is("application/json") {
            Media::Json
        } else if is("application/x-ndjson") {
            Media::JsonLines
        } else if is("application/problem+json") {
            Media::Problem
        } else {
            Media::Other
        };
        let seconds = header(RETRY_AFTER).and_then(|value| value.parse().ok());
        Self {
            status: head.status.as_u16(),
            media,
            etag: header(ETAG).map(str::to_owned),
            body,
            date: head.headers.get(DATE).cloned(),
            retry_after: seconds.map(Duration::from_secs),
        }
    }

    /// Returns the result, or the error that the response stands for. A success is horolog's only
    /// if `decode` accepts it; the error of `decode` says what is wrong with it.
    pub fn interpret<'a, T>(
        &'a self,
        node: &str,
        path: &str,
        decode: impl FnOnce(&'a Self) -> Result<T, String>,
    ) -> Result<T, Error> {
        if (200..300).contains(&self.status) {
            return decode(self).map_err(|why| self.foreign(node, path, &format!(" ({why})")));
        }
        let problem = serde_json::from_slice::<Problem>(&self.body).ok();
        let problem = problem.filter(|_| self.media == Media::Problem);
        let own = problem.and_then(|problem| problem.into_error(self.status));
        Err(own.unwrap_or_else(|| self.foreign(node, path, "")))
    }

    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, String> {
        if self.media != Media::Json {
            return Err("not JSON".to_owned());
        }
        serde_json::from_slice(&self.body).map_err(|error| error.to_string())
    }

    /// The server's time, by which leases expire. It is rounded up, as the header has whole seconds.
    pub fn server_time(&self) -> SystemTime {
        let parse = |date| DateTimeParser::new().parse_timestamp(date).ok();
        match self.date.as_ref().and_then(parse) {
            Some(date) => SystemTime::from(date) + Duration::from_secs(1),
            None => SystemTime::now(),
        }
    }

    fn foreign(&self, node: &str, path: &str, remark: &str) -> Error {
        let status = self.status;
        let kind = match status {
            400 | 413 => ErrorKind::Invalid,
            401 | 403 => ErrorKind::Denied,
            429 => ErrorKind::TooFast,
            // The gateway has not forwarded the request.
            300..400 | 404 | 405 | 421 => ErrorKind::Unavailable,
            _ => ErrorKind::Unknown,
        };
        let remark = truncate(remark, EXCERPT_BYTES_MAX);
        let start = &self.body[..self.body.len().min(EXCERPT_BYTES_MAX)];
        let excerpt = one_line(&String::from_utf8_lossy(start));
        let message = format!(
            "{node}{path}: the response with status {status} is not from horolog{remark}: {excerpt:?}"
        );
        Error::new(kind, Origin::Gateway, message).with_response(status, None, self.retry_after)
    }
}

impl Problem {
    /// Returns `None` if the problem is not one of horolog's.
    pub fn into_error(self, status: u16) -> Option<Error> {
        let name = self.r#type.strip_prefix("/problems/")?;
        let kind = match status {
            401 | 403 => ErrorKind::Denied,
            404 => ErrorKind::NotFound,
            408 | 503 => ErrorKind::Unavailable,
            409 => ErrorKind::Conflict,
            412 => ErrorKind::Changed,
            429 => ErrorKind::TooFast,
            400..500 => ErrorKind::Invalid,
            _ => ErrorKind::Unknown,
        };
        let detail = self.detail.or(self.title).unwrap_or_default();
        let error = Error::new(kind, Origin::Cluster, format!("{detail} ({status} {name})"));
        Some(error.with_response(
            status,
            Some(name),
            self.retry_after.map(Duration::from_secs),
        ))
    }
}
