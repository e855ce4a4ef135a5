//! `POST /v1/cluster/check`: runs the consistency check on demand.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::propose::json;
use crate::api::types::problem::ApiResult;
use crate::model::NodeId;
use crate::raft::{CheckFinding, CheckReport};

/// The result of a consistency check.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ConsistencyCheck)]
pub struct CheckView {
    /// The node whose state was checked.
    pub node: NodeId,
    /// The last log index that the node had applied.
    pub index: u64,
    /// The number of schedules checked.
    pub schedules: u64,
    /// The number of tasks checked: all tasks in memory, and overdue tasks on disk.
    pub tasks: u64,
    pub findings: Vec<FindingView>,
    /// The check stopped early because there were too many findings; run it again.
    pub more: bool,
    /// The duration of the check in milliseconds.
    pub took_ms: f64,
}

/// An inconsistency found by the check.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ConsistencyFinding)]
pub struct FindingView {
    pub what: String,
    /// Whether the inconsistency was repaired. If not, an operator must investigate.
    pub mended: bool,
}

impl From<CheckReport> for CheckView {
    fn from(report: CheckReport) -> CheckView {
        let view = |CheckFinding {
                        description: what,
                        repaired: mended,
                    }| FindingView { what, mended };
        CheckView {
            node: report.node,
            index: report.index,
            schedules: report.schedules,
            tasks: report.tasks,
            findings: report.findings.into_iter().map(view).collect(),
            more: report.more,
            took_ms: report.took.as_micros() as f64 / 1_000.0,
        }
    }
}

/// Checks that schedules, their run histories, their runs and waiting tasks are consistent with
/// each other.
///
/// Where possible, each inconsistency is repaired by writing a correcting event to the Raft log.
#[utoipa::path(post, path = "/v1/cluster/check", tag = "cluster",
    responses(
        (status = 200, description = "The inconsistencies found and whether they were repaired", body = CheckView),
        (status = 504, description = "A repair has not finished yet"),
    ))]
pub async fn check(State(api): State<Arc<ApiState>>) -> ApiResult {
    let report = api.cluster()?.check().await?;
    Ok(json(&CheckView::from(report)))
}
