//! `POST /v1/tasks/bulk`: applies one action to every task that matches a filter.
//!
//! Each request scans a bounded number of tasks. To continue, resend the body with the response's
//! `next` as `cursor`. Each task gets its own event, conditional on the version that matched; a
//! task that has changed in the meantime is read again. With `as_of`, the request is limited to the
//! tasks that a dry run has counted.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

use super::list::{TaskFilterDto, select_endpoint};
use super::pagination::{ListCursor, ListOrder, list_page};
use super::patch::TaskPatch;
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::propose_events::{json, with_index_header};
use crate::api::wire_format::bounded_body_reader::{self, Json};
use crate::api::wire_format::bulk_bound::{ActionSchema, BulkBound, RequestDigest, SKIPPED_NEWER};
use crate::api::wire_format::error_response::{ApiResult, Kind, Problem};
use crate::api::wire_format::task_request::check_expiry;
use crate::api::wire_format::task_response::decode_spec;
use crate::bugs::{self, Bug};
use crate::model::limits::{PAGE_EXAMINED_MAX, PAGE_MAX};
use crate::model::{By, Cancel, ChangeTask, Complete, IfMatch, Key, LogEvent, Outcome};
use crate::model::{
    Level, NOTIFICATION_LABEL, PurgeTask, Refusal, Run, Span, Stage, Task, When, is_notification,
};
use crate::raft::{Busy, Cluster, CommittedEvent, ProposalClass};
use crate::state::TaskFilter;

/// Number of tasks whose events are proposed together.
const BATCH_SIZE: usize = 100;
/// After this long, a request stops at the end of its current batch.
const TIME_BUDGET: Duration = Duration::from_secs(5);
/// Maximum number of times a concurrently modified task is examined.
const MAX_READS_PER_TASK: usize = 4;
const SPREAD_NEEDS_TIME: &str = "`spread` requires `due_at` or `delay` in `change`";

/// An action and the tasks to apply it to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BulkRequest {
    /// Selects the tasks; `{}` matches all of them.
    filter: TaskFilterDto,
    #[schema(value_type = ActionSchema)]
    action: TaskAction,
    /// If the action is `change` or `retry`: the JSON Merge Patch to apply to each task.
    #[schema(value_type = Option<TaskPatch>)]
    change: Option<Box<RawValue>>,
    /// If `change` sets a due time, each task becomes due this much later than the previous one,
    /// such as `10ms`.
    #[serde(default)]
    spread: Span,
    /// Report what would happen, based on the tasks' stages, without changing anything.
    #[serde(default)]
    dry_run: bool,
    /// The `next` value of the previous response.
    cursor: Option<String>,
    /// The `as_of` value of the dry run's latest response. Tasks that it did not count are skipped.
    /// The filter, action, change and token must be those of the dry run.
    #[schema(value_type = Option<String>)]
    as_of: Option<BulkBound>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TaskAction {
    Cancel,
    Run,
    Change,
    Done,
    Retry,
    Purge,
}

/// The progress made by one bulk request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BulkProgress {
    /// The number of tasks scanned.
    pub examined: usize,
    /// The number of tasks that matched the filter.
    pub matched: usize,
    /// The number of tasks changed, or that a dry run would change.
    pub changed: usize,
    /// The number of matching tasks that were left unchanged, by reason: the task stage that
    /// prevents the action, `newer` (not counted by the dry run), `changed` (modified concurrently),
    /// `unknown`, `invalid` or `forbidden`.
    pub skipped: BTreeMap<Cow<'static, str>, usize>,
    /// Resend the request with this as `cursor` to continue; null when finished.
    pub next: Option<String>,
    pub dry_run: bool,
    /// After a dry run: send this with its next page, and the last one with the real request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
}

/// Applies one action to every task that matches a filter.
#[utoipa::path(post, path = "/v1/tasks/bulk", operation_id = "bulk_tasks", tag = "tasks", responses(
    (status = 200, description = "The progress made by this request", body = BulkProgress),
    (status = 504, description = "The outcome is unknown; resend the same request"),
))]
pub async fn bulk(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Json(request): Json<BulkRequest>,
) -> ApiResult {
    let mut scan = BulkScan::new(&api, request, by)?;
    scan.run().await?;
    Ok(with_index_header(scan.index, json(&scan.progress)))
}

