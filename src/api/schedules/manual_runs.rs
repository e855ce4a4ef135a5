//! Routes that run a schedule on demand: once now, or as a backfill of past occurrences.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::sync::Arc;
use utoipa::ToSchema;

use super::history::RunHistoryEntry;
use super::id::ScheduleId;
use super::target::run_input;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::{json, unexpected_outcome, with_index_header};
use crate::api::request::replace_options::IdempotencyKey;
use crate::api::request::submitter::Submitter;
use crate::api::types::body::{Json, JsonOrDefault};
use crate::api::types::merge_patch::{MergeScope, merge};
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::target::parse_params;
use crate::model::limits::{MEMO_BYTES_MAX, PACE_DEFAULT, QUEUE_MAX};
use crate::model::{By, LogEvent, RunSchedule, RunWithInput, Span, Time};

/// Options for a manual run.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RunScheduleRequest {
    /// Merged into the schedule's `params` for this run, as by `PATCH`.
    #[schema(value_type = Option<Object>)]
    params: Option<Box<RawValue>>,
}

/// A range of past occurrences to run.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackfillDto {
    /// The start of the range (inclusive).
    from: Time,
    /// The end of the range (exclusive).
    to: Time,
    /// The interval between backfilled runs; 100 ms by default.
    pace: Option<Span>,
}

/// The entries that a manual run or backfill added to the schedule's run history.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Asked)]
pub struct CreatedRuns {
    pub fires: Vec<RunHistoryEntry>,
}

/// The occurrences that a backfill would run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackfillPreview {
    pub planned: Vec<Time>,
}

/// Runs a schedule now, subject to its overlap policy.
#[utoipa::path(post, path = "/v1/schedules/{id}/run", operation_id = "run_schedule", tag = "schedules",
    params(("idempotency-key" = Option<String>, Header, description = "A repeated request with this key starts no second run, even if its `params` differ")),
    request_body = Option<RunScheduleRequest>, responses(
    (status = 200, description = "The new run history entry", body = CreatedRuns),
    (status = 409, description = "A run is in progress and the schedule does not allow overlap"),
))]
pub async fn run(
    State(api): State<Arc<ApiState>>,
    submitter: Submitter,
    ScheduleId(id): ScheduleId,
    JsonOrDefault(request): JsonOrDefault<RunScheduleRequest>,
) -> ApiResult {
    let mut run = api.run_event(id, Vec::new(), Span::ZERO, submitter.by);
    if let IdempotencyKey::Hash(key) = submitter.idempotency_key {
        run.tag = format!("{key:016x}").into();
    }
    let Some(params) = request.params else {
        return api.start_runs(run).await;
    };
    let schedule = api.schedule(&run.id, false).await?;
    let version = schedule.version().ok_or_else(unexpected_outcome)?;
    let stored = version.definition.params.as_deref().unwrap_or("{}");
    let params = merge(stored, &parse_params(&params)?, MergeScope::Any)?;
    let input = run_input(&version.definition, &params)?;
    if input.len() > MEMO_BYTES_MAX {
        let detail = format!(
            "`params`: the run's parameters are {} bytes long; the limit is {MEMO_BYTES_MAX}",
            input.len()
        );
        return Err(Problem::new(Kind::TooLarge, detail));
    }
    api.start_runs(RunWithInput {
        run,
        version: version.number,
        input: input.into(),
    })
    .await
}

/// Backfills a schedule: runs its occurrences in a past time range, using the current definition.
#[utoipa::path(post, path = "/v1/schedules/{id}/backfill", tag = "schedules",
    params(("dry_run" = Option<bool>, Query, description = "Run nothing, and respond with the times of the occurrences in `planned`")),
    responses((status = 200, description = "The new run history entries", body = CreatedRuns)))]
pub async fn backfill(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    params: Params,
    Json(dto): Json<BackfillDto>,
) -> ApiResult {
    let schedule = api.schedule(&id, false).await?;
    let version = schedule.version().ok_or_else(unexpected_outcome)?;
    let plan = api.plan_with_calendars(&id, &version.definition)?;
    if plan.fixed_delay().is_some() {
        return Err(Problem::invalid(
            "a schedule with `fixed_delay` has no fixed times to backfill; run it instead",
        ));
    }
    if dto.to > api.clock.wall() {
        return Err(Problem::invalid(
            "`to` is in the future; only past occurrences can be backfilled",
        ));
    }
    let all = plan.since(dto.from).without_limit();
    let all = all.take_while(|at| *at < dto.to).take(QUEUE_MAX + 1);
    let planned: Vec<Time> = all.collect();
    match planned.len() {
        0 => Err(Problem::invalid(
            "`from`, `to`: the range contains no occurrences",
        )),
        n if n > QUEUE_MAX => Err(Problem::invalid(format!(
            "`from`, `to`: the range contains more than {QUEUE_MAX} occurrences; use a shorter \
             range"
        ))),
        _ if params.flag("dry_run")? => Ok(json(&BackfillPreview { planned })),
        _ => {
            let pace = dto.pace.unwrap_or(PACE_DEFAULT);
            api.start_runs(api.run_event(id, planned, pace, by)).await
        }
    }
}

impl ApiState {
    async fn start_runs(&self, event: impl Into<LogEvent>) -> ApiResult {
        let (_, schedule, index) = self.propose_for_schedule(event).await?;
        let fires = schedule.fires.iter();
        let fires = fires
            .map(|fire| RunHistoryEntry::new(&schedule, fire))
            .collect();
        Ok(with_index_header(index, json(&CreatedRuns { fires })))
    }

    /// Builds the event for a manual run or backfill.
    pub(super) fn run_event(
        &self,
        id: Arc<str>,
        planned: Vec<Time>,
        pace: Span,
        by: By,
    ) -> RunSchedule {
        // Generate a random idempotency key (`tag`) for the event. Use the last 16 digits of a
        // UUIDv7, because its first digits are a timestamp.
        let uuid: String = (self.new_id)().chars().filter(|c| *c != '-').collect();
        let tag = uuid.get(uuid.len().saturating_sub(16)..).unwrap_or(&uuid);
        RunSchedule {
            id,
            tag: tag.into(),
            planned,
            pace,
            by,
        }
    }
}
