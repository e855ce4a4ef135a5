//! `POST /v1/leases/settle`: a worker reports the outcomes of its leased tasks.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use super::lease_id::{INVALID_LEASE, LeaseId, loss_reason, queue_of};
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::outcome::into_outcome;
use crate::api::request::propose::json;
use crate::api::tasks::actions::{json_to_text, truncate};
use crate::api::types::body::Json;
use crate::api::types::problem::{ApiResult, Problem};
use crate::api::types::schemas::AnyJson;
use crate::model::limits::{ANSWER_KEPT_BYTES, ERROR_BYTES_MAX, FETCH_MAX, PROGRESS_BYTES_MAX};
use crate::model::{
    AttemptEnd, Done, Failed, Level, LogEvent, Outcome, Progress, Snooze, Span, Stage, Task, Time,
    Verdict,
};
use crate::queue;
use crate::raft::{Busy, ProposalClass};

/// A worker's report of how a leased task ended. A report that sets only `lease` means that the
/// task succeeded.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Settlement {
    lease: String,
    /// Whether the attempt succeeded. Defaults to true unless `error` or `final` is set.
    ok: Option<bool>,
    /// The task's result. Only the first KiB is stored.
    #[schema(value_type = Option<AnyJson>)]
    result: Option<Box<RawValue>>,
    /// Why the attempt failed.
    error: Option<String>,
    /// The minimum delay before the next attempt.
    retry_after: Option<Span>,
    /// The failure is permanent; do not retry.
    #[serde(default, rename = "final")]
    last: bool,
    /// Release the lease: the task becomes available immediately, and the attempt does not count.
    #[serde(default)]
    release: bool,
    /// Run the task again after this delay; the attempt does not count. Can only be combined with
    /// `progress`, and needs feature level 12.
    snooze: Option<Span>,
    /// Progress to pass to the next attempt: any JSON up to 4 KiB.
    #[schema(value_type = Option<AnyJson>)]
    progress: Option<Box<RawValue>>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SettleRequest {
    leases: Vec<Settlement>,
}

/// The result of recording a worker's outcome for one lease.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Settled)]
pub struct SettleResult {
    pub lease: String,
    /// The task's new stage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stage: Option<Cow<'static, str>>,
    /// Set if the worker no longer held the lease, so that its report was ignored. Holds the
    /// reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<Cow<'static, str>>,
    /// Set if the worker's report for this lease was invalid and therefore ignored. Holds the
    /// reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AllSettled)]
pub struct SettleResponse {
    /// One result per lease, in request order.
    pub leases: Vec<SettleResult>,
}

/// Reports the outcomes of leased tasks.
#[utoipa::path(post, path = "/v1/leases/settle", operation_id = "settle_tasks", tag = "queues", responses(
    (status = 200, description = "One result per lease; a lost lease does not affect the others", body = SettleResponse)))]
pub async fn settle(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Json(request): Json<SettleRequest>,
) -> ApiResult {
    let apps = api.allowed_apps(&by)?;
    let leases = api.settle(request.leases, &apps).await?;
    Ok(json(&SettleResponse { leases }))
}

/// A worker's progress report exceeds the size limit.
#[derive(Debug, thiserror::Error)]
#[error("`progress` is {bytes} bytes long; the limit is {PROGRESS_BYTES_MAX}")]
pub struct ProgressTooLarge {
    bytes: usize,
}

/// Checks the size of a worker's progress report and returns it as text.
pub fn parse_progress(raw: Option<&RawValue>) -> Result<Option<Arc<str>>, ProgressTooLarge> {
    let text = raw.map(|raw| raw.get().trim());
    match text.map_or(0, str::len) {
        0..=PROGRESS_BYTES_MAX => Ok(text.map(Into::into)),
        bytes => Err(ProgressTooLarge { bytes }),
    }
}

