//! Reads ahead in the store, so that triggers and purges find their tasks in memory: the positions
//! of tasks minutes before they are due, and their records seconds before.

use std::sync::Arc;
use std::time::Duration;

use super::DiskManager;
use crate::model::Span;
use crate::raft::common::control_loop::ticker;
use crate::raft::common::maintenance::{MaintenanceCounts, MaintenanceJob, run_periodically};
use crate::raft::common::runner::blocking;
use crate::raft::proposal::busy::Busy;
use crate::state::{State, StoreFault};

/// How long before its due time a task's record is read.
const PRELOAD_LEAD: Span = Span::seconds(2);
/// How often to look for tasks that have come within [`PRELOAD_LEAD`].
const PRELOAD_PERIOD: Duration = Duration::from_millis(500);
/// A preloaded record that no entry needs is evicted after one to two of these periods.
const EXPIRY_PERIOD: Duration = Duration::from_secs(10);

impl DiskManager {
    /// Prefetches periodically until shutdown.
    pub(crate) async fn run_prefetcher(self: Arc<Self>) {
        let period = self.cadence.load_period.std();
        let loads = run_periodically(MaintenanceJob::Load, period, || self.prefetch());
        let both = futures::future::join(loads, self.preload_records());
        self.ctx.stop.run_until_cancelled(both).await;
        self.replica.apply_ctx.preloads.wait_for_reads().await;
    }

    /// Reads the records that the next entries will probably need, until the store fails.
    async fn preload_records(&self) {
        let preloader = self.replica.preloader();
        let mut due_ticks = ticker(PRELOAD_PERIOD);
        let mut expiry_ticks = ticker(EXPIRY_PERIOD);
        loop {
            let loaded = tokio::select! {
                () = preloader.control.has_upcoming() => preloader.load_upcoming().await,
                _ = due_ticks.tick() => {
                    preloader.load_due(self.ctx.clock.wall().plus(PRELOAD_LEAD)).await
                }
                _ = expiry_ticks.tick() => {
                    drop(self.replica.state.write(State::expire_preloaded));
                    Ok(())
                }
            };
            if self.ctx.ok_or_fail(loaded).is_none() {
                return;
            }
        }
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
