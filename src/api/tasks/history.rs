//! Routes for a task's history: its events, its attempts, and a plain-language explanation.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use super::explain::{explain, sentences_per_row};
use crate::api::request::ApiState;
use crate::api::request::propose::json;
use crate::api::request::read::task_not_found;
use crate::api::types::params::{Params, TaskKey};
use crate::api::types::problem::{ApiResult, Problem};
use crate::model::{Key, NodeId, Row, RowKind, Time};
use crate::state::TaskHistory;

/// An event in a task's history.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = TaskEvent)]
pub struct TaskHistoryEvent {
    pub index: u64,
    pub at: Time,
    pub kind: Cow<'static, str>,
    pub attempt: u32,
    pub node: Option<NodeId>,
    pub fence: Option<u64>,
    /// The HTTP status, if the event ended an attempt.
    pub status: Option<u16>,
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
    /// The receiver's message with that error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The principal that requested the event.
    #[schema(value_type = Option<String>)]
    pub by: Option<Arc<str>>,
}

/// Additional information about a purged task. Empty if the task still exists.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Retirement)]
pub struct PurgeInfo {
    /// True if the finished task has been purged, so that only its history remains. Its ID can be
    /// reused, and may already belong to another task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retired: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<PurgedTaskView>,
}

/// The summary that is retained of a purged task.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = PastTask)]
pub struct PurgedTaskView {
    pub app: String,
    pub id: String,
    pub stage: Cow<'static, str>,
    pub due_at: Time,
    pub created_at: Time,
    pub finished_at: Option<Time>,
    #[schema(value_type = Option<String>)]
    pub outcome: Option<Arc<str>>,
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
}

impl PurgeInfo {
    fn from_history(history: &TaskHistory) -> PurgeInfo {
        let task = &history.task;
        PurgeInfo {
            retired: history.purged.then_some(true),
            task: history.purged.then(|| PurgedTaskView {
                app: task.key.app.to_string(),
                id: task.key.id.to_string(),
                stage: task.stage.name().into(),
                due_at: task.due,
                created_at: task.created,
                finished_at: task.finished,
                outcome: task.outcome.clone(),
                error: task.error.clone(),
            }),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Events)]
pub struct TaskEvents {
    pub events: Vec<TaskHistoryEvent>,
    #[serde(flatten)]
    pub retirement: PurgeInfo,
    /// Earlier tasks with the same ID, newest first. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(no_recursion)]
    pub past: Vec<TaskEvents>,
}

/// One attempt of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Attempt)]
pub struct AttemptView {
    pub attempt: u32,
    pub fence: u64,
    pub node: Option<NodeId>,
    pub started: Option<Time>,
    pub ended: Option<Time>,
    pub status: Option<u16>,
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
    /// The first KiB of the receiver's response.
    #[schema(value_type = Option<String>)]
    pub answer: Option<Arc<str>>,
    /// If the attempt failed: the message in that response, on one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Attempts)]
pub struct TaskAttempts {
    pub attempts: Vec<AttemptView>,
    #[serde(flatten)]
    pub retirement: PurgeInfo,
    /// Earlier tasks with the same ID, newest first. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(no_recursion)]
    pub past: Vec<TaskAttempts>,
}

/// A plain-language account of how a task reached its current stage.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    pub app: String,
    pub id: String,
    pub stage: Cow<'static, str>,
    /// The sentences in chronological order. The last one describes the current state.
    pub sentences: Vec<String>,
    /// The events that the first sentences describe. The remaining ones concern the present.
    #[serde(default)]
    pub steps: Vec<ExplanationStep>,
    #[serde(flatten)]
    pub retirement: PurgeInfo,
    /// Earlier tasks with the same ID, newest first. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(no_recursion)]
    pub past: Vec<Explanation>,
}

/// An event in an explanation.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ExplanationStep {
    pub at: Time,
    pub kind: Cow<'static, str>,
    /// The fencing token of the attempt, or 0 before the first one.
    pub fence: u64,
    /// How many of the explanation's sentences describe the event.
    pub sentences: usize,
}

/// Lists the events of a task, in log order.
#[utoipa::path(get, path = "/v1/tasks/{app}/{id}/events", tag = "history", params(("read" = Option<String>, Query)), responses(
    (status = 200, description = "The events of the task, or of the most recently purged task with this ID", body = TaskEvents)))]
