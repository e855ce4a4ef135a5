//! `PUT /v1/cluster/timing`: changes how soon the cluster replaces a lost leader.

use axum::extract::State;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

use super::cluster_status::ClusterDto;
use crate::api::request::Api;
use crate::api::request::propose_events::{json, write_memo};
use crate::api::wire_format::bounded_body_reader::Json;
use crate::api::wire_format::error_response::{ApiResult, Kind, Problem};
use crate::model::{Level, TIMING_MEMO};
use crate::raft::{Busy, TimingProfile};

/// How many times a change is tried while other requests change the timing too.
const MAX_CAS_ATTEMPTS: u32 = 5;

/// The cluster's new timing.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTiming {
    /// `fast`, `balanced` or `steady`, which replace a leader that has been silent for 300 ms, 1 s
    /// or 3 s.
    #[schema(example = "balanced")]
    timing: String,
}

/// Sets the cluster's timing, which determines how soon a lost leader is replaced.
///
/// Each node completes the change about three seconds after it learns of it, without a restart or an
/// election. Needs feature level 9.
#[utoipa::path(put, path = "/v1/cluster/timing", operation_id = "set_timing", tag = "cluster",
    responses((status = 200, description = "The cluster with its new timing", body = ClusterDto)))]
pub async fn put(State(api): State<Arc<Api>>, Json(request): Json<NewTiming>) -> ApiResult {
    let timing = TimingProfile::parse(&request.timing)
        .ok_or_else(|| Problem::invalid("`timing` must be fast, balanced or steady"))?;
    let (cluster, name) = (api.cluster()?, timing.name());
    for attempt in 1.. {
        cluster.barrier().await?;
        api.require_level(Level::SCALE)?;
        let current = cluster
            .state()
            .read(|state| state.memo(TIMING_MEMO).cloned());
        if current.as_ref().is_some_and(|memo| &*memo.text == name) {
            break;
        }
        let version = current.map_or(0, |memo| memo.version);
        match write_memo(cluster, TIMING_MEMO.into(), version, Some(name.into())).await {
            Ok(_) => {
                // The response is built from this node's state, which must include the change.
                cluster.barrier().await.map_err(|_| Busy::Unknown)?;
                break;
            }
            Err(problem) if problem.kind == Kind::Contended && attempt < MAX_CAS_ATTEMPTS => {}
            Err(problem) => return Err(problem),
        }
    }
    Ok(json(&ClusterDto::from_cluster(cluster).await))
}