impl TaskAction {
    fn class(self) -> ProposalClass {
        match self {
            TaskAction::Cancel | TaskAction::Change | TaskAction::Purge => ProposalClass::Cancel,
            TaskAction::Run | TaskAction::Retry => ProposalClass::Submit,
            TaskAction::Done => ProposalClass::Outcome,
        }
    }

    /// Returns the stage's name if the action is not allowed, or has no effect, in that stage.
    fn blocking_stage(self, stage: Stage) -> Option<&'static str> {
        use Stage::{Accepted, Cancelled, Dead, Done, Running};
        let is_blocked = match self {
            TaskAction::Cancel | TaskAction::Change => {
                matches!(stage, Running | Accepted | Done | Dead | Cancelled)
            }
            TaskAction::Run => matches!(stage, Running | Accepted | Done),
            TaskAction::Done => stage.is_final(),
            TaskAction::Retry => stage != Dead,
            TaskAction::Purge => !stage.is_final(),
        };
        is_blocked.then(|| stage.name())
    }
}

/// The result of applying the action to one task.
enum ActionOutcome {
    Changed(u64),
    Skipped(&'static str),
    /// The task changed after it was read, and must be read again.
    Stale,
}

/// The state of one bulk request.
struct BulkScan<'a> {
    api: &'a Api,
    filter: TaskFilter,
    action: TaskAction,
    patch: Option<Box<RawValue>>,
    spread: Span,
    by: By,
    endpoint: Option<String>,
    /// The order in which tasks are scanned. Finished tasks are run again in the order in which they
    /// finished, because the first of an ordered key starts before the last is reached.
    order: ListOrder,
    after: Option<ListCursor>,
    bound: Option<BulkBound>,
    digest: RequestDigest,
    progress: BulkProgress,
    /// The highest Raft log index that this request has written so far.
    index: u64,
}

