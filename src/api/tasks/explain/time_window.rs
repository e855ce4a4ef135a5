//! `GET /v1/explain`: explains what happened around a given time, for example why order 31 timed
//! out at 19:04:25.
//!
//! If the request selects tasks by label, the response describes their state at that time.
//! Otherwise it summarises failures and delays by target, and lists cluster events. Both are
//! derived from the Raft log and are the same on every node, except for sentences that name the
//! responding node.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use super::incidents::{IncidentCollector, IncidentView, describe_cluster_events};
use super::local_time::LocalTimeFormat;
use super::past_status::{describe_status_at, distance_to_activity};
use crate::api::request::ApiState;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::{json, unexpected_outcome};
use crate::api::tasks::explain::explain;
use crate::api::tasks::filter::TaskFilterDto;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::executor::BreakerState;
use crate::model::limits::PAGE_MAX;
use crate::model::{Span, Time};
use crate::raft::{Busy, Cluster};
use crate::state::{TaskFilter, TaskHistory, TimeWindowScan};

/// Default window before and after the requested time.
const DEFAULT_WINDOW: Span = Span::minutes(1);
const MAX_WINDOW: Span = Span::hours(1);
/// The time window to explain is narrowed if it contains too many events to scan, but never below
/// this.
const MIN_WINDOW: Span = Span::seconds(1);
/// Maximum number of tasks explained in full. Those active closest to the requested time come
/// first.
const MAX_EXPLAINED_TASKS: usize = 10;
/// Maximum number of tasks that a response lists by name only, in addition to those that it
/// explains in full.
const MAX_NAMED_TASKS: usize = 20;
/// If the window ended at most this long ago, the response includes current circuit breaker states.
const RECENT: Span = Span::minutes(1);

/// An explanation of what happened around a given time.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ExplanationAt)]
pub struct WindowExplanation {
    /// The start of the examined window.
    pub from: Time,
    pub to: Time,
    /// The explanation. Times use the UTC offset of the `at` parameter.
    pub sentences: Vec<String>,
    /// If the request has a label filter: the matching tasks, nearest in time first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskAtTime>,
    /// If the request has no label filter: the failures and delays in the window, grouped by target
    /// and cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<IncidentView>,
    /// Whether all available data for the window was examined.
    pub complete: bool,
}

/// The state of a task at the requested time.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = TaskThen)]
pub struct TaskAtTime {
    pub app: String,
    pub id: String,
    /// The task's current stage.
    pub stage: Cow<'static, str>,
    /// What the task was doing at the requested time.
    pub then: String,
    /// The full explanation of the task.
    pub sentences: Vec<String>,
}

/// The parsed parameters of a request.
struct ExplainQuery {
    at: Time,
    from: Time,
    to: Time,
    now: Time,
    within: Span,
    local: LocalTimeFormat,
    filter: TaskFilter,
    scope: Scope,
}

/// Explains why tasks were late, failed or were retried around a given time.
#[utoipa::path(get, path = "/v1/explain", operation_id = "explain_at", tag = "history", params(
    ("at" = String, Query, description = "The time, in RFC 3339 format; the response uses its UTC offset"),
    ("within" = Option<String>, Query, description = "The window before and after `at`; 1m by default, at most 1h"),
    ("app" = Option<String>, Query), ("label.KEY" = Option<String>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "The explanation", body = WindowExplanation)))]
pub async fn explain_at(
    State(api): State<Arc<ApiState>>,
    scope: Scope,
    params: Params,
) -> ApiResult {
    let query = ExplainQuery::from_params(&params, scope, api.clock.wall())?;
    let cluster = api.read_barrier(params.local_read()?).await?.clone();
    let open_breakers = api.describe_open_breakers(&query, cluster.node());
    let work = move || {
        if query.filter.labels.is_empty() {
            query.explain_incidents(&cluster, open_breakers)
        } else {
            query.explain_labelled(&cluster)
        }
    };
    let result = tokio::task::spawn_blocking(work).await;
    let result = result.map_err(|_| unexpected_outcome())??;
    Ok(json(&result))
}

impl ApiState {
    /// Describes the circuit breakers that are currently open on this node, if the query is about
    /// the recent past.
    fn describe_open_breakers(&self, query: &ExplainQuery, node: u64) -> Vec<String> {
        if query.scope.is_isolated() || query.to.plus(RECENT) < query.now {
            return Vec::new();
        }
        let status = (self.targets)().into_iter();
        let open_breakers = status.filter(|status| status.breaker != BreakerState::Closed);
        let sentence = |target| {
            format!(
                "The responding node {node} is holding back the deliveries to {target} that keep \
                 failing: their circuit breaker is open."
            )
        };
        open_breakers
            .map(|status| sentence(status.target))
            .collect()
    }
}

