//! `POST /v1/lifecycle/{duty}`: runs a periodic maintenance job on demand.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::params::Path;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::NodeId;
use crate::raft::{JobResult, MaintenanceJob};

/// The result of one run of a maintenance job.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = LifecycleRun)]
pub struct MaintenanceRunView {
    /// The maintenance job: `load` (load tasks from disk), `watchdog` (redispatch stuck tasks),
    /// `retire` (purge finished tasks) or `checkpoint` (write the state to disk).
    pub duty: Cow<'static, str>,
    /// The node that ran the job.
    pub node: NodeId,
    /// The last Raft log index that the node had applied. For the `checkpoint` job, the index up to
    /// which the node's state has been written to disk.
    pub index: u64,
    /// The number of tasks examined.
    pub examined: u64,
    /// The number of tasks that the job acted on. Depending on the job, they were loaded from disk,
    /// dispatched again, purged or written to disk.
    pub handled: u64,
    /// The duration of the job in milliseconds.
    pub took_ms: f64,
}

impl MaintenanceRunView {
    fn new(duty: MaintenanceJob, report: JobResult) -> MaintenanceRunView {
        MaintenanceRunView {
            duty: duty.name().into(),
            node: report.node,
            index: report.index,
            examined: report.examined,
            handled: report.processed,
            took_ms: report.took_us as f64 / 1_000.0,
        }
    }
}

/// Runs a periodic maintenance job now.
///
/// `load` (load tasks from disk) and `checkpoint` (write the state to disk) run on the responding
/// node. `watchdog` (redispatch stuck tasks) and `retire` (purge finished tasks) run on the leader.
#[utoipa::path(post, path = "/v1/lifecycle/{duty}", operation_id = "run_duty", tag = "cluster",
    params(("duty" = String, Path, description = "The maintenance job. `load`: load tasks that are due soon into memory. `watchdog`: \
         redispatch due attempts that no node holds. `retire`: purge finished tasks that are \
         past their retention. `checkpoint`: write the state to the store")),
    responses(
        (status = 200, description = "The job finished", body = MaintenanceRunView),
        (status = 404, description = "Unknown maintenance job"),
        (status = 504, description = "The job timed out and may still be running"),
    ))]
pub async fn run(State(api): State<Arc<ApiState>>, Path(duty): Path<String>) -> ApiResult {
    let duty = MaintenanceJob::from_name(&duty).ok_or_else(|| {
        let names = MaintenanceJob::ALL.map(MaintenanceJob::name).join(", ");
        let detail = format!("unknown maintenance job {duty:?}; expected one of {names}");
        Problem::new(Kind::NoRoute, detail)
    })?;
    let report = api.cluster()?.run_job(duty).await?;
    Ok(with_index_header(
        report.index,
        json(&MaintenanceRunView::new(duty, report)),
    ))
}
