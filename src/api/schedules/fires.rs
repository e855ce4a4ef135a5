//! The ledger: what became of every occurrence, how its runs went, and the proof that none is
//! missing.

use axum::extract::State;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::audit::{Audit, GRACE, audit};
use super::id::ScheduleId;
use super::view::totals;
use crate::api::base::params::Params;
use crate::api::base::problem::{Answer, Problem};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::{json, unasked};
use crate::api::tasks::history::{AttemptView, attempts_of};
use crate::calendar::tz_version;
use crate::model::{Cause, Fate, Fire, Schedule, Time};
use crate::raft::Cluster;

/// A line of the ledger: what became of an occurrence.
#[derive(Serialize, ToSchema)]
#[schema(as = Fire)]
pub struct FireView {
    #[schema(value_type = String)]
    schedule: Arc<str>,
    version: u32,
    planned: Time,
    /// `planned`, `manual` or `backfill`.
    #[schema(value_type = String)]
    cause: Cause,
    /// `fired`, `late`, `skipped`, `coalesced`, `missed`, `cancelled` or `queued`.
    outcome: &'static str,
    reason: Option<&'static str>,
    /// The calendar that has excluded or moved it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    calendar: Option<Arc<str>>,
    /// When that was decided, and where in the log.
    decided: Time,
    index: u64,
    /// The task that it became.
    task: Option<RunKey>,
    ended: Option<Time>,
    /// The stage that the task ended in.
    stage: Option<&'static str>,
}

/// The name of a task.
#[derive(Serialize, ToSchema)]
pub struct RunKey {
    #[schema(value_type = String)]
    app: Arc<str>,
    #[schema(value_type = String)]
    id: Arc<str>,
}

/// A line of the ledger, and how its task went, as far as that is kept.
#[derive(Serialize, ToSchema)]
pub struct ScheduleRun {
    #[serde(flatten)]
    fire: FireView,
    #[serde(flatten)]
    #[schema(value_type = RunHistory)]
    went: Option<RunHistory>,
}

#[derive(Serialize, ToSchema)]
pub struct RunHistory {
    #[schema(value_type = Option<String>)]
    result: Option<Arc<str>>,
    #[schema(value_type = Option<String>)]
    error: Option<Arc<str>>,
    #[schema(required = false)]
    attempts: Vec<AttemptView>,
    /// The task is gone; its history is kept for a while.
    #[schema(required = false)]
    retired: bool,
}

/// A page of a schedule's ledger.
#[derive(Serialize, ToSchema)]
pub struct Ledger {
    fires: Vec<FireView>,
    /// Pass it as `before` for the next page; null: that was all.
    next: Option<u64>,
    /// All occurrences since the schedule was made, by what became of them.
    totals: BTreeMap<String, u64>,
    /// Lines of what was planned before this have been dropped.
    kept_from: Option<Time>,
    /// Up to here every occurrence has been decided.
    watermark: Time,
}

#[derive(Serialize, ToSchema)]
pub struct ScheduleRuns {
    runs: Vec<ScheduleRun>,
}

/// What an audit compared, and where ledger and definitions differ.
#[derive(Serialize, ToSchema)]
#[schema(as = Audit)]
pub struct AuditView {
    from: Time,
    to: Time,
    #[serde(flatten)]
    audit: Audit,
    /// The time-zone data of this node, and those that the log last named.
    tz_version: &'static str,
    tz_version_recorded: String,
}

impl FireView {
    pub fn new(schedule: &Schedule, fire: &Fire) -> FireView {
        let calendar = fire.tag.clone().filter(|_| fire.cause == Cause::Planned);
        let (outcome, reason) = fire.fate.names();
        let reason = match (fire.fate, &calendar) {
            (Fate::SkippedPaused, Some(_)) => Some("calendar"),
            _ => reason,
        };
        let key = schedule.key_of(fire);
        FireView {
            schedule: schedule.id.clone(),
            version: fire.version,
            planned: fire.planned,
            cause: fire.cause,
            outcome,
            reason,
            calendar,
            decided: fire.decided,
            index: fire.index,
            task: fire.seq.map(|_| RunKey {
                app: key.app,
                id: key.id,
            }),
            ended: fire.ended.map(|(at, _)| at),
            stage: fire.ended.map(|(_, stage)| stage.name()),
        }
    }
}

fn run_of(cluster: &Cluster, schedule: &Schedule, fire: &Fire) -> Result<ScheduleRun, Problem> {
    let mut line = FireView::new(schedule, fire);
    let histories = cluster.read(|state| state.histories(&schedule.key_of(fire)))?;
    let mut histories = histories.into_iter();
    let history = histories.find(|history| Some(history.task.seq) == fire.seq);
    if let Some(history) = &history {
        line.stage = Some(history.task.stage.name());
    }
    let went = history.map(|history| RunHistory {
        attempts: attempts_of(&history.rows),
        result: history.task.outcome,
        error: history.task.error,
        retired: history.retired,
    });
    Ok(ScheduleRun { fire: line, went })
}

