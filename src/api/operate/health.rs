//! Is it there, is it ready, how is it doing.

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::request::Api;
use crate::api::request::write::json;

/// Says that the process answers.
#[utoipa::path(get, path = "/livez", tag = "health", responses((status = 200, description = "It does")))]
pub async fn livez() -> Response {
    json(&serde_json::json!({ "live": true }))
}

/// Says whether a leader is known, and this node has caught up and can write to its disk.
#[utoipa::path(get, path = "/readyz", tag = "health", responses(
    (status = 200, description = "The node is ready; `warning` says what it cannot do for lack of room"),
    (status = 503, description = "The node is not ready, and why"),
))]
pub async fn readyz(State(api): State<Arc<Api>>) -> Answer {
    let cluster = api.cluster()?;
    cluster.ready().map_err(|reason| Problem {
        retry_after: Some(1),
        ..Problem::new(Kind::NotReady, reason)
    })?;
    let (free, low) = cluster.disk();
    Ok(json(&match low {
        false => serde_json::json!({ "ready": true }),
        // It still serves all but submits, and so may every other node.
        true => serde_json::json!({
            "ready": true,
            "warning": format!(
                "the disk is nearly full ({free} bytes free): no tasks are taken until there is room"
            ),
        }),
    }))
}

/// Gives the metrics of the node that is asked.
#[utoipa::path(get, path = "/metrics", tag = "health",
    responses((status = 200, description = "OpenMetrics text", content_type = "application/openmetrics-text")))]
pub async fn metrics(State(api): State<Arc<Api>>) -> Answer {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &api.metrics)
        .map_err(|_| Problem::new(Kind::Fault, "the metrics cannot be written"))?;
    let media = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    Ok(([(header::CONTENT_TYPE, media)], text).into_response())
}
