//! Routes for named calendars: holidays and change freezes that several schedules can share.

pub(crate) mod change;
pub(crate) mod dto;
pub(crate) mod edit;
pub(crate) mod set;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use std::sync::Arc;

use super::revert::RevertDto;
use super::scans::first_ids;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::scope::Scope;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::precondition::{Precondition, etag_header, expected_versions};
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::body::Json;
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::calendar::{
    Calendar, CalendarExtras, CalendarSpec, CalendarVersion, DayRange, StoredCalendar,
    calendar_memo, calendar_of, decode_versions, encode_versions,
};
use crate::model::limits::SCHEDULES_MAX;
use crate::model::limits::{CALENDAR_BYTES_MAX, CALENDARS_MAX};
use crate::model::{By, Level, MemoKind, NameKind, Time};
use crate::raft::Cluster;
use crate::state::ScheduleSet;
use dto::{CalendarDto, CalendarList, CalendarVersionView, CalendarVersions, CalendarView};

/// Maximum number of schedules named in a "calendar in use" error.
const MAX_LISTED_SCHEDULES: usize = 5;

type Contents = (CalendarSpec, CalendarExtras);

/// Lists the calendars, sorted by name.
#[utoipa::path(get, path = "/v1/calendars", operation_id = "list_calendars", tag = "calendars",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "All calendars", body = CalendarList)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let cluster = api.read_barrier(params.local_read()?).await?;
    let names = calendar_names(cluster).into_iter();
    let all = names.filter_map(|name| {
        load_versions(cluster, &name)
            .transpose()
            .map(|stored| (name, stored))
    });
    let now = api.clock.wall();
    let views =
        all.map(|(name, stored)| Ok(calendar_view(cluster, &name, stored?.1.swap_remove(0), now)));
    let views = views.map(|view| view.map(|view: CalendarView| view.within(&scope)));
    let calendars = views.collect::<Result<_, Problem>>()?;
    Ok(json(&CalendarList { calendars }))
}

/// Returns a calendar.
#[utoipa::path(get, path = "/v1/calendars/{name}", operation_id = "read_calendar", tag = "calendars",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The calendar", body = CalendarView)))]
pub async fn read(
    State(api): State<Arc<ApiState>>,
    Path(name): Path<String>,
    scope: Scope,
    params: Params,
) -> ApiResult {
    let cluster = api.read_barrier(params.local_read()?).await?;
    let (_, mut versions) = require_versions(cluster, &name)?;
    let now = api.clock.wall();
    let view = calendar_view(cluster, &name, versions.swap_remove(0), now).within(&scope);
    let etag = etag_header(view.version.version);
    Ok((etag, with_index_header(0, json(&view))).into_response())
}

/// Creates a calendar, or a new version of an existing one. The change only affects schedule
/// occurrences that the cluster has not processed yet.
#[utoipa::path(put, path = "/v1/calendars/{name}", operation_id = "put_calendar", tag = "calendars",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The updated calendar", body = CalendarView),
    (status = 201, description = "The new calendar", body = CalendarView),
))]
pub async fn put(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(dto): Json<CalendarDto>,
) -> ApiResult {
    NameKind::Calendar.check(&name)?;
    let expected = expected_versions(&headers)?.or(dto.version.map(|version| vec![version]));
    let precondition = match expected {
        Some(_) => Precondition::versions(expected),
        None => Precondition::parse(&headers)?,
    };
    dto.validate()
        .map_err(|e| Problem::invalid(e.to_string()))?;
    let bytes = dto.stored_bytes();
    if bytes > CALENDAR_BYTES_MAX {
        let detail =
            format!("the calendar is {bytes} bytes long; the limit is {CALENDAR_BYTES_MAX}");
        return Err(Problem::new(Kind::TooLarge, detail));
    }
    let (spec, extras) = dto.normalised().into_parts();
    let next = |_: &[StoredCalendar]| Ok(((spec.clone(), extras.clone()), None));
    api.update_calendar(&name, &by, precondition, next).await
}

