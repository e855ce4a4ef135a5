//! Health flags of this node. Each is written by one component and read by the others.

use bincode::{Decode, Encode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use tokio::sync::watch;

use super::stall::Stall;
use crate::model::Time;

/// Statistics of the scrub (the background scan for disk corruption) since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ScrubStats {
    /// Number of passes that found no corruption.
    pub passes: u64,
    /// When the last scan that found no corruption finished; zero if there has been none.
    pub finished: Time,
    /// Number of corruptions found. Peers rarely see a non-zero value, because a finding stops the
    /// node.
    pub findings: u64,
    /// Bytes read by the current or most recent corruption scan.
    pub bytes: u64,
}

/// Whether this node is draining, stalled, low on disk space or has a skewed clock.
#[derive(Default)]
pub(crate) struct LocalStatus {
    stopping: AtomicBool,
    drained: AtomicBool,
    clock_skewed: AtomicBool,
    disk_low: AtomicBool,
    stall: watch::Sender<Option<Stall>>,
    probation: AtomicBool,
    outcomes_stuck: AtomicBool,
    scrub_stats: Mutex<ScrubStats>,
}

impl LocalStatus {
    /// Marks the node as shutting down.
    pub(crate) fn set_stopping(&self) {
        self.stopping.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Sets or clears the operator's drain flag. The flag does not survive a restart.
    pub(crate) fn drain(&self, drain: bool) {
        self.drained.store(drain, Ordering::SeqCst);
    }

    /// Returns whether the node wants to own no shards: it is stopping, drained or stalled.
    pub(crate) fn declines_shards(&self) -> bool {
        self.is_draining() || self.stall().is_some()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.is_stopping() || self.drained.load(Ordering::SeqCst)
    }

    /// Returns whether the node is on standby: it is stalled or has only just recovered, but its log
    /// still moves. It takes work only if no healthy node is left, which can happen because replicas
    /// hold the same data and so fill their disks together.
    pub(crate) fn is_standby(&self) -> bool {
        let unable = self.is_draining() || self.is_blocked() || self.is_clock_skewed();
        !unable && (self.stall().is_some() || self.is_on_probation())
    }

    pub(crate) fn set_stall(&self, stall: Option<Stall>) {
        self.stall.send_replace(stall);
    }

    pub(crate) fn stall(&self) -> Option<Stall> {
        *self.stall.borrow()
    }

    /// Whether the log or the state machine is stuck.
    pub(crate) fn is_blocked(&self) -> bool {
        self.stall().is_some_and(Stall::blocks)
    }

    /// Waits until the log or the state machine is stuck.
    pub(crate) async fn blocked(&self) {
        self.wait_for_stall(|stall| stall.is_some_and(Stall::blocks))
            .await;
    }

    /// Waits until `condition` returns `true` for this node's current stall (`None` if it is
    /// keeping up with the log).
    pub(crate) async fn wait_for_stall(&self, condition: fn(&Option<Stall>) -> bool) {
        // Cannot fail: `self` holds the sender.
        let _ = self.stall.subscribe().wait_for(condition).await;
    }

    pub(crate) fn set_outcomes_stuck(&self, are_stuck: bool) {
        self.outcomes_stuck.store(are_stuck, Ordering::SeqCst);
    }

    /// Returns whether the results of this node's attempts do not reach a working leader. The stall may
    /// name a deeper cause.
    pub(crate) fn are_outcomes_stuck(&self) -> bool {
        self.outcomes_stuck.load(Ordering::SeqCst)
    }

    pub(crate) fn set_probation(&self, probation: bool) {
        self.probation.store(probation, Ordering::SeqCst);
    }

    /// Returns whether the node is on probation: it recovered from a stall so
    /// recently that it must not be given shards yet.
    pub(crate) fn is_on_probation(&self) -> bool {
        self.probation.load(Ordering::SeqCst)
    }

    /// Records whether this node's clock differs too much from those of the other nodes. Returns
    /// whether the flag changed.
    pub(crate) fn set_clock_skewed(&self, skewed: bool) -> bool {
        self.clock_skewed.swap(skewed, Ordering::SeqCst) != skewed
    }

    /// Returns whether the clock is skewed. Such a node neither proposes events nor starts
    /// attempts.
    pub(crate) fn is_clock_skewed(&self) -> bool {
        self.clock_skewed.load(Ordering::SeqCst)
    }

    /// Records whether free disk space is below the threshold at which submits are rejected.
    pub(crate) fn set_disk_low(&self, disk_low: bool) {
        self.disk_low.store(disk_low, Ordering::Relaxed);
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.disk_low.load(Ordering::Relaxed)
    }

    pub(crate) fn update_scrub_stats(&self, update: impl FnOnce(&mut ScrubStats)) {
        update(
            &mut self
                .scrub_stats
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        );
    }

    pub(crate) fn scrub_stats(&self) -> ScrubStats {
        *self
            .scrub_stats
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
