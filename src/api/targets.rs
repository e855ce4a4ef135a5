//! `GET /v1/targets`: circuit breaker state, concurrency limit and backlog of each target on this
//! node, and the deliveries that any node holds back.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::propose::json;
use crate::api::types::problem::ApiResult;
use crate::executor::{BreakerState, TargetView};
use crate::model::{NodeId, Span};
use crate::raft::DeliveryHold;

/// The status of a delivery target that this node is sending to, or recently sent to.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Target)]
pub struct TargetStatusDto {
    /// The target's name: `scheme://host:port` for HTTP, or `handler:bean.method` for a handler.
    pub target: String,
    /// The circuit breaker state. `closed`: normal operation. `open`: the target failed too often,
    /// so due attempts wait. `half_open`: a few probe deliveries are allowed.
    pub breaker: Cow<'static, str>,
    /// The time until an open circuit breaker lets a retry probe the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub tried_again_in: Option<Span>,
    /// The number of deliveries that finished within the circuit breaker's window.
    pub calls: u32,
    /// The number of deliveries that failed within the circuit breaker's window.
    pub failed: u32,
    /// The target's current concurrency limit.
    pub places: usize,
    pub in_flight: usize,
    /// The number of due attempts waiting for this target.
    pub queued: usize,
}

/// The status of the targets (hosts or handlers) that one node delivers tasks to. Each node tracks
/// this independently, based on its own deliveries.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Targets {
    pub node: NodeId,
    pub targets: Vec<TargetStatusDto>,
    /// The deliveries that the nodes hold back; up to 100 holds for each node that responds.
    #[serde(default)]
    pub holds: Vec<HoldDto>,
}

/// Deliveries that one node holds back.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Hold)]
pub struct HoldDto {
    pub node: NodeId,
    pub target: String,
    /// `key`, `path`, `endpoint`, `application` or `origin`.
    pub scope: String,
    /// `outage`, `overload`, `hanging`, `per_target`, `total`, `max_bytes`, `endpoint_limit` or `node_refused`.
    pub cause: String,
    /// The number of attempts that wait on the node. More may be in the backlog on disk.
    pub queued: u64,
    /// Names the scope, the evidence and the remedy.
    pub explanation: String,
}

impl HoldDto {
    fn new(node: NodeId, hold: DeliveryHold) -> HoldDto {
        HoldDto {
            node,
            explanation: hold.explain(node),
            target: hold.target,
            scope: hold.scope,
            cause: hold.cause,
            queued: hold.queued,
        }
    }
}

impl TargetStatusDto {
    fn new(view: TargetView, now: Duration) -> TargetStatusDto {
        let tried_again_in = match view.breaker {
            BreakerState::Open { until } => Some(until.saturating_sub(now).into()),
            _ => None,
        };
        TargetStatusDto {
            target: view.target,
            breaker: view.breaker.name().into(),
            tried_again_in,
            calls: view.calls,
            failed: view.failed,
            places: view.concurrency_limit,
            in_flight: view.in_flight,
            queued: view.queued,
        }
    }
}

/// Lists the targets that the responding node is delivering to, or recently delivered to.
#[utoipa::path(get, path = "/v1/targets", operation_id = "list_targets", tag = "cluster",
    responses((status = 200, description = "The node's targets", body = Targets)))]
pub async fn list(State(api): State<Arc<ApiState>>) -> ApiResult {
    let node = api.cluster()?.node();
    let now = api.clock.steady();
    let dto = |view| TargetStatusDto::new(view, now);
    let targets = (api.targets)().into_iter().map(dto).collect();

    let mut holds = Vec::new();
    for (node, of_node) in api.cluster()?.delivery_holds(None).await {
        holds.extend(of_node.into_iter().map(|hold| HoldDto::new(node, hold)));
    }
    Ok(json(&Targets {
        node,
        targets,
        holds,
    }))
}
