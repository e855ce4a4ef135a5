//! `PATCH /v1/schedules/{id}`: applies a JSON Merge Patch (RFC 7396) to a schedule's definition, in
//! the form that `GET` returns.

use axum::extract::State;
use axum::http::HeaderMap;
use serde_json::value::RawValue;
use std::sync::Arc;

use super::id::ScheduleId;
use super::request::ScheduleDto;
use super::view::{ScheduleView, definition_view};
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::unexpected_outcome;
use crate::api::types::body::{self, Json};
use crate::api::types::merge_patch::{MergeScope, RawObject, merge};
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::model::{By, PutSchedule, Schedule};

/// Updates the given fields of a schedule, creating a new version.
///
/// `null` removes a field, objects are merged, and arrays are replaced.
#[utoipa::path(patch, path = "/v1/schedules/{id}", tag = "schedules", params(
    ("if-match" = Option<String>, Header, description = "The expected current version; equivalent to `version` in the body"),
    ("dry_run" = Option<bool>, Query, description = "Change nothing, and respond like a dry run of `PUT`"),
    ("from" = Option<String>, Query, description = "Start of the dry run's range; 30 days ago by default"),
    ("to" = Option<String>, Query, description = "End of the dry run's range; 30 days ahead by default"),
), request_body = ref("#/components/schemas/ScheduleDtoMergePatch"), responses((status = 200, description = "The updated schedule", body = ScheduleView)))]
pub async fn patch(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    params: Params,
    headers: HeaderMap,
    Json(patch): Json<Box<RawValue>>,
) -> ApiResult {
    let expected = api.expected_schedule_version(&headers, &id).await?;
    let schedule = api.schedule(&id, false).await?;
    let event = api.patch_event(&schedule, &patch, by)?;
    if params.flag("dry_run")? {
        let plan = api.plan_with_calendars(&schedule.id, &event.definition)?;
        return api.dry_run(&schedule, &event.definition, &plan, &params);
    }
    let if_version = expected.or(event.if_version);
    let event = PutSchedule {
        if_version,
        ..event
    };
    api.update_schedule(event).await
}

impl ApiState {
    /// Applies the patch to the schedule's current definition, and builds the event that saves the
    /// result as a new version. The event is rejected if the schedule has changed since it was
    /// read.
    pub(super) fn patch_event(
        &self,
        schedule: &Schedule,
        patch: &RawValue,
        by: By,
    ) -> Result<PutSchedule, Problem> {
        let version = schedule.version().ok_or_else(unexpected_outcome)?;
        if !patch.get().starts_with('{') {
            return Err(Problem::invalid(
                "the patch must be a JSON object with the fields to change",
            ));
        }
        let current = serde_json::to_string(&definition_view(&schedule.id, version)?);
        let current = current.map_err(|_| unexpected_outcome())?;
        let current = RawObject::read(&current)?.without_nulls().to_string();
        let merged = merge(&current, patch.get(), MergeScope::Schedule)?;
        let dto: ScheduleDto = body::parse(merged.as_bytes())?;
        let if_version = dto.version;
        let (mut definition, _) = self.validate_update(dto, &schedule.id, Some(schedule))?;
        if merged == current {
            // The patch changed nothing, so reuse the stored definition. The newly validated one
            // may have extra defaults filled in, and would needlessly be saved as a new version.
            definition = version.definition.clone();
        }
        Ok(PutSchedule {
            id: schedule.id.clone(),
            create: false,
            if_version,
            definition,
            why: "changed".into(),
            by,
        })
    }
}
