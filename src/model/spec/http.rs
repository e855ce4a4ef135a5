//! The HTTP target of a task, and its validation.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use super::SpecError;
use super::timeout::check_timeout;
use super::url;
use crate::model::primitives::limits::{HEADER_BYTES_MAX, HEADERS_MAX, URL_BYTES_MAX};
use crate::model::primitives::span::Span;

/// The standard methods of RFC 9110 and RFC 5789.
const STANDARD_METHODS: [&str; 9] = [
    "GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH",
];

/// Headers that the HTTP client controls. A task that set them could break the request's framing or
/// routing.
const RESERVED_HEADERS: [&str; 8] = [
    "content-length",
    "transfer-encoding",
    "connection",
    "host",
    "upgrade",
    "te",
    "trailer",
    "expect",
];

/// Names the schedule of a run. Clients cannot set headers with this prefix.
pub(super) const SCHEDULE_HEADER: &str = "horolog-schedule";
/// Marks a task as a notification, and names its rule and the version of its webhook.
pub(crate) const NOTIFICATION_HEADER: &str = "horolog-notification";
/// Holds the secrets of a notification's rule. It is masked like any secret header, and never sent.
pub(crate) const RULE_SECRETS_HEADER: &str = "horolog-secrets";

/// The request body of an HTTP target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Body {
    #[default]
    Empty,
    /// Text, sent unchanged.
    Text(String),
    /// JSON, sent verbatim. Sets `content-type: application/json` unless the task has that header.
    Json(String),
    /// Arbitrary bytes (`body_base64`).
    Bytes(#[serde(serialize_with = "super::redaction::hex")] Vec<u8>),
}

/// An HTTP target: the request to send when the task is due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Http {
    /// Defaults to `POST`.
    pub method: Option<String>,
    pub url: String,
    #[serde(serialize_with = "super::redaction::headers")]
    pub headers: BTreeMap<String, String>,
    pub body: Body,
    pub timeout: Option<Span>,
}

impl Http {
    /// Returns the method, or `POST` if none is set. Standard methods are upper-cased.
    pub fn method(&self) -> &str {
        let given = self.method.as_deref().unwrap_or("POST");
        let standard = STANDARD_METHODS
            .iter()
            .find(|name| name.eq_ignore_ascii_case(given));
        standard.copied().unwrap_or(given)
    }

    /// Returns the URL to request, with disallowed characters percent-encoded.
    pub fn called_url(&self) -> Cow<'_, str> {
        url::percent_encode(&self.url)
    }

    /// Returns the percent-encoded URL if it differs from the submitted one.
    pub(super) fn rewritten_url(&self) -> Option<String> {
        let encoded = self.called_url();
        (*encoded != *self.url).then(|| encoded.into_owned())
    }

    /// Validates the target and returns its parsed URL.
    pub(super) fn check(&self) -> Result<http::Uri, SpecError> {
        fn invalid<T>(field: &str, reason: String) -> Result<T, SpecError> {
            Err(SpecError::new(&format!("target.http.{field}"), reason))
        }
        if self.url.len() > URL_BYTES_MAX {
            return invalid(
                "url",
                format!(
                    "has {} bytes, at most {URL_BYTES_MAX} are allowed",
                    self.url.len()
                ),
            );
        }
        let uri = url::check(&self.url).or_else(|error| invalid("url", error.to_string()))?;
        match http::Method::from_bytes(self.method().as_bytes()) {
            Ok(method) if method != http::Method::CONNECT && self.method().len() <= 32 => {}
            _ => {
                return invalid(
                    "method",
                    format!("{:?} is not a supported HTTP method", self.method()),
                );
            }
        }
        check_timeout(self.timeout).or_else(|error| invalid("timeout", error.to_string()))?;
        if self.headers.len() > HEADERS_MAX {
            return invalid("headers", format!("at most {HEADERS_MAX} are allowed"));
        }
        for (name, value) in &self.headers {
            check_header(name, value).or_else(|error| invalid("headers", error.to_string()))?;
        }
        Ok(uri)
    }

    /// Returns the URL's host if it is an IP address literal. Host names are checked after
    /// resolution, at connect time.
    pub fn literal_address(&self) -> Option<IpAddr> {
        let uri: http::Uri = self.url.parse().ok()?;
        uri.host()?.trim_matches(['[', ']']).parse().ok()
    }
}

/// Why a request header is rejected. Never includes its value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidHeader {
    #[error("{0:?} is not a valid header name")]
    Name(String),
    #[error("{0:?} is reserved: the scheduler sets it")]
    Reserved(String),
    #[error("{name:?} has {bytes} bytes, at most {HEADER_BYTES_MAX} are allowed")]
    TooLong { name: String, bytes: usize },
    #[error("the value of {name:?} contains {found:?}, which is not allowed in a header")]
    Character { name: String, found: char },
}

/// Validates a request header.
pub(crate) fn check_header(name: &str, value: &str) -> Result<(), InvalidHeader> {
    let lower = name.to_ascii_lowercase();
    if http::HeaderName::from_bytes(name.as_bytes()).is_err() {
        return Err(InvalidHeader::Name(name.to_owned()));
    }
    if RESERVED_HEADERS.contains(&lower.as_str())
        || lower.starts_with("horolog-")
        || lower.starts_with("webhook-")
    {
        return Err(InvalidHeader::Reserved(name.to_owned()));
    }
    if value.len() > HEADER_BYTES_MAX {
        return Err(InvalidHeader::TooLong {
            name: name.to_owned(),
            bytes: value.len(),
        });
    }
    let found = value.chars().find(|c| c.is_ascii_control() && *c != '\t');
    match found {
        Some(found) => Err(InvalidHeader::Character {
            name: name.to_owned(),
            found,
        }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn http_target(url: &str) -> Http {
        Http {
            url: url.into(),
            ..Http::default()
        }
    }

    #[test]
    fn uppercases_standard_methods() {
        let normalised_method = |method: &str| {
            let http = Http {
                method: Some(method.into()),
                ..http_target("http://a/")
            };
            http.check().map(|_| http.method().to_owned())
        };
        assert_eq!(normalised_method("post").as_deref(), Ok("POST"));
        assert_eq!(normalised_method("Patch").as_deref(), Ok("PATCH"));
        assert_eq!(normalised_method("x-Purge").as_deref(), Ok("x-Purge"));
        assert!(normalised_method("connect").is_err() && normalised_method("G E T").is_err());
    }

    #[test]
    fn rejects_reserved_and_invalid_headers() {
        for name in [
            "Content-Length",
            "Horolog-Fence",
            "webhook-id",
            "Host",
            "bad name",
        ] {
            let http = Http {
                headers: [(name.into(), "1".into())].into(),
                ..http_target("http://a/")
            };
            assert!(http.check().is_err(), "{name}");
        }
    }

    #[test]
    fn detects_literal_ip_addresses() {
        let literal = |url: &str| http_target(url).literal_address().map(|a| a.to_string());
        assert_eq!(literal("http://127.0.0.1:80/"), Some("127.0.0.1".into()));
        assert_eq!(literal("http://[::1]/"), Some("::1".into()));
        assert_eq!(literal("http://localhost/"), None);
    }
}
