//! Whether a schedule's runs succeed, and the error of the latest one that failed.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::model::{Schedule, Time};
use crate::raft::{Busy, Cluster};

/// Number of a schedule's unfinished runs, oldest first, that are checked for failed attempts.
const UNFINISHED_CHECKED: usize = 3;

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
    /// otherwise `retrying` if an attempt of one of the oldest unfinished runs has failed; `healthy` if
    /// the latest result is a success; `unknown` if the run history has no result.
    pub status: Cow<'static, str>,
    /// The number of dead runs since the last one that is done, as far as the run history reaches.
    pub failures: usize,
    /// When the latest run with a result ended.
    pub at: Option<Time>,
    /// The latest dead run, if the schedule is failing.
    pub task: Option<RunKey>,
    /// Its error, while the task is retained, or that of the run that is being retried.
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
    /// The receiver's message with that error.
    pub message: Option<String>,
}

impl ScheduleHealth {
    pub const FAILING: &str = "failing";
    pub const RETRYING: &str = "retrying";
    pub const HEALTHY: &str = "healthy";

    pub(super) fn of(cluster: &Cluster, schedule: &Schedule) -> Result<ScheduleHealth, Busy> {
        let latest = schedule.results().next();
        let failed = schedule.failures().next();
        let suspects = match failed {
            Some(fire) => Vec::from_iter(fire.seq),
            None => Vec::from_iter(
                schedule
                    .running
                    .iter()
                    .take(UNFINISHED_CHECKED)
                    .map(|run| run.seq),
            ),
        };
        let (mut error, mut message) = (None, None);
        if !suspects.is_empty() {
            (error, message) = cluster.read(|state| {
                for seq in &suspects {
                    if let Some(task) = state.task_by_seq(*seq)?.filter(|task| task.error.is_some())
                    {
                        return Ok((task.error.clone(), state.message_of(&task)?));
                    }
                }
                Ok((None, None))
            })?;
        }
        let status = match latest {
            _ if schedule.is_failing() || failed.is_some() => ScheduleHealth::FAILING,
            _ if error.is_some() => ScheduleHealth::RETRYING,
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
