//! Routes for bridges (connectors to other systems): status, pause, resume, seek and delete.
//!
//! Each bridge's status is a JSON memo in the cluster state, written by the node that runs the
//! bridge.

pub mod reader;

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use self::reader::ReaderState;
use super::types::pause::PauseRequest;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::propose::json;
use crate::api::types::body::{Json, JsonOrDefault};
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::feed::FeedPosition;
use crate::model::{Boot, MemoKind, NodeId, Time};
use crate::raft::Cluster;
use crate::state::Memo;

/// Each bridge's status is stored in the replicated state as a memo whose name starts with this
/// prefix.
const STATUS_MEMO_PREFIX: &str = MemoKind::Bridge.prefix();

/// The status of a bridge (a connector to another system).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[schema(as = Bridge)]
pub struct BridgeStatus {
    /// `source` if the bridge reads records from another system and submits them as tasks; `sink`
    /// if it sends change feed events to another system.
    pub kind: String,
    /// The connector type, such as `kafka` or `redis-list`.
    pub r#type: String,
    /// The node that runs the bridge.
    pub node: NodeId,
    #[schema(ignore)]
    pub boot: Boot,
    /// How far the bridge has read: one offset per partition if it reads from another system (a
    /// source), or its change feed position if it sends to one (a sink).
    pub places: BTreeMap<String, String>,
    /// The position from which the bridge was asked to continue reading. Only set until the bridge
    /// has moved there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<BridgePause>,
    /// The number of records processed: submitted as tasks by a source, or sent by a sink.
    pub passed: u64,
    /// The number of records that the bridge could not process, and that it dead-lettered with a
    /// reason. For a sink, the number of events that the other system would not accept.
    pub rejected: u64,
    /// The number of records that the bridge had yet to process when this status was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The error that currently blocks the bridge. The bridge keeps retrying.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// When this status was written.
    #[schema(value_type = Option<String>)]
    pub at: Option<Time>,
    #[schema(ignore)]
    #[serde(skip_serializing_if = "ReaderState::is_empty")]
    pub reader: ReaderState,
}

/// When, by whom and why a bridge was paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BridgePause {
    #[schema(value_type = String)]
    pub since: Time,
    pub by: String,
    pub reason: Option<String>,
}

/// A bridge's name and status.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Named)]
pub struct NamedBridge {
    pub name: String,
    #[serde(flatten)]
    pub standing: BridgeStatus,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Bridges {
    pub bridges: Vec<NamedBridge>,
}

/// A seek request: the position from which a bridge should continue.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = GoOn)]
pub struct SeekRequest {
    /// Where to continue reading: `newest`, `oldest`, a timestamp (for a bridge that reads from
    /// another system), or a change feed position (for a bridge that sends to one).
    from: String,
}

/// Lists every bridge (connector to another system, such as Kafka) that has ever run.
#[utoipa::path(get, path = "/v1/bridges", operation_id = "list_bridges", tag = "bridges",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The bridges, sorted by name", body = Bridges)))]
pub async fn list(State(api): State<Arc<ApiState>>, params: Params) -> ApiResult {
    let cluster = api.read_barrier(params.local_read()?).await?;
    let bridges = all_statuses(cluster).into_iter();
    let named = bridges.map(|(name, status)| NamedBridge {
        name,
        standing: status,
    });
    Ok(json(&Bridges {
        bridges: named.collect(),
    }))
}

/// Pauses a bridge (a connector to another system). It keeps its read position.
#[utoipa::path(post, path = "/v1/bridges/{name}/pause", operation_id = "pause_bridge", tag = "bridges",
    request_body = Option<PauseRequest>,
    responses((status = 200, description = "The bridge", body = BridgeStatus)))]
pub async fn pause(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
    JsonOrDefault(request): JsonOrDefault<PauseRequest>,
) -> ApiResult {
    let pause = BridgePause {
        since: api.clock.wall(),
        by: by.to_string(),
        reason: request.into_reason()?.map(|reason| reason.to_string()),
    };
    let change = |status: &mut BridgeStatus| {
        status.paused.get_or_insert(pause.clone());
        // Nothing measures the lag during a pause.
        status.lag = None;
    };
    api.update_bridge(&name, change).await
}

/// Resumes a paused bridge (a connector to another system).
#[utoipa::path(post, path = "/v1/bridges/{name}/resume", operation_id = "resume_bridge", tag = "bridges",
    responses((status = 200, description = "The bridge", body = BridgeStatus)))]
pub async fn resume(State(api): State<Arc<ApiState>>, Path(name): Path<String>) -> ApiResult {
    api.update_bridge(&name, |status| status.paused = None)
        .await
}

/// Moves a bridge's read position, to replay or skip records.
#[utoipa::path(post, path = "/v1/bridges/{name}/from", operation_id = "move_bridge", tag = "bridges",
    responses((status = 200, description = "The bridge", body = BridgeStatus)))]