impl ExplainQuery {
    fn from_params(params: &Params, scope: Scope, now: Time) -> Result<ExplainQuery, Problem> {
        let missing =
            || Problem::invalid("`at` is required, for example at=2026-01-31T19:04:25%2B08:00");
        let at = params.time("at")?.ok_or_else(missing)?;
        if at > now {
            return Err(Problem::invalid(format!(
                "`at`: {at} is in the future; the current time is {now}"
            )));
        }
        let filter = scope.narrow(TaskFilterDto::from_params(params)?)?;
        if filter.app.is_none() {
            scope.require_parameter("app")?;
        }
        let mut query = ExplainQuery {
            at,
            from: at,
            to: at,
            now,
            within: DEFAULT_WINDOW,
            local: LocalTimeFormat::from_timestamp(params.get("at").unwrap_or_default(), at),
            filter,
            scope,
        };
        query.set_window(params.span("within", MAX_WINDOW)?.unwrap_or(DEFAULT_WINDOW));
        Ok(query)
    }

    fn set_window(&mut self, within: Span) {
        self.within = within;
        self.from = Time(self.at.0.saturating_sub(within.0));
        self.to = self.at.plus(within).min(self.now);
    }

    fn explanation(&self, sentences: Vec<String>, complete: bool) -> WindowExplanation {
        WindowExplanation {
            from: self.from,
            to: self.to,
            sentences: sentences
                .iter()
                .map(|text| self.local.localise(text))
                .collect(),
            tasks: Vec::new(),
            troubles: Vec::new(),
            complete,
        }
    }

    /// Returns a note such as `Times without a date are on 2026-11-08, at UTC+08:00.`
    fn time_zone_note(&self) -> String {
        format!("Times without a date are on {}.", self.local.describe())
    }

    /// Explains the state of the tasks that match the labels.
    fn explain_labelled(&self, cluster: &Cluster) -> Result<WindowExplanation, Problem> {
        let (found, all) = self.find_labelled(cluster)?;
        let with_distance = |history: TaskHistory| {
            (
                distance_to_activity(&history.task, &history.rows, self.at),
                history,
            )
        };
        let mut found: Vec<(Span, TaskHistory)> = found.into_iter().map(with_distance).collect();
        found.sort_by_key(|(gap, _)| *gap);
        let near = found.partition_point(|(gap, _)| *gap <= self.within);
        let mut sentences = vec![
            self.time_zone_note(),
            self.describe_count(near, all.then_some(found.len())),
        ];
        if all && found.is_empty() {
            let floor = cluster.read(|state| Ok(state.labels_floor()))?;
            if floor > Time(0) {
                sentences.push(format!(
                    "Tasks that were done or cancelled before {floor} can no longer be found by \
                     label; try `horolog task explain APP ID` with the application and ID."
                ));
            }
        }
        let explained = near.clamp(1, MAX_EXPLAINED_TASKS);
        let rest = found
            .get(explained..near)
            .unwrap_or_default()
            .iter()
            .take(MAX_NAMED_TASKS);
        let rest: Vec<String> = rest
            .map(|(_, history)| history.task.key.to_string())
            .collect();
        if !rest.is_empty() {
            sentences.push(format!("Other matching tasks include {}.", rest.join(", ")));
        }
        let tasks = found
            .iter()
            .take(explained)
            .map(|(_, history)| self.task_at_time(cluster, history));
        Ok(WindowExplanation {
            tasks: tasks.collect(),
            ..self.explanation(sentences, all)
        })
    }

    /// Returns the histories of the tasks that match the label filter, and whether the list is
    /// complete. If the matches exceed one page, only tasks that were active in the requested time
    /// window are returned.
    fn find_labelled(&self, cluster: &Cluster) -> Result<(Vec<TaskHistory>, bool), Busy> {
        let page = cluster.list(&self.filter, None, PAGE_MAX)?;
        let mut found = Vec::new();
        if page.next.is_none() {
            for task in &page.tasks {
                found.extend(cluster.read(|state| state.histories(&task.key))?);
            }
            return Ok((found, true));
        }
        let mut scan = TimeWindowScan::new(self.from, self.to, self.filter.app.as_deref());
        cluster.scan_time_window(&mut scan, &mut |history| {
            if found.len() < PAGE_MAX && self.filter.matches_record(&history.task) {
                found.push(history.clone());
            }
        })?;
        Ok((found, false))
    }

