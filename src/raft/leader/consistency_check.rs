//! Checks that schedules, their runs and waiting tasks are consistent, and commits repairs. Runs on
//! every new leader and on demand.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::{Leader, schedule_planner};
use crate::model::{Mend, NodeId, Outcome};
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::raft::proposal::result::Busy;
use crate::state::{CheckBatch, Inconsistency, SharedState, State, StoreFault};

/// How many schedules are checked each time the state lock is taken. Small enough to block the
/// state machine for about a millisecond at most.
const SCHEDULES_PER_CHUNK: usize = 16;
const TASKS_PER_CHUNK: usize = 256;
/// A check stops after this many findings and leaves the rest to the next one.
pub const FINDINGS_MAX: usize = 1_000;

/// The result of a consistency check.
#[derive(Clone, Debug, Default)]
pub struct CheckReport {
    /// The node whose state was checked, as of the applied index `index`.
    pub node: NodeId,
    pub index: u64,
    pub schedules: u64,
    pub tasks: u64,
    pub findings: Vec<CheckFinding>,
    /// The check stopped early at [`FINDINGS_MAX`] findings.
    pub more: bool,
    pub took: Duration,
}

/// One inconsistency found by a check.
#[derive(Clone, Debug)]
pub struct CheckFinding {
    /// A human-readable description.
    pub description: String,
    /// Whether a repair was committed.
    pub repaired: bool,
}

impl Leader {
    /// Checks the local state and commits repairs where possible. A problem with one schedule or
    /// task does not block the others.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] if no leader is known; [`Busy::Fault`] if the store is unreadable.
    pub(crate) async fn check(&self) -> Result<CheckReport, Busy> {
        self.forward.read_barrier().await?;
        let started = Instant::now();
        let mut report = CheckReport {
            node: self.ctx.node,
            index: self.replica.applied(),
            ..CheckReport::default()
        };
        let (state, mut findings) = (&self.replica.state, Vec::new());
        report.schedules = scan(state, &mut findings, |state, after: &Option<Arc<str>>| {
            let mut checked = state.check_schedules(after.as_deref(), SCHEDULES_PER_CHUNK)?;
            checked
                .findings
                .extend(unparsable_schedules(state, after.as_deref()));
            Ok(checked)
        })
        .await?;
        report.tasks = scan(state, &mut findings, |state, after| {
            state.check_stored(*after, TASKS_PER_CHUNK)
        })
        .await?;
        report.tasks += scan(state, &mut findings, |state, after| {
            Ok(state.check_in_memory(*after, TASKS_PER_CHUNK))
        })
        .await?;
        report.more = findings.len() >= FINDINGS_MAX;
        for finding in findings {
            let repaired = self.commit_repair(&finding).await?;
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

    async fn commit_repair(&self, finding: &Inconsistency) -> Result<bool, Busy> {
        let Some(repair) = finding.repair.clone() else {
            return Ok(false);
        };
        let event = Mend {
            repairs: vec![repair],
        };
        let mut results = self
            .forward
            .commit(ProposalClass::Retire, vec![event.into()])
            .await;
        let committed = results.pop().unwrap_or(Err(Busy::Unknown))?;
        Ok(matches!(
            committed.outcome,
            Outcome::Counted { count: 1, .. }
        ))
    }

    /// Runs one consistency check at the start of a leader's term, then stays pending forever,
    /// because the leader's loop ends when any of its tasks returns.
    pub(super) async fn check_once(&self) {
        match self.check().await {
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
}

/// Scans in chunks and releases the state lock between them. Returns the number of items examined.
async fn scan<T>(
    state: &SharedState,
    findings: &mut Vec<Inconsistency>,
    check_chunk: impl Fn(&State, &Option<T>) -> Result<CheckBatch<T>, StoreFault>,
) -> Result<u64, Busy> {
    let (mut examined, mut after) = (0, None);
    while findings.len() < FINDINGS_MAX {
        let checked = state.read(|state| check_chunk(state, &after));
        let checked = checked.map_err(|_| Busy::Fault)?;
        examined += checked.examined;
        findings.extend(checked.findings);
        after = checked.next;
        if after.is_none() {
            break;
        }
        tokio::task::yield_now().await;
    }
    findings.truncate(FINDINGS_MAX);
    Ok(examined)
}

/// Reports schedules that cannot run because this release cannot parse their recurrence rule, such
/// as a cron expression.
fn unparsable_schedules(state: &State, after: Option<&str>) -> Vec<Inconsistency> {
    let agendas = state.planner_inputs_after(after, SCHEDULES_PER_CHUNK);
    let unparsable = agendas
        .into_iter()
        .filter(|agenda| !schedule_planner::can_parse(agenda));
    let finding = unparsable.map(|agenda| Inconsistency {
        description: format!(
            "schedule {}: this version cannot parse its timing",
            agenda.id
        ),
        repair: None,
    });
    finding.collect()
}
