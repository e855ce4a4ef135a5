//! Purges finished tasks and archived history when their retention expires.

use crate::model::{Outcome, Retire, Span, Time};
use crate::raft::{
    Busy, MaintenanceCounts, MaintenanceJob, ProposalClass, ProposalResult, Retention,
    SchedulerContext, run_periodically,
};
use crate::state::archive_cutoff;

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
    async fn up_to(&mut self, ctx: &SchedulerContext, max: u64) -> Time {
        let state = ctx.state();
        let checkpoint = ctx.checkpoint();
        let size = ctx.value_or_fail(state.read(|state| state.archive_size()));
        if size.bytes <= max || self.checkpoint == checkpoint {
            return self.up_to;
        }
        let image = ctx.value_or_fail(state.read(|state| state.image()));
        let measure = move || match image {
            Some((image, ..)) => archive_cutoff(&*image, max),
            None => Ok(None),
        };
        if let Ok(found) = ctx
            .blocking("measuring the archived history", measure)
            .await
        {
            self.checkpoint = checkpoint;
            self.up_to = ctx.value_or_fail(found).unwrap_or(self.up_to);
        }
        self.up_to
    }
}

/// The maintenance job that enforces retention.
pub(crate) struct Purger {
    ctx: SchedulerContext,
    retention: Retention,
    cutoff: tokio::sync::Mutex<HistoryCutoff>,
}

impl Purger {
    pub(crate) fn new(ctx: SchedulerContext, retention: Retention) -> Purger {
        Purger {
            ctx,
            retention,
            cutoff: tokio::sync::Mutex::default(),
        }
    }

    /// Purges periodically, forever.
    pub(crate) async fn run(&self) {
        run_periodically(MaintenanceJob::Retire, self.retention.period.std(), || {
            self.purge()
        })
        .await;
    }

    /// Purges everything whose retention has expired, in batches.
    ///
    /// # Errors
    /// A batch could not be committed. Earlier batches stay purged.
    pub(crate) async fn purge(&self) -> Result<MaintenanceCounts, Busy> {
        self.ctx
            .run_job(MaintenanceJob::Retire, self.purge_all())
            .await
    }

    async fn purge_all(&self) -> Result<MaintenanceCounts, Busy> {
        let ctx = &self.ctx;
        let retention = &self.retention;
        let mut cutoff = self.cutoff.lock().await;
        let by_size = cutoff.up_to(ctx, retention.history_bytes).await;
        drop(cutoff);
        let now = ctx.wall();
        let before = |age: Span| Time(now.0.saturating_sub(age.0));
        let mut event = Retire {
            finished_up_to: before(retention.finished()),
            dead_up_to: before(retention.dead),
            marks_up_to: before(retention.marks),
            history_up_to: before(retention.history).max(by_size),
            max: 1,
        };
        let mut counts = MaintenanceCounts::default();
        while ctx.value_or_fail(ctx.state().read(|s| s.has_purgeable(&event))) {
            event.max = ctx.max_batch_size() as u32;
            let events = vec![event.clone().into()];
            ctx.preload(&events).await;
            let results = ctx.propose(ProposalClass::Retire, events).await;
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
