//! Routes to create, read, update, revert, pause, resume and delete schedules.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use std::sync::Arc;

use super::calendars::set::CalendarSet;
use super::id::ScheduleId;
use super::plan::parse_plan;
use super::request::ScheduleDto;
use super::revert::RevertDto;
use super::view::{ScheduleView, VersionList, schedule_view, version_history};
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::precondition::etag_header;
use crate::api::request::propose::{json, unexpected_outcome, with_index_header};
use crate::api::types::body::{Json, JsonOrDefault};
use crate::api::types::params::Params;
use crate::api::types::pause::PauseRequest;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::{
    CreateSchedule, DeleteSchedule, LogEvent, Outcome, PauseSchedule, PutSchedule, Refusal,
    Schedule, StopSchedule, Version,
};
use crate::raft::ProposalClass;

/// Creates a schedule.
#[utoipa::path(post, path = "/v1/schedules", operation_id = "create_schedule", tag = "schedules", params(
    ("dry_run" = Option<bool>, Query, description = "Create nothing. Fails as the request would, or responds with `exists`, and the next runs in `next`, `next_local` and `notes`"),
), responses(
    (status = 201, description = "The new schedule", body = ScheduleView),
    (status = 200, description = "The schedule already exists with the same definition", body = ScheduleView),
    (status = 409, description = "The schedule already exists with a different definition"),
))]
pub async fn create(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    params: Params,
    Json(dto): Json<ScheduleDto>,
) -> ApiResult {
    let missing = || Problem::invalid("`id` is required, in the form group.name");
    let id = dto.id.as_deref().ok_or_else(missing)?;
    let note = api.new_id_note(id)?;
    let id = api.new_schedule_id(id, &by).await?;
    let paused = dto.paused == Some(true);
    let (definition, after) = api.validate_create(dto, &id)?;
    let location = [(header::LOCATION, format!("/v1/schedules/{id}"))];
    let digest = definition.digest();
    let put = PutSchedule {
        id: id.clone(),
        create: true,
        if_version: None,
        definition: definition.clone(),
        why: Version::CREATED.into(),
        by,
    };
    let event = if paused || after.is_some() {
        LogEvent::from(CreateSchedule { put, paused, after })
    } else {
        put.into()
    };
    if params.flag("dry_run")? {
        api.authorize(&event)?;
        api.require_level(event.level())?;
        let existing = api
            .read_barrier(false)
            .await?
            .read(|state| state.schedule(&id))?;
        let existing = existing.filter(|s| s.deleted.is_none());
        if existing.is_none()
            && let Some(problem) = api.schedule_limit_problem(&id)?
        {
            return Err(problem);
        }
        return match existing.as_ref().and_then(|s| s.version()) {
            Some(version) if version.digest != digest => Err(Problem::from_refusal(
                &Refusal::ScheduleExists,
                version.index,
            )),
            version => api.creation_dry_run(&id, &definition, version.is_some(), note),
        };
    }
    // Like a submit, this adds to the state, so it waits under backpressure and fails on a full
    // disk.
    let (index, new, schedule) = match api.propose(ProposalClass::Submit, event).await {
        Ok((index, Outcome::Schedule { new, schedule })) => (index, new, schedule),
        Ok(_) => return Err(unexpected_outcome()),
        Err(problem) if problem.kind == Kind::SchedulesFull => {
            let detail = api
                .schedule_limit_problem(&id)?
                .map(|problem| problem.detail);
            let detail = detail.unwrap_or_else(|| problem.detail.clone());
            return Err(Problem { detail, ..problem });
        }
        Err(problem) => return Err(problem),
    };
    let response = api.written_schedule_response(schedule, index, note).await?;
    Ok(if new {
        (StatusCode::CREATED, location, response).into_response()
    } else {
        response
    })
}

/// Returns a schedule.
#[utoipa::path(get, path = "/v1/schedules/{id}", operation_id = "read_schedule", tag = "schedules",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The schedule", body = ScheduleView)))]
pub async fn read(
    State(api): State<Arc<ApiState>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> ApiResult {
    let schedule = api.schedule(&id, params.local_read()?).await?;
    api.schedule_response(&schedule, schedule.index, None)
}

/// Replaces a schedule's definition, creating a new version.
///
/// With `dry_run`, nothing changes and the response lists the occurrences that would differ.
#[utoipa::path(put, path = "/v1/schedules/{id}", operation_id = "change_schedule", tag = "schedules", params(
    ("if-match" = Option<String>, Header, description = "The expected current version; equivalent to `version` in the body"),
    ("dry_run" = Option<bool>, Query, description = "Change nothing. The response has the `next` occurrences and, for `past` and `future`, \
         the occurrences that only the old or only the new definition has. `differs` says whether a new version would be created, \
         and `changed` has each changed field as `[old, new]`"),
    ("from" = Option<String>, Query, description = "Start of the dry run's range; 30 days ago by default"),
    ("to" = Option<String>, Query, description = "End of the dry run's range; 30 days ahead by default"),
), responses((status = 200, description = "The updated schedule", body = ScheduleView)))]
pub async fn update(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    params: Params,
    headers: HeaderMap,
    Json(dto): Json<ScheduleDto>,
) -> ApiResult {
    let if_version = api
        .expected_schedule_version(&headers, &id)
        .await?
        .or(dto.version);
    let current = api.schedule(&id, false).await?;
    let (definition, plan) = api.validate_update(dto, &id, Some(&current))?;
    if params.flag("dry_run")? {
        return api.dry_run(&current, &definition, &plan, &params);
    }
    let event = PutSchedule {
        id,
        create: false,
        if_version,
        definition,
        why: "changed".into(),
        by,
    };
    api.update_schedule(event).await
}

