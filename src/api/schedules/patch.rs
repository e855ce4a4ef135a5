//! A schedule changed in parts, by a merge patch (RFC 7396) onto what a read answers.

use axum::extract::State;
use axum::http::HeaderMap;
use serde_json::value::RawValue;
use std::sync::Arc;

use super::dto::ScheduleDto;
use super::id::ScheduleId;
use super::view::{ScheduleView, defined};
use crate::api::base::body::{self, Json};
use crate::api::base::merge::{Members, Part, merge};
use crate::api::base::params::Params;
use crate::api::base::problem::{Answer, Problem};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::unasked;
use crate::model::{By, PutSchedule, Schedule};

/// Changes the members that are given, and makes a new version. `null` removes a member; objects
/// are merged, lists are replaced.
#[utoipa::path(patch, path = "/v1/schedules/{id}", tag = "schedules", params(
    ("if-match" = Option<String>, Header, description = "the version that the change is based on; `version` in the body says the same"),
    ("dry_run" = Option<bool>, Query, description = "change nothing, and answer as that of `PUT` does"),
    ("from" = Option<String>, Query, description = "where a dry run begins; 30 days ago by default"),
    ("to" = Option<String>, Query, description = "where a dry run ends; in 30 days by default"),
), request_body = Object, responses((status = 200, description = "The schedule as it is now", body = ScheduleView)))]
pub async fn patch(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    ScheduleId(id): ScheduleId,
    params: Params,
    headers: HeaderMap,
    Json(patch): Json<Box<RawValue>>,
) -> Answer {
    let seen = api.if_version(&headers, &id).await?;
    let schedule = api.schedule(&id, false).await?;
    let event = api.patched_schedule(&schedule, &patch, by)?;
    if params.flag("dry_run")? {
        let plan = api.observed_plan(&schedule.id, &event.definition)?;
        return api.dry_run(&schedule, &plan, &params);
    }
    let if_version = seen.or(event.if_version);
    let event = PutSchedule {
        if_version,
        ..event
    };
    api.change_schedule(event).await
}

impl Api {
    /// The next version of a schedule, for as long as it is what it was when it was read.
    pub(super) fn patched_schedule(
        &self,
        schedule: &Schedule,
        patch: &RawValue,
        by: By,
    ) -> Result<PutSchedule, Problem> {
        let version = schedule.version().ok_or_else(unasked)?;
        if !patch.get().starts_with('{') {
            return Err(Problem::invalid(
                "the patch is no object; give the members to change",
            ));
        }
        let now = serde_json::to_string(&defined(&schedule.id, version)?);
        let now = now.map_err(|_| unasked())?;
        let now = Members::read(&now)?.given().to_string();
        let whole = merge(&now, patch.get(), Part::Schedule)?;
        let dto: ScheduleDto = body::parse(whole.as_bytes())?;
        let if_version = dto.version;
        let (mut definition, _) = self.defined(dto, &schedule.id, Some(schedule))?;
        if whole == now {
            // Defaults that are spelled out make no other version.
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