pub async fn seek(
    State(api): State<Arc<ApiState>>,
    Path(name): Path<String>,
    Json(request): Json<SeekRequest>,
) -> ApiResult {
    let cluster = api.read_barrier(false).await?;
    let (_, status) = read_status(cluster, &name).ok_or_else(|| bridge_not_found(&name))?;
    status.check_seek(&request.from)?;
    let change = |status: &mut BridgeStatus| status.from = Some(request.from.clone());
    api.update_bridge(&name, change).await
}

impl BridgeStatus {
    /// Checks that the bridge can seek to `from`. The error lists the accepted values.
    fn check_seek(&self, from: &str) -> Result<(), Problem> {
        if self.kind == "source" && !["kafka", "redis-stream"].contains(&self.r#type.as_str()) {
            let reason =
                "consumed records are removed, and all remaining records are consumed anyway";
            let detail = format!("`from`: {} does not support seeking: {reason}", self.r#type);
            return Err(Problem::invalid(detail));
        }
        let (parsed, expected) = match self.kind.as_str() {
            "sink" => (
                from.parse::<FeedPosition>().map(drop),
                "a change feed position",
            ),
            _ => (Time::parse(from).map(drop), "a timestamp"),
        };
        match (from, parsed) {
            ("oldest" | "newest", _) | (_, Ok(())) => Ok(()),
            (_, Err(error)) => {
                let expected = format!("`oldest`, `newest` or {expected}");
                let detail = format!("`from`: expected {expected}; got {from:?}: {error}");
                Err(Problem::invalid(detail))
            }
        }
    }
}

/// Deletes the stored status and read position of a bridge (a connector to another system) that is
/// no longer configured.
#[utoipa::path(delete, path = "/v1/bridges/{name}", operation_id = "forget_bridge", tag = "bridges",
    responses((status = 200, description = "The bridge before deletion", body = BridgeStatus)))]
pub async fn delete(State(api): State<Arc<ApiState>>, Path(name): Path<String>) -> ApiResult {
    let cluster = api.read_barrier(false).await?;
    let (version, status) = read_status(cluster, &name).ok_or_else(|| bridge_not_found(&name))?;
    write_status(cluster, &name, version, None).await?;
    Ok(json(&NamedBridge {
        name,
        standing: status,
    }))
}

fn bridge_not_found(name: &str) -> Problem {
    let detail = format!(
        "no bridge named {name:?} has ever run; see `horolog bridge list` or GET /v1/bridges"
    );
    Problem::new(Kind::NoBridge, detail)
}

/// Returns the name and status of every bridge, from this node's local state.
pub fn all_statuses(cluster: &Cluster) -> Vec<(String, BridgeStatus)> {
    let status = |(name, memo): (&Arc<str>, &Memo)| {
        let name = name.strip_prefix(STATUS_MEMO_PREFIX)?;
        Some((name.to_owned(), serde_json::from_str(&memo.text).ok()?))
    };
    cluster.state().read(|state| {
        state
            .memos_of(MemoKind::Bridge)
            .filter_map(status)
            .collect()
    })
}

/// Reads a bridge's status from this node's local state, with the version needed for
/// `write_status`. Returns `None` if the bridge never ran.
pub fn read_status(cluster: &Cluster, name: &str) -> Option<(u64, BridgeStatus)> {
    let memo = cluster
        .state()
        .read(|state| state.memo(&format!("{STATUS_MEMO_PREFIX}{name}")).cloned())?;
    Some((memo.version, serde_json::from_str(&memo.text).ok()?))
}

/// Writes a bridge's status by compare-and-swap, or deletes it if `status` is `None`. `version` is
/// the version that was read, or 0 if there was none. Returns the new version.
///
/// # Errors
/// [`Kind::Contended`] if the status has been written since it was read.
pub async fn write_status(
    cluster: &Cluster,
    name: &str,
    version: u64,
    status: Option<&BridgeStatus>,
) -> Result<u64, Problem> {
    status_write(name, version, status).commit(cluster).await
}

fn status_write(name: &str, version: u64, status: Option<&BridgeStatus>) -> MemoWrite {
    let text = status.map(|status| serde_json::to_string(status).unwrap_or_default());
    MemoWrite::new(format!("{STATUS_MEMO_PREFIX}{name}"), version, text)
}

impl ApiState {
    async fn update_bridge(&self, name: &str, change: impl Fn(&mut BridgeStatus)) -> ApiResult {
        let prepare = || async {
            let cluster = self.read_barrier(false).await?;
            let (version, mut status) =
                read_status(cluster, name).ok_or_else(|| bridge_not_found(name))?;
            change(&mut status);
            Ok((Some(status_write(name, version, Some(&status))), status))
        };
        let (_, standing) = self.update_memo(OnConflict::Retry, prepare).await?;
        let name = name.to_owned();
        Ok(json(&NamedBridge { name, standing }))
    }
}
