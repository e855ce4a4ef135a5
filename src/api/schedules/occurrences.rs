//! Routes that preview a schedule's next occurrences and find the peak load across all schedules.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::calendars::set::CalendarSet;
use super::id::ScheduleId;
use super::plan::{parse_plan, resume};
use super::scans::for_each_schedule;
use super::upcoming::Upcoming;
use crate::api::request::ApiState;
use crate::api::request::propose::{json, unexpected_outcome};
use crate::api::types::lenient::OpenEnum;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::calendar::{Effect, Forecast, ForecastCounter, Jump, preview, tz_version};
use crate::model::limits::{OCCURRENCES_LISTED_MAX, SCHEDULES_MAX};
use crate::model::{Span, Time};

/// How far into the future the preview of a schedule reports daylight saving time changes.
const DST_PREVIEW_SPAN: Span = Span::days(366);
const DEFAULT_FORECAST_SPAN: Span = Span::days(1);
/// Maximum time range that one request may search for load peaks.
const MAX_FORECAST_SPAN: Span = Span::days(366);
/// How many of the busiest seconds (those with the most schedule occurrences) a response lists.
const MAX_PEAKS: usize = 20;
/// Default number of occurrences to list.
const DEFAULT_COUNT: usize = 10;

/// The next occurrences of a schedule.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = NextFires)]
pub struct NextOccurrences {
    #[schema(value_type = String)]
    pub schedule: Arc<str>,
    pub version: u32,
    pub zone: String,
    pub tz_version: Cow<'static, str>,
    pub from: Time,
    pub fires: Vec<NextOccurrence>,
    /// The first few occurrences in the listed period that will not run because a calendar (such as
    /// holidays) excludes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<ExcludedOccurrence>,
    /// Notes on how the schedule's cron expressions were interpreted, in cases where other cron
    /// implementations would differ.
    pub notes: Vec<String>,
    /// The DST transitions (UTC offset changes) that affect the schedule, and their effects.
    #[schema(value_type = Vec<Object>)]
    pub jumps: Vec<JumpView>,
}

/// An upcoming occurrence.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = NextFire)]
pub struct NextOccurrence {
    pub planned: Time,
    /// The start time, including jitter.
    pub fires_at: Time,
    /// The local time in the schedule's time zone.
    pub local: String,
    pub weekday: Cow<'static, str>,
    /// If the occurrence was moved from a day that a calendar excludes: the name of that calendar.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub calendar: Option<Arc<str>>,
}

/// An occurrence that a calendar excludes.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ExcludedFire)]
pub struct ExcludedOccurrence {
    pub planned: Time,
    pub local: String,
    #[schema(value_type = String)]
    pub calendar: Arc<str>,
}

/// The upcoming seconds in which the most occurrences are due, across all schedules; see
/// [`Forecast`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OccurrencePeaks {
    pub from: Time,
    pub until: Time,
    pub occurrences: u64,
    pub busiest: Vec<(Time, u64)>,
    pub histogram: BTreeMap<u64, u64>,
}

impl From<Forecast> for OccurrencePeaks {
    fn from(value: Forecast) -> OccurrencePeaks {
        OccurrencePeaks {
            from: value.from,
            until: value.until,
            occurrences: value.occurrences,
            busiest: value.busiest,
            histogram: value.histogram,
        }
    }
}

/// A change of UTC offset and its effect on the schedule; see [`Jump`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JumpView {
    pub at: Time,
    pub member: String,
    pub effect: OpenEnum<Effect>,
    pub wall_from: String,
    pub wall_to: String,
    pub count: usize,
    pub times: Vec<String>,
}

impl From<Jump> for JumpView {
    fn from(value: Jump) -> JumpView {
        JumpView {
            at: value.at,
            member: value.member,
            effect: value.effect.into(),
            wall_from: value.wall_from,
            wall_to: value.wall_to,
            count: value.count,
            times: value.times,
        }
    }
}