pub async fn events(
    State(api): State<Arc<ApiState>>,
    TaskKey(key): TaskKey,
    params: Params,
) -> ApiResult {
    let (current, past) = api.histories(&key, &params).await?;
    let response = TaskEvents {
        past: past.iter().map(events_of).collect(),
        ..events_of(&current)
    };
    Ok(json(&response))
}

/// Lists the attempts of a task.
#[utoipa::path(get, path = "/v1/tasks/{app}/{id}/attempts", tag = "history", params(("read" = Option<String>, Query)), responses(
    (status = 200, description = "The attempts of the task, or of the most recently purged task with this ID", body = TaskAttempts)))]
pub async fn attempts(
    State(api): State<Arc<ApiState>>,
    TaskKey(key): TaskKey,
    params: Params,
) -> ApiResult {
    let (current, past) = api.histories(&key, &params).await?;
    let view = |history: &TaskHistory| TaskAttempts {
        attempts: attempts_of(&history.rows),
        retirement: PurgeInfo::from_history(history),
        past: Vec::new(),
    };
    let response = TaskAttempts {
        past: past.iter().map(view).collect(),
        ..view(&current)
    };
    Ok(json(&response))
}

/// Explains in plain language why a task was late, retried or redispatched, or has not run yet.
#[utoipa::path(get, path = "/v1/tasks/{app}/{id}/explain", tag = "history", params(("read" = Option<String>, Query)), responses(
    (status = 200, description = "The explanation of the task, or of the most recently purged task with this ID", body = Explanation)))]
pub async fn explanation(
    State(api): State<Arc<ApiState>>,
    TaskKey(key): TaskKey,
    params: Params,
) -> ApiResult {
    let (current, past) = api.histories(&key, &params).await?;
    let state = api.cluster()?.state();
    let is_paused =
        |history: &TaskHistory| state.read(|state| state.pause_of(&history.task).is_some());
    let view = |history: &TaskHistory| Explanation {
        app: key.app.to_string(),
        id: key.id.to_string(),
        stage: history.task.stage.name().into(),
        sentences: explain(
            &history.task,
            &history.rows,
            api.clock.wall(),
            is_paused(history),
        ),
        steps: (history.rows.iter())
            .zip(sentences_per_row(&history.task, &history.rows))
            .map(|(row, sentences)| ExplanationStep {
                at: row.at,
                kind: row.kind.name().into(),
                fence: row.fence.number(),
                sentences,
            })
            .collect(),
        retirement: PurgeInfo::from_history(history),
        past: Vec::new(),
    };
    let mut response = Explanation {
        past: past.iter().map(view).collect(),
        ..view(&current)
    };
    if !current.purged {
        (api.explain_wait(&current.task, &mut response.sentences)).await?;
    }
    Ok(json(&response))
}

impl ApiState {
    /// Returns the history of the latest task with this application and ID, and the histories of
    /// earlier tasks that used the same ID.
    async fn histories(
        &self,
        key: &Key,
        params: &Params,
    ) -> Result<(TaskHistory, Vec<TaskHistory>), Problem> {
        let cluster = self.read_barrier(params.local_read()?).await?;
        let mut found = cluster.read(|state| state.histories(key))?.into_iter();
        let current = found.next().ok_or_else(|| task_not_found(key))?;
        Ok((current, found.collect()))
    }
}

fn events_of(history: &TaskHistory) -> TaskEvents {
    TaskEvents {
        events: event_views(&history.rows).collect(),
        retirement: PurgeInfo::from_history(history),
        past: Vec::new(),
    }
}

/// Converts a task's history entries into API events. Omits results that arrived from an attempt
/// after a newer attempt had replaced it: they changed nothing, and appear only in the attempt list
/// and in `explain`.
pub fn event_views(rows: &[Row]) -> impl Iterator<Item = TaskHistoryEvent> {
    let rows = rows.iter().filter(|row| row.kind != RowKind::Stale);
    rows.map(event_view)
}

pub fn event_view(row: &Row) -> TaskHistoryEvent {
    let end = row.end.as_deref();
    TaskHistoryEvent {
        index: row.index,
        at: row.at,
        kind: row.kind.name().into(),
        attempt: row.fence.attempt,
        node: (row.node != 0).then_some(row.node),
        fence: (row.fence.attempt != 0).then(|| row.fence.number()),
        status: end.map(|end| end.status).filter(|status| *status != 0),
        error: row
            .error
            .clone()
            .or_else(|| end.and_then(|end| end.error.clone())),
        message: end.and_then(|end| end.message()),
        by: row.by.clone(),
    }
}

