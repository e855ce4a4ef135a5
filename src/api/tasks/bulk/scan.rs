//! Walks through the tasks that match a bulk request, and proposes their events in batches.

use std::time::Duration;

use super::edit::{BulkEdit, Skip, TaskAction};
use super::{BulkExample, BulkProgress, BulkRequest};
use crate::api::request::ApiState;
use crate::api::tasks::filter::select_endpoint;
use crate::api::tasks::pagination::{ListCursor, ListOrder, list_page};
use crate::api::types::bulk_bound::{BulkBound, BulkDigest, SKIPPED_NEWER};
use crate::api::types::problem::{Kind, Problem};
use crate::bugs::{self, Bug};
use crate::model::limits::{PAGE_EXAMINED_MAX, PAGE_MAX};
use crate::model::{By, Key, NOTIFICATION_LABEL, Outcome, Refusal, Stage, Task, is_notification};
use crate::raft::{Busy, Cluster, CommittedEvent};
use crate::state::TaskFilter;

/// Number of tasks whose events are proposed together.
const BATCH_SIZE: usize = 100;
/// After this long, a request stops at the end of its current batch.
const TIME_BUDGET: Duration = Duration::from_secs(5);
/// Maximum number of times a concurrently modified task is examined.
const MAX_READS_PER_TASK: usize = 4;

/// The result of applying the action to one task.
enum ActionOutcome {
    Changed(u64),
    Skipped(&'static str),
    /// The task changed after it was read, and must be read again.
    Stale,
}

/// The state of one bulk request.
pub(super) struct BulkScan<'a> {
    api: &'a ApiState,
    filter: TaskFilter,
    edit: BulkEdit,
    endpoint: Option<String>,
    /// The order in which tasks are scanned. Finished tasks are run again in the order in which they
    /// finished, because the first of an ordered key starts before the last is reached.
    order: ListOrder,
    after: Option<ListCursor>,
    bound: Option<BulkBound>,
    digest: BulkDigest,
    pub progress: BulkProgress,
    /// The highest Raft log index that this request has written so far.
    pub index: u64,
}

impl BulkScan<'_> {
    pub(super) fn new(
        api: &ApiState,
        request: BulkRequest,
        by: By,
    ) -> Result<BulkScan<'_>, Problem> {
        let edit = BulkEdit {
            action: request.action,
            patch: request.change,
            rewrite_url: request.rewrite_url,
            current_definition: request.current_definition,
            spread: request.spread,
            by,
        };
        edit.validate(api)?;
        let mut selection =
            serde_json::json!(["tasks", request.filter, request.action, request.spread]);
        if edit.rewrite_url.is_some() || edit.current_definition {
            selection = serde_json::json!([selection, edit.rewrite_url]);
        }
        let digest = BulkDigest::new(&selection, edit.patch.as_deref(), &edit.by);
        let endpoint = request.filter.endpoint.clone();
        let mut filter = api.scope(&edit.by)?.narrow(request.filter.validate()?)?;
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
            edit,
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

    pub(super) async fn run(&mut self) -> Result<(), Problem> {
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
            let filter = &self.filter;
            let after = self.after.as_ref();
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
    async fn retry_task(&mut self, key: &Key, reads: usize) -> Result<ActionOutcome, Problem> {
        let cluster = self.api.read_barrier(false).await?;
        let Some(task) = cluster.read(|state| state.task(key))? else {
            return Ok(ActionOutcome::Skipped("unknown"));
        };
        if reads > MAX_READS_PER_TASK
            || !cluster.read(|state| state.matches(&self.filter, &task))?
        {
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
    async fn apply(
        &mut self,
        tasks: &[Task],
        position: usize,
    ) -> Vec<Result<ActionOutcome, Problem>> {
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
            if let Some(stage) = self.edit.action.blocking_stage(task.stage) {
                results.push(Ok(ActionOutcome::Skipped(stage)));
                continue;
            }
            let mut warnings = Vec::new();
            let reason = match self.edit.event(self.api, task, position + n, &mut warnings) {
                Err(Skip::Unmatched) => Some("unmatched"),
                Err(Skip::Secrets) => Some("secrets"),
                Err(Skip::Invalid(problem)) => {
                    let reason = || format!("{}: {}", task.key, problem.detail);
                    self.progress.invalid.get_or_insert_with(reason);
                    Some("invalid")
                }
                Ok(event) if self.api.authorize(&event).is_err() => Some("forbidden"),
                Ok(event) => {
                    if self.progress.dry_run {
                        (self.progress.example)
                            .get_or_insert_with(|| BulkExample::new(task, &event));
                    } else {
                        events.push(event);
                        proposed.push(n);
                    }
                    None
                }
            };
            self.progress.warnings.extend(warnings);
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
            Ok(cluster) => cluster.propose(self.edit.action.class(), events).await,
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
        let is_eligible = |stage| self.edit.action.blocking_stage(stage).is_none();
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
    if later_results.iter().any(may_have_changed) {
        Busy::Unknown.into()
    } else {
        problem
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
}
