//! Schedules: created, read, changed, paused, deleted.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use super::bulk::ScheduleFilter;
use super::dto::ScheduleDto;
use super::fires::FireView;
use super::id::ScheduleId;
use super::observed::Calendars;
use super::plan::plan_of;
use super::view::{ScheduleView, Versions, shown, versions};
use crate::api::base::body::{Json, OrDefault};
use crate::api::base::dto::PauseRequest;
use crate::api::base::params::Params;
use crate::api::base::problem::{Answer, Problem};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::{at_index, json, unasked};
use crate::model::{DeleteSchedule, Event, Outcome, PauseSchedule, PutSchedule, Schedule};
use crate::raft::Class;

/// The version to go back to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevertDto {
    pub version: u32,
}

/// Lines of each ledger that a list shows at most.
const FIRES_LISTED_MAX: usize = 50;

/// A schedule of a list.
#[derive(Serialize, ToSchema)]
pub struct ListedSchedule {
    #[serde(flatten)]
    schedule: ScheduleView,
    /// What became of its last occurrences, the newest first, if asked for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fires: Vec<FireView>,
}

/// One page of a list.
#[derive(Serialize, ToSchema)]
pub struct SchedulePage {
    schedules: Vec<ListedSchedule>,
    /// Pass it as `cursor` for the next page; null: that was all.
    #[schema(value_type = Option<String>)]
    next: Option<Arc<str>>,
}

/// Creates a schedule.
#[utoipa::path(post, path = "/v1/schedules", operation_id = "create_schedule", tag = "schedules", responses(
    (status = 201, description = "The new schedule", body = ScheduleView),
    (status = 200, description = "It existed with the same definition", body = ScheduleView),
    (status = 409, description = "It exists with another definition"),
))]
pub async fn create(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Json(dto): Json<ScheduleDto>,
) -> Answer {
    let missing = || Problem::invalid("`id` is missing; write group.name");
    let id = dto.id.as_deref().ok_or_else(missing)?;
    let id = api.new_schedule_id(id, &by).await?;
    let definition = api.created(dto, &id)?;
    let location = [(header::LOCATION, format!("/v1/schedules/{id}"))];
    let event = PutSchedule {
        id,
        create: true,
        if_version: None,
        definition,
        why: "created".into(),
        by,
    };
    let (new, schedule, index) = api.schedule_event(event).await?;
    let answer = api.schedule_answer(&schedule, index)?;
    Ok(match new {
        true => (StatusCode::CREATED, location, answer).into_response(),
        false => answer,
    })
}

/// Lists schedules in the order of their ids.
#[utoipa::path(get, path = "/v1/schedules", operation_id = "list_schedules", tag = "schedules", params(
    ("group" = Option<String>, Query, description = "only the schedules of this group"),
    ("id" = Option<String>, Query, description = "only schedules that have this in their id"),
    ("fires" = Option<u32>, Query, description = "with so many of the last lines of each ledger; at most 50"),
    ("label.KEY" = Option<String>, Query),
    ("state" = Option<String>, Query, description = "`active`, `paused`, `finished` or `deleted`; by default all but the deleted ones"),
    ("limit" = Option<u32>, Query), ("cursor" = Option<String>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "One page", body = SchedulePage)))]
pub async fn list(State(api): State<Arc<Api>>, params: Params) -> Answer {
    let (limit, local) = (params.limit()?, params.local_read()?);
    let all: Vec<Arc<Schedule>> = api
        .reading(local)
        .await?
        .state()
        .read(|state| state.schedules().cloned().collect());
    let filter = ScheduleFilter {
        group: params.get("group").map(str::to_owned),
        state: params.get("state").map(str::to_owned),
        labels: params.labels(),
        id: params.get("id").map(str::to_owned),
    };
    let fires = params.number("fires", 0, FIRES_LISTED_MAX)?.unwrap_or(0);
    let now = api.clock.wall();
    let found = filter.among(&all, params.get("cursor"), now);
    let mut found: Vec<_> = found.take(limit + 1).collect::<Result<_, _>>()?;
    let more = found.len() > limit;
    found.truncate(limit);
    let next = found.last().filter(|_| more).map(|last| last.id.clone());
    let calendars = Calendars::now(api.cluster()?.state());
    let schedules = found.iter().map(|schedule| {
        let last = schedule.fires.iter().rev().take(fires);
        Ok::<_, Problem>(ListedSchedule {
            schedule: shown(schedule, now, &calendars)?,
            fires: last.map(|fire| FireView::new(schedule, fire)).collect(),
        })
    });
    Ok(json(&SchedulePage {
        schedules: schedules.collect::<Result<_, _>>()?,
        next,
    }))
}

