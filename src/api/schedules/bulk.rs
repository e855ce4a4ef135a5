//! `POST /v1/schedules/bulk`: applies one action to every schedule that matches a filter.
//!
//! Each request does a bounded amount of work. To continue, resend the body with the response's
//! `next` as `cursor`. Each schedule gets its own event, so the operation is not atomic.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::filter::ScheduleFilter;
use super::plan::parse_plan;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::body::Json;
use crate::api::types::bulk_bound::{BulkActionSchema, BulkBound, BulkDigest, SKIPPED_NEWER};
use crate::api::types::pause::PauseRequest;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::Span;
use crate::model::Version;
use crate::model::limits::PAGE_MAX;
use crate::model::{By, DeleteSchedule, LogEvent, Outcome, PauseSchedule, Refusal, Schedule};
use crate::raft::{Busy, CommittedEvent, ProposalClass};

/// Number of schedules whose events are proposed together.
const BATCH_SIZE: usize = 100;
/// Maximum number of rejection reasons in a response.
const MAX_REPORTED_REJECTIONS: usize = 10;

/// An action and the schedules to apply it to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ScheduleBulk)]
pub struct ScheduleBulkRequest {
    /// Selects the schedules; `{}` matches all of them.
    filter: ScheduleFilter,
    #[schema(value_type = BulkActionSchema)]
    action: ScheduleAction,
    /// The reason to record for `pause`.
    #[serde(default)]
    reason: Option<String>,
    /// If the action is `change`: the JSON Merge Patch to apply to each schedule's definition.
    #[serde(default)]
    #[schema(value_type = Option<Object>)]
    change: Option<Box<RawValue>>,
    /// Report what would happen without changing anything.
    #[serde(default)]
    dry_run: bool,
    /// The `next` value of the previous response.
    #[serde(default)]
    cursor: Option<String>,
    /// The `as_of` value of the dry run's latest response. Schedules that it did not count are skipped.
    /// The filter, action, change and token must be those of the dry run.
    #[schema(value_type = Option<String>)]
    as_of: Option<BulkBound>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ScheduleAction {
    Pause,
    Resume,
    Run,
    Change,
    Delete,
}

/// The progress made by one bulk request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = ScheduleProgress)]
pub struct ScheduleBulkProgress {
    /// The number of schedules that matched the filter.
    pub matched: usize,
    /// The number of schedules changed, or that a dry run would change.
    pub changed: usize,
    /// The number of matching schedules that were left unchanged, by reason: `same` (no change
    /// needed), `running`, `newer` (not counted by the dry run), `changed` (modified concurrently),
    /// `deleted` or `refused`.
    pub skipped: BTreeMap<Cow<'static, str>, usize>,
    /// The reasons for the first few rejections, by schedule ID.
    pub refused: BTreeMap<String, String>,
    /// Resend the request with this as `cursor` to continue; null when finished.
    pub next: Option<String>,
    pub dry_run: bool,
    /// After a dry run: send this with its next page, and the last one with the real request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
}

/// Applies one action to every schedule that matches a filter.
#[utoipa::path(post, path = "/v1/schedules/bulk", operation_id = "bulk_schedules", tag = "schedules", responses(
    (status = 200, description = "The progress made by this request", body = ScheduleBulkProgress),
    (status = 504, description = "The outcome is unknown; resend the same request"),
))]
pub async fn bulk(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Json(mut request): Json<ScheduleBulkRequest>,
) -> ApiResult {
    request.filter = request.filter.within(api.scope(&by)?)?;
    request.filter.reject_blank_substrings()?;
    let reason = request.reason.clone();
    PauseRequest { reason }.into_reason()?;
    if request.change.is_some() != (request.action == ScheduleAction::Change) {
        let reason =
            "`change` is required for the action \"change\" and not allowed for other actions";
        return Err(Problem::invalid(reason));
    }
    api.read_barrier(false).await?;
    let selection = serde_json::json!(["schedules", request.filter, request.action]);
    let digest = BulkDigest::new(&selection, request.change.as_deref(), &by);
    let bound = api.bulk_bound(request.as_of, digest)?;
    let (mut progress, index) = run_bulk(&api, &request, &by).await?;
    progress.as_of = request.dry_run.then(|| bound.into());
    Ok(with_index_header(index, json(&progress)))
}

/// Processes the matching schedules in batches. If a later batch fails, returns the progress so far
/// with a cursor to resume from.
async fn run_bulk(
    api: &ApiState,
    request: &ScheduleBulkRequest,
    by: &By,
) -> Result<(ScheduleBulkProgress, u64), Problem> {
    let cluster = api.read_barrier(false).await?;
    let cursor = request.cursor.as_deref();
    let now = api.clock.wall();
    let matching = request
        .filter
        .select(cluster, cursor, PAGE_MAX, now)
        .await?;
    let mut progress = ScheduleBulkProgress {
        dry_run: request.dry_run,
        next: matching.next.as_deref().map(str::to_owned),
        ..ScheduleBulkProgress::default()
    };
    let mut index = 0;
    let mut last = request.cursor.clone();
    for batch in matching.schedules.chunks(BATCH_SIZE) {
        let before = progress.clone();
        match apply_batch(api, request, by, batch, &mut progress).await {
            Ok(at) => index = index.max(at),
            Err(problem) if before.matched == 0 => return Err(problem),
            Err(_) => {
                progress = before;
                progress.next = last;
                break;
            }
        }
        progress.matched += batch.len();
        last = batch.last().map(|s| s.id.to_string());
    }
    Ok((progress, index))
}

