//! Routes to submit, read, cancel and update a single task.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::patch::TaskPatch;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::{PreparedSubmit, TaskWrite, with_index_header};
use crate::api::request::read::task_not_found;
use crate::api::request::replace_options::explain_conflict;
use crate::api::request::submitter::Submitter;
use crate::api::types::body::Json;
use crate::api::types::params::{Params, TaskKey};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::submission::{ReplacePolicy, Submission, check_expiry};
use crate::api::types::task_view::{TaskView, decode_spec};
use crate::model::limits::{ATTEMPTS_DEFAULT, ATTEMPTS_NEW};
use crate::model::{
    By, Cancel, ChangeTask, IfMatch, Key, Level, LogEvent, Spec, Stage, Target, Task, When,
    is_secret,
};
use crate::raft::ProposalClass;

/// Maximum attempts to apply a patch without `If-Match` when the task changes concurrently.
const MAX_PATCH_ATTEMPTS: usize = 4;

/// Submits a task.
#[utoipa::path(post, path = "/v1/tasks", operation_id = "submit_task", tag = "tasks", params(
    ("idempotency-key" = Option<String>, Header, description = "With `replace`, tells a retried request from new work"),
    ("if-match" = Option<String>, Header, description = "With `replace`, the `ETag` that the existing task must have, or `*` for any"),
), responses(
    (status = 201, description = "The new task", body = TaskView),
    (status = 200, description = "The task already exists with the same content, or `replace` has updated it", body = TaskView),
    (status = 409, description = "The task already exists with different content"),
    (status = 412, description = "The task does not match `If-Match`"),
    (status = 504, description = "The outcome is unknown; use the returned `id` to look up the task"),
))]
pub async fn submit(
    State(api): State<Arc<ApiState>>,
    submitter: Submitter,
    Json(submission): Json<Submission>,
) -> ApiResult {
    let PreparedSubmit {
        key,
        event,
        replace,
    } = api.prepare_submit(submission, &submitter, submitter.idempotency_key)?;
    if api.admit(&event).is_err() {
        Box::pin(api.admit_after_barrier(&event)).await?;
    }
    let written = api
        .propose_for_task(ProposalClass::Submit, event, &key)
        .await
        .map_err(|problem| explain_conflict(problem, replace))?;
    if !written.new && replace == Some(ReplacePolicy::Always) {
        return Box::pin(api.upsert_response(&key, &written)).await;
    }
    if !written.new {
        return api.write_response(StatusCode::OK, &written);
    }
    let location = format!("/v1/tasks/{}/{}", key.app, key.id);
    let response = api.write_response(StatusCode::CREATED, &written)?;
    Ok(([(header::LOCATION, location)], response).into_response())
}

/// Returns a task.
#[utoipa::path(get, path = "/v1/tasks/{app}/{id}", operation_id = "read_task", tag = "tasks",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The task", body = TaskView)))]
pub async fn read(
    State(api): State<Arc<ApiState>>,
    TaskKey(key): TaskKey,
    params: Params,
) -> ApiResult {
    let cluster = api.read_barrier(params.local_read()?).await?;
    let found = cluster.read(|state| state.task_with_successor(&key))?;
    let (task, successor) = found.ok_or_else(|| task_not_found(&key))?;
    let result = cluster.read(|state| state.result_of(&task))?;
    api.task_response(&task, successor.as_ref(), result)
}

/// Cancels a task that has not started, or a queue task that a worker has leased.
#[utoipa::path(delete, path = "/v1/tasks/{app}/{id}", tag = "tasks",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The cancelled task; no further attempt will start", body = TaskView),
    (status = 409, description = "The task's delivery has started, or the task has finished"),
))]
pub async fn cancel(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    headers: HeaderMap,
) -> ApiResult {
    let event = Cancel {
        key: key.clone(),
        if_match: api.expected_task_version(&headers, &key).await?,
        withdrawn: None,
        by,
    };
    let written = api
        .propose_for_task(ProposalClass::Cancel, event, &key)
        .await?;
    api.write_response(StatusCode::OK, &written)
}

/// Updates a task that has not started, using a JSON Merge Patch.
#[utoipa::path(patch, path = "/v1/tasks/{app}/{id}", operation_id = "change_task", tag = "tasks",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The updated task", body = TaskView),
    (status = 409, description = "The task is already running or finished"),
))]
pub async fn update(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    headers: HeaderMap,
    Json(patch): Json<TaskPatch>,
) -> ApiResult {
    let expected = api.expected_task_version(&headers, &key).await?;
    let build = || build_change_event(&api, &key, patch.clone(), expected, by.clone());
    let written = api.propose_patch(ProposalClass::Cancel, &key, expected, build);
    api.write_response(StatusCode::OK, &written.await?)
}

