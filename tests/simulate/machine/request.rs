//! HTTP requests to a node, without a socket.

use axum::Router;
use axum::body::{Body, Bytes};
use tower::ServiceExt;

/// An answer of the API, as it would have come over the wire.
pub struct Answer {
    pub status: u16,
    pub decided: Option<u64>,
    pub body: serde_json::Value,
}

/// One exchange with the API of a node.
pub async fn exchange(
    router: &Router,
    request: (&str, &str, Option<&serde_json::Value>),
) -> Answer {
    let (status, decided, bytes) = exchange_bytes(router, request).await;
    let body = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    Answer {
        status,
        decided,
        body: body.unwrap_or_default(),
    }
}

/// The status, the `Horolog-Index` header, and the body unless it broke off.
pub async fn exchange_bytes(
    router: &Router,
    (method, path, body): (&str, &str, Option<&serde_json::Value>),
) -> (u16, Option<u64>, Option<Bytes>) {
    let request = http::Request::builder().method(method).uri(path);
    let request = match body {
        Some(body) => request
            .header("content-type", "application/json")
            .body(Body::from(body.to_string())),
        None => request.body(Body::empty()),
    };
    let request = request.expect("a request of ours is well-formed");
    let Ok(response) = router.clone().oneshot(request).await;
    let decided = response.headers().get("horolog-index");
    let decided = decided.and_then(|index| index.to_str().ok()?.parse().ok());
    let status = response.status().as_u16();
    let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    (status, decided, bytes.ok())
}
