//! Purges finished tasks and archived history when their retention expires.

use std::sync::Arc;

use crate::model::{Outcome, Retire, Span, Time};
use crate::raft::common::blocking_runner::blocking;
use crate::raft::common::maintenance_jobs::{JobCounts, MaintenanceJob};
use crate::raft::consensus::local_replica_handle::Replica;
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::raft::proposal::proposer::Proposer;
use crate::raft::proposal::result::{Busy, ProposalResult};
use crate::state::archive_cutoff;

/// Retention periods for finished tasks and their history.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Retention of done and cancelled tasks.
    pub finished: Span,
    pub dead: Span,
    /// How long to retain a completion that arrived before its task was submitted.
    pub marks: Span,
    /// If set, only dead-lettered tasks are kept for their normal retention period; done and
    /// cancelled tasks are purged after at most a minute.
    pub failures_only: bool,
    /// Interval between purge runs.
    pub period: Span,
    /// Retention of a task's history, counted from the end of the task. Zero purges it with the
    /// task.
    pub history: Span,
    /// Size limit of the archived history. The oldest is evicted first.
    pub history_bytes: u64,
}

/// The retention of done and cancelled tasks under `failures_only`. It is not zero, because a
/// client may be waiting for the outcome or retrying a submit whose response was lost.
const FAILURES_ONLY_RETENTION: Span = Span::minutes(1);

impl Retention {
    /// Returns the effective retention of done and cancelled tasks.
    pub(crate) fn finished(&self) -> Span {
        match self.failures_only {
            true => self.finished.min(FAILURES_ONLY_RETENTION),
            false => self.finished,
        }
    }
}

/// The time up to which archived task history must be deleted to fit its size limit. Recomputed
/// only after a checkpoint, because the archive changes only then.
#[derive(Default)]
struct HistoryCutoff {
    checkpoint: u64,
    up_to: Time,
}

impl HistoryCutoff {
    /// Returns the time up to which archived task history must be deleted to fit into `max` bytes.
    /// Measuring the local store is enough: all replicas hold the same history, apart from what
    /// they have not checkpointed yet.
    async fn up_to(&mut self, replica: &Replica, max: u64) -> Time {
        let (ctx, state) = (&replica.ctx, &replica.state);
        let checkpoint = replica.checkpoint();
        let size = ctx.value_or_fail(state.read(|state| state.archive_size()));
        if size.bytes <= max || self.checkpoint == checkpoint {
            return self.up_to;
        }
        let image = ctx.value_or_fail(state.read(|state| state.image()));
        let measure = move || match image {
            Some((image, ..)) => archive_cutoff(&*image, max),
            None => Ok(None),
        };
        if let Ok(found) = blocking(&*ctx.runner, "measuring the archived history", measure).await {
            self.checkpoint = checkpoint;
            self.up_to = ctx.value_or_fail(found).unwrap_or(self.up_to);
        }
        self.up_to
    }
}

/// The maintenance job that enforces retention.
pub(crate) struct Purger {
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    pub(super) retention: Retention,
    cutoff: tokio::sync::Mutex<HistoryCutoff>,
}

impl Purger {
    pub(crate) fn new(
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        retention: Retention,
    ) -> Purger {
        Purger {
            replica,
            proposer,
            retention,
            cutoff: tokio::sync::Mutex::default(),
        }
    }

    /// Purges everything whose retention has expired, in batches.
    ///
    /// # Errors
    /// A batch could not be committed. Earlier batches stay purged.
    pub(crate) async fn purge(&self) -> Result<JobCounts, Busy> {
        let jobs = &self.replica.apply_ctx.jobs;
        jobs.run(MaintenanceJob::Retire, self.purge_all()).await
    }

    async fn purge_all(&self) -> Result<JobCounts, Busy> {
        let (ctx, state) = (&self.replica.ctx, &self.replica.state);
        let retention = &self.retention;
        let mut cutoff = self.cutoff.lock().await;
        let by_size = cutoff.up_to(&self.replica, retention.history_bytes).await;
        drop(cutoff);
        let now = ctx.clock.wall();
        let before = |age: Span| Time(now.0.saturating_sub(age.0));
        let mut event = Retire {
            finished_up_to: before(retention.finished()),
            dead_up_to: before(retention.dead),
            marks_up_to: before(retention.marks),
            history_up_to: before(retention.history).max(by_size),
            max: 1,
        };
        let mut counts = JobCounts::default();
        while ctx.value_or_fail(state.read(|s| s.has_purgeable(&event))) {
            event.max = self.replica.apply_ctx.dirty.max_batch_size() as u32;
            let events = vec![event.clone().into()];
            let results = self.proposer.propose(ProposalClass::Retire, events).await;
            match results.first() {
                Some(ProposalResult::Committed {
                    outcome: Outcome::Counted { count, more },
                    ..
                }) => {
                    counts.examined += u64::from(*count);
                    counts.processed += u64::from(*count);
                    if !more {
                        break;
                    }
                }
                Some(ProposalResult::Unknown) | None => return Err(Busy::Unknown),
                Some(_) => return Err(Busy::NoLeader),
            }
        }
        Ok(counts)
    }
}
