//! `PUT /v1/cluster/timing`: changes how soon the cluster replaces a lost leader.

use axum::extract::State;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

use super::status::ClusterDto;
use crate::api::request::ApiState;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::propose::json;
use crate::api::types::body::Json;
use crate::api::types::problem::{ApiResult, Problem};
use crate::model::{Level, TIMING_MEMO};
use crate::raft::{Busy, TimingProfile};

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
pub async fn put(State(api): State<Arc<ApiState>>, Json(request): Json<NewTiming>) -> ApiResult {
    let timing = TimingProfile::parse(&request.timing)
        .ok_or_else(|| Problem::invalid("`timing` must be fast, balanced or steady"))?;
    let cluster = api.cluster()?;
    let name = timing.name();
    let prepare = || async {
        cluster.barrier().await?;
        api.require_level(Level::SCALE)?;
        let current = cluster
            .state()
            .read(|state| state.memo(TIMING_MEMO).cloned());
        if current.as_ref().is_some_and(|memo| &*memo.text == name) {
            return Ok((None, ()));
        }
        let version = current.map_or(0, |memo| memo.version);
        let write = MemoWrite::new(TIMING_MEMO, version, Some(name.into()));
        Ok((Some(write), ()))
    };
    let (index, ()) = api.update_memo(OnConflict::Retry, prepare).await?;
    if index > 0 {
        // The response is built from this node's state, which must include the change.
        cluster.barrier().await.map_err(|_| Busy::Unknown)?;
    }
    Ok(json(&ClusterDto::from_cluster(cluster).await))
}
