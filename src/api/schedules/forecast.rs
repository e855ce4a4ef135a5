//! `GET /v1/forecast`: counts upcoming tasks and schedule occurrences in time buckets.
//!
//! Computing the occurrences of thousands of schedules takes too long for one request, so results
//! are cached while they remain valid. Each request continues the computation for a bounded time,
//! and reports up to when the forecast is complete. With more than [`SCHEDULES_MAX`] active
//! schedules, the occurrences are estimated from a sample.

use axum::Extension;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use utoipa::ToSchema;

use super::calendars::set::CalendarSet;
use super::scans::{ENTRIES_PER_BATCH, first_ids};
use super::upcoming::Upcoming;
use crate::api::request::ApiState;
use crate::api::request::propose::{json, unexpected_outcome};
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::calendar::Plan;
use crate::model::limits::{FORECAST_SAMPLE, FORECAST_SAMPLE_MIN, SCHEDULES_MAX};
use crate::model::{Clock, Schedule, Span, Time};
use crate::raft::{Busy, Cluster};
use crate::state::{ForecastScan, ScheduleSet};

/// The smallest bucket width. Occurrences are cached at this resolution.
const MIN_BUCKET: Span = Span::minutes(5);
/// Maximum number of buckets in a response.
const MAX_BUCKETS: u64 = 72;
const DEFAULT_SPAN: Span = Span::hours(6);
const MAX_SPAN: Span = Span::days(1);
/// Number of buckets of one schedule's occurrences that are computed before moving on to the next
/// schedule.
const BUCKETS_PER_ROUND: u64 = Span::hours(1).0 / MIN_BUCKET.0;
/// Time that one request may spend sampling schedules, and again computing their occurrences.
const TIME_BUDGET: Duration = Duration::from_millis(40);
/// Tasks and schedules stay cached for this multiple of the time it took to read them, which limits the
/// cost to 1/500 of a core.
const CACHE_TTL_FACTOR: u32 = 500;
/// Number of next occurrences listed in a response.
const MAX_NEXT_RUNS: usize = 20;

/// Cached occurrence and task counts, shared between forecast requests.
#[derive(Default)]
pub struct ForecastCache(Mutex<CacheState>);

#[derive(Default)]
struct CacheState {
    plans: BTreeMap<Arc<str>, PlanEntry>,
    /// The calendars that `plans` observe.
    calendars: CalendarSet,
    tasks: Option<TaskCounts>,
    sample: Option<Arc<Sample>>,
}

/// The schedules whose occurrences are counted, without their run history.
struct Sample {
    schedules: Vec<Schedule>,
    /// The number of active schedules, and the size of all definitions.
    key: (u64, u64),
    expires: Duration,
}

/// A cache of the number of waiting tasks that are due in each time bucket of a forecast.
struct TaskCounts {
    /// The cache key: start time, bucket width and number of buckets.
    key: (Time, Span, usize),
    buckets: Vec<u64>,
    until: Time,
    expires: Duration,
}

/// The cached occurrences of one active schedule.
struct PlanEntry {
    born: u64,
    version: u32,
    /// The schedule's timing rules: `None` if not parsed yet; `Some(None)` if they are invalid, in
    /// which case the schedule never runs.
    plan: Option<Option<Plan>>,
    /// The number of times that the schedule's current version has run, which counts towards its
    /// `max_runs` limit.
    runs: u64,
    next: Option<Time>,
    /// The number of occurrences in each time bucket, keyed by the bucket's start time divided by
    /// [`MIN_BUCKET`].
    buckets: BTreeMap<u64, u64>,
    /// Occurrences have been counted for every time bucket with a number below this one.
    counted: u64,
}

/// A forecast of the tasks and schedule occurrences due in the coming hours.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Forthcoming)]
pub struct ForecastView {
    pub from: Time,
    /// The counts are complete up to this time. If it is earlier than requested, the forecast is
    /// still being computed; repeat the request.
    pub until: Time,
    /// The length of time that each bucket of the forecast covers.
    #[schema(value_type = String)]
    pub step: Span,
    pub stretches: Vec<ForecastBucket>,
    /// The schedules that run next.
    pub next: Vec<NextRunView>,
    /// Whether `runs` is estimated from a sample, because more than 10,000 schedules are active.
    #[serde(default)]
    pub estimated: bool,
}

