//! The legacy task routes.

use axum::extract::{FromRequest, Request, State};
use axum::response::Response;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;

use super::envelope::Envelope;
use super::task_format::{LegacyTask, LegacyTaskKey, delegate_to_legacy_service};
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::TaskWrite;
use crate::api::request::submitter::Submitter;
use crate::api::types::body::read_json_bytes;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::{Complete, Key, Run, Task};
use crate::raft::ProposalClass;

/// Extractor for a JSON body that uses the configured legacy field names.
///
/// It must be named `Json`, because utoipa recognises request bodies by that name.
pub struct Json<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Arc<ApiState>> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, api: &Arc<ApiState>) -> Result<Json<T>, Problem> {
        let bytes = read_json_bytes(request).await?;
        api.settings.compat.parse(&bytes).map(Json)
    }
}

/// Submits a delayed task.
#[utoipa::path(post, path = "/submit", operation_id = "old_submit", tag = "old paths",
    responses((status = 200, body = Envelope)))]
pub async fn submit(
    api: State<Arc<ApiState>>,
    submitter: Submitter,
    task: Json<LegacyTask>,
) -> ApiResult {
    inner_submit(api, submitter, task).await
}

/// Submits a delayed task. Requires the credential for internal routes instead of the client token.
#[utoipa::path(post, path = "/inner/submit", tag = "old paths",
    responses((status = 200, body = Envelope)))]
pub async fn inner_submit(
    State(api): State<Arc<ApiState>>,
    submitter: Submitter,
    Json(task): Json<LegacyTask>,
) -> ApiResult {
    if task.sync.is_some() {
        let detail = "unknown field `sync`: it belongs to /execute";
        return Err(Problem::invalid(detail));
    }
    let (key, written) = api.submit_legacy(task, &submitter).await?;
    Ok(api.success_envelope(written.index, vec![("uuid", key.id.to_string().into())]))
}

/// Generates a new task ID.
#[utoipa::path(get, path = "/uuid", tag = "old paths", responses((status = 200, body = Envelope)))]
pub async fn uuid(State(api): State<Arc<ApiState>>) -> Response {
    api.success_envelope(0, vec![("uuid", (api.new_id)().into())])
}

/// Marks a task as done, even if it has not been submitted yet.
#[utoipa::path(post, path = "/api/task/done", tag = "old paths",
    responses((status = 200, body = Envelope)))]
pub async fn task_done(
    api: State<Arc<ApiState>>,
    by: Principal,
    name: Json<LegacyTaskKey>,
) -> ApiResult {
    inner_done(api, by, name).await
}

/// Marks a task as done, even if it has not been submitted yet. Requires the internal credential.
#[utoipa::path(post, path = "/done", tag = "old paths", responses((status = 200, body = Envelope)))]
pub async fn inner_done(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Json(name): Json<LegacyTaskKey>,
) -> ApiResult {
    let key = Key::new(&name.app_id, &name.uuid)?;
    let event = Complete {
        key: key.clone(),
        fence: None,
        asked: None,
        ok: true,
        error: None,
        result: None,
        mark: true,
        by,
    };
    let written = api
        .propose_for_task(ProposalClass::Outcome, event, &key)
        .await?;
    Ok(api.success_envelope(written.index, vec![("uuid", key.id.to_string().into())]))
}

/// Runs a task now, given either its ID or its full definition. With `sync`, the response waits for
/// the outcome.
#[utoipa::path(post, path = "/execute", tag = "old paths", responses((status = 200, body = Envelope)))]
pub async fn execute(
    State(api): State<Arc<ApiState>>,
    submitter: Submitter,
    Json(task): Json<LegacyTask>,
) -> ApiResult {
    let sync = task.sync.unwrap_or(false);
    let mut written = api.execute_legacy(task, submitter).await?;
    if sync {
        api.wait_for_finish(&mut written, api.settings.wait_max)
            .await?;
    }
    let task = written.task.as_ref();
    let data = task.map_or(vec![], |task| api.legacy_task_fields(task));
    Ok(api.success_envelope(written.index, data))
}

impl ApiState {
    async fn submit_legacy(
        &self,
        task: LegacyTask,
        submitter: &Submitter,
    ) -> Result<(Key, TaskWrite), Problem> {
        let id = task.uuid.clone().unwrap_or_else(|| (self.new_id)());
        let key = Key::new(&task.app_id, &id)?;
        let (when, mut spec) = task.split()?;
        delegate_to_legacy_service(&self.settings.compat, &key, when, &mut spec);
        let event = self.submit_event(&key.app, Some(&id), when, spec, submitter)?;
        let key = event.key.clone();
        let written = self
            .propose_for_task(ProposalClass::Submit, event, &key)
            .await?;
        Ok((key, written))
    }

    /// Runs a task now. If the request holds a full task definition, submits the task first. A
    /// newly submitted task may become due and start before it is told to run; that counts as
    /// success.
    async fn execute_legacy(
        &self,
        task: LegacyTask,
        submitter: Submitter,
    ) -> Result<TaskWrite, Problem> {
        let is_due_now = task.expire_time.is_none() && task.delay.is_none();
        let (key, submitted) = match (&task.url, &task.uuid) {
            (Some(_), _) => {
                let (key, written) = self.submit_legacy(task, &submitter).await?;
                (key, Some(written))
            }
            (None, Some(uuid)) => (Key::new(&task.app_id, uuid)?, None),
            (None, None) => {
                return Err(Problem::invalid(
                    "name a task by `uuid`, or send a whole one",
                ));
            }
        };
        let created = match submitted {
            Some(written) if written.new && is_due_now => return Ok(written),
            Some(written) => written.new.then_some(written),
            None => None,
        };
        let event = Run {
            key: key.clone(),
            if_match: None,
            again: false,
            by: submitter.by,
        };
        match (
            self.propose_for_task(ProposalClass::Submit, event, &key)
                .await,
            created,
        ) {
            (Err(problem), Some(written)) if problem.kind == Kind::Stage => Ok(written),
            (other, _) => other,
        }
    }

    fn legacy_task_fields(&self, task: &Task) -> Vec<(&'static str, Value)> {
        let (number, name) = self.settings.compat.stage(task.stage);
        vec![
            ("uuid", task.key.id.to_string().into()),
            ("stage", number.into()),
            ("stageName", name.into()),
        ]
    }
}
