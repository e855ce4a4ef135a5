//! Routes that run a schedule on demand: once now, or as a backfill of past occurrences.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use super::resolve_id::ScheduleId;
use super::run_history::OccurrenceView;
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::propose_events::{json, unexpected_outcome, with_index_header};
use crate::api::wire_format::bounded_body_reader::Json;
use crate::api::wire_format::error_response::{ApiResult, Problem};
use crate::model::limits::{PACE_DEFAULT, QUEUE_MAX};
use crate::model::{By, RunSchedule, Span, Time};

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
    pub fires: Vec<OccurrenceView>,
}

/// Runs a schedule now, subject to its overlap policy.
#[utoipa::path(post, path = "/v1/schedules/{id}/run", operation_id = "run_schedule", tag = "schedules", responses(
    (status = 200, description = "The new run history entry", body = CreatedRuns),
    (status = 409, description = "A run is in progress and the schedule does not allow overlap"),
))]
pub async fn run(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
) -> ApiResult {
    api.run_schedule(id, Vec::new(), Span::ZERO, by).await
}

/// Backfills a schedule: runs its occurrences in a past time range, using the current definition.
#[utoipa::path(post, path = "/v1/schedules/{id}/backfill", tag = "schedules",
    responses((status = 200, description = "The new run history entries", body = CreatedRuns)))]
pub async fn backfill(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    Json(dto): Json<BackfillDto>,
) -> ApiResult {
    let schedule = api.schedule(&id, false).await?;
    let version = schedule.version().ok_or_else(unexpected_outcome)?;
    let plan = api.plan_with_calendars(&id, &version.definition)?;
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
        _ => {
            let pace = dto.pace.unwrap_or(PACE_DEFAULT);
            api.run_schedule(id, planned, pace, by).await
        }
    }
}

impl Api {
    async fn run_schedule(
        &self,
        id: Arc<str>,
        planned: Vec<Time>,
        pace: Span,
        by: By,
    ) -> ApiResult {
        let event = self.run_event(id, planned, pace, by);
        let (_, schedule, index) = self.propose_for_schedule(event).await?;
        let fires = schedule.fires.iter();
        let fires = fires
            .map(|fire| OccurrenceView::new(&schedule, fire))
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
