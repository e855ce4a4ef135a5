//! Liveness, readiness and metrics endpoints.

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::api::request::ApiState;
use crate::api::request::propose::json;
use crate::api::types::problem::{ApiResult, Kind, Problem};

/// The response of a node that is ready.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Readiness {
    pub ready: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Liveness probe: succeeds whenever the process can respond.
#[utoipa::path(get, path = "/livez", tag = "health", responses((status = 200, description = "The process is alive")))]
pub async fn livez() -> Response {
    json(&serde_json::json!({ "live": true }))
}

/// Readiness probe: succeeds if a leader is known, and this node has caught up and is not stalled.
#[utoipa::path(get, path = "/readyz", tag = "health", responses(
    (status = 200, description = "The node is ready; `warning` is set if low disk space restricts it"),
    (status = 503, description = "The node is not ready; the response gives the reason"),
))]
pub async fn readyz(State(api): State<Arc<ApiState>>) -> ApiResult {
    let cluster = api.cluster()?;
    cluster.ready().map_err(|reason| Problem {
        retry_after: Some(1),
        ..Problem::new(Kind::NotReady, reason)
    })?;
    let (free, low) = cluster.disk();
    // Low disk space only adds a warning, and the node still reports ready: everything except
    // submitting tasks still works, and the other nodes may be low on space too.
    let warning = low.then(|| {
        format!(
            "the disk is nearly full ({free} bytes free): new tasks are rejected until space \
             is freed"
        )
    });
    Ok(json(&Readiness {
        ready: true,
        warning,
    }))
}

/// Returns the metrics of the responding node.
#[utoipa::path(get, path = "/metrics", tag = "health",
    responses((status = 200, description = "OpenMetrics text", content_type = "application/openmetrics-text")))]
pub async fn metrics(State(api): State<Arc<ApiState>>) -> ApiResult {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &api.metrics)
        .map_err(|_| Problem::new(Kind::Fault, "cannot encode the metrics"))?;
    let media = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    Ok(([(header::CONTENT_TYPE, media)], text).into_response())
}
