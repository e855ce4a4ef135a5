//! Builds and proposes events for handlers, and converts their outcomes into responses.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use std::sync::Arc;

use super::ApiState;
use super::outcome::into_outcome;
use super::replace_options::{IdempotencyKey, ReplaceOptions};
use super::submitter::Submitter;
use crate::api::types::problem::{ApiResult, INDEX_HEADER, Kind, Problem};
use crate::api::types::submission::{ReplacePolicy, Submission};
use crate::api::types::task_view::{SuccessorView, TaskView};
use crate::model::limits::ATTEMPTS_NEW;
use crate::model::{Definition, Http, Spec, Target, check_url};
use crate::model::{Key, Level, LogEvent, Outcome, Submit, Task, Version, When};
use crate::raft::{Busy, ProposalClass};
use crate::state::Successor;

/// A validated submit event that is ready to be proposed.
#[derive(Clone)]
pub struct PreparedSubmit {
    pub key: Key,
    pub event: LogEvent,
    pub replace: Option<ReplacePolicy>,
}

/// The outcome of a committed task event.
pub struct TaskWrite {
    pub index: u64,
    /// The task after the event was applied. `None` if the event marked a task ID as done before
    /// any task with that ID was submitted.
    pub task: Option<Box<Task>>,
    /// Whether this event created the task.
    pub new: bool,
}

impl ApiState {
    /// Authorises and proposes one event, and waits until it is applied. Returns its log index and
    /// outcome.
    pub(crate) fn propose(
        &self,
        class: ProposalClass,
        event: impl Into<LogEvent>,
    ) -> impl Future<Output = Result<(u64, Outcome), Problem>> {
        self.propose_one(class, vec![event.into()])
    }

    async fn propose_one(
        &self,
        class: ProposalClass,
        events: Vec<LogEvent>,
    ) -> Result<(u64, Outcome), Problem> {
        events.iter().try_for_each(|event| self.authorize(event))?;
        let cluster = self.cluster()?;
        let mut results = cluster.propose(class, events).await;
        into_outcome(results.pop().unwrap_or(Err(Busy::Unknown)))
    }

    /// Proposes an event for the task identified by `key`, and returns the resulting task. Any
    /// error includes the task's application and ID.
    pub(crate) fn propose_for_task(
        &self,
        class: ProposalClass,
        event: impl Into<LogEvent>,
        key: &Key,
    ) -> impl Future<Output = Result<TaskWrite, Problem>> {
        let event = vec![event.into()];
        async move {
            let result = self
                .propose_one(class, event)
                .await
                .and_then(into_task_write);
            result.map_err(|problem| problem.with_task(key))
        }
    }

    /// Validates a submission and builds its submit or replace event.
    pub(crate) fn prepare_submit(
        &self,
        mut submission: Submission,
        submitter: &Submitter,
        idempotency_key: IdempotencyKey,
    ) -> Result<PreparedSubmit, Problem> {
        let options =
            ReplaceOptions::new(&submission, idempotency_key, submitter.if_match.as_deref());
        let app = std::mem::take(&mut submission.app);
        let id = submission.id.take();
        let replace = submission.replace;
        let prepared = options.and_then(|options| {
            options
                .level()
                .map_or(Ok(()), |level| self.require_level(level))?;
            let (when, spec) = submission.split()?;
            let submit = self.submit_event(&app, id.as_deref(), when, spec, submitter)?;
            Ok(PreparedSubmit {
                key: submit.key.clone(),
                event: options.event(submit, || self.is_at(Level::FLOWS)),
                replace,
            })
        });
        prepared.map_err(|problem| match id.map(|id| Key::new(&app, &id)) {
            Some(Ok(key)) => problem.with_task(&key),
            _ => problem,
        })
    }

    /// Validates a task's definition (`spec`) and builds the event that submits the task.
    ///
    /// The event holds a digest of the task, which is used to recognise a repeated submit.
    ///
    /// From feature level `Level::DEFAULTS` on, the server adds two things to `spec`:
    /// * the API's default attempt limit, which differs from the state machine's;
    /// * the request's trace context, if it has one.
    ///
    /// The digest depends only on what the client sent.
    pub(crate) fn submit_event(
        &self,
        app: &str,
        id: Option<&str>,
        when: When,
        spec: Spec,
        submitter: &Submitter,
    ) -> Result<Submit, Problem> {
        let key = match id {
            Some(id) => Key::new(app, id)?,
            None => Key::new(app, &(self.new_id)())?,
        };
        self.validate_spec(&spec)?;
        if let Target::Http(http) = &spec.target {
            // The error names an endpoint, which another application's caller must not see.
            self.check_credentials_path(app, http).or_else(|problem| {
                self.scope(&submitter.by)?.check_app(app)?;
                Err(problem)
            })?;
        }
        let (spec, digest) = if self.is_at(Level::DEFAULTS) {
            let trace = submitter.trace.as_ref();
            let may_defer = self.is_at(Level::SCALE);
            spec.into_stored(when, ATTEMPTS_NEW, trace, may_defer)
        } else {
            let spec = spec.encode();
            let digest = Spec::digest(&spec, when);
            (spec, digest)
        };
        let by = submitter.by.clone();
        Ok(Submit {
            key,
            when,
            spec,
            digest,
            by,
        })
    }

