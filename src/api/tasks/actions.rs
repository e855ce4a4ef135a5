//! Routes to run a task immediately and to report its completion.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::TaskWrite;
use crate::api::types::body::JsonOrDefault;
use crate::api::types::params::{Params, TaskKey};
use crate::api::types::problem::{ApiResult, Problem};
use crate::api::types::schemas::AnyJson;
use crate::api::types::task_view::TaskView;
use crate::model::limits::{ANSWER_KEPT_BYTES, ERROR_BYTES_MAX};
use crate::model::{By, Complete, Key, Run, Span};
use crate::raft::ProposalClass;

/// Options for running a task now.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RunRequest {
    /// Run the task even if it is already done.
    pub again: bool,
}

/// The outcome of a task. An empty body means success.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DoneRequest {
    /// The fencing token of the attempt, from the delivery's `Horolog-Fence` header.
    pub fence: Option<u64>,
    /// Whether the task succeeded; true by default.
    pub ok: Option<bool>,
    pub error: Option<String>,
    #[schema(value_type = Option<AnyJson>)]
    pub result: Option<Box<RawValue>>,
}

/// Runs a task now.
#[utoipa::path(post, path = "/v1/tasks/{app}/{id}/run", operation_id = "run_task", tag = "tasks", params(
    ("wait" = Option<String>, Query, description = "Wait up to this long for the task to finish before responding"),
    ("if-match" = Option<String>, Header),
), request_body = Option<RunRequest>, responses(
    (status = 200, description = "The task", body = TaskView),
    (status = 409, description = "The task is already running or done"),
))]
pub async fn run(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    params: Params,
    headers: HeaderMap,
    JsonOrDefault(request): JsonOrDefault<RunRequest>,
) -> ApiResult {
    let wait = params.span("wait", api.settings.wait_max)?;
    let event = Run {
        key: key.clone(),
        if_match: api.expected_task_version(&headers, &key).await?,
        again: request.again,
        by,
    };
    let mut written = api
        .propose_for_task(ProposalClass::Submit, event, &key)
        .await?;
    if let Some(wait) = wait {
        api.wait_for_finish(&mut written, wait).await?;
    }
    api.write_response(StatusCode::OK, &written)
}

/// Reports the outcome of a task.
#[utoipa::path(post, path = "/v1/tasks/{app}/{id}/done", tag = "tasks", request_body = Option<DoneRequest>, responses(
    (status = 200, description = "The task", body = TaskView),
    (status = 409, description = "The task has already finished with a different outcome, or the fencing token is stale"),
))]
pub async fn done(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    JsonOrDefault(request): JsonOrDefault<DoneRequest>,
) -> ApiResult {
    let event = request.into_event(key.clone(), by);
    let written = api
        .propose_for_task(ProposalClass::Outcome, event, &key)
        .await?;
    api.write_response(StatusCode::OK, &written)
}

impl DoneRequest {
    fn into_event(self, key: Key, by: By) -> Complete {
        let result = self.result.map(|raw| json_to_text(&raw));
        Complete {
            key,
            fence: self.fence,
            asked: None,
            ok: self.ok.unwrap_or(true),
            error: self
                .error
                .map(|text| truncate(&text, ERROR_BYTES_MAX).into()),
            result: result.map(|text| truncate(&text, ANSWER_KEPT_BYTES).into()),
            mark: false,
            by,
        }
    }
}

/// Returns the content of a JSON string, or any other JSON value verbatim.
pub fn json_to_text(raw: &RawValue) -> String {
    let text = serde_json::from_str::<String>(raw.get());
    text.unwrap_or_else(|_| raw.get().to_owned())
}

/// Truncates `text` to at most `max` bytes, on a character boundary.
pub fn truncate(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

impl ApiState {
    /// Waits for the task to finish or for `wait` to elapse, then updates `written` with the task's
    /// current state.
    pub(crate) async fn wait_for_finish(
        &self,
        written: &mut TaskWrite,
        wait: Span,
    ) -> Result<(), Problem> {
        let Some(task) = written.task.as_mut() else {
            return Ok(());
        };
        let cluster = self.cluster()?;
        let deadline = self.clock.steady() + wait.std();
        // Catch up with the leader first. A lagging node could otherwise mistake the outcome of the
        // task's previous run for the one being waited for.
        let caught_up = tokio::time::timeout(wait.std(), cluster.barrier()).await;
        if !matches!(caught_up, Ok(Ok(()))) {
            return Ok(());
        }
        let remaining = deadline.saturating_sub(self.clock.steady());
        let current = match cluster.finished(task.seq, remaining).await {
            Some(task) => Some(task),
            None => cluster.read(|state| state.task_by_seq(task.seq))?,
        };
        if let Some(current) = current {
            **task = current;
            return Ok(());
        }
        // A successor has replaced the task. The archive has its outcome, but not its spec.
        let mut histories = cluster
            .read(|state| state.histories(&task.key))?
            .into_iter();
        if let Some(history) = histories.find(|history| history.task.seq == task.seq) {
            let spec = std::mem::take(&mut task.spec);
            **task = history.task;
            task.spec = spec;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(text: &str) -> Complete {
        let request: DoneRequest = crate::api::types::body::parse(text.as_bytes()).unwrap();
        request.into_event(Key::new("a", "b").unwrap(), "token".into())
    }

    #[test]
    fn empty_body_means_success() {
        assert!(event("{}").ok);
        assert!(!event(r#"{"ok":false}"#).ok);
    }

    #[test]
    fn stores_results_as_text_and_truncates_errors() {
        assert_eq!(
            event(r#"{"result":"fine"}"#).result.as_deref(),
            Some("fine")
        );
        assert_eq!(
            event(r#"{"result":{"n": 1}}"#).result.as_deref(),
            Some(r#"{"n": 1}"#)
        );
        let long = event(&format!(r#"{{"error":"{}"}}"#, "ü".repeat(400)));
        assert_eq!(long.error.unwrap().len(), ERROR_BYTES_MAX);
    }
}