/// One time bucket of a forecast.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ForthcomingStretch)]
pub struct ForecastBucket {
    pub at: Time,
    /// The number of waiting tasks due in this bucket, including retries.
    pub tasks: u64,
    /// The number of schedule occurrences in this bucket.
    pub runs: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = NextRun)]
pub struct NextRunView {
    #[schema(value_type = String)]
    pub schedule: Arc<str>,
    pub at: Time,
}

/// Forecasts the number of waiting tasks and schedule occurrences due in the coming hours.
#[utoipa::path(get, path = "/v1/forecast", tag = "tasks", params(
    ("span" = Option<String>, Query, description = "How far to look ahead; 6 h by default, at most 1 d"),
    ("read" = Option<String>, Query),
), responses((status = 200, description = "The forecast", body = ForecastView)))]
pub async fn forecast(
    State(api): State<Arc<ApiState>>,
    Extension(cache): Extension<Arc<ForecastCache>>,
    params: Params,
) -> ApiResult {
    let span = params
        .span("span", MAX_SPAN)?
        .unwrap_or(DEFAULT_SPAN)
        .max(MIN_BUCKET);
    let cluster = api.read_barrier(params.local_read()?).await?.clone();
    let work = move || {
        let mut cached = cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = api.clock.wall();
        let step = Span(span.0.div_ceil(MAX_BUCKETS).div_ceil(MIN_BUCKET.0) * MIN_BUCKET.0);
        let count = span.0.div_ceil(step.0) as usize;
        let from = Time(now.0 / step.0 * step.0);
        let end = Time(from.0 + step.0 * count as u64);
        let mut buckets = vec![(0, 0); count];
        let mut until = end;
        let sample = cached.sample(&cluster, &*api.clock)?;
        let schedules = &sample.schedules;
        let (active, _) = sample.key;
        let estimated = active > SCHEDULES_MAX as u64;
        cached.sync(schedules, CalendarSet::snapshot(cluster.state()));
        let deadline = api.clock.steady() + TIME_BUDGET;
        let out_of_time = || api.clock.steady() >= deadline;
        until = until.min(cached.expand(schedules, (now, end), out_of_time));
        for (at, runs) in cached.runs() {
            let slot = at.0.checked_sub(from.0).map(|past| past / step.0);
            if let Some(slot) = slot.and_then(|slot| buckets.get_mut(slot as usize)) {
                slot.1 += runs;
            }
        }
        let counted = cached.tasks(&*api.clock, (from, step, count), |load| cluster.load(load))?;
        until = until.min(counted.until);
        for (slot, tasks) in buckets.iter_mut().zip(&counted.buckets) {
            slot.0 = *tasks;
        }
        let stretches = buckets.into_iter().enumerate().map(|(n, (tasks, runs))| {
            let at = Time(from.0 + step.0 * n as u64);
            let runs = if estimated {
                runs * active / schedules.len().max(1) as u64
            } else {
                runs
            };
            ForecastBucket { at, tasks, runs }
        });
        let candidates = if estimated {
            next_in_index(&cluster, now)?
        } else {
            cached.next()
        };
        Ok::<_, Problem>(ForecastView {
            from: now,
            until,
            step,
            stretches: stretches.collect(),
            next: next_runs(&cluster, candidates, &cached.calendars, now)?,
            estimated,
        })
    };
    let result = tokio::task::spawn_blocking(work).await;
    Ok(json(&result.map_err(|_| unexpected_outcome())??))
}

/// Returns the schedules that are due next, as far as one batch of the index shows them.
fn next_in_index(cluster: &Cluster, now: Time) -> Result<Vec<Arc<str>>, Busy> {
    let page =
        cluster.read(|state| state.due_schedules((now, Time::MAX), None, ENTRIES_PER_BATCH))?;
    Ok(page.items.into_iter().map(|(_, id)| id).collect())
}