/// Deletes a calendar that no schedule uses.
#[utoipa::path(delete, path = "/v1/calendars/{name}", operation_id = "delete_calendar", tag = "calendars",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The calendar before deletion", body = CalendarView),
    (status = 409, description = "The calendar is in use by schedules"),
))]
pub async fn delete(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> ApiResult {
    api.authorize_cluster_wide(&by)?;
    let precondition = Precondition::versions(expected_versions(&headers)?);
    let cluster = api.read_barrier(false).await?;
    let (memo, mut all) = require_versions(cluster, &name)?;
    check_version(&precondition, all[0].base.version)?;
    let users = schedules_using(cluster, &name)?;
    if !users.is_empty() {
        let named = users.iter().take(MAX_LISTED_SCHEDULES).map(|id| &**id);
        let more = match users.len().saturating_sub(MAX_LISTED_SCHEDULES) {
            0 => String::new(),
            more if users.len() == SCHEDULES_MAX => format!(" and at least {more} more"),
            more => format!(" and {more} more"),
        };
        let named = named.collect::<Vec<_>>().join(", ");
        let detail = format!("used by {named}{more}; update or delete these schedules first");
        return Err(Problem::new(Kind::CalendarUsed, detail));
    }
    let write = MemoWrite::new(calendar_memo(&name), memo, None);
    let index = write.commit(cluster).await?;
    Ok(api.calendar_response(cluster, &name, all.swap_remove(0), index))
}

/// Lists the versions of a calendar, newest first.
#[utoipa::path(get, path = "/v1/calendars/{name}/history", operation_id = "calendar_history", tag = "calendars",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The retained versions", body = CalendarVersions)))]
pub async fn history(
    State(api): State<Arc<ApiState>>,
    Path(name): Path<String>,
    params: Params,
) -> ApiResult {
    let cluster = api.read_barrier(params.local_read()?).await?;
    let versions = require_versions(cluster, &name)?.1.into_iter();
    let versions = versions.map(CalendarVersionView::from).collect();
    Ok(json(&CalendarVersions { versions }))
}

/// Reverts a calendar to an earlier version, which is saved as a new version.
#[utoipa::path(post, path = "/v1/calendars/{name}/revert", operation_id = "revert_calendar", tag = "calendars",
    responses((status = 200, description = "The updated calendar", body = CalendarView)))]
pub async fn revert(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
    Json(RevertDto { version }): Json<RevertDto>,
) -> ApiResult {
    require_versions(api.read_barrier(false).await?, &name)?;
    let next = |all: &[StoredCalendar]| {
        let missing = || {
            Problem::invalid(format!(
                "`version`: {version} is not available; see the calendar's history for the \
                 retained versions"
            ))
        };
        let earlier = all.iter().find(|stored| stored.base.version == version);
        let earlier = earlier.ok_or_else(missing)?.clone();
        let contents = (earlier.base.calendar, earlier.extras);
        Ok((contents, Some(format!("reverted to {version}"))))
    };
    api.update_calendar(&name, &by, Precondition::Any, next)
        .await
}

impl ApiState {
    /// Adds a new version to a calendar, by compare-and-swap. `next` receives the existing versions
    /// and returns the new content and, optionally, a description of the change.
    async fn update_calendar(
        &self,
        name: &str,
        by: &By,
        precondition: Precondition,
        next: impl Fn(&[StoredCalendar]) -> Result<(Contents, Option<String>), Problem>,
    ) -> ApiResult {
        self.authorize_cluster_wide(by)?;
        self.require_level(Level::CALENDARS)?;
        let prepare = || async {
            let cluster = self.read_barrier(false).await?;
            let (memo, mut all) = load_versions(cluster, name)?.unwrap_or_default();
            let number = all.first().map_or(0, |last| last.base.version);
            check_version(&precondition, number)?;
            let ((calendar, extras), change_type) = next(&all)?;
            self.require_level(required_level(&calendar, &extras))?;
            let is_same =
                |last: &StoredCalendar| last.base.calendar == calendar && last.extras == extras;
            if all.first().is_some_and(is_same) {
                return Ok((None, (StatusCode::OK, all.swap_remove(0))));
            }
            if all.is_empty() && calendar_names(cluster).len() >= CALENDARS_MAX {
                let detail =
                    format!("calendar limit reached ({CALENDARS_MAX}); delete an unused calendar");
                return Err(Problem::invalid(detail));
            }
            let default_change_type = if all.is_empty() { "created" } else { "changed" };
            let base = CalendarVersion {
                version: number + 1,
                at: self.clock.wall(),
                by: by.to_string(),
                why: change_type.unwrap_or_else(|| default_change_type.to_owned()),
                calendar,
            };
            let version = StoredCalendar { base, extras };
            all.insert(0, version.clone());
            let write = MemoWrite::new(calendar_memo(name), memo, Some(encode_versions(all)));
            let status = if number == 0 {
                StatusCode::CREATED
            } else {
                StatusCode::OK
            };
            Ok((Some(write), (status, version)))
        };
        let (index, (status, version)) = self.update_memo(OnConflict::Retry, prepare).await?;
        let response = self.calendar_response(self.cluster()?, name, version, index);
        Ok((status, response).into_response())
    }

