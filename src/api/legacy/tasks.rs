//! The legacy task routes, and the response envelope that all legacy routes use.

use axum::extract::{FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::sync::Arc;

use super::task_format::{LegacyTask, LegacyTaskKey, delegate_to_legacy_service};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::compat::CompatStatus;
use crate::api::request::propose::{TaskWrite, json, with_index_header};
use crate::api::request::submitter::Submitter;
use crate::api::types::body::read_json_bytes;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::{Complete, Key, Run, Task};
use crate::raft::ProposalClass;

/// The routes whose responses use the legacy envelope.
pub const LEGACY_ROUTES: [&str; 9] = [
    "/submit",
    "/uuid",
    "/api/task/done",
    "/inner/submit",
    "/execute",
    "/done",
    "/shard/create",
    "/shard/fill",
    "/shard/pop",
];

/// The response envelope of the legacy routes.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[schema(as = Envelope)]
pub struct Envelope {
    /// 0 on success; otherwise the HTTP status that `/v1` would return.
    code: u16,
    success: bool,
    message: String,
    data: Option<Value>,
}

/// Extractor for a JSON body that uses the configured legacy field names.
///
/// It must be named `Json`, because utoipa recognises request bodies by that name.
pub struct Json<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Arc<Api>> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, api: &Arc<Api>) -> Result<Json<T>, Problem> {
        let bytes = read_json_bytes(request).await?;
        api.settings.compat.parse(&bytes).map(Json)
    }
}

/// Submits a delayed task.
#[utoipa::path(post, path = "/submit", operation_id = "old_submit", tag = "old paths",
    responses((status = 200, body = Envelope)))]
pub async fn submit(
    api: State<Arc<Api>>,
    submitter: Submitter,
    task: Json<LegacyTask>,
) -> ApiResult {
    inner_submit(api, submitter, task).await
}

/// Submits a delayed task. Requires the credential for internal routes instead of the client token.
#[utoipa::path(post, path = "/inner/submit", tag = "old paths",
    responses((status = 200, body = Envelope)))]
pub async fn inner_submit(
    State(api): State<Arc<Api>>,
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
pub async fn uuid(State(api): State<Arc<Api>>) -> Response {
    api.success_envelope(0, vec![("uuid", (api.new_id)().into())])
}

/// Marks a task as done, even if it has not been submitted yet.
#[utoipa::path(post, path = "/api/task/done", tag = "old paths",
    responses((status = 200, body = Envelope)))]
pub async fn task_done(
    api: State<Arc<Api>>,
    by: Principal,
    name: Json<LegacyTaskKey>,
) -> ApiResult {
    inner_done(api, by, name).await
}

/// Marks a task as done, even if it has not been submitted yet. Requires the internal credential.
#[utoipa::path(post, path = "/done", tag = "old paths", responses((status = 200, body = Envelope)))]
pub async fn inner_done(
    State(api): State<Arc<Api>>,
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
    State(api): State<Arc<Api>>,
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

impl Api {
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

    /// Builds a successful response in the legacy format. `index` is the Raft log index of the
    /// write, or 0 if the request wrote nothing.
    pub(super) fn success_envelope(
        &self,
        index: u64,
        data: Vec<(&'static str, Value)>,
    ) -> Response {
        with_index_header(index, self.wrap(0, "ok", self.legacy_object(data)))
    }

    /// Builds a JSON object, mapping each field to its configured legacy name.
    pub(super) fn legacy_object(
        &self,
        fields: impl IntoIterator<Item = (&'static str, Value)>,
    ) -> Value {
        let compat = &self.settings.compat;
        let named = |(name, value)| (compat.name(name).to_owned(), value);
        Value::Object(fields.into_iter().map(named).collect::<Map<_, _>>())
    }

    fn wrap(&self, code: u16, message: &str, data: Value) -> Response {
        json(&self.legacy_object([
            ("code", code.into()),
            ("success", (code == 0).into()),
            ("message", message.into()),
            ("data", data),
        ]))
    }
}

pub fn is_legacy_route(path: &str) -> bool {
    LEGACY_ROUTES.contains(&path)
}

/// If `response` is an error, from a handler or from middleware, rewraps it in the legacy envelope.
pub fn wrap_error(api: &Api, mut response: Response) -> Response {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else {
        return response;
    };
    let data = match &problem.key {
        Some(key) => api.legacy_object([("uuid", key.id.to_string().into())]),
        None => Value::Null,
    };
    let mut wrapped = api.wrap(problem.kind.parts().0, &problem.detail, data);
    *wrapped.status_mut() = match api.settings.compat.status {
        CompatStatus::Http => problem.status(),
        CompatStatus::Always200 => StatusCode::OK,
    };
    problem.set_headers(&mut wrapped);
    if let Some(allow) = response.headers().get("allow") {
        wrapped.headers_mut().insert("allow", allow.clone());
    }
    *wrapped.extensions_mut() = std::mem::take(response.extensions_mut());
    wrapped
}
