//! Routes for the run history of schedules: the outcome of each occurrence, recent runs, and the
//! audit.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::audit::{AuditReport, AuditView, GRACE, audit};
use super::health::{RunKey, ScheduleHealth};
use super::id::ScheduleId;
use super::scans::{first_ids, for_each_schedule};
use super::view::totals;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::{json, unexpected_outcome};
use crate::api::tasks::history::{AttemptView, attempts_of};
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::calendar::tz_version;
use crate::model::{Cause, Fate, Fire, Schedule, Time};
use crate::raft::Cluster;
use crate::state::ScheduleSet;

/// A run history entry: the outcome of one occurrence.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Fire)]
pub struct RunHistoryEntry {
    #[schema(value_type = String)]
    pub schedule: Arc<str>,
    pub version: u32,
    pub planned: Time,
    /// What caused the run: `planned`, `manual` or `backfill`.
    #[schema(value_type = String)]
    pub cause: Cow<'static, str>,
    /// What happened to the occurrence: `fired` (its task was created on time), `late` (created
    /// late), `skipped`, `coalesced` (merged into another occurrence), `missed`, `cancelled` or
    /// `queued` (waiting for an earlier run to finish).
    pub outcome: Cow<'static, str>,
    pub reason: Option<Cow<'static, str>>,
    /// The calendar that excluded or moved the occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub calendar: Option<Arc<str>>,
    /// When the cluster decided what to do with this occurrence, such as running or skipping it.
    pub decided: Time,
    /// The Raft log index at which the cluster decided what to do with this occurrence.
    pub index: u64,
    /// The task created for this occurrence.
    pub task: Option<RunKey>,
    pub ended: Option<Time>,
    /// The final stage of the task. If a dead run is retried and succeeds, this becomes `done`.
    pub stage: Option<Cow<'static, str>>,
}

/// A run history entry with the details of its task, if they are still retained.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ScheduleRun {
    #[serde(flatten)]
    pub fire: RunHistoryEntry,
    #[serde(flatten)]
    #[schema(value_type = RunDetails)]
    pub went: Option<RunDetails>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = RunHistory)]
pub struct RunDetails {
    #[schema(value_type = Option<String>)]
    pub result: Option<Arc<str>>,
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
    #[schema(required = false)]
    pub attempts: Vec<AttemptView>,
    /// Whether the finished task has been purged from the cluster's state. Its event history is
    /// retained for a while longer.
    #[schema(required = false)]
    pub retired: bool,
}

/// One page of a schedule's run history.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Ledger)]
pub struct RunHistoryPage {
    pub fires: Vec<RunHistoryEntry>,
    /// Earlier releases do not report it.
    pub health: Option<ScheduleHealth>,
    /// Pass as `before` to get the next page; null on the last page.
    pub next: Option<u64>,
    /// The number of occurrences since the schedule was created, by outcome.
    pub totals: BTreeMap<String, u64>,
    /// The run history no longer holds the entries for occurrences before this time.
    pub kept_from: Option<Time>,
    /// The schedule has been processed up to this time: every earlier occurrence has a recorded
    /// outcome.
    pub watermark: Time,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ScheduleRuns {
    pub runs: Vec<ScheduleRun>,
}

impl RunHistoryEntry {
    pub fn new(schedule: &Schedule, fire: &Fire) -> RunHistoryEntry {
        let calendar = fire.tag.clone().filter(|_| fire.cause == Cause::Planned);
        let (outcome, reason) = fire.fate.names();
        let reason = match (fire.fate, &calendar) {
            (Fate::SkippedPaused, Some(_)) => Some("calendar"),
            _ => reason,
        };
        let key = schedule.key_of(fire);
        RunHistoryEntry {
            schedule: schedule.id.clone(),
            version: fire.version,
            planned: fire.planned,
            cause: fire.cause.name().into(),
            outcome: outcome.into(),
            reason: reason.map(Cow::Borrowed),
            calendar,
            decided: fire.decided,
            index: fire.index,
            task: fire.seq.map(|_| RunKey {
                app: key.app,
                id: key.id,
            }),
            ended: fire.ended.map(|(at, _)| at),
            stage: fire.ended.map(|(_, stage)| stage.name().into()),
        }
    }
}

fn run_view(cluster: &Cluster, schedule: &Schedule, fire: &Fire) -> Result<ScheduleRun, Problem> {
    let mut entry = RunHistoryEntry::new(schedule, fire);
    let histories = cluster.read(|state| state.histories(&schedule.key_of(fire)))?;
    let mut histories = histories.into_iter();
    let history = histories.find(|history| Some(history.task.seq) == fire.seq);
    if let Some(history) = &history {
        entry.stage = Some(history.task.stage.name().into());
    }
    let details = history.map(|history| RunDetails {
        attempts: attempts_of(&history.rows),
        result: history.task.outcome,
        error: history.task.error,
        retired: history.purged,
    });
    Ok(ScheduleRun {
        fire: entry,
        went: details,
    })
}

/// Lists a schedule's run history: the outcome of each occurrence, newest first.
#[utoipa::path(get, path = "/v1/schedules/{id}/fires", operation_id = "fires", tag = "schedules", params(
    ("outcome" = Option<String>, Query, description = "`fired`, `late`, `skipped`, `coalesced`, `missed`, `cancelled` or `queued`"),
    ("from" = Option<String>, Query, description = "Only occurrences planned at or after this time"),
    ("to" = Option<String>, Query, description = "Only occurrences planned before this time"),
    ("before" = Option<u64>, Query, description = "The `next` value of the previous page"),
    ("limit" = Option<u32>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "One page", body = RunHistoryPage)))]
