//! Whether a schedule's runs succeed, and the error of the latest one that failed.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::model::{Schedule, Time};
use crate::raft::{Busy, Cluster};

/// Identifies a task.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RunKey {
    #[schema(value_type = String)]
    pub app: Arc<str>,
    #[schema(value_type = String)]
    pub id: Arc<str>,
}

/// The results of a schedule's latest runs.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ScheduleHealth {
    /// `failing` if the latest run with a result is dead, or if failures have paused the schedule;
    /// `healthy` if that run is done; `unknown` if the run history has no result.
    pub status: Cow<'static, str>,
    /// The number of dead runs since the last one that is done, as far as the run history reaches.
    pub failures: usize,
    /// When the latest run with a result ended.
    pub at: Option<Time>,
    /// The latest dead run, if the schedule is failing.
    pub task: Option<RunKey>,
    /// Its error, while the task is retained.
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
    /// The receiver's message with that error.
    pub message: Option<String>,
}

impl ScheduleHealth {
    pub const FAILING: &str = "failing";
    pub const HEALTHY: &str = "healthy";

    pub(super) fn of(cluster: &Cluster, schedule: &Schedule) -> Result<ScheduleHealth, Busy> {
        let latest = schedule.results().next();
        let failed = schedule.failures().next();
        let (error, message) = match failed.and_then(|fire| fire.seq) {
            Some(seq) => cluster.read(|state| match state.task_by_seq(seq)? {
                Some(task) => Ok((task.error.clone(), state.message_of(&task)?)),
                None => Ok((None, None)),
            })?,
            None => (None, None),
        };
        let status = match latest {
            _ if schedule.is_failing() || failed.is_some() => ScheduleHealth::FAILING,
            Some(_) => ScheduleHealth::HEALTHY,
            None => "unknown",
        };
        let key = failed.map(|fire| schedule.key_of(fire));
        Ok(ScheduleHealth {
            status: status.into(),
            failures: schedule.failures().count(),
            at: latest.and_then(|fire| fire.ended).map(|(at, _)| at),
            task: key.map(|key| RunKey {
                app: key.app,
                id: key.id,
            }),
            error,
            message,
        })
    }

    pub fn is_failing(&self) -> bool {
        self.status == ScheduleHealth::FAILING
    }
}