    /// Returns a sentence that says how many tasks match the label filter. `near` counts those
    /// active around the requested time; `all` is the total, or `None` if there are too many to
    /// count.
    fn describe_count(&self, near: usize, all: Option<usize>) -> String {
        let labels = self.filter.labels.iter();
        let labels: Vec<String> = labels
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let labels = labels.join(" and ");
        let at = self.at;
        let within = self.within;
        let Some(all) = all else {
            return format!(
                "Too many tasks have {labels} to examine each one; {near} were found with \
                 activity within {within} of {at}."
            );
        };
        match (near, all) {
            (_, 0) => format!("No task has {labels}."),
            (0, 1) => format!(
                "Nothing happened within {within} of {at} to the one task that has {labels}."
            ),
            (0, _) => format!(
                "Nothing happened within {within} of {at} to any of the {all} tasks that have \
                 {labels}; this is the nearest."
            ),
            (_, 1) => format!("One task has {labels}."),
            _ => format!(
                "{all} tasks have {labels}; {near} of them had activity within {within} of {at}."
            ),
        }
    }

    fn task_at_time(&self, cluster: &Cluster, history: &TaskHistory) -> TaskAtTime {
        let TaskHistory { task, rows, .. } = history;
        let then = format!(
            "At {}, {}",
            self.at,
            describe_status_at(task, rows, self.at)
        );
        let is_paused = cluster.state().read(|state| state.pause_of(task).is_some());
        let full = explain(task, rows, self.now, is_paused);
        TaskAtTime {
            app: task.key.app.to_string(),
            id: task.key.id.to_string(),
            stage: task.stage.name().into(),
            then: self.local.localise(&then),
            sentences: full.iter().map(|text| self.local.localise(text)).collect(),
        }
    }

    /// Summarises the failures, delays and cluster events around the requested time. If the time
    /// window holds so many events that the scan stops before reaching that time, retries with a
    /// narrower window.
    fn explain_incidents(
        mut self,
        cluster: &Cluster,
        open_breakers: Vec<String>,
    ) -> Result<WindowExplanation, Problem> {
        let requested = self.within;
        let (tally, scan) = loop {
            let mut tally = IncidentCollector::new(self.from, self.to);
            let mut scan = TimeWindowScan::new(self.from, self.to, self.filter.app.as_deref());
            cluster.scan_time_window(&mut scan, &mut |history| tally.add(history))?;
            let missed = scan.truncated_at.is_some_and(|reached| reached < self.at);
            if !missed || self.within <= MIN_WINDOW {
                break (tally, scan);
            }
            self.set_window(Span(self.within.0 / 4).max(MIN_WINDOW));
        };
        let (summaries, views) = tally.into_report();
        let scope = format!(
            "{} This covers {} to {}.",
            self.time_zone_note(),
            self.from,
            self.to
        );
        let mut sentences = vec![scope];
        if self.within < requested {
            sentences.push(format!(
                "Too much happened within {requested} for one response, so the window was \
                 narrowed to {} before and after.",
                self.within
            ));
        }
        sentences.extend(summaries);
        sentences.extend(self.describe_cluster(cluster)?);
        sentences.extend(open_breakers);
        if !scan.complete {
            let reached = scan.truncated_at.map_or(String::new(), |at| {
                format!(", including finished tasks up to {at}")
            });
            sentences.push(format!(
                "The result is partial: {} tasks were examined{reached}. Use a shorter `within` \
                 to focus on the requested time.",
                scan.examined
            ));
        }
        Ok(WindowExplanation {
            troubles: views,
            ..self.explanation(sentences, scan.complete)
        })
    }

    /// Describes cluster events, paused applications, and how far back the history goes.
    fn describe_cluster(&self, cluster: &Cluster) -> Result<Vec<String>, Busy> {
        let (since, events) = cluster.events_between(self.from, self.to);
        let mut sentences = if self.scope.is_isolated() {
            Vec::new()
        } else {
            describe_cluster_events(&events)
        };
        let (paused, floor) = cluster.read(|state| {
            let paused = state
                .paused_apps()
                .filter(|(app, paused)| paused.at < self.from && self.scope.has_app(app));
            let paused: Vec<String> = paused
                .map(|(app, paused)| {
                    let at = paused.at;
                    let by = &paused.by;
                    format!("The application {app} has been paused since {at}, by {by}.")
                })
                .collect();
            Ok((paused, state.history_floor()))
        })?;
        sentences.extend(paused);
        if let Some(since) = since.filter(|since| *since > self.from) {
            let node = cluster.node();
            sentences.push(format!(
                "The responding node {node} has no cluster event history before {since}; another \
                 node may have it."
            ));
        }
        if floor >= self.from {
            sentences.push(format!(
                "History is retained back to {floor}; nothing is known about tasks that were \
                 purged before then."
            ));
        }
        Ok(sentences)
    }
}
