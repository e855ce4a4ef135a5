//! Sends HTTP requests directly to a node's router, without a socket.

use axum::Router;
use axum::body::{Body, Bytes};
use tower::ServiceExt;

/// A response of the API.
pub struct ApiResponse {
    pub status: u16,
    /// The log index in the `Horolog-Index` header, if present.
    pub decided: Option<u64>,
    pub body: serde_json::Value,
}

/// Sends a request and parses the JSON response.
pub async fn exchange(
    router: &Router,
    request: (&str, &str, Option<&serde_json::Value>),
) -> ApiResponse {
    let (status, decided, bytes) = exchange_bytes(router, request, None).await;
    let body = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    ApiResponse {
        status,
        decided,
        body: body.unwrap_or_default(),
    }
}

/// Sends a request and returns the status, the `Horolog-Index` header, and the body if it was read
/// completely.
pub async fn exchange_bytes(
    router: &Router,
    (method, path, body): (&str, &str, Option<&serde_json::Value>),
    idempotency_key: Option<&str>,
) -> (u16, Option<u64>, Option<Bytes>) {
    let mut request = http::Request::builder().method(method).uri(path);
    if let Some(key) = idempotency_key {
        request = request.header("idempotency-key", key);
    }
    let request = match body {
        Some(body) => request
            .header("content-type", "application/json")
            .body(Body::from(body.to_string())),
        None => request.body(Body::empty()),
    };
    let request = request.expect("the request is well-formed");
    let Ok(response) = router.clone().oneshot(request).await;
    let decided = response.headers().get("horolog-index");
    let decided = decided.and_then(|index| index.to_str().ok()?.parse().ok());
    let status = response.status().as_u16();
    let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    (status, decided, bytes.ok())
}
