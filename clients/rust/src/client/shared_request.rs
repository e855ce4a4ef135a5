//! The format of a request that carries several independent submits.

use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::TraceContext;
use crate::transport::{Request, Response};

pub(super) const SHARED_PATH: &str = "/v1/tasks/submits";

/// Returns the request that carries these results of `encode_item`.
pub(super) fn join(items: &[&[u8]]) -> Request {
    let body = [br#"{"submits":["#, &items.join(&b',')[..], b"]}"].concat();
    Request::new(Method::POST, SHARED_PATH).body("application/json", body)
}

/// Encodes the body and headers of a single submit as an element of a shared request.
pub(super) fn encode_item(request: &Request) -> Vec<u8> {
    #[derive(Serialize)]
    struct Headers<'a> {
        #[serde(skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        traceparent: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        tracestate: Option<&'a str>,
    }
    let trace = request.trace.as_ref();
    let headers = Headers {
        idempotency_key: request.idempotency_key.as_deref(),
        traceparent: trace.map(TraceContext::traceparent),
        tracestate: trace.and_then(TraceContext::tracestate),
    };
    let headers = serde_json::to_vec(&headers).expect("strings can be encoded");
    // The task is encoded already, and becomes the first field of that object.
    let separator: &[u8] = if headers == b"{}" { b"" } else { b"," };
    [br#"{"task":"#, &request.body[..], separator, &headers[1..]].concat()
}

/// Returns the response of each submit.
pub(super) fn split(response: &Response, count: usize) -> Result<Vec<Response>, String> {
    #[derive(Deserialize)]
    struct Results<'a> {
        #[serde(borrow)]
        results: Vec<Item<'a>>,
    }
    #[derive(Deserialize)]
    struct Item<'a> {
        status: u16,
        etag: Option<String>,
        #[serde(borrow)]
        body: &'a RawValue,
    }
    let Results { results } = response.json()?;
    if results.len() != count {
        return Err(format!("{} results for {count} submits", results.len()));
    }
    let single = |item: Item<'_>| {
        let body = response.body.slice_ref(item.body.get().as_bytes());
        let mut single = Response::new(item.status, body);
        single.etag = item.etag;
        single
    };
    Ok(results.into_iter().map(single).collect())
}
