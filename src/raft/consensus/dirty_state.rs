//! Backpressure on dirty state: the changes held in memory since the last checkpoint began.
//!
//! ```text
//! dirty state    checkpoint running   effect
//! < limit        any                  none
//! ≥ limit        no                   a checkpoint is requested
//! ≥ limit        yes                  the leader pauses a burst of triggers, leaving capacity for outcomes
//! ≥ 1.5 × limit  yes                  the leader holds back the applications that submit in bulk
//! ≥ 1.75 × limit yes                  the leader holds all submits back; once its queue is full it rejects them
//! ≥ 2 × limit    yes                  any node stops applying entries until the checkpoint finishes
//! ```
//!
//! The range from 1 to 1.5 times the limit lets submits continue during a burst of triggers. If
//! submits and purges alone reach the limit, they are held back from there on, and all of them from
//! 1.25 times the limit.
//!
//! Memory is therefore bounded by three times the limit, regardless of the event rate and the speed
//! of the disk: 1 × limit being written by the checkpoint, and 2 × limit accumulating.
//!
//! The limit shrinks when disk space is low, so that each checkpoint fits into a fraction of the
//! free space. The reason is that the store is copy-on-write: a checkpoint frees the pages that it
//! replaces only when it finishes, and they are reused two checkpoints later.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, watch};

use crate::model::limits::BATCH_EVENTS_MAX;

/// One checkpoint may write at most the available disk space divided by this number. The rest
/// covers the previous checkpoint's pages, log growth, and errors in the estimated size of a task.
const SPACE_DIVISOR: u64 = 6;
/// Worst-case bytes that a checkpoint writes for one changed task. The worst case is that each task
/// touches its own page in every index, as happens with random task ids.
const TASK_BYTES: u64 = 16 << 10;
/// Disk bytes written per byte of events. A new task goes to the log and to the store, with its
/// indexes and history, on pages that may be half empty.
const WRITE_AMPLIFICATION: u64 = 4;
/// However little disk space is left, at least this many tasks may change before a checkpoint is
/// forced, because each checkpoint has a fixed cost.
const MIN_TASKS: u64 = 64;
const MIN_BYTES: u64 = 64 << 10;
/// This percentage of the limit on changed tasks is enough to reach it with created or purged tasks,
/// whose ids, labels and index entries take memory too.
const CREATED_PERCENT: u64 = 75;

/// Which submits must wait for the running checkpoint to finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DirtyThrottle {
    None,
    /// Those of applications that have many queued. Purges wait too.
    Bulk,
    All,
}

/// Tracks the size of the dirty state (changes held in memory and not yet checkpointed) against its
/// limit.
pub(crate) struct DirtyState {
    /// The configured limit on the number of tasks changed since the last checkpoint began.
    tasks_max: u64,
    /// The configured limit on the bytes of events applied since the last checkpoint began.
    bytes_max: u64,
    /// How many changed tasks one checkpoint can write with the current free disk space. The
    /// effective limit is the lower of this and `tasks_max`.
    tasks_fit: AtomicU64,
    /// How many bytes of events one checkpoint can write with the current free disk space. The
    /// effective limit is the lower of this and `bytes_max`.
    bytes_fit: AtomicU64,
    tasks: AtomicU64,
    /// How many of `tasks` were created or purged.
    created_or_purged: AtomicU64,
    /// Total bytes of events applied by this process.
    bytes: AtomicU64,
    /// The value of `bytes` when the latest checkpoint began.
    bytes_at_checkpoint: AtomicU64,
    /// The value of `bytes` when the previous checkpoint began.
    bytes_at_previous_checkpoint: AtomicU64,
    /// Whether a checkpoint is being written.
    checkpointing: watch::Sender<bool>,
    /// Notified when a checkpoint is needed: the changes not yet checkpointed have reached their
    /// size limit, or still exceed it when a checkpoint finishes.
    pub(crate) full: Notify,
    /// The value of `bytes` that [`DirtyState::grown_by`] waits for.
    threshold: AtomicU64,
    threshold_reached: Notify,
}