/// Returns the next runs of the first `candidates` that have one, earliest first.
fn next_runs(
    cluster: &Cluster,
    candidates: Vec<Arc<str>>,
    calendars: &CalendarSet,
    now: Time,
) -> Result<Vec<NextRunView>, Busy> {
    let mut next = Vec::new();
    for id in candidates.into_iter().take(ENTRIES_PER_BATCH) {
        let schedule = cluster.read(|state| state.schedule(&id))?;
        let upcoming = schedule.and_then(|s| Upcoming::of(&s, calendars, now).ok()?);
        let at = upcoming.and_then(|upcoming| upcoming.next_run());
        next.extend(at.map(|at| NextRunView { schedule: id, at }));
        if next.len() == MAX_NEXT_RUNS {
            break;
        }
    }
    next.sort_by(|a, b| (a.at, &a.schedule).cmp(&(b.at, &b.schedule)));
    Ok(next)
}

impl CacheState {
    /// Returns the active schedules or a sample of them, from the cache if it is still valid.
    fn sample(&mut self, cluster: &Cluster, clock: &dyn Clock) -> Result<Arc<Sample>, Busy> {
        let counts = cluster.state().read(|state| state.schedule_stats().counts);
        let started = clock.steady();
        let key = (counts.live - counts.paused, counts.bytes);
        let is_sampled = key.0 > SCHEDULES_MAX as u64;
        // A sample stays representative while the number of schedules changes a little.
        let is_similar = |(active, _): (u64, u64)| {
            active > SCHEDULES_MAX as u64 && active.abs_diff(key.0) < key.0 / 100
        };
        let is_valid = |sample: &Arc<Sample>| {
            started < sample.expires && (sample.key == key || is_similar(sample.key))
        };
        if let Some(sample) = self.sample.clone().filter(is_valid) {
            return Ok(sample);
        }
        let max = if is_sampled {
            FORECAST_SAMPLE
        } else {
            SCHEDULES_MAX
        };
        let mut schedules = Vec::new();
        for id in first_ids(cluster, ScheduleSet::Active, max)? {
            schedules.extend(cluster.read(|state| state.schedule(&id))?.map(|s| s.head()));
            // The ids are ordered by hash, so any prefix of them is a fair sample.
            let is_enough = is_sampled && schedules.len() >= FORECAST_SAMPLE_MIN;
            if is_enough && clock.steady() >= started + TIME_BUDGET {
                break;
            }
        }
        let now = clock.steady();
        let expires = now + now.saturating_sub(started) * CACHE_TTL_FACTOR;
        Ok(self
            .sample
            .insert(Arc::new(Sample {
                schedules,
                key,
                expires,
            }))
            .clone())
    }

    /// Drops the cache entries of changed or inactive schedules, and adds entries for new ones.
    fn sync(&mut self, schedules: &[Schedule], calendars: CalendarSet) {
        let mut before = std::mem::take(&mut self.plans);
        if !calendars.is_same(&self.calendars) {
            before.retain(|_, entry| entry.plan().is_some_and(|plan| plan.calendars().is_none()));
            self.calendars = calendars;
        }
        for schedule in schedules {
            let version = schedule.version().filter(|version| version.until.is_none());
            let Some(version) =
                version.filter(|_| schedule.deleted.is_none() && schedule.paused.is_none())
            else {
                continue;
            };
            let born = schedule.born;
            let number = version.number;
            let runs = version.runs;
            let cached = before.remove(&schedule.id);
            let cached = cached.filter(|e| (e.born, e.version) == (born, number));
            let entry = cached.unwrap_or_else(|| PlanEntry {
                born,
                version: number,
                plan: None,
                runs,
                next: None,
                buckets: BTreeMap::new(),
                counted: 0,
            });
            self.plans
                .insert(schedule.id.clone(), PlanEntry { runs, ..entry });
        }
    }

