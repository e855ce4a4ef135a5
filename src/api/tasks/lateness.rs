//! Routes for overdue tasks and for the scheduling delay histogram.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::explain::explain;
use super::filter::TaskFilterDto;
use crate::api::request::ApiState;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::api::types::task_view::TaskView;
use crate::model::limits::PAGE_MAX;
use crate::model::{Mistake, Span, Stage, Task, Time};
use crate::state::{DELAY_BUCKETS_MS, MINUTES_KEPT, MinuteDelayStats, TaskFilter, TimelineScan};

/// By default, a task that has not started counts as overdue this long after its due time. Nodes
/// record the start of an attempt in the Raft log only after about a second, so a lower threshold
/// could count tasks that are already running.
const DEFAULT_OVERDUE_THRESHOLD: Span = Span::seconds(2);
const MAX_OVERDUE_THRESHOLD: Span = Span::days(366);
/// Default time span of the scheduling delay histogram.
const DEFAULT_SPAN: Span = Span::hours(3);
/// Maximum number of time buckets in a response.
const MAX_BUCKETS: u64 = 90;
/// Maximum number of groups of overdue tasks. Explaining one may take a request to every node.
const GROUPS_MAX: usize = 20;
const MINUTE: Span = Span::minutes(1);

/// Overdue tasks: due, but not yet started.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Late)]
pub struct OverdueTasks {
    /// The number of overdue tasks.
    pub count: usize,
    /// True if `count` is only a lower bound.
    pub more: bool,
    /// Some of the tasks, most overdue first.
    pub tasks: Vec<TaskView>,
    /// If requested: the 1,000 most overdue tasks by application and target, largest group first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<OverdueGroup>,
}

/// Overdue tasks with the same application and target, which usually wait for the same reason.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = LateGroup)]
pub struct OverdueGroup {
    pub app: String,
    /// The URL with its IDs replaced by `…`, the handler or the queue.
    pub target: String,
    pub tasks: usize,
    /// The ID of the most overdue task.
    pub example: String,
    /// When that task became due.
    pub since: Time,
    /// What that task waits for, as `explain` says.
    pub cause: String,
}

/// Lists overdue tasks: tasks that are due but whose delivery has not started.
#[utoipa::path(get, path = "/v1/late", operation_id = "list_late", tag = "tasks", params(
    ("app" = Option<String>, Query),
    ("by" = Option<String>, Query, description = "Only tasks overdue by more than this; 2 s by default"),
    ("groups" = Option<u32>, Query, description = "Also return up to this many groups with their causes; at most 20"),
    ("limit" = Option<u32>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "The most overdue tasks", body = OverdueTasks)))]
pub async fn late(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let selected = scope.narrow(TaskFilterDto::from_params(&params)?)?;
    let limit = params.limit()?;
    let groups = params.number("groups", 1, GROUPS_MAX)?;
    let threshold = params
        .span("by", MAX_OVERDUE_THRESHOLD)?
        .unwrap_or(DEFAULT_OVERDUE_THRESHOLD);
    let cluster = api.read_barrier(params.local_read()?).await?;
    let before = Time(api.clock.wall().0.saturating_sub(threshold.0));
    let ((overdue, is_lower_bound), triggered_until, shards) = cluster.read(|state| {
        Ok((
            state.count_delayed(before)?,
            state.triggered_until(),
            state.shard_total(),
        ))
    })?;
    // Also count due tasks that have not even been assigned to a node. They stay `Scheduled` or
    // `Retrying` if there is no leader, or if the leader cannot keep up.
    let untriggered = [Stage::Scheduled, Stage::Retrying].into_iter();
    let untriggered = untriggered.filter(|_| triggered_until < before);
    // The state only counts overdue tasks across all applications. A part is counted by listing it.
    let is_partial = selected.app.is_some() || selected.among_apps.is_some();
    let (mut count, mut more, listed) = if is_partial {
        (0, false, PAGE_MAX)
    } else {
        (overdue, is_lower_bound, groups.map_or(limit, |_| PAGE_MAX))
    };
    let mut tasks = Vec::<Task>::new();
    for stage in [Stage::Triggered].into_iter().chain(untriggered) {
        let filter = TaskFilter {
            stage: Some(stage),
            ..selected.clone()
        };
        if let Some(timeline) = TimelineScan::new(&filter, None, before, listed) {
            let page = cluster.timeline(timeline)?;
            if is_partial || stage != Stage::Triggered {
                count += page.tasks.len();
                more |= page.next.is_some();
            }
            tasks.extend(page.tasks);
        }
    }
    tasks.sort_by_key(|task| (task.at, task.seq));
    let groups = match groups {
        Some(max) => api.overdue_groups(&tasks, max).await?,
        None => Vec::new(),
    };
    tasks.truncate(limit);
    let tasks = tasks.iter().map(|task| TaskView::new(task, shards));
    Ok(json(&OverdueTasks {
        count,
        more,
        tasks: tasks.collect::<Result<_, _>>()?,
        groups,
    }))
}