    fn calendar_response(
        &self,
        cluster: &Cluster,
        name: &str,
        version: StoredCalendar,
        index: u64,
    ) -> axum::response::Response {
        let etag = etag_header(version.base.version);
        let response = json(&calendar_view(cluster, name, version, self.clock.wall()));
        (etag, with_index_header(index, response)).into_response()
    }
}

/// Returns the feature level from which every node reads the calendar correctly. An older node
/// cannot parse ranges, and would ignore the extras.
fn required_level(spec: &CalendarSpec, extras: &CalendarExtras) -> Level {
    let is_range = |text: &String| {
        text.parse()
            .is_ok_and(|days: DayRange| !days.is_single_day())
    };
    if !extras.names.is_empty() {
        Level::WORK_ITEMS
    } else if spec.dates.iter().any(is_range) || *extras != CalendarExtras::default() {
        Level::OPERATIONS
    } else {
        Level::CALENDARS
    }
}

fn check_version(precondition: &Precondition, current: u32) -> Result<(), Problem> {
    precondition.check(current.into(), Kind::CalendarChanged, || match current {
        0 => "the calendar does not exist yet".to_owned(),
        current => format!("the calendar is now at version {current}; read it again"),
    })
}

fn calendar_names(cluster: &Cluster) -> Vec<String> {
    cluster.state().read(|state| {
        let names = state
            .memos_of(MemoKind::Calendar)
            .filter_map(|(name, _)| calendar_of(name));
        names.map(str::to_owned).collect()
    })
}

/// Reads a calendar from the replicated state. Returns the value to pass to a later
/// compare-and-swap, and the calendar's version history, newest first.
fn load_versions(
    cluster: &Cluster,
    name: &str,
) -> Result<Option<(u64, Vec<StoredCalendar>)>, Problem> {
    let memo = calendar_memo(name);
    let Some(memo) = cluster.state().read(|state| state.memo(&memo).cloned()) else {
        return Ok(None);
    };
    let decode_error = |error| {
        Problem::new(
            Kind::Fault,
            format!("cannot decode calendar {name}: {error}"),
        )
    };
    let versions = decode_versions(&memo.text).map_err(decode_error)?;
    Ok(Some((memo.version, versions)))
}

fn require_versions(cluster: &Cluster, name: &str) -> Result<(u64, Vec<StoredCalendar>), Problem> {
    load_versions(cluster, name)?.ok_or_else(|| {
        let detail =
            format!("no calendar named {name:?}; see `horolog calendar list` or GET /v1/calendars");
        Problem::new(Kind::UnknownCalendar, detail)
    })
}

impl CalendarView {
    /// Omits the schedules that the caller may not see.
    fn within(mut self, scope: &Scope) -> CalendarView {
        self.schedules.retain(|id| scope.has_schedule(id));
        self
    }
}

/// Returns the IDs of the first schedules that use a calendar. A store error stops the node.
fn schedules_using(cluster: &Cluster, name: &str) -> Result<Vec<Arc<str>>, Problem> {
    let users = ScheduleSet::UsingCalendar(name);
    Ok(first_ids(cluster, users, SCHEDULES_MAX)?)
}

fn calendar_view(
    cluster: &Cluster,
    name: &str,
    version: StoredCalendar,
    now: Time,
) -> CalendarView {
    let calendar = version.parse().ok();
    let last_day = calendar.as_ref().and_then(Calendar::runs_out_on);
    CalendarView {
        name: name.to_owned(),
        version: version.into(),
        schedules: schedules_using(cluster, name).unwrap_or_default(),
        runs_out_on: last_day.map(|day| day.to_string()),
        warning: calendar.and_then(|calendar| calendar.expiry_warning(name, now)),
    }
}