impl BulkScan<'_> {
    fn new(api: &Api, request: BulkRequest, by: By) -> Result<BulkScan<'_>, Problem> {
        match (&request.change, request.action) {
            (Some(raw), TaskAction::Change | TaskAction::Retry) => {
                let when = parse_patch(raw)?.when()?;
                if when.is_none() && request.spread > Span::ZERO {
                    return Err(Problem::invalid(SPREAD_NEEDS_TIME));
                }
            }
            (None, TaskAction::Change) => {
                return Err(Problem::invalid("`change` is required"));
            }
            (Some(_), _) => {
                return Err(Problem::invalid(
                    "`change` is only allowed with the actions \"change\" and \"retry\"",
                ));
            }
            (None, TaskAction::Retry | TaskAction::Purge) if request.spread > Span::ZERO => {
                return Err(Problem::invalid(SPREAD_NEEDS_TIME));
            }
            (None, _) => {}
        }
        if matches!(request.action, TaskAction::Retry | TaskAction::Purge) {
            api.require_level(Level::OPERATIONS)?;
        }
        let selection =
            serde_json::json!(["tasks", request.filter, request.action, request.spread]);
        let digest = RequestDigest::new(&selection, request.change.as_deref(), &by);
        let endpoint = request.filter.endpoint.clone();
        let mut filter = api.scope(&by)?.narrow(request.filter.validate()?)?;
        if request.action == TaskAction::Retry {
            filter.stage.get_or_insert(Stage::Dead);
        }
        let ended = filter.stage.is_some_and(Stage::is_final);
        let order = match request.action {
            TaskAction::Retry | TaskAction::Run if ended => ListOrder::Replay { as_of: 0 },
            _ if ended && filter.labels.is_empty() => ListOrder::Time,
            _ => ListOrder::Name,
        };
        let after = request.cursor.as_deref();
        Ok(BulkScan {
            api,
            filter,
            endpoint,
            order,
            action: request.action,
            patch: request.change,
            spread: request.spread,
            by,
            after: after
                .map(|text| ListCursor::decode(order, text))
                .transpose()?,
            bound: request.as_of,
            digest,
            progress: BulkProgress {
                dry_run: request.dry_run,
                ..BulkProgress::default()
            },
            index: 0,
        })
    }

    async fn run(&mut self) -> Result<(), Problem> {
        let cluster = self.api.read_barrier(false).await?;
        let bound = self.api.bulk_bound(self.bound, self.digest)?;
        select_endpoint(cluster, &mut self.filter, self.endpoint.as_deref())?;
        if let ListOrder::Replay { as_of } = &mut self.order {
            *as_of = match self.after {
                Some(ListCursor::Replay(_, as_of)) => as_of,
                _ => cluster.state().read(|state| state.applied()),
            };
        }
        self.scan(cluster).await?;
        if self.progress.dry_run {
            self.progress.as_of = Some(cluster.state().read(|state| bound.extended(state)).into());
        }
        Ok(())
    }

    /// Processes tasks until the list ends, the request's budget is used up, or an error occurs.
    async fn scan(&mut self, cluster: &Cluster) -> Result<(), Problem> {
        let started = self.api.clock.steady();
        loop {
            let (filter, after) = (&self.filter, self.after.as_ref());
            let mut page = list_page(cluster, filter, self.order, after, BATCH_SIZE)?;
            let next = page.next;
            // An action on an application's tasks must not cancel or redirect the alert about them.
            if filter
                .labels
                .iter()
                .all(|(name, _)| name != NOTIFICATION_LABEL)
            {
                page.tasks.retain(|task| !is_notification(&task.spec));
            }
            if bugs::on(Bug::BulkOneTooMany) && !page.tasks.is_empty() {
                let waiting = TaskFilter {
                    stage: Some(Stage::Scheduled),
                    ..TaskFilter::default()
                };
                let more = cluster.list(&waiting, None, 1)?;
                page.tasks.extend(more.tasks);
            }
            if let Err(problem) = self.process_batch(page.tasks).await {
                // The batch failed. If earlier batches made progress, return that progress with a
                // cursor at the first unprocessed task; otherwise return the error.
                if self.progress.matched == 0 && self.progress.examined == 0 {
                    return Err(problem);
                }
                self.progress.next = self.after.as_ref().map(ListCursor::encode);
                return Ok(());
            }
            self.progress.examined += page.examined;
            self.progress.next = next.as_ref().map(ListCursor::encode);
            let is_budget_used = self.progress.examined >= PAGE_EXAMINED_MAX
                || self.progress.matched >= PAGE_MAX
                || self.api.clock.steady().saturating_sub(started) >= TIME_BUDGET;
            if next.is_none() || is_budget_used {
                return Ok(());
            }
            self.after = next;
        }
    }

    /// Applies the action to a batch of tasks. If it fails partway, the scan cursor (`self.after`)
    /// is left at the last task that was processed.
    async fn process_batch(&mut self, tasks: Vec<Task>) -> Result<(), Problem> {
        let mut results = self.apply(&tasks, self.progress.matched).await.into_iter();
        for task in tasks {
            let Some(mut result) = results.next() else {
                break;
            };
            let mut reads = 1;
            while matches!(result, Ok(ActionOutcome::Stale)) {
                reads += 1;
                result = self.retry_task(&task.key, reads).await;
            }
            match result.map_err(|problem| error_for_batch(problem, results.as_slice()))? {
                ActionOutcome::Changed(index) => {
                    self.progress.changed += 1;
                    self.index = self.index.max(index);
                }
                ActionOutcome::Skipped(reason) => {
                    *self.progress.skipped.entry(reason.into()).or_default() += 1;
                }
                ActionOutcome::Stale => {}
            }
            self.progress.matched += 1;
            self.after = Some(ListCursor::after_task(self.order, &task));
        }
        Ok(())
    }

    /// Reads a concurrently modified task again and retries the action.
    async fn retry_task(&self, key: &Key, reads: usize) -> Result<ActionOutcome, Problem> {
        let cluster = self.api.read_barrier(false).await?;
        let Some(task) = cluster.read(|state| state.task(key))? else {
            return Ok(ActionOutcome::Skipped("unknown"));
        };
        if reads > MAX_READS_PER_TASK || !self.filter.matches(&task) {
            return Ok(ActionOutcome::Skipped("changed"));
        }
        let position = self.progress.matched;
        let result = self
            .apply(std::slice::from_ref(&task), position)
            .await
            .pop();
        result.unwrap_or(Err(Busy::Unknown.into()))
    }

    /// Applies the action and returns one result per task, in order. `position` is the first task's
    /// index among all matches.
    async fn apply(&self, tasks: &[Task], position: usize) -> Vec<Result<ActionOutcome, Problem>> {
        let mut results = Vec::with_capacity(tasks.len());
        let mut events = Vec::new();
        let mut proposed = Vec::new();
        for (n, task) in tasks.iter().enumerate() {
            match self.was_counted(task) {
                Ok(true) => {}
                other => {
                    results.push(other.map(|_| ActionOutcome::Skipped(SKIPPED_NEWER)));
                    continue;
                }
            }
            let reason = match (
                self.action.blocking_stage(task.stage),
                self.event(task, position + n),
            ) {
                (Some(stage), _) => Some(stage),
                (None, Err(_)) => Some("invalid"),
                (None, Ok(event)) if self.api.authorize(&event).is_err() => Some("forbidden"),
                (None, Ok(event)) => {
                    if !self.progress.dry_run {
                        events.push(event);
                        proposed.push(n);
                    }
                    None
                }
            };
            // Use 0 as a placeholder for the Raft log index, because nothing has been written for
            // this task. In a dry run it stays 0.
            results.push(Ok(
                reason.map_or(ActionOutcome::Changed(0), ActionOutcome::Skipped)
            ));
        }
        if events.is_empty() {
            return results;
        }
        let decisions = match self.api.cluster() {
            Ok(cluster) => cluster.propose(self.action.class(), events).await,
            Err(problem) => return tasks.iter().map(|_| Err(problem.clone())).collect(),
        };
        let mut decisions = decisions.into_iter();
        for n in proposed {
            results[n] = to_action_outcome(decisions.next().unwrap_or(Err(Busy::Unknown)));
        }
        results
    }

    /// Returns false if the action would apply to `task`, but the dry run may not have counted it.
    fn was_counted(&self, task: &Task) -> Result<bool, Problem> {
        let is_eligible = |stage| self.action.blocking_stage(stage).is_none();
        let Some(BulkBound { span, .. }) = self.bound.filter(|_| is_eligible(task.stage)) else {
            return Ok(true);
        };
        // Every attempt moves the time of the next one. The other criteria change only by an edit.
        if self.filter.next_attempt_to.is_some() && task.index > span.first {
            return Ok(false);
        }
        let stage = self
            .api
            .cluster()?
            .read(|state| state.stage_during(task, span))?;
        let matched = |stage| self.filter.stage.is_none_or(|wanted| wanted == stage);
        Ok(stage.is_some_and(|stage| matched(stage) && is_eligible(stage)))
    }

    /// Returns the request's patch, and its due time for the match at `position`.
    fn patch_at(&self, position: usize) -> Result<(TaskPatch, Option<When>), Problem> {
        let patch = match &self.patch {
            Some(raw) => parse_patch(raw)?,
            None => TaskPatch::default(),
        };
        let later = Span(self.spread.0.saturating_mul(position as u64));
        let when = patch.when()?.map(|when| match when {
            When::At(at) => When::At(at.plus(later)),
            When::After(delay) => When::After(Span(delay.0.saturating_add(later.0))),
            When::Now => When::After(later),
        });
        Ok((patch, when))
    }

    /// Builds the event that applies the action to this version of the task.
    fn event(&self, task: &Task, position: usize) -> Result<LogEvent, Problem> {
        let (key, by) = (task.key.clone(), self.by.clone());
        let if_match: IfMatch = Some((task.seq, task.version));
        Ok(match self.action {
            TaskAction::Cancel => LogEvent::from(Cancel {
                key,
                if_match,
                withdrawn: None,
                by,
            }),
            TaskAction::Run => LogEvent::from(Run {
                key,
                if_match,
                again: false,
                by,
            }),
            TaskAction::Change => {
                let (patch, when) = self.patch_at(position)?;
                if let Some(when) = when.filter(|_| !patch.touches_spec()) {
                    check_expiry(decode_spec(task)?.expires_at, when)?;
                }
                LogEvent::from(ChangeTask {
                    key,
                    if_match,
                    withdrawn: None,
                    when,
                    spec: match patch.touches_spec() {
                        true => Some(self.api.patched_spec(task, patch)?),
                        false => None,
                    },
                    by,
                })
            }
            TaskAction::Retry => {
                let (patch, when) = self.patch_at(position)?;
                self.api.retry_event(task, patch, when, by)?.into()
            }
            TaskAction::Purge => PurgeTask { key, if_match, by }.into(),
            TaskAction::Done => LogEvent::from(Complete {
                key,
                fence: None,
                asked: None,
                ok: true,
                error: None,
                result: None,
                mark: false,
                by,
            }),
        })
    }
}