/// Lists a schedule's next occurrences and the effects of DST transitions on it.
#[utoipa::path(get, path = "/v1/schedules/{id}/next", tag = "schedules", params(
    ("count" = Option<u32>, Query, description = "The number of occurrences; 10 by default, at most 1,000"),
    ("from" = Option<String>, Query, description = "List occurrences after this time; now by default"), ("read" = Option<String>, Query),
), responses((status = 200, description = "The next occurrences", body = NextOccurrences)))]
pub async fn next(
    State(api): State<Arc<ApiState>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> ApiResult {
    let count = params.number("count", 1, OCCURRENCES_LISTED_MAX)?;
    let schedule = api.schedule(&id, params.local_read()?).await?;
    let version = schedule.version().ok_or_else(unexpected_outcome)?;
    let unfiltered = resume(
        parse_plan(&id, &version.definition)?,
        &schedule,
        api.clock.wall(),
    );
    let calendars = CalendarSet::snapshot(api.cluster()?.state());
    let upcoming = Upcoming::of(&schedule, &calendars, api.clock.wall())?;
    let plan = calendars.apply(unfiltered.clone());
    let from = params.time("from")?.unwrap_or_else(|| api.clock.wall());
    let count = count.unwrap_or(DEFAULT_COUNT);
    let fires = upcoming
        .iter()
        .flat_map(|upcoming| upcoming.after(from))
        .take(count);
    let calendar = |at| plan.ruling(at).map(|ruling| ruling.calendar);
    let fires = fires.map(|at| NextOccurrence {
        planned: at,
        fires_at: plan.fires_at(at),
        local: plan.shown(at),
        weekday: plan.weekday(at).into(),
        calendar: calendar(at),
    });
    let fires: Vec<NextOccurrence> = fires.collect();
    let last = fires.last().map(|last| last.planned);
    let until = unfiltered.after(from).without_limit();
    let until = until.take_while(|at| last.is_some_and(|last| *at < last));
    let excluded = until.filter(|at| plan.moved(*at).is_none());
    let excluded = excluded.filter_map(|at| {
        let planned = at;
        let local = unfiltered.shown(at);
        calendar(at).map(|calendar| ExcludedOccurrence {
            planned,
            local,
            calendar,
        })
    });
    let mut notes = plan.notes_at(api.clock.wall());
    notes.extend(
        plan.fixed_delay()
            .map(|_| "fixed_delay: these times assume that runs take no time".to_owned()),
    );
    Ok(json(&NextOccurrences {
        schedule: id,
        version: version.number,
        zone: plan.zone().to_owned(),
        tz_version: tz_version().into(),
        from,
        excluded: excluded.take(count).collect(),
        fires,
        notes,
        jumps: preview(&plan, from, DST_PREVIEW_SPAN)
            .into_iter()
            .map(JumpView::from)
            .collect(),
    }))
}

/// Counts the upcoming occurrences of all schedules per second, to find load peaks.
#[utoipa::path(get, path = "/v1/schedules/forecast", operation_id = "crowds", tag = "schedules", params(
    ("from" = Option<String>, Query, description = "Start of the forecast; now by default"),
    ("span" = Option<String>, Query, description = "Length of the forecast; 1 d by default, at most 366 d"), ("read" = Option<String>, Query),
), responses((status = 200, body = Object, description = "`busiest`: the seconds with the most occurrences. `histogram`: the number of seconds for \
     each occurrence count. Both cover occurrences before `until`")))]
pub async fn peaks(State(api): State<Arc<ApiState>>, params: Params) -> ApiResult {
    let from = params.time("from")?.unwrap_or_else(|| api.clock.wall());
    let span = params
        .span("span", MAX_FORECAST_SPAN)?
        .unwrap_or(DEFAULT_FORECAST_SPAN);
    let cluster = api.read_barrier(params.local_read()?).await?.clone();
    let calendars = CalendarSet::snapshot(cluster.state());
    let now = api.clock.wall();
    let work = move || {
        let mut counter = ForecastCounter::new(from, from.plus(span));
        let mut plans = Vec::new();
        for_each_schedule(&cluster, None, |s| {
            // Skip schedules whose timing rules cannot be parsed, because they never run.
            let upcoming = s
                .paused
                .is_none()
                .then(|| Upcoming::of(s, &calendars, now).ok()?);
            plans.extend(upcoming.flatten().map(|upcoming| upcoming.plan));
            if plans.len() == SCHEDULES_MAX {
                counter.add(&std::mem::take(&mut plans));
            }
        })?;
        counter.add(&plans);
        Ok::<_, Problem>(OccurrencePeaks::from(counter.finish(MAX_PEAKS)))
    };
    let result = tokio::task::spawn_blocking(work).await;
    Ok(json(&result.map_err(|_| unexpected_outcome())??))
}