pub async fn list_occurrences(
    State(api): State<Arc<ApiState>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> ApiResult {
    let limit = params.limit()?;
    let before = params.number("before", 0, usize::MAX)?;
    let before = before.unwrap_or(usize::MAX) as u64;
    let from = params.time("from")?.unwrap_or(Time(0));
    let to = params.time("to")?.unwrap_or(Time(u64::MAX));
    let outcome = params.get("outcome");
    let schedule = api.schedule(&id, params.local_read()?).await?;
    let end = schedule.first + schedule.fires.len() as u64;
    let numbered = (schedule.first..end).rev().zip(schedule.fires.iter().rev());
    let matching = numbered.filter(|(n, fire)| {
        *n < before
            && (from..to).contains(&fire.planned)
            && outcome.is_none_or(|outcome| outcome == fire.fate.names().0)
    });
    let mut page: Vec<_> = matching.take(limit + 1).collect();
    let more = page.len() > limit;
    page.truncate(limit);
    Ok(json(&RunHistoryPage {
        health: Some(ScheduleHealth::of(api.cluster()?, &schedule)?),
        next: page.last().filter(|_| more).map(|(n, _)| *n),
        fires: page
            .iter()
            .map(|(_, f)| RunHistoryEntry::new(&schedule, f))
            .collect(),
        totals: totals(&schedule),
        kept_from: schedule.fires.front().map(|fire| fire.planned),
        watermark: schedule.watermark,
    }))
}

/// Lists the most recent runs of all schedules, or of one, newest first. Includes attempts, errors
/// and responses.
#[utoipa::path(get, path = "/v1/runs", operation_id = "runs", tag = "schedules", params(
    ("schedule" = Option<String>, Query), ("limit" = Option<u32>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "The most recent runs", body = ScheduleRuns)))]
pub async fn list_runs(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    params: Params,
) -> ApiResult {
    let limit = params.limit()?;
    let only = api.schedule_filter(&params, &by).await?;
    let cluster = api.read_barrier(params.local_read()?).await?;
    // No other schedule can have one of the `limit` most recent runs.
    let ids = match only {
        Some(id) => vec![id],
        None => first_ids(cluster, ScheduleSet::RecentlyRun, limit)?,
    };
    let mut schedules = Vec::new();
    for id in ids {
        schedules.extend(cluster.read(|state| state.schedule(&id))?);
    }
    let mut recent: Vec<(u64, Time, &Schedule, &Fire)> = Vec::new();
    for schedule in &schedules {
        let ran = schedule
            .fires
            .iter()
            .rev()
            .filter(|fire| fire.seq.is_some())
            .take(limit);
        recent.extend(ran.map(|fire| (fire.index, fire.planned, &**schedule, fire)));
        if recent.len() > limit * 4 {
            keep_newest(&mut recent, limit);
        }
    }
    keep_newest(&mut recent, limit);
    let runs = recent
        .iter()
        .map(|(_, _, schedule, fire)| run_view(cluster, schedule, fire));
    let runs = runs.collect::<Result<_, _>>()?;
    Ok(json(&ScheduleRuns { runs }))
}

fn keep_newest(recent: &mut Vec<(u64, Time, &Schedule, &Fire)>, limit: usize) {
    recent.sort_unstable_by(|a, b| (b.0, b.1, &b.2.id).cmp(&(a.0, a.1, &a.2.id)));
    recent.truncate(limit);
}

/// Audits the run history by recomputing the expected occurrences and comparing them with the
/// recorded ones.
///
/// Zero differences proves that no occurrence was lost.
#[utoipa::path(get, path = "/v1/audit", operation_id = "audit_ledger", tag = "schedules", params(
    ("from" = Option<String>, Query, description = "Start of the range; unbounded by default"),
    ("to" = Option<String>, Query, description = "End of the range; the default and latest value is a few seconds ago"),
    ("schedule" = Option<String>, Query),
), responses((status = 200, description = "The audit result; `differences` is 0 if the run history is complete", body = AuditView)))]
pub async fn audit_run_history(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    params: Params,
) -> ApiResult {
    let only = api.schedule_filter(&params, &by).await?;
    let from = params.time("from")?.unwrap_or(Time(0));
    let cluster = api.read_barrier(false).await?;
    let latest = Time(cluster.common_time().0.saturating_sub(GRACE.0));
    let to = params.time("to")?.unwrap_or(latest).min(latest);
    if from > to {
        return Err(Problem::invalid(format!("`from`: {from} is after {to}")));
    }
    let tz_version_recorded = cluster.state().read(|state| state.tz_version().to_owned());
    let cluster = cluster.clone();
    let work = move || {
        let mut report = AuditReport::default();
        for_each_schedule(&cluster, only.as_deref(), |s| {
            audit(s, from, to, &mut report)
        })?;
        Ok::<_, Problem>(report)
    };
    // The audit may enumerate a million occurrences, so keep it off the async runtime.
    let audit = tokio::task::spawn_blocking(work).await;
    Ok(json(&AuditView {
        from,
        to,
        audit: audit.map_err(|_| unexpected_outcome())??,
        tz_version: tz_version().into(),
        tz_version_recorded,
    }))
}
