//! What is to come: when a schedule fires next, and how crowded the next time will be.

use axum::extract::State;
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;

use super::fires::schedules_of;
use super::id::ScheduleId;
use super::observed::Calendars;
use super::plan::plan_of;
use crate::api::base::params::Params;
use crate::api::base::problem::Answer;
use crate::api::request::Api;
use crate::api::request::write::{json, unasked};
use crate::calendar::{Jump, Plan, forecast, preview, tz_version};
use crate::model::limits::OCCURRENCES_LISTED_MAX;
use crate::model::{Span, Time};

/// How far ahead jumps of the clock are looked for, and seconds are counted, unless it is said.
const PREVIEW: Span = Span::days(366);
const FORECAST: Span = Span::days(1);
/// Forecasts look no further.
const FORECAST_MAX: Span = Span::days(366);
/// Seconds that a forecast names.
const BUSIEST: usize = 20;
/// Occurrences that are listed unless it is said.
const NEXT: usize = 10;

/// When a schedule fires next.
#[derive(Serialize, ToSchema)]
pub struct NextFires {
    #[schema(value_type = String)]
    schedule: Arc<str>,
    version: u32,
    zone: String,
    tz_version: &'static str,
    from: Time,
    fires: Vec<NextFire>,
    /// The first of those that calendars exclude until then.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    excluded: Vec<ExcludedFire>,
    /// What its expressions were read as, where others read them otherwise.
    notes: Vec<String>,
    /// The changes of the zone's offset that touch it, and what they do to it.
    #[schema(value_type = Vec<Object>)]
    jumps: Vec<Jump>,
}

/// An occurrence to come.
#[derive(Serialize, ToSchema)]
struct NextFire {
    planned: Time,
    /// With its jitter.
    fires_at: Time,
    /// On the clock of its zone.
    local: String,
    weekday: &'static str,
    /// The calendar that has moved it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    calendar: Option<Arc<str>>,
}

/// An occurrence that a calendar excludes.
#[derive(Serialize, ToSchema)]
struct ExcludedFire {
    planned: Time,
    local: String,
    #[schema(value_type = String)]
    calendar: Arc<str>,
}

/// Tells when a schedule fires next, and what the jumps of the wall clock do to it.
#[utoipa::path(get, path = "/v1/schedules/{id}/next", tag = "schedules", params(
    ("count" = Option<u32>, Query, description = "10 by default, at most 1,000"),
    ("from" = Option<String>, Query, description = "after this; now by default"), ("read" = Option<String>, Query),
), responses((status = 200, description = "The next occurrences", body = NextFires)))]
pub async fn next(
    State(api): State<Arc<Api>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> Answer {
    let count = params.number("count", 1, OCCURRENCES_LISTED_MAX)?;
    let s = api.schedule(&id, params.local_read()?).await?;
    let version = s.version().ok_or_else(unasked)?;
    let whole = plan_of(&id, &version.definition)?;
    let plan = Calendars::now(api.cluster()?.state()).observed(whole.clone());
    let from = params.time("from")?.unwrap_or_else(|| api.clock.wall());
    let over = s.deleted.is_some() || version.until.is_some();
    let count = if over { 0 } else { count.unwrap_or(NEXT) };
    let fires = plan.after(from).having_run(version.runs).take(count);
    let calendar = |at| plan.ruling(at).map(|ruling| ruling.calendar);
    let fires = fires.map(|at| NextFire {
        planned: at,
        fires_at: plan.fires_at(at),
        local: plan.shown(at),
        weekday: plan.weekday(at),
        calendar: calendar(at),
    });
    let fires: Vec<NextFire> = fires.collect();
    let last = fires.last().map(|last| last.planned);
    let until = whole.after(from).without_limit();
    let until = until.take_while(|at| last.is_some_and(|last| *at < last));
    let excluded = until.filter(|at| plan.moved(*at).is_none());
    let excluded = excluded.filter_map(|at| {
        let (planned, local) = (at, whole.shown(at));
        calendar(at).map(|calendar| ExcludedFire {
            planned,
            local,
            calendar,
        })
    });
    Ok(json(&NextFires {
        schedule: id,
        version: version.number,
        zone: plan.zone().to_owned(),
        tz_version: tz_version(),
        from,
        excluded: excluded.take(count).collect(),
        fires,
        notes: plan.notes(),
        jumps: preview(&plan, from, PREVIEW),
    }))
}

/// Counts how many occurrences of all schedules fall into each second of the time to come.
#[utoipa::path(get, path = "/v1/schedules/forecast", tag = "schedules", params(
    ("from" = Option<String>, Query, description = "now by default"),
    ("span" = Option<String>, Query, description = "1 d by default, at most 366 d"), ("read" = Option<String>, Query),
), responses((status = 200, body = Object, description = "`busiest`: the most crowded seconds with their \
    occurrences; `histogram`: how many seconds have so many; both for what fires before `until`")))]
pub async fn crowds(State(api): State<Arc<Api>>, params: Params) -> Answer {
    let from = params.time("from")?.unwrap_or_else(|| api.clock.wall());
    let span = params.span("span", FORECAST_MAX)?.unwrap_or(FORECAST);
    let cluster = api.reading(params.local_read()?).await?;
    let schedules = schedules_of(cluster, None);
    let calendars = Calendars::now(cluster.state());
    let work = move || {
        let living = schedules
            .iter()
            .filter(|s| s.deleted.is_none() && s.paused.is_none());
        let open = living.filter_map(|s| Some((s, s.version().filter(|v| v.until.is_none())?)));
        // What cannot be read does not fire.
        let plans = open.filter_map(|(s, version)| plan_of(&s.id, &version.definition).ok());
        let plans: Vec<Plan> = plans.map(|plan| calendars.observed(plan)).collect();
        forecast(&plans, from, from.plus(span), BUSIEST)
    };
    let seen = tokio::task::spawn_blocking(work).await;
    Ok(json(&seen.map_err(|_| unasked())?))
}