/// Marks a checkpoint as running until dropped.
pub(crate) struct CheckpointGuard(Arc<DirtyState>);

impl Drop for CheckpointGuard {
    fn drop(&mut self) {
        self.0.checkpointing.send_replace(false);
        if self.0.is_full() {
            self.0.full.notify_one();
        }
    }
}

impl DirtyState {
    pub(crate) fn new(tasks_max: u64, bytes_max: u64) -> DirtyState {
        DirtyState {
            tasks_max,
            bytes_max,
            tasks_fit: AtomicU64::new(u64::MAX),
            bytes_fit: AtomicU64::new(u64::MAX),
            tasks: AtomicU64::new(0),
            created_or_purged: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            bytes_at_checkpoint: AtomicU64::new(0),
            bytes_at_previous_checkpoint: AtomicU64::new(0),
            checkpointing: watch::Sender::new(false),
            full: Notify::new(),
            threshold: AtomicU64::new(u64::MAX),
            threshold_reached: Notify::new(),
        }
    }

    /// Records that a log entry of size `bytes` was applied. `tasks` is the total number of tasks
    /// changed since the last checkpoint began.
    pub(crate) fn record(&self, tasks: usize, bytes: usize) {
        let was_full = self.is_full();
        self.tasks.store(tasks as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if !was_full && self.is_full() {
            self.full.notify_one();
        }
        if self.bytes() >= self.threshold.load(Ordering::Relaxed) {
            self.threshold_reached.notify_one();
        }
    }

    /// Records the total number of tasks created or purged since the last checkpoint began.
    pub(crate) fn record_created_or_purged(&self, tasks: usize) {
        let was_full = self.is_full();
        self.created_or_purged
            .store(tasks as u64, Ordering::Relaxed);
        if !was_full && self.is_full() {
            self.full.notify_one();
        }
    }

    /// Waits until `bytes` more bytes of events have been applied. Supports one waiter at a time.
    pub(crate) async fn grown_by(&self, bytes: u64) {
        let threshold = self.bytes().saturating_add(bytes);
        self.threshold.store(threshold, Ordering::Relaxed);
        while self.bytes() < threshold {
            self.threshold_reached.notified().await;
        }
    }

    /// Records that a checkpoint of all changes so far has started. It counts as running until the
    /// returned guard is dropped.
    pub(crate) fn begin_checkpoint(self: &Arc<Self>) -> CheckpointGuard {
        self.bytes_at_previous_checkpoint
            .store(self.bytes_at_checkpoint(), Ordering::Relaxed);
        self.checkpointing.send_replace(true);
        self.clear();
        CheckpointGuard(self.clone())
    }

    /// Resets the counts of changed tasks and bytes, because a checkpoint has taken over those
    /// changes or a snapshot has replaced the state.
    pub(crate) fn clear(&self) {
        self.tasks.store(0, Ordering::Relaxed);
        self.record_created_or_purged(0);
        self.bytes_at_checkpoint
            .store(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    fn bytes_at_checkpoint(&self) -> u64 {
        self.bytes_at_checkpoint.load(Ordering::Relaxed)
    }

    /// Returns the total bytes of events applied by this process.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the bytes of events that no finished checkpoint covers.
    pub(crate) fn uncheckpointed_bytes(&self) -> u64 {
        let saved = if self.is_checkpointing() {
            self.bytes_at_previous_checkpoint.load(Ordering::Relaxed)
        } else {
            self.bytes_at_checkpoint()
        };
        self.bytes().saturating_sub(saved)
    }

    /// Recomputes how many changes may accumulate between checkpoints, so that a checkpoint fits
    /// into `available` bytes of disk space. `task_bytes` is the average stored size of a task.
    pub(crate) fn fit_to_disk(&self, available: u64, task_bytes: u64) {
        let budget = available / SPACE_DIVISOR;
        let tasks = budget / task_bytes.max(TASK_BYTES);
        let bytes = budget / WRITE_AMPLIFICATION;
        self.tasks_fit
            .store(tasks.max(MIN_TASKS), Ordering::Relaxed);
        self.bytes_fit
            .store(bytes.max(MIN_BYTES), Ordering::Relaxed);
    }

    /// Returns the maximum number of events per log entry, and of tasks per trigger or purge event.
    ///
    /// Applying an entry holds the state lock, and each record read from disk takes tens of
    /// microseconds, so this bounds the latency of reads and submits during a burst. On a nearly
    /// full disk, it also keeps one entry from exceeding the dirty-state limit.
    pub(crate) fn max_batch_size(&self) -> usize {
        let fit = self.tasks_fit.load(Ordering::Relaxed);
        fit.min(BATCH_EVENTS_MAX as u64) as usize
    }

    /// Returns whether the changes since the last checkpoint began have reached `percent` of their
    /// limit.
    fn exceeds(&self, percent: u64) -> bool {
        // A checkpoint may start between the two loads, so read the checkpoint's byte count first
        // and subtract with saturation.
        let at_checkpoint = self.bytes_at_checkpoint();
        let bytes = self.bytes().saturating_sub(at_checkpoint);
        let tasks_max = self.tasks_max.min(self.tasks_fit.load(Ordering::Relaxed));
        let bytes_max = self.bytes_max.min(self.bytes_fit.load(Ordering::Relaxed));
        let bound = |max: u64| max.saturating_mul(percent) / 100;
        self.tasks.load(Ordering::Relaxed) >= bound(tasks_max) || bytes >= bound(bytes_max)
    }

    /// Like [`DirtyState::exceeds`], counting only the created and purged tasks.
    fn created_exceed(&self, percent: u64) -> bool {
        let bound = (self.tasks_max.saturating_mul(CREATED_PERCENT * percent)).div_ceil(100 * 100);
        self.created_or_purged.load(Ordering::Relaxed) >= bound
    }

    pub(crate) fn is_full(&self) -> bool {
        self.exceeds(100) || self.created_exceed(100)
    }

    pub(crate) fn is_checkpointing(&self) -> bool {
        *self.checkpointing.borrow()
    }

    pub(crate) fn submit_throttle(&self) -> DirtyThrottle {
        match self.is_checkpointing() {
            true if self.created_exceed(125) || self.exceeds(175) => DirtyThrottle::All,
            true if self.created_exceed(100) || self.exceeds(150) => DirtyThrottle::Bulk,
            _ => DirtyThrottle::None,
        }
    }

    /// Returns whether a follower asks the leader to hold bulk submits back. It asks before it
    /// reaches the leader's own thresholds, because the request takes a heartbeat to arrive.
    pub(crate) fn is_lagging(&self) -> bool {
        self.is_checkpointing() && (self.created_exceed(80) || self.exceeds(130))
    }

    /// Returns whether a burst of triggers must wait for the running checkpoint to finish.
    pub(crate) fn throttles_triggers(&self) -> bool {
        self.is_checkpointing() && self.is_full()
    }

    /// Waits for the running checkpoint to finish if the changes held in memory have reached their
    /// limit. Called before triggering more tasks, because each triggered task later adds its
    /// outcome to those changes.
    pub(crate) async fn wait_to_trigger(&self) {
        if self.throttles_triggers() {
            // Cannot fail: `self` holds the sender.
            let _ = self
                .subscribe()
                .wait_for(|checkpointing| !checkpointing)
                .await;
        }
    }

    /// Subscribes to the start and end of checkpoints.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.checkpointing.subscribe()
    }

    /// Applies backpressure to the state machine: while the changes held in memory are at twice
    /// their limit, waits for the running checkpoint to finish.
    pub(crate) async fn wait_to_apply(&self) {
        if self.is_checkpointing() && self.exceeds(200) {
            // Cannot fail: `self` holds the sender.
            let _ = self
                .subscribe()
                .wait_for(|checkpointing| !checkpointing)
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn backpressure_rises_with_dirty_tasks_or_bytes() {
        let dirty = Arc::new(DirtyState::new(10, 1_000));
        dirty.record(9, 999);
        assert!(!dirty.is_full());
        dirty.record(10, 0);
        assert!(dirty.is_full());
        assert!(
            dirty.full.notified().now_or_never().is_some(),
            "a checkpoint is requested"
        );
        assert_eq!(
            dirty.submit_throttle(),
            DirtyThrottle::None,
            "no checkpoint is running yet"
        );
        let checkpoint = dirty.begin_checkpoint();
        assert!(!dirty.is_full());
        assert_eq!(dirty.bytes_at_checkpoint(), 999);
        dirty.record(1, 1_000);
        assert!(dirty.is_full());
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::None);
        assert!(dirty.wait_to_trigger().now_or_never().is_none());
        dirty.record(15, 0);
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::Bulk);
        dirty.record(18, 0);
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::All);
        assert!(
            dirty.wait_to_apply().now_or_never().is_some(),
            "apply is not blocked"
        );
        drop(checkpoint);
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::None);
        assert!(dirty.wait_to_trigger().now_or_never().is_some());
        assert!(
            dirty.full.notified().now_or_never().is_some(),
            "another checkpoint is requested"
        );
    }

