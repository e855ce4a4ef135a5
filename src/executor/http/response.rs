//! Reads a receiver's response to its end, and keeps the start of its body.
//!
//! Closing the connection early would abort a receiver that reports progress while it works.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::RETRY_AFTER;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{Instant, timeout_at};

use super::connector::HasResponded;
use super::root_cause;
use crate::executor::delivery::{DeliveryFailure, DeliveryResult, FailureKind};
use crate::executor::outcome::truncate;
use crate::model::MASK;
use crate::model::limits::ANSWER_KEPT_BYTES;

/// Shorter secrets are not masked, because they would match unrelated text.
const MASKED_BYTES_MIN: usize = 4;

/// Reads the response until its end or the deadline. `secrets` are masked in the part that is kept.
pub(super) async fn read_response(
    response: http::Response<Incoming>,
    secrets: &[&[u8]],
    deadline: Instant,
    timed_out: impl Fn() -> DeliveryFailure,
) -> DeliveryResult {
    let (head, mut body) = response.into_parts();
    if let Some(HasResponded(answered)) = head.extensions.get() {
        answered.store(true, Relaxed);
    }
    // Buffer enough to recognise a secret that starts in the last byte that is kept.
    let capacity = ANSWER_KEPT_BYTES + secrets.iter().map(|s| s.len()).max().unwrap_or(0);
    let mut start = Vec::new();
    let failure = loop {
        match timeout_at(deadline, body.frame()).await {
            Err(_) => break Some(timed_out()),
            Ok(None) => break None,
            Ok(Some(Ok(frame))) => {
                let bytes = frame.data_ref().map_or(&[][..], |bytes| bytes);
                let remaining = capacity - start.len();
                start.extend_from_slice(&bytes[..bytes.len().min(remaining)]);
                // `timeout_at` does not fire while frames are always ready.
                if remaining == 0 && Instant::now() >= deadline {
                    break Some(timed_out());
                }
            }
            Ok(Some(Err(error))) => {
                let text = format!("the answer broke off: {}", root_cause(&error));
                let kind = FailureKind::Broken;
                break Some(DeliveryFailure { kind, text });
            }
        }
    };
    let header = |name: &str| Some(head.headers.get(name)?.to_str().ok()?.to_owned());
    DeliveryResult {
        status: head.status.as_u16(),
        retry_after: header(RETRY_AFTER.as_str()),
        snooze: header("horolog-snooze"),
        body: (!start.is_empty()).then(|| excerpt(&start, secrets)),
        failure,
    }
}

/// Returns the text to store for a body that begins with `start`.
fn excerpt(start: &[u8], secrets: &[&[u8]]) -> Arc<str> {
    if secrets.is_empty() {
        return truncate(&String::from_utf8_lossy(start), ANSWER_KEPT_BYTES);
    }
    let mut masked = Vec::new();
    let mut at = 0;
    while at < start.len().min(ANSWER_KEPT_BYTES) {
        let found = secrets.iter().filter(|s| start[at..].starts_with(s));
        match found.map(|secret| secret.len()).max() {
            Some(length) if length >= MASKED_BYTES_MIN => {
                masked.extend_from_slice(MASK.as_bytes());
                at += length;
            }
            _ => {
                masked.push(start[at]);
                at += 1;
            }
        }
    }
    truncate(&String::from_utf8_lossy(&masked), ANSWER_KEPT_BYTES)
}
