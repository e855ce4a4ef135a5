//! Checks that schedules, their runs and waiting tasks are consistent, and commits repairs. Runs on
//! every new leader and on demand.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use crate::calendar::Plan;
use crate::model::limits::SCHEDULES_MAX;
use crate::model::{Mend, Outcome, Schedule};
use crate::raft::{Busy, CheckFinding, CheckReport, FINDINGS_MAX, ProposalClass, SchedulerContext};
use crate::state::{ConsistencyBatch, Inconsistency, SharedState, State, StoreFault};

/// How many schedules are checked each time the state lock is taken. Small enough to block the
/// state machine for about a millisecond at most.
const SCHEDULES_PER_CHUNK: usize = 16;
/// The pause between chunks of schedules when a new leader has many to check. Nobody waits for that
/// check, and the leader has occurrences to catch up on.
const BACKGROUND_PAUSE: Duration = Duration::from_millis(5);
const TASKS_PER_CHUNK: usize = 256;

/// Checks the local state and commits repairs where possible. A problem with one schedule or
/// task does not block the others. Sleeps for `pause` between chunks of schedules.
///
/// # Errors
/// [`Busy::NoLeader`] if no leader is known; [`Busy::Fault`] if the store is unreadable.
pub(crate) async fn check(
    ctx: &SchedulerContext,
    pause: Option<Duration>,
) -> Result<CheckReport, Busy> {
    ctx.barrier().await?;
    let started = Instant::now();
    let mut report = CheckReport {
        node: ctx.node(),
        index: ctx.applied(),
        ..CheckReport::default()
    };
    let state = ctx.state();
    let mut findings = Vec::new();
    report.schedules = scan(
        state,
        &mut findings,
        pause,
        |state, after: &Option<Arc<str>>| {
            state.check_schedules(after.as_deref(), SCHEDULES_PER_CHUNK, check_parsable)
        },
    )
    .await?;
    report.tasks = scan(state, &mut findings, None, |state, after| {
        state.check_stored(*after, TASKS_PER_CHUNK)
    })
    .await?;
    report.tasks += scan(state, &mut findings, None, |state, after| {
        Ok(state.check_in_memory(*after, TASKS_PER_CHUNK))
    })
    .await?;
    report.more = findings.len() >= FINDINGS_MAX;
    for finding in findings {
        let repaired = commit_repair(ctx, &finding).await?;
        tracing::warn!(
            repaired,
            "consistency check finding: {}",
            finding.description
        );
        let description = finding.description;
        report.findings.push(CheckFinding {
            description,
            repaired,
        });
    }
    report.took = started.elapsed();
    Ok(report)
}

async fn commit_repair(ctx: &SchedulerContext, finding: &Inconsistency) -> Result<bool, Busy> {
    let Some(repair) = finding.repair.clone() else {
        return Ok(false);
    };
    let event = Mend {
        repairs: vec![repair],
    };
    let committed = ctx.commit(ProposalClass::Retire, event.into()).await?;
    Ok(matches!(
        committed.outcome,
        Outcome::Counted { count: 1, .. }
    ))
}

/// Runs one consistency check at the start of a leader's term, then stays pending forever,
/// because the leader's loop ends when any of its tasks returns.
pub(crate) async fn check_once(ctx: &SchedulerContext) {
    let schedules = ctx.state().read(|state| state.schedule_stats().counts.live);
    let pause = (schedules > SCHEDULES_MAX as u64).then_some(BACKGROUND_PAUSE);
    match check(ctx, pause).await {
        Ok(report) => tracing::debug!(
            schedules = report.schedules,
            tasks = report.tasks,
            findings = report.findings.len(),
            took = ?report.took,
            "consistency check finished"
        ),
        // Only log the failure: the next leader checks again, and operators can request a
        // check.
        Err(error) => tracing::warn!("consistency check failed: {error}"),
    }
    std::future::pending().await
}

/// Scans in chunks and releases the state lock between them. Returns the number of items examined.
async fn scan<T>(
    state: &SharedState,
    findings: &mut Vec<Inconsistency>,
    pause: Option<Duration>,
    check_chunk: impl Fn(&State, &Option<T>) -> Result<ConsistencyBatch<T>, StoreFault>,
) -> Result<u64, Busy> {
    let mut examined = 0;
    let mut after = None;
    while findings.len() < FINDINGS_MAX {
        let checked = state.read(|state| check_chunk(state, &after));
        let checked = checked.map_err(|_| Busy::Fault)?;
        examined += checked.examined;
        findings.extend(checked.findings);
        after = checked.next;
        if after.is_none() {
            break;
        }
        match pause {
            #[allow(clippy::disallowed_methods)] // Paces background work.
            Some(pause) => tokio::time::sleep(pause).await,
            None => tokio::task::yield_now().await,
        }
    }
    findings.truncate(FINDINGS_MAX);
    Ok(examined)
}

/// Reports a schedule that cannot run because this release cannot parse its recurrence rule, such as
/// a cron expression.
fn check_parsable(s: &Schedule) -> Option<Inconsistency> {
    let (version, _) = s.due_version()?;
    Plan::from_text(&s.id, &version.definition.plan).err()?;
    Some(Inconsistency {
        description: format!("schedule {}: this version cannot parse its timing", s.id),
        repair: None,
    })
}
