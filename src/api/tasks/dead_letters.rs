//! Routes to correct and retry a dead task, and to purge a finished one.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use std::sync::Arc;

use super::patch::TaskPatch;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::TaskWrite;
use crate::api::types::body::JsonOrDefault;
use crate::api::types::params::{Params, TaskKey};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::task_view::TaskView;
use crate::model::{By, Http, Level, PurgeTask, RetryDead, Spec, Target, Task, When};
use crate::raft::ProposalClass;

/// Runs a dead task again with all of its attempts, after applying an optional JSON Merge Patch.
///
/// The task is due now, unless the patch has `due_at` or `delay`.
#[utoipa::path(post, path = "/v1/tasks/{app}/{id}/retry", operation_id = "retry_task", tag = "tasks", params(
    ("wait" = Option<String>, Query, description = "Wait up to this long for the task to finish before responding"),
    ("current_definition" = Option<bool>, Query, description = "For a run of a schedule: start from the schedule's current definition"),
    ("if-match" = Option<String>, Header),
), request_body = Option<TaskPatch>, responses(
    (status = 200, description = "The task", body = TaskView),
    (status = 409, description = "The task is not dead"),
))]
pub async fn retry(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    params: Params,
    headers: HeaderMap,
    JsonOrDefault(patch): JsonOrDefault<TaskPatch>,
) -> ApiResult {
    let wait = params.span("wait", api.settings.wait_max)?;
    let when = patch.when()?;
    let is_current = params.flag("current_definition")?;
    api.authorize_app(&by, &key.app)?;
    let expected = api.expected_task_version(&headers, &key).await?;
    let build = || async {
        let task = api.task(&key, false).await?;
        api.require_level(Level::OPERATIONS)?;
        let mut event = api.retry_event(&task, is_current, patch.clone(), when, by.clone())?;
        event.if_match = expected.or(event.if_match.filter(|_| event.spec.is_some()));
        Ok(event)
    };
    let written = api.propose_patch(ProposalClass::Submit, &key, expected, build);
    let mut written = written.await.map_err(|problem| match problem.kind {
        Kind::Stage => with_advice(problem, "only a dead task can be retried"),
        _ => problem,
    })?;
    if let Some(wait) = wait {
        api.wait_for_finish(&mut written, wait).await?;
    }
    api.write_response(StatusCode::OK, &written)
}

/// Deletes a dead, done or cancelled task with its payload, and the history of every task that has
/// had its ID.
#[utoipa::path(post, path = "/v1/tasks/{app}/{id}/purge", operation_id = "purge_task", tag = "tasks",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The task as it was before the purge", body = TaskView),
    (status = 409, description = "The task has not finished"),
))]
pub async fn purge(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    headers: HeaderMap,
) -> ApiResult {
    let event = PurgeTask {
        key: key.clone(),
        if_match: api.expected_task_version(&headers, &key).await?,
        by,
    };
    let written = api
        .propose_for_task(ProposalClass::Cancel, event.clone(), &key)
        .await;
    let written = match written {
        Err(missing) if missing.kind == Kind::UnknownTask && api.is_at(Level::WORK_ITEMS) => {
            api.purge_history(event).await?.ok_or(missing)
        }
        written => written,
    };
    let written = written.map_err(|problem| match problem.kind {
        Kind::Stage => with_advice(problem, "cancel it first, or wait until it has finished"),
        _ => problem,
    })?;
    api.write_response(StatusCode::OK, &written)
}

fn with_advice(problem: Problem, advice: &str) -> Problem {
    let detail = format!("{}; {advice}", problem.detail);
    Problem { detail, ..problem }
}

impl ApiState {
    /// Erases the history of an id whose task retention has purged. Returns that task without its
    /// content, or `None` if there is no history.
    async fn purge_history(&self, event: PurgeTask) -> Result<Option<TaskWrite>, Problem> {
        let cluster = self.read_barrier(false).await?;
        let histories = cluster.read(|state| state.histories(&event.key))?;
        let Some(last) = histories.into_iter().find(|history| history.purged) else {
            return Ok(None);
        };
        let if_match = Some((last.task.seq, last.task.version));
        let (index, _) = self
            .propose(ProposalClass::Cancel, PurgeTask { if_match, ..event })
            .await?;
        let empty = Spec {
            target: Target::Http(Http::default()),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            labels: Default::default(),
            placement: None,
            next: Default::default(),
        };
        let task = Task {
            spec: empty.encode(),
            ..last.task
        };
        Ok(Some(TaskWrite {
            index,
            task: Some(Box::new(task)),
            new: false,
        }))
    }

    /// Builds the event that retries this version of `task` at `when`, with `patch` applied to its
    /// own definition or, with `current_definition`, to that of its schedule.
    pub(super) fn retry_event(
        &self,
        task: &Task,
        current_definition: bool,
        patch: TaskPatch,
        when: Option<When>,
        by: By,
    ) -> Result<RetryDead, Problem> {
        if patch.sets_expiry() {
            return Err(Problem::invalid(
                "`expires_at` does not apply to a retried task; use `retry.max_age`",
            ));
        }
        // Leave out the due time, which would be checked against the task's old `expires_at`.
        let patch = patch.touches_spec().then(|| patch.without_due_time());
        let current = current_definition.then(|| self.with_current_definition(task));
        let current = current.transpose()?;
        let patched = patch.map(|patch| self.patched_spec(current.as_ref().unwrap_or(task), patch));
        Ok(RetryDead {
            key: task.key.clone(),
            if_match: Some((task.seq, task.version)),
            when: when.unwrap_or(When::Now),
            spec: patched.transpose()?.or(current.map(|task| task.spec)),
            by,
        })
    }
}