/// Reads a schedule.
#[utoipa::path(get, path = "/v1/schedules/{id}", operation_id = "read_schedule", tag = "schedules",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The schedule", body = ScheduleView)))]
pub async fn read(
    State(api): State<Arc<Api>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> Answer {
    let schedule = api.schedule(&id, params.local_read()?).await?;
    api.schedule_answer(&schedule, schedule.index)
}

/// Gives a schedule a new definition, as a new version. With `dry_run` nothing changes, and the
/// answer says which occurrences would.
#[utoipa::path(put, path = "/v1/schedules/{id}", operation_id = "change_schedule", tag = "schedules", params(
    ("if-match" = Option<String>, Header, description = "the version that the change is based on; `version` in the body says the same"),
    ("dry_run" = Option<bool>, Query, description = "change nothing; the answer has `next`, and for `past` and `future` what only the old and only the new definition has"),
    ("from" = Option<String>, Query, description = "where a dry run begins; 30 days ago by default"),
    ("to" = Option<String>, Query, description = "where a dry run ends; in 30 days by default"),
), responses((status = 200, description = "The schedule as it is now", body = ScheduleView)))]
pub async fn change(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    params: Params,
    headers: HeaderMap,
    Json(dto): Json<ScheduleDto>,
) -> Answer {
    let if_version = api.if_version(&headers, &id).await?.or(dto.version);
    let known = api.schedule(&id, false).await?;
    let (definition, plan) = api.defined(dto, &id, Some(&known))?;
    if params.flag("dry_run")? {
        return api.dry_run(&known, &plan, &params);
    }
    let event = PutSchedule {
        id,
        create: false,
        if_version,
        definition,
        why: "changed".into(),
        by,
    };
    api.change_schedule(event).await
}

/// Goes back to an earlier version of a schedule: its definition becomes a new version.
#[utoipa::path(post, path = "/v1/schedules/{id}/revert", tag = "schedules",
    responses((status = 200, description = "The schedule as it is now", body = ScheduleView)))]
pub async fn revert(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    Json(RevertDto { version }): Json<RevertDto>,
) -> Answer {
    let schedule = api.schedule(&id, false).await?;
    let missing = || {
        Problem::invalid(format!(
            "`version`: {version} is not kept; the schedule's history lists those that are"
        ))
    };
    let former = schedule.version_of(version).ok_or_else(missing)?;
    api.observable(plan_of(&id, &former.definition)?, api.clock.wall())?;
    let event = PutSchedule {
        id,
        create: false,
        if_version: schedule.version().map(|v| v.number),
        definition: former.definition.clone(),
        why: format!("reverted to {version}").into(),
        by,
    };
    api.change_schedule(event).await
}

/// Pauses a schedule: its occurrences are skipped until it is resumed.
#[utoipa::path(post, path = "/v1/schedules/{id}/pause", operation_id = "pause_schedule", tag = "schedules",
    request_body = Option<PauseRequest>,
    responses((status = 200, description = "The schedule as it is now", body = ScheduleView)))]
pub async fn pause(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    OrDefault(request): OrDefault<PauseRequest>,
) -> Answer {
    let event = PauseSchedule {
        id,
        paused: true,
        reason: request.checked()?,
        by,
    };
    api.change_schedule(event).await
}

/// Resumes a paused schedule.
#[utoipa::path(post, path = "/v1/schedules/{id}/resume", operation_id = "resume_schedule", tag = "schedules",
    responses((status = 200, description = "The schedule as it is now", body = ScheduleView)))]
pub async fn resume(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
) -> Answer {
    let event = PauseSchedule {
        id,
        paused: false,
        reason: None,
        by,
    };
    api.change_schedule(event).await
}

/// Deletes a schedule: it does not fire any more. Runs that have begun go on, and its ledger stays
/// readable for a while.
#[utoipa::path(delete, path = "/v1/schedules/{id}", tag = "schedules",
    params(("if-match" = Option<String>, Header)),
    responses((status = 200, description = "The schedule as it was", body = ScheduleView)))]
pub async fn delete(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    headers: HeaderMap,
) -> Answer {
    let if_version = api.if_version(&headers, &id).await?;
    let event = DeleteSchedule { id, if_version, by };
    api.change_schedule(event).await
}

/// Lists the versions of a schedule, the newest first: who made them, when, and what they changed.
#[utoipa::path(get, path = "/v1/schedules/{id}/history", tag = "schedules",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The versions that are kept", body = Versions)))]
pub async fn history(
    State(api): State<Arc<Api>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> Answer {
    let schedule = api.schedule(&id, params.local_read()?).await?;
    Ok(json(&versions(&schedule)?))
}

impl Api {
    /// Proposes an event about a schedule; whether it had an effect, and how the schedule stands.
    pub(super) async fn schedule_event(
        &self,
        event: impl Into<Event>,
    ) -> Result<(bool, Box<Schedule>, u64), Problem> {
        match self.decide(Class::Cancel, event).await? {
            (index, Outcome::Schedule { new, schedule }) => Ok((new, schedule, index)),
            _ => Err(unasked()),
        }
    }

    /// The same; answers with the schedule.
    pub(super) async fn change_schedule(&self, event: impl Into<Event>) -> Answer {
        let (_, schedule, index) = self.schedule_event(event).await?;
        self.schedule_answer(&schedule, index)
    }

    fn schedule_answer(&self, schedule: &Schedule, index: u64) -> Answer {
        let version = schedule.version().map_or(0, |v| v.number);
        let etag = [(header::ETAG, format!("\"{version}\""))];
        let calendars = Calendars::now(self.cluster()?.state());
        let answer = json(&shown(schedule, self.clock.wall(), &calendars)?);
        Ok((etag, at_index(index, answer)).into_response())
    }
}