/// Reconstructs a task's attempts from its history entries, ordered by fencing token. Each entry
/// that dispatches the task begins a new attempt, and later entries fill in that attempt's outcome.
pub fn attempts_of(rows: &[Row]) -> Vec<AttemptView> {
    let mut attempts: Vec<AttemptView> = Vec::new();
    for row in rows.iter().filter(|row| row.fence.attempt != 0) {
        let fence = row.fence.number();
        let opens_attempt = matches!(
            row.kind,
            RowKind::Triggered | RowKind::Redispatched | RowKind::Run
        );
        let existing = attempts.iter().rposition(|attempt| attempt.fence == fence);
        if row.kind == RowKind::Redispatched {
            mark_superseded(attempts.last_mut(), row);
        }
        let position = match existing {
            Some(position) => position,
            None if opens_attempt || row.end.is_some() || row.kind == RowKind::Started => {
                attempts.push(AttemptView {
                    attempt: row.fence.attempt,
                    fence,
                    ..AttemptView::default()
                });
                attempts.len() - 1
            }
            None => continue,
        };
        update_attempt(&mut attempts[position], row);
    }
    attempts
}

fn update_attempt(attempt: &mut AttemptView, row: &Row) {
    if row.node != 0 {
        attempt.node = Some(row.node);
    }
    if row.kind == RowKind::Started {
        // Use the time of the `Started` history entry as an estimate; it is written slightly after
        // the real start. The exact time replaces it once the attempt has ended.
        attempt.started = Some(row.at);
    }
    if let Some(end) = row.end.as_deref() {
        attempt.started = (end.started.0 != 0).then_some(end.started);
        attempt.ended = Some(end.ended);
        attempt.status = (end.status != 0).then_some(end.status);
        attempt.error = end.error.clone();
        attempt.answer = end.answer.clone();
        attempt.message = end.message();
    } else if attempt.ended.is_none() && matches!(row.kind, RowKind::Retry | RowKind::Dead) {
        // The attempt was abandoned without reporting an outcome.
        attempt.ended = Some(row.at);
        attempt.error = row.error.clone();
    }
}

/// Marks an attempt as ended because the task was dispatched again before this attempt's outcome
/// was known.
fn mark_superseded(attempt: Option<&mut AttemptView>, row: &Row) {
    let Some(attempt) = attempt.filter(|attempt| attempt.ended.is_none()) else {
        return;
    };
    let cause = row.by.as_deref().unwrap_or("no cause given");
    attempt.ended = Some(row.at);
    attempt.error = Some(format!("its shard moved ({cause})").into());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AttemptEnd, Epoch, Fence, Span};

    fn row(index: u64, kind: RowKind, attempt: u32, end: Option<AttemptEnd>) -> Row {
        Row {
            index,
            at: Time(index),
            kind,
            fence: Fence {
                epoch: Epoch(1),
                attempt,
            },
            node: 2,
            until: Time(0),
            error: None,
            by: None,
            end: end.map(Box::new),
        }
    }

    #[test]
    fn reconstructs_attempts_from_rows() {
        let end = |status| {
            Some(AttemptEnd {
                started: Time(5),
                ended: Time(6),
                queued: Span(0),
                waited_for: Default::default(),
                status,
                error: None,
                answer: Some("hello".into()),
            })
        };
        let rows = [
            row(1, RowKind::Submitted, 0, None),
            row(2, RowKind::Triggered, 1, None),
            row(3, RowKind::Retry, 1, end(503)),
            row(4, RowKind::Triggered, 2, None),
            row(5, RowKind::Redispatched, 3, None),
        ];
        let attempts = attempts_of(&rows);
        let numbers: Vec<_> = attempts.iter().map(|a| (a.attempt, a.status)).collect();
        assert_eq!(numbers, [(1, Some(503)), (2, None), (3, None)]);
        assert_eq!(attempts[0].answer.as_deref(), Some("hello"));
        assert_eq!(
            attempts[1].error.as_deref(),
            Some("its shard moved (no cause given)")
        );
        assert!(attempts[2].ended.is_none());
    }

    #[test]
    fn event_has_documented_fields() {
        let json = serde_json::to_value(event_view(&row(1, RowKind::Submitted, 0, None))).unwrap();
        let fields: Vec<_> = json
            .as_object()
            .unwrap()
            .keys()
            .map(String::as_str)
            .collect();
        assert_eq!(
            fields,
            [
                "at", "attempt", "by", "error", "fence", "index", "kind", "node", "status"
            ]
        );
        assert!(json["fence"].is_null());
    }
}
