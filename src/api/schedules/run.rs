//! Runs that somebody asks for: now, or of the past.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use super::fires::FireView;
use super::id::ScheduleId;
use crate::api::base::body::Json;
use crate::api::base::problem::{Answer, Problem};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::{at_index, json, unasked};
use crate::model::limits::{PACE_DEFAULT, QUEUE_MAX};
use crate::model::{By, RunSchedule, Span, Time};

/// Occurrences of the past to be run.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackfillDto {
    /// The first instant…
    from: Time,
    /// … and the one before which it ends.
    to: Time,
    /// The time between two runs; 100 ms by default.
    pace: Option<Span>,
}

/// The lines that were added to the ledger.
#[derive(Serialize, ToSchema)]
pub struct Asked {
    fires: Vec<FireView>,
}

/// Runs a schedule now, as its overlap policy allows.
#[utoipa::path(post, path = "/v1/schedules/{id}/run", operation_id = "run_schedule", tag = "schedules", responses(
    (status = 200, description = "The line of the ledger", body = Asked),
    (status = 409, description = "A run is not over, and the schedule may not overlap"),
))]
pub async fn run(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
) -> Answer {
    api.run_schedule(id, Vec::new(), Span::ZERO, by).await
}

/// Runs what a schedule would have run between two instants, by its present definition.
#[utoipa::path(post, path = "/v1/schedules/{id}/backfill", tag = "schedules",
    responses((status = 200, description = "The lines of the ledger", body = Asked)))]
pub async fn backfill(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    Json(dto): Json<BackfillDto>,
) -> Answer {
    let schedule = api.schedule(&id, false).await?;
    let version = schedule.version().ok_or_else(unasked)?;
    let plan = api.observed_plan(&id, &version.definition)?;
    if dto.to > api.clock.wall() {
        return Err(Problem::invalid(
            "`to` lies in the future; a backfill is of the past",
        ));
    }
    let all = plan.since(dto.from).without_limit();
    let all = all.take_while(|at| *at < dto.to).take(QUEUE_MAX + 1);
    let planned: Vec<Time> = all.collect();
    match planned.len() {
        0 => Err(Problem::invalid(
            "`from`, `to`: no occurrence lies between them",
        )),
        n if n > QUEUE_MAX => Err(Problem::invalid(format!(
            "`from`, `to`: more than {QUEUE_MAX} occurrences lie between them; ask for fewer at a time"
        ))),
        _ => {
            let pace = dto.pace.unwrap_or(PACE_DEFAULT);
            api.run_schedule(id, planned, pace, by).await
        }
    }
}

impl Api {
    async fn run_schedule(&self, id: Arc<str>, planned: Vec<Time>, pace: Span, by: By) -> Answer {
        let event = self.run_event(id, planned, pace, by);
        let (_, schedule, index) = self.schedule_event(event).await?;
        let fires = schedule.fires.iter();
        let fires = fires.map(|fire| FireView::new(&schedule, fire)).collect();
        Ok(at_index(index, json(&Asked { fires })))
    }

    /// What is proposed when somebody wants a schedule to run.
    pub(super) fn run_event(
        &self,
        id: Arc<str>,
        planned: Vec<Time>,
        pace: Span,
        by: By,
    ) -> RunSchedule {
        // The end of a UUIDv7 is chance.
        let fresh: String = (self.new_id)().chars().filter(|c| *c != '-').collect();
        let tag = fresh
            .get(fresh.len().saturating_sub(16)..)
            .unwrap_or(&fresh);
        RunSchedule {
            id,
            tag: tag.into(),
            planned,
            pace,
            by,
        }
    }
}
