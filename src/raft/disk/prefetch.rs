//! Prefetches tasks that are due soon from the store, so that triggers find them in memory.

use std::sync::Arc;

use super::DiskManager;
use crate::raft::common::maintenance::{MaintenanceCounts, MaintenanceJob, run_periodically};
use crate::raft::common::runner::blocking;
use crate::raft::proposal::busy::Busy;
use crate::state::StoreFault;

impl DiskManager {
    /// Prefetches periodically until shutdown.
    pub(crate) async fn run_prefetcher(self: Arc<Self>) {
        let period = self.cadence.load_period.std();
        let loads = run_periodically(MaintenanceJob::Load, period, || self.prefetch());
        self.ctx.stop.run_until_cancelled(loads).await;
    }

    /// Prefetches the tasks due within the configured window.
    ///
    /// # Errors
    /// The store is unreadable, which also fails the node.
    pub(crate) async fn prefetch(&self) -> Result<MaintenanceCounts, Busy> {
        let jobs = &self.replica.apply_ctx.jobs;
        jobs.run(MaintenanceJob::Load, self.prefetch_window()).await
    }

    async fn prefetch_window(&self) -> Result<MaintenanceCounts, Busy> {
        let until = self.ctx.clock.wall().plus(self.cadence.window);
        let budget = self.cadence.window_bytes as usize;
        let state = self.replica.state.clone();
        let stop = self.ctx.stop.clone();
        let load = move || {
            let mut tasks = 0;
            state.run_in_steps(|state| {
                let loaded = state.load_ahead(until, budget)?;
                tasks += loaded.tasks as u64;
                Ok::<bool, StoreFault>(loaded.done || stop.is_cancelled())
            })?;
            Ok::<u64, StoreFault>(tasks)
        };
        let loaded = blocking(&*self.ctx.runner, "loading ahead", load).await;
        let tasks = self.ctx.value_or_fail(loaded.map_err(|_| Busy::Fault)?);
        Ok(MaintenanceCounts {
            examined: tasks,
            processed: tasks,
        })
    }
}