impl ApiState {
    /// Returns the `max` largest groups among `tasks`, which are sorted by time.
    async fn overdue_groups(
        &self,
        tasks: &[Task],
        max: usize,
    ) -> Result<Vec<OverdueGroup>, Problem> {
        let mut groups = BTreeMap::new();
        for task in tasks {
            let Mistake { app, target, .. } = Mistake::of(task);
            groups.entry((app, target)).or_insert((task, 0)).1 += 1;
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, (first, count))| (Reverse(*count), first.at));
        let explained =
            groups
                .into_iter()
                .take(max)
                .map(|((app, target), (first, tasks))| async move {
                    let is_paused =
                        (self.cluster()?.state()).read(|state| state.pause_of(first).is_some());
                    let mut sentences = explain(first, &[], self.clock.wall(), is_paused);
                    self.explain_wait(first, &mut sentences).await?;
                    Ok(OverdueGroup {
                        app: app.to_string(),
                        target,
                        tasks,
                        example: first.key.id.to_string(),
                        since: first.at,
                        cause: sentences.pop().unwrap_or_default(),
                    })
                });
        futures::future::try_join_all(Vec::from_iter(explained)).await
    }
}

/// A histogram of scheduling delay (start time minus due time), over time.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Lateness)]
pub struct LatenessHistogram {
    /// When this node started collecting. There is no data for earlier times.
    pub since: Option<Time>,
    /// The length of time that each bucket of the histogram covers.
    #[schema(value_type = String)]
    pub step: Span,
    /// The upper bounds of the ranges into which delays are sorted. One additional range counts all
    /// longer delays.
    #[schema(value_type = Vec<String>)]
    pub bounds: Vec<Span>,
    /// Consecutive time buckets, oldest first.
    pub stretches: Vec<LatenessBucket>,
}

/// The deliveries, across all nodes, that started in one time bucket.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Stretch)]
pub struct LatenessBucket {
    pub at: Time,
    /// The number of deliveries whose start delay fell into each range. The histogram's `bounds`
    /// define the ranges.
    pub late: Vec<u64>,
    /// The number of failed attempts.
    pub failed: u64,
    /// The number of tasks that became done.
    #[serde(default)]
    pub done: u64,
    /// The number of tasks that became dead.
    #[serde(default)]
    pub dead: u64,
}

/// Returns a histogram of scheduling delay across all nodes, per time bucket.
#[utoipa::path(get, path = "/v1/lateness", tag = "tasks", params(
    ("span" = Option<String>, Query, description = "How far to look back; 3 h by default, at most 1 d"),
    ("read" = Option<String>, Query),
), responses((status = 200, description = "The histogram", body = LatenessHistogram)))]
pub async fn lateness(State(api): State<Arc<ApiState>>, params: Params) -> ApiResult {
    let max_span = Span(MINUTES_KEPT * MINUTE.0);
    let span = params
        .span("span", max_span)?
        .unwrap_or(DEFAULT_SPAN)
        .max(MINUTE);
    let cluster = api.read_barrier(params.local_read()?).await?;
    let step = Span(span.0.div_ceil(MAX_BUCKETS).div_ceil(MINUTE.0) * MINUTE.0);
    let count = span.0.div_ceil(step.0);
    let last = api.clock.wall().0 / step.0;
    let first = last.saturating_sub(count - 1);
    let bucket_start = |slot: u64| Time(slot * step.0);
    let mut stretches: Vec<LatenessBucket> = (first..=last)
        .map(|slot| LatenessBucket {
            at: bucket_start(slot),
            late: vec![0; DELAY_BUCKETS_MS.len() + 1],
            failed: 0,
            done: 0,
            dead: 0,
        })
        .collect();
    let (since, minutes): (_, Vec<(Time, MinuteDelayStats)>) = cluster.state().read(|state| {
        let pace = state.delay_stats();
        (pace.since(), pace.minutes(bucket_start(first)).collect())
    });
    for (at, minute) in minutes {
        let slot = (at.0 / step.0).checked_sub(first);
        if let Some(bucket) = slot.and_then(|slot| stretches.get_mut(slot as usize)) {
            let counts = bucket.late.iter_mut().zip(minute.late);
            counts.for_each(|(sum, n)| *sum += u64::from(n));
            bucket.failed += u64::from(minute.failed);
            bucket.done += u64::from(minute.done);
            bucket.dead += u64::from(minute.dead);
        }
    }
    Ok(json(&LatenessHistogram {
        since,
        step,
        bounds: DELAY_BUCKETS_MS.into_iter().map(Span).collect(),
        stretches,
    }))
}