    /// Computes further occurrences of all schedules until `out_of_time` returns true. Returns the
    /// time before which all occurrences are counted.
    fn expand(
        &mut self,
        schedules: &[Schedule],
        (now, end): (Time, Time),
        out_of_time: impl Fn() -> bool,
    ) -> Time {
        let first = now.0 / MIN_BUCKET.0;
        for schedule in schedules {
            let Some(entry) = self.plans.get_mut(&schedule.id) else {
                continue;
            };
            if entry.plan.is_none() {
                if out_of_time() {
                    return now;
                }
                let upcoming = Upcoming::of(schedule, &self.calendars, now).ok().flatten();
                entry.plan = Some(upcoming.map(|upcoming| upcoming.plan));
            }
            entry.advance(now, first);
        }
        let end = end.0.div_ceil(MIN_BUCKET.0);
        let mut upto = first;
        while upto < end {
            let round = (upto + BUCKETS_PER_ROUND).min(end);
            for entry in self.plans.values_mut().filter(|e| e.counted < round) {
                if out_of_time() {
                    return Time(upto * MIN_BUCKET.0);
                }
                entry.count(first, round);
            }
            upto = round;
        }
        Time(end * MIN_BUCKET.0)
    }

    /// Returns the cached occurrence counts, each with the start time of its bucket.
    fn runs(&self) -> impl Iterator<Item = (Time, u64)> {
        let buckets = self.plans.values().flat_map(|entry| &entry.buckets);
        buckets.map(|(slot, n)| (Time(slot * MIN_BUCKET.0), *n))
    }

    /// Returns the schedules in the order of their next occurrences.
    fn next(&self) -> Vec<Arc<str>> {
        let plans = self.plans.iter();
        let mut next = Vec::from_iter(plans.filter_map(|(id, entry)| {
            let planned = entry.next?;
            Some((entry.plan()?.moved(planned).unwrap_or(planned), id))
        }));
        next.sort_unstable();
        next.into_iter().map(|(_, id)| id.clone()).collect()
    }

    /// Returns the waiting tasks per bucket, from the cache if it is still valid.
    fn tasks(
        &mut self,
        clock: &dyn Clock,
        key: (Time, Span, usize),
        count: impl FnOnce(&mut ForecastScan) -> Result<(), Busy>,
    ) -> Result<&TaskCounts, Problem> {
        let started = clock.steady();
        let cached = self.tasks.take();
        let cached = cached.filter(|cached| cached.key == key && started < cached.expires);
        let counted = match cached {
            Some(counted) => counted,
            None => {
                let (from, step, buckets) = key;
                let mut load = ForecastScan::new(from, step, buckets);
                count(&mut load)?;
                let (buckets, until) = load.into_counts();
                let now = clock.steady();
                TaskCounts {
                    key,
                    buckets,
                    until,
                    expires: now + now.saturating_sub(started) * CACHE_TTL_FACTOR,
                }
            }
        };
        Ok(self.tasks.insert(counted))
    }
}

impl PlanEntry {
    fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()?.as_ref()
    }

    /// Updates the schedule's cached next occurrence if it is no longer after `now`, and drops the
    /// counts of time buckets numbered below `first`.
    fn advance(&mut self, now: Time, first: u64) {
        if self.next.is_none_or(|next| next <= now) {
            let next = self
                .plan()
                .map(|plan| plan.after(now).having_run(self.runs));
            self.next = next.and_then(|mut next| next.next());
        }
        if self
            .buckets
            .first_key_value()
            .is_some_and(|(slot, _)| *slot < first)
        {
            self.buckets = self.buckets.split_off(&first);
        }
    }

    /// Counts the schedule's occurrences in the time buckets numbered `first..upto`, skipping
    /// buckets that are already counted.
    fn count(&mut self, first: u64, upto: u64) {
        let from = self.counted.max(first);
        let mut buckets = std::mem::take(&mut self.buckets);
        if let Some(plan) = self.plan() {
            let planned = plan.since(Time(from * MIN_BUCKET.0)).having_run(self.runs);
            for at in planned.take_while(|at| at.0 < upto * MIN_BUCKET.0) {
                *buckets
                    .entry(plan.fires_at(at).0 / MIN_BUCKET.0)
                    .or_default() += 1;
            }
        }
        self.buckets = buckets;
        self.counted = upto;
    }
}