/// Reverts a schedule to an earlier version, whose definition is saved as a new version.
#[utoipa::path(post, path = "/v1/schedules/{id}/revert", tag = "schedules",
    responses((status = 200, description = "The updated schedule", body = ScheduleView)))]
pub async fn revert(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    Json(RevertDto { version }): Json<RevertDto>,
) -> ApiResult {
    let schedule = api.schedule(&id, false).await?;
    let missing = || {
        Problem::invalid(format!(
            "`version`: {version} is not available; see the schedule's history for the retained \
             versions"
        ))
    };
    let earlier = schedule.version_of(version).ok_or_else(missing)?;
    api.validate_calendars(parse_plan(&id, &earlier.definition)?, api.clock.wall())?;
    let event = PutSchedule {
        id,
        create: false,
        if_version: schedule.version().map(|v| v.number),
        definition: earlier.definition.clone(),
        why: format!("reverted to {version}").into(),
        by,
    };
    api.update_schedule(event).await
}

/// Pauses a schedule. Its occurrences are skipped until it is resumed.
#[utoipa::path(post, path = "/v1/schedules/{id}/pause", operation_id = "pause_schedule", tag = "schedules",
    params(("cancel_runs" = Option<bool>, Query, description = "Also cancel the runs that are unfinished or queued, and their retries")),
    request_body = Option<PauseRequest>,
    responses((status = 200, description = "The updated schedule", body = ScheduleView)))]
pub async fn pause(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    params: Params,
    JsonOrDefault(request): JsonOrDefault<PauseRequest>,
) -> ApiResult {
    let reason = request.into_reason()?;
    if params.flag("cancel_runs")? {
        let event = StopSchedule {
            id,
            delete: false,
            if_version: None,
            reason,
            by,
        };
        return api.update_schedule(event).await;
    }
    let event = PauseSchedule {
        id,
        paused: true,
        reason,
        by,
    };
    api.update_schedule(event).await
}

/// Resumes a paused schedule.
#[utoipa::path(post, path = "/v1/schedules/{id}/resume", operation_id = "resume_schedule", tag = "schedules",
    responses((status = 200, description = "The updated schedule", body = ScheduleView)))]
pub async fn resume(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
) -> ApiResult {
    let event = PauseSchedule {
        id,
        paused: false,
        reason: None,
        by,
    };
    api.update_schedule(event).await
}

/// Deletes a schedule. By default, runs in progress continue. The run history stays readable for a
/// while.
#[utoipa::path(delete, path = "/v1/schedules/{id}", tag = "schedules",
    params(("if-match" = Option<String>, Header),
        ("cancel_runs" = Option<bool>, Query, description = "Also cancel the unfinished runs and their retries, even if the schedule is already deleted")),
    responses((status = 200, description = "The deleted schedule", body = ScheduleView)))]
pub async fn delete(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    params: Params,
    headers: HeaderMap,
) -> ApiResult {
    let if_version = api.expected_schedule_version(&headers, &id).await?;
    if params.flag("cancel_runs")? {
        let event = StopSchedule {
            id,
            delete: true,
            if_version,
            reason: None,
            by,
        };
        return api.update_schedule(event).await;
    }
    let event = DeleteSchedule { id, if_version, by };
    api.update_schedule(event).await
}

/// Lists the versions of a schedule, newest first, with their author, time and changes.
#[utoipa::path(get, path = "/v1/schedules/{id}/history", tag = "schedules",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The retained versions", body = VersionList)))]
pub async fn history(
    State(api): State<Arc<ApiState>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> ApiResult {
    let schedule = api.schedule(&id, params.local_read()?).await?;
    Ok(json(&version_history(&schedule)?))
}

impl ApiState {
    /// Proposes a schedule event. Returns whether it had an effect, the resulting schedule, and the
    /// log index.
    pub(super) async fn propose_for_schedule(
        &self,
        event: impl Into<LogEvent>,
    ) -> Result<(bool, Box<Schedule>, u64), Problem> {
        match self.propose(ProposalClass::Cancel, event).await? {
            (index, Outcome::Schedule { new, schedule }) => Ok((new, schedule, index)),
            _ => Err(unexpected_outcome()),
        }
    }

    /// Proposes a schedule event and responds with the resulting schedule.
    pub(super) async fn update_schedule(&self, event: impl Into<LogEvent>) -> ApiResult {
        let (_, schedule, index) = self.propose_for_schedule(event).await?;
        self.written_schedule_response(schedule, index, None).await
    }

    /// Responds with the schedule from the outcome of the write at `index`.
    async fn written_schedule_response(
        &self,
        mut schedule: Box<Schedule>,
        index: u64,
        note: Option<String>,
    ) -> ApiResult {
        // An outcome omits the run history, from which a fixed delay is counted. The write has been
        // committed, so a failed read must not fail the request.
        let delay = schedule
            .version()
            .and_then(|v| v.definition.options().fixed_delay);
        if delay.is_some() {
            let stored = self.schedule(&schedule.id, false).await;
            let fires = stored.iter().flat_map(|stored| &stored.fires);
            schedule.fires = fires.filter(|fire| fire.index <= index).cloned().collect();
        }
        self.schedule_response(&schedule, index, note)
    }

    fn schedule_response(
        &self,
        schedule: &Schedule,
        index: u64,
        note: Option<String>,
    ) -> ApiResult {
        let version = schedule.version().map_or(0, |v| v.number);
        let etag = etag_header(version);
        let calendars = CalendarSet::snapshot(self.cluster()?.state());
        let mut view = schedule_view(schedule, self.clock.wall(), &calendars)?;
        let note = note.filter(|note| !view.notes.contains(note));
        view.notes.extend(note);
        let response = json(&view);
        Ok((etag, with_index_header(index, response)).into_response())
    }
}
