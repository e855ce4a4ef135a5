//! `GET /v1/schedules`: lists schedules, one page at a time.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::calendars::set::CalendarSet;
use super::filter::ScheduleFilter;
use super::health::ScheduleHealth;
use super::history::RunHistoryEntry;
use super::limits::ScheduleHeadroom;
use super::view::{ScheduleView, schedule_view};
use crate::api::request::ApiState;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::lenient::deserialize_fields;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};

/// Maximum number of run history entries per schedule in a listing.
const LISTED_OCCURRENCES_MAX: usize = 50;

/// A schedule in a listing.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ListedSchedule {
    #[serde(flatten)]
    pub schedule: ScheduleView,
    /// The most recent run history entries, newest first, if requested with the `fires` query
    /// parameter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fires: Vec<RunHistoryEntry>,
}

deserialize_fields!(ListedSchedule {
    fires: or_default,
    schedule: flatten,
});

/// One page of schedules.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SchedulePage {
    pub schedules: Vec<ListedSchedule>,
    /// With `fires`: the health of each of them, by ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub health: BTreeMap<String, ScheduleHealth>,
    /// Pass as `cursor` to get the next page; null on the last page. With more than 10,000 schedules,
    /// a filtered page can be short or empty without being the last.
    #[schema(value_type = Option<String>)]
    pub next: Option<Arc<str>>,
    /// Present if requested with the `headroom` query parameter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headroom: Option<ScheduleHeadroom>,
}

/// Lists schedules, sorted by ID.
#[utoipa::path(get, path = "/v1/schedules", operation_id = "list_schedules", tag = "schedules", params(
    ("group" = Option<String>, Query, description = "Only schedules of this group (application)"),
    ("id" = Option<String>, Query, description = "Only schedules whose ID contains this string"),
    ("search" = Option<String>, Query, description = "Only schedules whose ID, description or label values contain this string, in either case"),
    ("fires" = Option<u32>, Query, description = "Include this many of each schedule's most recent run history entries, and its health; at most 50"),
    ("headroom" = Option<bool>, Query, description = "Also return how many more schedules may be created; requires `group`"),
    ("label.KEY" = Option<String>, Query),
    ("state" = Option<String>, Query, description = "`active`, `paused`, `finished`, `deleted` or `failing`; by default, all but deleted schedules"),
    ("pause_reason" = Option<String>, Query, description = "Only schedules that were paused with exactly this reason"),
    ("limit" = Option<u32>, Query), ("cursor" = Option<String>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "One page", body = SchedulePage)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let limit = params.limit()?;
    let local = params.local_read()?;
    let cluster = api.read_barrier(local).await?;
    let filter = ScheduleFilter {
        group: scope.select_app(params.get("group").map(str::to_owned))?,
        state: params.get("state").map(str::to_owned),
        labels: params.labels(),
        id: params.get("id").map(str::to_owned),
        search: params.get("search").map(str::to_owned),
        pause_reason: params.get("pause_reason").map(str::to_owned),
        scope,
    };
    let headroom = match (params.flag("headroom")?, &filter.group) {
        (true, Some(group)) => Some(api.schedule_headroom(group, &filter.scope)?),
        (true, None) => return Err(Problem::invalid("`headroom` requires `group`")),
        (false, _) => None,
    };
    let fires = params
        .number("fires", 0, LISTED_OCCURRENCES_MAX)?
        .unwrap_or(0);
    let now = api.clock.wall();
    let found = filter
        .select(cluster, params.get("cursor"), limit, now)
        .await?;
    let calendars = CalendarSet::snapshot(api.cluster()?.state());
    let schedules = found.schedules.iter().map(|schedule| {
        let last = schedule.fires.iter().rev().take(fires);
        Ok::<_, Problem>(ListedSchedule {
            schedule: schedule_view(schedule, now, &calendars)?,
            fires: last
                .map(|fire| RunHistoryEntry::new(schedule, fire))
                .collect(),
        })
    });
    // Released versions of `schedule apply` read a plain listing, and reject fields they do not know.
    let health = (found.schedules.iter())
        .filter(|_| fires > 0)
        .map(|schedule| {
            Ok((
                schedule.id.to_string(),
                ScheduleHealth::of(cluster, schedule)?,
            ))
        });
    Ok(json(&SchedulePage {
        health: health.collect::<Result<_, Problem>>()?,
        schedules: schedules.collect::<Result<_, _>>()?,
        next: found.next,
        headroom,
    }))
}