/// Lists what became of a schedule's occurrences, the newest first.
#[utoipa::path(get, path = "/v1/schedules/{id}/fires", tag = "schedules", params(
    ("outcome" = Option<String>, Query, description = "`fired`, `late`, `skipped`, `coalesced`, `missed`, `cancelled` or `queued`"),
    ("from" = Option<String>, Query, description = "planned at or after this"),
    ("to" = Option<String>, Query, description = "planned before this"),
    ("before" = Option<u64>, Query, description = "`next` of the page before"),
    ("limit" = Option<u32>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "One page", body = Ledger)))]
pub async fn fires(
    State(api): State<Arc<Api>>,
    ScheduleId(id): ScheduleId,
    params: Params,
) -> Answer {
    let limit = params.limit()?;
    let before = params.number("before", 0, usize::MAX)?;
    let before = before.unwrap_or(usize::MAX) as u64;
    let from = params.time("from")?.unwrap_or(Time(0));
    let to = params.time("to")?.unwrap_or(Time(u64::MAX));
    let outcome = params.get("outcome");
    let s = api.schedule(&id, params.local_read()?).await?;
    let end = s.first + s.fires.len() as u64;
    let numbered = (s.first..end).rev().zip(s.fires.iter().rev());
    let wanted = numbered.filter(|(n, fire)| {
        *n < before
            && (from..to).contains(&fire.planned)
            && outcome.is_none_or(|outcome| outcome == fire.fate.names().0)
    });
    let mut page: Vec<_> = wanted.take(limit + 1).collect();
    let more = page.len() > limit;
    page.truncate(limit);
    Ok(json(&Ledger {
        next: page.last().filter(|_| more).map(|(n, _)| *n),
        fires: page.iter().map(|(_, f)| FireView::new(&s, f)).collect(),
        totals: totals(&s),
        kept_from: s.fires.front().map(|fire| fire.planned),
        watermark: s.watermark,
    }))
}

/// Lists the last runs of all schedules, or of one, the newest first: with attempts, errors and answers.
#[utoipa::path(get, path = "/v1/runs", tag = "schedules", params(
    ("schedule" = Option<String>, Query), ("limit" = Option<u32>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "The last runs", body = ScheduleRuns)))]
pub async fn runs(State(api): State<Arc<Api>>, Principal(by): Principal, params: Params) -> Answer {
    let limit = params.limit()?;
    let only = api.schedule_filter(&params, &by).await?;
    let cluster = api.reading(params.local_read()?).await?;
    let schedules = schedules_of(cluster, only.as_deref());
    let mut last: Vec<(u64, Time, &Schedule, &Fire)> = Vec::new();
    for s in &schedules {
        let ran = s
            .fires
            .iter()
            .rev()
            .filter(|fire| fire.seq.is_some())
            .take(limit);
        last.extend(ran.map(|fire| (fire.index, fire.planned, &**s, fire)));
        if last.len() > limit * 4 {
            newest(&mut last, limit);
        }
    }
    newest(&mut last, limit);
    let runs = last.iter().map(|(_, _, s, fire)| run_of(cluster, s, fire));
    let runs = runs.collect::<Result<_, _>>()?;
    Ok(json(&ScheduleRuns { runs }))
}

fn newest(last: &mut Vec<(u64, Time, &Schedule, &Fire)>, limit: usize) {
    last.sort_unstable_by(|a, b| (b.0, b.1, &b.2.id).cmp(&(a.0, a.1, &a.2.id)));
    last.truncate(limit);
}

pub(super) fn schedules_of(cluster: &Cluster, only: Option<&str>) -> Vec<Arc<Schedule>> {
    cluster.state().read(|state| match only {
        Some(id) => state.schedule(id).into_iter().collect(),
        None => state.schedules().cloned().collect(),
    })
}

/// Works out anew what should have fired, and compares the ledger with it. No differences are proof that
/// nothing was lost.
#[utoipa::path(get, path = "/v1/audit", tag = "schedules", params(
    ("from" = Option<String>, Query, description = "the beginning of time by default"),
    ("to" = Option<String>, Query, description = "a few seconds ago by default, and at most"),
    ("schedule" = Option<String>, Query),
), responses((status = 200, description = "`differences`: 0 is proof", body = AuditView)))]
pub async fn audit_ledger(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    params: Params,
) -> Answer {
    let only = api.schedule_filter(&params, &by).await?;
    let from = params.time("from")?.unwrap_or(Time(0));
    let cluster = api.reading(false).await?;
    let latest = Time(cluster.common_time().0.saturating_sub(GRACE.0));
    let to = params.time("to")?.unwrap_or(latest).min(latest);
    if from > to {
        return Err(Problem::invalid(format!("`from`: {from} lies after {to}")));
    }
    let schedules = schedules_of(cluster, only.as_deref());
    let tz_version_recorded = cluster.state().read(|state| state.tz_version().to_owned());
    let work = move || {
        let mut whole = Audit::default();
        for schedule in &schedules {
            audit(schedule, from, to, &mut whole);
        }
        whole
    };
    // It may go through a million instants.
    let audit = tokio::task::spawn_blocking(work).await;
    Ok(json(&AuditView {
        from,
        to,
        audit: audit.map_err(|_| unasked())?,
        tz_version: tz_version(),
        tz_version_recorded,
    }))
}