/// Applies the action to one batch of schedules. Returns the highest log index written.
async fn apply_batch(
    api: &ApiState,
    request: &ScheduleBulkRequest,
    by: &By,
    batch: &[Arc<Schedule>],
    progress: &mut ScheduleBulkProgress,
) -> Result<u64, Problem> {
    let mut events = Vec::new();
    let mut ids = Vec::new();
    for schedule in batch {
        if request
            .as_of
            .is_some_and(|bound| !was_counted(schedule, &request.filter, bound))
        {
            progress.skip(SKIPPED_NEWER);
            continue;
        }
        let event = action_event(api, request, by, schedule);
        let authorize = |event: Option<LogEvent>| match &event {
            Some(wanted) => api.authorize(wanted).map(|()| event),
            None => Ok(None),
        };
        match event.and_then(authorize) {
            Ok(Some(event)) => {
                events.push(event);
                ids.push(&schedule.id);
            }
            Ok(None) => progress.skip("same"),
            Err(problem) => progress.reject(&schedule.id, problem.detail),
        }
    }
    let mut index = 0;
    if request.dry_run {
        progress.changed += events.len();
    } else if !events.is_empty() {
        let results = api.cluster()?.propose(ProposalClass::Cancel, events).await;
        for (decided, id) in all_decided(results)?.into_iter().zip(ids) {
            index = index.max(decided.index);
            match decided.outcome {
                Outcome::Refused(Refusal::ScheduleChanged { .. }) => progress.skip("changed"),
                Outcome::Refused(Refusal::ScheduleRuns) => progress.skip("running"),
                Outcome::Refused(Refusal::NoSchedule) => progress.skip("deleted"),
                Outcome::Refused(refusal) => progress.reject(id, refusal.to_string()),
                Outcome::Schedule { new: false, .. } => progress.skip("same"),
                _ => progress.changed += 1,
            }
        }
    }
    Ok(index)
}

/// Returns whether a schedule that matches `filter` also did so throughout the dry run. Only
/// finishing changes whether it matches without changing its index.
fn was_counted(schedule: &Schedule, filter: &ScheduleFilter, bound: BulkBound) -> bool {
    let had_finished = |version: &Version| match version.until {
        Some(until) => until <= bound.time,
        None => parse_plan(&schedule.id, &version.definition)
            .is_ok_and(|plan| plan.next_after(bound.time.max(version.from)).is_none()),
    };
    schedule.index <= bound.span.first
        && (filter.state.as_deref() != Some("finished")
            || schedule.version().is_some_and(had_finished))
}

/// Returns the outcomes of a batch of proposals if all were committed. If only some failed, the
/// error is "outcome unknown", because a 429 or 503 would promise that nothing changed.
fn all_decided(results: Vec<Result<CommittedEvent, Busy>>) -> Result<Vec<CommittedEvent>, Problem> {
    let mut decided = Vec::new();
    let mut failed = None;
    for result in results {
        match result.map_err(Problem::from) {
            Ok(one) => decided.push(one),
            Err(problem) if failed.is_none() || problem.kind == Kind::Outcome => {
                failed = Some(problem);
            }
            Err(_) => {}
        }
    }
    match failed {
        None => Ok(decided),
        Some(problem) if decided.is_empty() => Err(problem),
        Some(_) => Err(Busy::Unknown.into()),
    }
}

/// Builds the event that applies the action to `schedule`, or returns `None` if nothing would
/// change.
fn action_event(
    api: &ApiState,
    request: &ScheduleBulkRequest,
    by: &By,
    schedule: &Schedule,
) -> Result<Option<LogEvent>, Problem> {
    let id = schedule.id.clone();
    let by = by.clone();
    let if_version = schedule.version().map(|version| version.number);
    Ok(match request.action {
        ScheduleAction::Pause | ScheduleAction::Resume => {
            let paused = request.action == ScheduleAction::Pause;
            let event = PauseSchedule {
                id,
                paused,
                reason: request.reason.as_deref().map(Into::into),
                by,
            };
            let changes = match &schedule.paused {
                Some(pause) => !paused || *pause.by == *crate::state::State::RESTORE_ACTOR,
                None => paused,
            };
            changes.then(|| event.into())
        }
        ScheduleAction::Run => Some(api.run_event(id, Vec::new(), Span::ZERO, by).into()),
        ScheduleAction::Delete => Some(DeleteSchedule { id, if_version, by }.into()),
        ScheduleAction::Change => {
            let change = request.change.as_ref();
            let change = change.ok_or_else(|| Problem::invalid("`change` is required"))?;
            let event = api.patch_event(schedule, change, by)?;
            let same = schedule.version().map(|v| v.digest) == Some(event.definition.digest());
            (!same).then(|| event.into())
        }
    })
}

impl ScheduleBulkProgress {
    fn skip(&mut self, reason: &'static str) {
        *self.skipped.entry(reason.into()).or_default() += 1;
    }

    fn reject(&mut self, id: &str, reason: String) {
        self.skip("refused");
        if self.refused.len() < MAX_REPORTED_REJECTIONS {
            self.refused.insert(id.to_owned(), reason);
        }
    }
}
