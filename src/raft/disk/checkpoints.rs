//! Schedules checkpoints and purges the log entries that they cover.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::WaitError;
use openraft::{RaftMetrics, ServerState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::DiskManager;
use super::log_retention::LogRetention;
use crate::raft::common::cadence::Cadence;
use crate::raft::common::maintenance::{MaintenanceCounts, MaintenanceJob};
use crate::raft::consensus::types::{LogId, Types};
use crate::raft::proposal::busy::Busy;

/// How often to check whether a checkpoint or a purge is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A requested checkpoint that has not started within this time is requested again.
const START_TIMEOUT: Duration = Duration::from_millis(100);
/// A checkpoint that has not ended is logged at this interval.
const SLOW_CHECKPOINT: Duration = Duration::from_secs(60);
/// How long to wait for an on-demand checkpoint. The checkpoint continues after the timeout.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(120);

impl DiskManager {
    /// Triggers checkpoints and log purges, one after the other, until shutdown. Fails the node if
    /// Raft stops unexpectedly.
    pub(crate) async fn run_checkpoints(self: Arc<Self>) {
        let Some(raft) = self.replica.raft() else {
            return;
        };
        let dirty = &self.replica.apply_ctx.dirty;
        let mut last_started = self.ctx.now();
        let mut retention = LogRetention::new(self.cadence.kept, self.cadence.kept_bytes);
        let mut purging = 0;
        let mut last_warned = Duration::ZERO;
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = self.ctx.stop.cancelled() => return,
                _ = ticks.tick() => {}
                () = dirty.full.notified() => {}
                () = self.wake.notified() => {}
            }
            let (applied, snapshot, purged, stopped) = {
                let metrics = raft.metrics();
                let metrics = metrics.borrow_watched();
                let index = |id: &Option<LogId>| id.map_or(0, |id| id.index());
                let stopped = metrics.running_state.clone().err().map(|e| e.to_string());
                let shut_down = metrics.state == ServerState::Shutdown;
                let stopped = stopped.or(shut_down.then(|| "it was shut down".to_owned()));
                (
                    index(&metrics.last_applied),
                    index(&metrics.snapshot),
                    index(&metrics.purged),
                    stopped,
                )
            };
            if let Some(reason) = stopped {
                if !self.ctx.stop.is_cancelled() {
                    self.ctx.fail(format!("Raft has stopped: {reason}"));
                }
                return;
            }
            self.replica.record_checkpoint(snapshot);
            retention.record(applied, dirty.bytes());
            let (retained_entries, retained_bytes) = self.space.log_retention(&self.cadence);
            retention.set_limits(retained_entries, retained_bytes);
            let pin = self.replica.snapshot_transfers.log_pin();
            // Request each purge only once: openraft defers it while the entries are being
            // replicated.
            let purge = retention.purge_target(snapshot, purged, pin);
            if let Some(upto) = purge.filter(|upto| *upto > purging) {
                purging = upto;
                let _ = raft.trigger().purge_log(upto).await;
            }
            if dirty.is_checkpointing() {
                let now = self.ctx.now();
                if now >= last_started.max(last_warned) + SLOW_CHECKPOINT {
                    last_warned = now;
                    let running_for = now.saturating_sub(last_started);
                    tracing::warn!(
                        "a checkpoint has been running for {running_for:.0?}; check the disk"
                    );
                }
                continue;
            }
            let Cadence { entries, age, .. } = self.cadence;
            let now = self.ctx.now();
            let too_old = now.saturating_sub(last_started) >= age.std()
                && self.replica.state.read(|s| s.dirty() > 0);
            let requested = self.requested_index.load(Ordering::SeqCst) > snapshot;
            let too_large = applied.saturating_sub(snapshot) >= entries || dirty.is_full();
            if too_large || too_old || requested {
                last_started = now;
                let mut checkpointing = dirty.subscribe();
                let _ = raft.trigger().snapshot().await;
                // Check that the checkpoint starts, because openraft ignores the request while it
                // is still finishing the previous snapshot.
                let started = tokio::time::timeout(START_TIMEOUT, checkpointing.changed()).await;
                if started.is_err() && dirty.is_full() {
                    dirty.full.notify_one();
                }
            }
        }
    }

    /// Requests a checkpoint that covers everything applied so far, and waits for it. The job
    /// statistics are recorded where the checkpoint is written.
    ///
    /// # Errors
    /// Raft is not running, or the checkpoint timed out.
    pub(crate) async fn checkpoint(&self) -> Result<MaintenanceCounts, Busy> {
        let jobs = &self.replica.apply_ctx.jobs;
        let _guard = jobs.lock_job(MaintenanceJob::Checkpoint).await;
        let raft = self.replica.raft().ok_or(Busy::NoLeader)?;
        let target = self.replica.applied();
        let before = jobs.get(MaintenanceJob::Checkpoint).processed;
        self.requested_index.fetch_max(target, Ordering::SeqCst);
        self.wake.notify_one();
        let index = |metrics: &RaftMetrics<Types>| metrics.snapshot.map_or(0, |id| id.index());
        let covers = |metrics: &RaftMetrics<Types>| index(metrics) >= target;
        let wait = raft.wait(Some(CHECKPOINT_TIMEOUT));
        let result = wait.metrics(covers, "a checkpoint covers it").await;
        let result = result.map_err(|e| match e {
            WaitError::Timeout(..) => Busy::Unknown,
            WaitError::ShuttingDown => Busy::NoLeader,
        })?;
        // Record the checkpoint's index now, because the caller may read it before the checkpoint
        // loop does so.
        self.replica.record_checkpoint(index(&result));
        let written = jobs.get(MaintenanceJob::Checkpoint).processed - before;
        Ok(MaintenanceCounts {
            examined: written,
            processed: written,
        })
    }
}
