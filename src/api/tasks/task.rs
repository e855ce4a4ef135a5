//! A task by its name: submit, read, cancel, change.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use std::sync::Arc;

use super::patch::Patch;
use crate::api::base::body::Json;
use crate::api::base::dto::{Submission, outlives};
use crate::api::base::params::{Params, TaskKey};
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::base::view::{TaskView, spec};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::sender::Sender;
use crate::api::request::write::Submittal;
use crate::model::limits::{ATTEMPTS_DEFAULT, ATTEMPTS_NEW};
use crate::model::{By, Cancel, ChangeTask, IfMatch, Key, Level, Spec, Task, When};
use crate::raft::Class;

/// A change without `If-Match` is merged anew so often when the task changed meanwhile.
const MERGES_MAX: usize = 4;

/// Submits a task.
#[utoipa::path(post, path = "/v1/tasks", operation_id = "submit_task", tag = "tasks", responses(
    (status = 201, description = "The new task", body = TaskView),
    (status = 200, description = "The task existed with the same content", body = TaskView),
    (status = 409, description = "The task exists with other content"),
    (status = 504, description = "The outcome is unknown; `id` names the task, so that you can ask for it"),
))]
pub async fn submit(
    State(api): State<Arc<Api>>,
    sender: Sender,
    Json(submission): Json<Submission>,
) -> Answer {
    let Submittal { key, event } = api.submittal(submission, &sender)?;
    let written = api.write(Class::Submit, event, &key).await?;
    if !written.new {
        return api.answer(StatusCode::OK, &written);
    }
    let location = format!("/v1/tasks/{}/{}", key.app, key.id);
    let answer = api.answer(StatusCode::CREATED, &written)?;
    Ok(([(header::LOCATION, location)], answer).into_response())
}

/// Reads a task.
#[utoipa::path(get, path = "/v1/tasks/{app}/{id}", operation_id = "read_task", tag = "tasks",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The task", body = TaskView)))]
pub async fn read(State(api): State<Arc<Api>>, TaskKey(key): TaskKey, params: Params) -> Answer {
    let task = api.task(&key, params.local_read()?).await?;
    api.task_response(&task)
}

/// Cancels a task that has not begun.
#[utoipa::path(delete, path = "/v1/tasks/{app}/{id}", tag = "tasks",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The task; no attempt of it starts any more", body = TaskView),
    (status = 409, description = "The task runs already, or has ended"),
))]
pub async fn cancel(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    headers: HeaderMap,
) -> Answer {
    let event = Cancel {
        key: key.clone(),
        if_match: api.if_match(&headers, &key).await?,
        withdrawn: None,
        by,
    };
    let written = api.write(Class::Cancel, event, &key).await?;
    api.answer(StatusCode::OK, &written)
}

/// Changes a task that has not begun, by a merge patch.
#[utoipa::path(patch, path = "/v1/tasks/{app}/{id}", operation_id = "change_task", tag = "tasks",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The task as it is now", body = TaskView),
    (status = 409, description = "The task runs already, or has ended"),
))]
pub async fn change(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    TaskKey(key): TaskKey,
    headers: HeaderMap,
    Json(patch): Json<Patch>,
) -> Answer {
    let given = api.if_match(&headers, &key).await?;
    for _ in 0..MERGES_MAX {
        let event = merge(&api, &key, patch.clone(), given, by.clone()).await?;
        match api.write(Class::Cancel, event, &key).await {
            Err(problem) if problem.kind == Kind::Changed && given.is_none() => {}
            other => return api.answer(StatusCode::OK, &other?),
        }
    }
    let problem = Problem::new(
        Kind::Contended,
        "others keep changing this task; try again later",
    );
    Err(Problem {
        retry_after: Some(1),
        ..problem.about(&key)
    })
}

/// The event that a patch comes to, seen from the task as it is now.
async fn merge(
    api: &Api,
    key: &Key,
    patch: Patch,
    given: IfMatch,
    by: By,
) -> Result<ChangeTask, Problem> {
    let mut event = ChangeTask {
        key: key.clone(),
        if_match: given,
        withdrawn: None,
        when: patch.when()?,
        spec: None,
        by,
    };
    if patch.touches_spec() {
        let task = api.task(key, false).await?;
        event.spec = Some(api.patched(&task, patch)?);
        event.if_match = given.or(Some((task.seq, task.version)));
    } else if let Some(when) = event.when {
        // What this node knows comes at once, and is nearly always enough.
        for local in [true, false] {
            let Ok(task) = api.task(key, local).await else {
                break;
            };
            match outlives(spec(&task)?.expires_at, when) {
                Err(contradiction) if !local => return Err(contradiction.into()),
                Err(_) => {}
                Ok(()) => break,
            }
        }
    }
    Ok(event)
}

impl Api {
    /// The task's spec with a patch applied, checked and encoded.
    pub(super) fn patched(&self, task: &Task, patch: Patch) -> Result<Arc<[u8]>, Problem> {
        let mut spec = spec(task)?;
        let tries = |spec: &Spec| spec.retry.as_ref().and_then(|retry| retry.attempts);
        let (when, before, said) = (patch.when()?, spec.expires_at, tries(&spec).is_some());
        patch.apply(&mut spec)?;
        if said && tries(&spec).is_none() {
            // Back to the default, which is not what a stored task means that never said any.
            let default = match self.is_at(Level::DEFAULTS) {
                true => ATTEMPTS_NEW,
                false => ATTEMPTS_DEFAULT,
            };
            spec.retry.get_or_insert_default().attempts = Some(default);
        }
        if when.is_some() || spec.expires_at != before {
            outlives(spec.expires_at, when.unwrap_or(When::At(task.due)))?;
        }
        self.check(&spec)?;
        Ok(spec.encode())
    }
}

#[cfg(test)]
mod tests {
    use super::submit;
    use crate::api::queues::fetch::fetch;

    fn held<A, B, C, F: Future>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    /// It is copied when the request begins, as large as it may ever get, and hundreds wait at once.
    #[test]
    fn a_waiting_request_holds_little() {
        for held in [
            held(submit),
            held(|api, by, body| fetch(api, by, None, body)),
        ] {
            assert!(held <= 2_048, "{held} bytes; box what is rare");
        }
    }
}