/// Why one settlement of a request is rejected.
#[derive(Debug, thiserror::Error)]
enum InvalidSettlement {
    #[error(transparent)]
    Progress(#[from] ProgressTooLarge),
    #[error("`snooze` can only be combined with `progress`")]
    SnoozeWithOutcome,
    #[error("`snooze` needs feature level {}", Level::SNOOZE)]
    SnoozeUnavailable,
}

impl Settlement {
    /// Validates the settlement, and returns its progress.
    fn validate(&self, can_snooze: bool) -> Result<Option<Arc<str>>, InvalidSettlement> {
        if self.snooze.is_some() {
            let has_outcome = self.ok.is_some()
                || self.result.is_some()
                || self.error.is_some()
                || self.retry_after.is_some()
                || self.last
                || self.release;
            if has_outcome {
                return Err(InvalidSettlement::SnoozeWithOutcome);
            }
            if !can_snooze {
                return Err(InvalidSettlement::SnoozeUnavailable);
            }
        }
        Ok(parse_progress(self.progress.as_deref())?)
    }

    /// Converts the worker's reported outcome into a release, snooze, done or failed event.
    fn into_event(self, lease: LeaseId, task: &Task, now: Time, node: u64) -> LogEvent {
        let LeaseId {
            seq,
            fence,
            started,
        } = lease;
        if self.release {
            return queue::release_event(vec![(seq, fence)]);
        }
        let times = AttemptEnd {
            started,
            ended: now.max(started),
            queued: started.since(task.due),
            ..AttemptEnd::default()
        };
        if let Some(delay) = self.snooze {
            return Snooze::new(seq, fence, node, delay, times).into();
        }
        let ok = self.ok.unwrap_or(!self.last && self.error.is_none());
        let end = AttemptEnd {
            // A worker has no HTTP status to report, so derive an HTTP-like status code from its
            // outcome, as is done for in-process handlers.
            status: match (ok, self.last) {
                (true, _) => 200,
                (_, true) => 410,
                _ => 500,
            },
            error: (!ok).then(|| {
                let error = self.error.as_deref().unwrap_or("failed");
                truncate(error, ERROR_BYTES_MAX).into()
            }),
            answer: self
                .result
                .map(|raw| truncate(&json_to_text(&raw), ANSWER_KEPT_BYTES).into()),
            ..times
        };
        let not_before = self.retry_after.unwrap_or_default();
        let verdict = if self.last {
            Verdict::Final
        } else {
            Verdict::Retry { not_before }
        };
        if ok {
            Done {
                seq,
                fence,
                node,
                end,
            }
            .into()
        } else {
            Failed {
                seq,
                fence,
                node,
                verdict,
                end,
            }
            .into()
        }
    }
}

impl ApiState {
    /// Proposes an event for each outcome that the worker reported, and returns one result for
    /// each, in order.
    pub(super) async fn settle(
        &self,
        settlements: Vec<Settlement>,
        apps: &[Arc<str>],
    ) -> Result<Vec<SettleResult>, Problem> {
        if settlements.len() > FETCH_MAX {
            return Err(Problem::invalid(format!(
                "at most {FETCH_MAX} leases can be settled per request"
            )));
        }
        let leases: Vec<Option<LeaseId>> = settlements
            .iter()
            .map(|settlement| settlement.lease.parse().ok())
            .collect();
        let tasks = self.leased_tasks(&leases).await?;
        let cluster = self.cluster()?;
        let now = self.clock.wall();
        let can_snooze = self.is_at(Level::SNOOZE);
        let mut events = Vec::new();
        let mut settled = Vec::new();
        // For each reported outcome that leads to an event, remember the index of its result in
        // `settled`, the index of its event in `events`, and its lease.
        let mut positions = Vec::new();
        // Collect the attempts whose task may run again, because the progress that the worker
        // reported while extending the lease must be passed on to the next attempt.
        let mut unfinished = Vec::new();
        for ((settlement, lease), task) in settlements.into_iter().zip(&leases).zip(&tasks) {
            let mut result = SettleResult {
                lease: settlement.lease.clone(),
                stage: None,
                lost: None,
                error: None,
            };
            let progress = match settlement.validate(can_snooze) {
                Ok(progress) => progress,
                Err(error) => {
                    result.error = Some(error.to_string());
                    settled.push(result);
                    continue;
                }
            };
            let covered = |app: &Arc<str>| apps.is_empty() || apps.contains(app);
            let task = task.as_ref().filter(|task| covered(&task.key.app));
            match (lease, task.zip(task.and_then(queue_of))) {
                (None, _) => result.lost = Some(INVALID_LEASE.into()),
                (Some(LeaseId { seq, fence, .. }), None) => {
                    // The task no longer exists. If it was cancelled and replaced by a new task
                    // with the same ID, the worker's lease may still occupy one of the queue's
                    // concurrency slots, which must be released.
                    let app = cluster
                        .state()
                        .read(|state| state.revoked_lease_app(*seq, *fence));
                    if app.as_ref().is_some_and(covered) {
                        events.push(queue::release_event(vec![(*seq, *fence)]));
                    }
                    result.lost = loss_reason(None, *fence).map(Cow::Borrowed);
                }
                (Some(lease), Some((task, queue))) => {
                    let has_progress = progress.is_some();
                    if let Some(progress) = progress {
                        let seq = lease.seq;
                        let fence = lease.fence;
                        events.push(
                            Progress {
                                seq,
                                fence,
                                progress,
                            }
                            .into(),
                        );
                    }
                    let event = settlement.into_event(*lease, task, now, cluster.node());
                    if !has_progress && !matches!(event, LogEvent::Done(_)) {
                        unfinished.push((queue, (lease.seq, lease.fence)));
                    }
                    let end = match &event {
                        LogEvent::Done(Done { end, .. })
                        | LogEvent::Failed(Failed { end, .. })
                        | LogEvent::Snooze(Snooze { end, .. }) => Some(end),
                        _ => None,
                    };
                    let traced = end
                        .filter(|_| self.tracer.is_some())
                        .map(|end| (task, end.clone()));
                    positions.push((settled.len(), events.len(), *lease, traced));
                    events.push(event);
                }
            }
            settled.push(result);
        }
        if events.is_empty() {
            return Ok(settled);
        }
        if !unfinished.is_empty() {
            queue::save_progress(cluster, unfinished).await;
        }
        let is_done: Vec<bool> = events
            .iter()
            .map(|e| matches!(e, LogEvent::Done(_)))
            .collect();
        let is_failure: Vec<bool> = events
            .iter()
            .map(|e| matches!(e, LogEvent::Failed(_) | LogEvent::Snooze(_)))
            .collect();
        // Propose the outcomes in the `Cancel` class instead of `ProposalClass::Outcome`. That
        // class delays events briefly to batch them, and here a worker is waiting for the response.
        let mut decided = cluster.propose(ProposalClass::Cancel, events).await;
        let mut unsure = Vec::new();
        let mut last_index = 0;
        for (position, event, lease, traced) in positions {
            let result = std::mem::replace(&mut decided[event], Err(Busy::Unknown));
            let (index, outcome) = into_outcome(result)?;
            let took_effect = matches!(
                outcome,
                Outcome::Folded | Outcome::Counted { count: 1.., .. }
            );
            if let Some((tracer, (task, end))) =
                self.tracer.as_ref().zip(traced).filter(|_| took_effect)
            {
                tracer.attempt_ended(task, lease.fence, &end, "worker");
            }
            if took_effect && is_done[event] {
                settled[position].stage = Some(Stage::Done.name().into());
            } else {
                unsure.push((position, took_effect, is_failure[event], lease))
            }
            last_index = last_index.max(index);
        }
        if unsure.is_empty() {
            return Ok(settled);
        }
        let applied = cluster
            .unless_blocked(cluster.wait_applied(last_index))
            .await;
        applied.ok_or(Busy::Unknown)?;
        let unsure_leases: Vec<_> = unsure.iter().map(|(.., lease)| Some(*lease)).collect();
        for ((position, took_effect, is_failure, lease), task) in unsure
            .into_iter()
            .zip(self.leased_tasks(&unsure_leases).await?)
        {
            let result = &mut settled[position];
            // The worker may be repeating a report whose response was lost. If this attempt already
            // finished the task, report success.
            let ended = |task: &Task| matches!(task.stage, Stage::Done | Stage::Dead);
            let is_duplicate = |task: &&Task| task.fence == lease.fence && ended(task);
            match task
                .as_ref()
                .filter(|task| took_effect || is_duplicate(task))
            {
                Some(task) => result.stage = Some(task.stage.name().into()),
                // The failure ended the task, and its successor has replaced it.
                None if took_effect && is_failure => result.stage = Some(Stage::Dead.name().into()),
                None => result.lost = loss_reason(task.as_ref(), lease.fence).map(Cow::Borrowed),
            }
        }
        Ok(settled)
    }
}