fn parse_patch(raw: &RawValue) -> Result<TaskPatch, Problem> {
    bounded_body_reader::parse(raw.get().as_bytes())
}

/// Returns the error to report for a failed task. A 429 or 503 promises that nothing happened, so
/// it becomes a 504 if a later task in the same batch may have changed.
fn error_for_batch(problem: Problem, later_results: &[Result<ActionOutcome, Problem>]) -> Problem {
    let may_have_changed = |result: &Result<ActionOutcome, Problem>| match result {
        // Log index 0 marks a dry run, in which the task did not really change.
        Ok(ActionOutcome::Changed(index)) => *index > 0,
        Ok(_) => false,
        Err(problem) => problem.kind == Kind::Outcome,
    };
    match later_results.iter().any(may_have_changed) {
        true => Busy::Unknown.into(),
        false => problem,
    }
}

fn to_action_outcome(decision: Result<CommittedEvent, Busy>) -> Result<ActionOutcome, Problem> {
    let CommittedEvent { index, outcome } = decision?;
    Ok(match outcome {
        Outcome::Refused(Refusal::Changed) => ActionOutcome::Stale,
        Outcome::Refused(refusal) => ActionOutcome::Skipped(match refusal {
            Refusal::Stage { stage } => stage.name(),
            Refusal::AlreadyDone => Stage::Done.name(),
            Refusal::Unknown => "unknown",
            _ => "changed",
        }),
        _ => ActionOutcome::Changed(index),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(text: &str) -> Result<BulkRequest, Problem> {
        bounded_body_reader::parse(text.as_bytes())
    }

    #[test]
    fn rejects_invalid_requests() {
        let text = r#"{"filter":{"stage":"asleep"},"action":"run"}"#;
        let problem = request(text).unwrap().filter.validate().unwrap_err();
        assert_eq!(problem.status().as_u16(), 422);
        for bad in [
            r#"{"action":"run"}"#,
            r#"{"filter":{}}"#,
            r#"{"filter":{},"action":"delete"}"#,
            r#"{"filter":{"ap":"x"},"action":"run"}"#,
            r#"{"filter":{"due_from":1893456000},"action":"cancel"}"#,
        ] {
            assert!(request(bad).is_err(), "{bad}");
        }
    }

    /// A bulk action changes some tasks, then loses the leader while retrying the first one. The
    /// response must be "outcome unknown" and not a 503, which would promise that nothing changed.
    #[test]
    fn reports_unknown_outcome_after_partial_effect() {
        let no_leader = || Problem::from(Busy::NoLeader);
        let after = |later_results: Vec<Result<ActionOutcome, Problem>>| {
            error_for_batch(no_leader(), &later_results)
                .status()
                .as_u16()
        };
        assert_eq!(after(vec![]), 503);
        let untouched = [
            Ok(ActionOutcome::Skipped("done")),
            Ok(ActionOutcome::Stale),
            Err(no_leader()),
        ];
        assert_eq!(after(untouched.into()), 503);
        assert_eq!(after(vec![Ok(ActionOutcome::Changed(0))]), 503, "a dry run");
        assert_eq!(
            after(vec![
                Ok(ActionOutcome::Stale),
                Ok(ActionOutcome::Changed(9))
            ]),
            504
        );
        assert_eq!(after(vec![Err(Busy::Unknown.into())]), 504);
    }

    #[test]
    fn lists_blocking_stages_per_action() {
        use TaskAction::{Cancel, Done, Run};
        let names = |action: TaskAction| {
            let blocked = Stage::ALL
                .iter()
                .filter_map(|stage| action.blocking_stage(*stage));
            blocked.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(Cancel), "running accepted done dead cancelled");
        assert_eq!(names(Run), "running accepted done");
        assert_eq!(names(Done), "done dead cancelled");
    }
}