    #[test]
    fn submits_that_fill_the_limit_alone_are_held_back() {
        let dirty = Arc::new(DirtyState::new(10, 1_000));
        let checkpoint = dirty.begin_checkpoint();
        dirty.record(12, 0);
        dirty.record_created_or_purged(5);
        assert!(!dirty.is_lagging());
        dirty.record_created_or_purged(7);
        assert!(dirty.is_lagging());
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::None);
        dirty.record_created_or_purged(8);
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::Bulk);
        dirty.record_created_or_purged(10);
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::All);
        drop(checkpoint);
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::None);
        assert!(!dirty.is_lagging());
        let _next = dirty.begin_checkpoint();
        assert_eq!(dirty.submit_throttle(), DirtyThrottle::None);
    }

    #[test]
    fn created_tasks_request_a_checkpoint_earlier() {
        let dirty = DirtyState::new(100, 1_000);
        dirty.record_created_or_purged(74);
        dirty.record(74, 0);
        assert!(dirty.full.notified().now_or_never().is_none());
        dirty.record_created_or_purged(75);
        assert!(dirty.full.notified().now_or_never().is_some());
    }

    #[test]
    fn growth_wakes_its_waiter_at_the_threshold() {
        let dirty = DirtyState::new(10, 1_000);
        dirty.record(1, 500);
        for _ in 0..2 {
            let mut grown = std::pin::pin!(dirty.grown_by(100));
            assert!(grown.as_mut().now_or_never().is_none());
            dirty.record(1, 99);
            assert!(grown.as_mut().now_or_never().is_none());
            dirty.record(1, 1);
            assert!(grown.now_or_never().is_some());
        }
    }

    #[test]
    fn limit_shrinks_on_low_disk_space() {
        let dirty = DirtyState::new(100_000, 64 << 20);
        dirty.record(5_000, 1 << 20);
        dirty.fit_to_disk(100 << 30, 1_000);
        assert!(!dirty.is_full());
        dirty.fit_to_disk(400 << 20, 1_000);
        assert!(dirty.is_full(), "5,000 tasks are 80 MB at worst");
        dirty.record(100, 0);
        assert!(!dirty.is_full());
        dirty.fit_to_disk(400 << 20, 1 << 20);
        assert!(dirty.is_full(), "large tasks lower the limit");
        dirty.record(1, 0);
        dirty.fit_to_disk(0, 0);
        assert!(dirty.is_full(), "the byte limit applies");
        dirty.clear();
        assert!(!dirty.is_full(), "an empty generation is never full");
    }

    #[test]
    fn apply_waits_for_checkpoint_at_twice_the_limit() {
        let dirty = Arc::new(DirtyState::new(10, 1_000));
        dirty.record(20, 0);
        assert!(
            dirty.wait_to_apply().now_or_never().is_some(),
            "apply must not wait when no checkpoint is running"
        );
        let checkpoint = dirty.begin_checkpoint();
        dirty.record(20, 0);
        let mut ready = std::pin::pin!(dirty.wait_to_apply());
        assert!(ready.as_mut().now_or_never().is_none());
        drop(checkpoint);
        assert!(ready.now_or_never().is_some());
    }
}