/// Builds the change event by applying the patch to the task's current state.
async fn build_change_event(
    api: &ApiState,
    key: &Key,
    patch: TaskPatch,
    expected: IfMatch,
    by: By,
) -> Result<ChangeTask, Problem> {
    let mut event = ChangeTask {
        key: key.clone(),
        if_match: expected,
        withdrawn: None,
        when: patch.when()?,
        spec: None,
        by,
    };
    if patch.touches_spec() {
        let task = api.task(key, false).await?;
        event.spec = Some(api.patched_spec(&task, patch)?);
        event.if_match = expected.or(Some((task.seq, task.version)));
    } else if let Some(when) = event.when {
        // Try a local read first: it is fast and nearly always sufficient.
        for local in [true, false] {
            let Ok(task) = api.task(key, local).await else {
                break;
            };
            match check_expiry(decode_spec(&task)?.expires_at, when) {
                Err(error) if !local => return Err(error.into()),
                Err(_) => {}
                Ok(()) => break,
            }
        }
    }
    Ok(event)
}

impl ApiState {
    /// Proposes the event that `build` derives from the task's current version. If the task changes
    /// in between and the client has set no precondition (`expected`), builds it again.
    pub(super) async fn propose_patch<E: Into<LogEvent>, F: Future<Output = Result<E, Problem>>>(
        &self,
        class: ProposalClass,
        key: &Key,
        expected: IfMatch,
        build: impl Fn() -> F,
    ) -> Result<TaskWrite, Problem> {
        for _ in 0..MAX_PATCH_ATTEMPTS {
            let event: LogEvent = build().await?.into();
            match self.propose_for_task(class, event, key).await {
                Err(problem) if problem.kind == Kind::Changed && expected.is_none() => {}
                other => return other,
            }
        }
        let problem = Problem::new(
            Kind::Contended,
            "too many concurrent updates to this task; try again later",
        );
        Err(Problem {
            retry_after: Some(1),
            ..problem.with_task(key)
        })
    }

    /// Responds to `"replace": "always"` on an existing task. The event's outcome cannot carry a
    /// successor, so a task that may have one is read again once this node has applied the event.
    async fn upsert_response(&self, key: &Key, written: &TaskWrite) -> ApiResult {
        let cluster = self.cluster()?;
        let stage = written.task.as_ref().map(|task| task.stage);
        if stage.is_some_and(|stage| stage != Stage::Scheduled && !stage.is_final())
            && cluster
                .unless_blocked(cluster.wait_applied(written.index))
                .await
                .is_some()
            && let Some((task, successor)) = cluster.read(|state| state.task_with_successor(key))?
        {
            let response = self.task_response(&task, successor.as_ref(), None)?;
            return Ok(with_index_header(written.index, response));
        }
        self.write_response(StatusCode::OK, written)
    }

    /// Returns the task's spec with the patch applied, validated and encoded.
    pub(super) fn patched_spec(&self, task: &Task, patch: TaskPatch) -> Result<Arc<[u8]>, Problem> {
        let mut spec = decode_spec(task)?;
        let attempts = |spec: &Spec| spec.retry.as_ref().and_then(|retry| retry.attempts);
        let when = patch.when()?;
        let before = spec.expires_at;
        let had_attempts = attempts(&spec).is_some();
        let mut run_headers = run_headers(&spec);
        patch.apply(&mut spec)?;
        // Clients may not set these headers, so validate the task without them.
        if let Target::Http(http) = &mut spec.target {
            // A rule's secrets are dropped if the origin has changed.
            run_headers.retain(|name, _| !is_secret(name) || http.headers.contains_key(name));
            self.check_credentials_path(&task.key.app, http)?;
            (http.headers).retain(|name, value| run_headers.get(name) != Some(&*value));
        }
        if had_attempts && attempts(&spec).is_none() {
            // The patch resets `attempts` to its default. Store the current default explicitly,
            // because a stored task without `attempts` would get the default of older releases.
            let default = if self.is_at(Level::DEFAULTS) {
                ATTEMPTS_NEW
            } else {
                ATTEMPTS_DEFAULT
            };
            spec.retry.get_or_insert_default().attempts = Some(default);
        }
        if when.is_some() || spec.expires_at != before {
            check_expiry(spec.expires_at, when.unwrap_or(When::At(task.due)))?;
        }
        self.validate_spec(&spec)?;
        if let Target::Http(http) = &mut spec.target {
            http.headers.extend(run_headers);
        }
        Ok(spec.encode())
    }
}

/// Returns the headers with which a schedule identifies its run, or a rule its notification.
fn run_headers(spec: &Spec) -> BTreeMap<String, String> {
    let Target::Http(http) = &spec.target else {
        return BTreeMap::new();
    };
    let mut headers = http.headers.clone();
    headers.retain(|name, _| name.starts_with("horolog-"));
    headers
}

#[cfg(test)]
mod tests {
    use super::submit;
    use crate::api::queues::fetch::fetch;

    fn future_size<A, B, C, F: Future>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    /// Checks that the futures of request handlers stay small. Size matters because each future is
    /// copied when its request starts, and hundreds exist concurrently.
    #[test]
    fn handler_futures_stay_small() {
        for size in [
            future_size(submit),
            future_size(|api, by, body| fetch(api, by, None, body)),
        ] {
            assert!(
                size <= 2_048,
                "the future is {size} bytes; box rarely used state"
            );
        }
    }
}