    /// Stores `spec`, the template for the schedule's tasks, in `definition`, with default values
    /// filled in as for a submitted task.
    ///
    /// If the definition is equivalent to the schedule's current one, the current template is
    /// reused unchanged, so that sending the same schedule again is idempotent.
    pub(crate) fn set_definition_task(
        &self,
        current: Option<&Version>,
        definition: &mut Definition,
        spec: Spec,
    ) {
        if !self.is_at(Level::DEFAULTS) {
            return;
        }
        let same = current
            .map(|version| &version.definition)
            .filter(|current| {
                let stored = Spec::decode(&current.task);
                let task = definition.task.clone();
                stored.is_ok_and(|stored| spec.says_the_same(&stored))
                    && Definition {
                        task,
                        ..(*current).clone()
                    } == *definition
            });
        if let Some(same) = same {
            definition.task = same.task.clone();
            return;
        }
        // If the `on_success` and `on_failure` tasks are the same as in the schedule's current
        // version, reuse their stored form, so that newer defaults are not filled into them.
        let stored = current.and_then(|version| Spec::decode(&version.definition.task).ok());
        let has_same_follow_ups = |stored: &Spec| {
            let next = spec.next.clone();
            Spec {
                next,
                ..stored.clone()
            }
            .says_the_same(stored)
        };
        let next = stored.filter(has_same_follow_ups).map(|stored| stored.next);
        let with_defaults = spec.with_attempts(ATTEMPTS_NEW);
        let next = next.unwrap_or_else(|| with_defaults.next.clone());
        definition.task = Spec {
            next,
            ..with_defaults
        }
        .encode();
    }

    /// Fails unless every node supports the feature level (cluster protocol version) `needs`.
    pub(crate) fn require_level(&self, needs: Level) -> Result<(), Problem> {
        if self.is_at(needs) {
            return Ok(());
        }
        let reached = self.cluster()?.state().read(|state| state.level());
        if reached >= needs {
            Ok(())
        } else {
            Err(Busy::Level { needs, reached }.into())
        }
    }

    /// Returns whether the cluster has reached the feature level.
    pub(crate) fn is_at(&self, level: Level) -> bool {
        self.cluster().is_ok_and(|cluster| cluster.is_at(level))
    }

    /// Checks that a task definition is within the limits, and that every target it would call is
    /// allowed.
    pub(crate) fn validate_spec(&self, spec: &Spec) -> Result<(), Problem> {
        // Checking the task's own URL has parsed it already. It is the first target.
        let mut parsed = spec.check_and_parse_url()?;
        let mut check = |target: &Target| match target {
            Target::Http(http) => self.check_http(http, parsed.take()),
            Target::Handler(_) => Ok(()),
            Target::Queue(_) => self.require_queue_support(),
        };
        spec.each_target(&mut check)
    }

    /// Applies the same address checks as to a task's URL.
    pub(crate) fn check_target_url(&self, field: &str, url: &str) -> Result<(), Problem> {
        let checked = check_url(url).map_err(|error| error.to_string());
        let checked = checked.and_then(|uri| (self.check_target)(&uri));
        checked.map_err(|reason| Problem::invalid(format!("`{field}`: {reason}")))
    }

    fn check_http(&self, http: &Http, parsed: Option<Uri>) -> Result<(), Problem> {
        let checked = match parsed.map_or_else(|| http.url.parse(), Ok) {
            Ok(url) => (self.check_target)(&url),
            Err(_) => Err(format!("{:?} is not a URL", http.url)),
        };
        checked.map_err(|reason| Problem::invalid(format!("`target.http.url`: {reason}")))
    }

    /// Builds the response to a task write: the task, its ETag and the log index.
    pub(crate) fn write_response(&self, status: StatusCode, written: &TaskWrite) -> ApiResult {
        let mut response = match &written.task {
            Some(task) => self.task_response(task, None, None)?,
            None => json(&serde_json::json!({})),
        };
        *response.status_mut() = status;
        Ok(with_index_header(written.index, response))
    }

    /// Builds a response with the task as JSON and its ETag.
    pub(crate) fn task_response(
        &self,
        task: &Task,
        successor: Option<&Successor>,
        result: Option<Arc<str>>,
    ) -> ApiResult {
        let mut view = TaskView::new(task, self.cluster()?.shard_total())?;
        view.result = result;
        view.successor = successor.map(SuccessorView::new).transpose()?.map(Box::new);
        Ok(([(header::ETAG, task.etag())], json(&view)).into_response())
    }
}

/// Converts the outcome of a task event into a `TaskWrite`.
pub fn into_task_write((index, outcome): (u64, Outcome)) -> Result<TaskWrite, Problem> {
    let (task, new) = match outcome {
        Outcome::Task { new, task } => (Some(task), new),
        Outcome::Marked => (None, true),
        _ => return Err(unexpected_outcome()),
    };
    Ok(TaskWrite { index, task, new })
}

/// Builds the error for an outcome that does not match the proposed event, which is a bug.
pub fn unexpected_outcome() -> Problem {
    Problem::new(
        Kind::Fault,
        "unexpected outcome for this request; this is a bug in horolog",
    )
}

/// Sets the `Horolog-Index` header to the Raft log index of the request's write. If `index` is 0,
/// the request wrote nothing and the header is omitted.
pub fn with_index_header(index: u64, mut response: Response) -> Response {
    if index > 0 {
        response.headers_mut().insert(INDEX_HEADER, index.into());
    }
    response
}

/// Builds a JSON response.
pub fn json(value: &impl Serialize) -> Response {
    /// Large enough for most single-task responses.
    const INITIAL_CAPACITY: usize = 1_024;
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    if serde_json::to_writer(&mut bytes, value).is_err() {
        bytes.clear();
    }
    let mut response = Response::new(Body::from(bytes));
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    response
}
