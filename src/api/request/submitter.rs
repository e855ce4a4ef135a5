//! Extractor for the principal, W3C trace context and idempotency key of a submit request.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, header};

use super::auth::Principal;
use super::replace_options::IdempotencyKey;
use crate::api::types::problem::Problem;
use crate::model::{By, TRACEPARENT, TRACESTATE, Trace};

/// The caller that submits a task, and the headers that affect the submit.
#[derive(Clone)]
pub struct Submitter {
    pub by: By,
    pub trace: Option<Trace>,
    pub idempotency_key: IdempotencyKey,
    /// The request's headers, if they include `If-Match`.
    pub if_match: Option<Box<HeaderMap>>,
}

impl<S: Sync> FromRequestParts<S> for Submitter {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Submitter, Problem> {
        let Principal(by) = Principal::from_request_parts(parts, state).await?;
        let trace = trace_context(&parts.headers);
        let idempotency_key = IdempotencyKey::from_headers(&parts.headers);
        Ok(Submitter {
            by,
            trace,
            idempotency_key,
            if_match: (parts.headers.contains_key(header::IF_MATCH))
                .then(|| Box::new(parts.headers.clone())),
        })
    }
}

fn trace_context(headers: &HeaderMap) -> Option<Trace> {
    let mut parents = headers.get_all(TRACEPARENT).iter();
    // Multiple `traceparent` headers are ambiguous, so ignore them.
    let parent = parents.next().filter(|_| parents.next().is_none())?;
    let text = |value: &HeaderValue| value.to_str().map(str::to_owned).ok();
    let states: Vec<String> = headers
        .get_all(TRACESTATE)
        .iter()
        .filter_map(text)
        .collect();
    Trace::read(parent.to_str().ok()?, states.iter().map(String::as_str))
}
