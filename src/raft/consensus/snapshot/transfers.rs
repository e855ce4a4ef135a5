//! Tracks outgoing snapshots so that the log after them is not purged.
//!
//! The receiver of a snapshot needs the following entries next. They are retained while the
//! transfer makes progress and briefly afterwards; otherwise a slow follower would be sent one
//! snapshot after another and never catch up. A stalled transfer retains nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::model::Clock;

/// The snapshots that this node is sending or has just sent.
pub(crate) struct SnapshotTransfers {
    clock: Arc<dyn Clock>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    next: u64,
    by_id: BTreeMap<u64, TransferState>,
}

struct TransferState {
    /// The snapshot's log index.
    index: u64,
    /// Bytes transferred so far.
    bytes: u64,
    /// The transfer counts as stalled after this time, unless the next chunk has been sent or,
    /// after the last chunk, log replication has resumed.
    deadline: Duration,
    ended: bool,
}

/// The part of the log that the receiver of a snapshot will need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TransferPin {
    /// Retain the entries after this index.
    pub(crate) after: u64,
    /// Snapshot bytes transferred so far. Once the retained log is larger than this, sending a new
    /// snapshot is cheaper than sending the log.
    pub(crate) bytes: u64,
}

/// Marks a transfer as ended, successfully or not, when dropped.
pub(crate) struct TransferGuard {
    transfers: Arc<SnapshotTransfers>,
    id: u64,
}

impl TransferGuard {
    /// Records that `bytes` have been transferred and that further progress is due within
    /// `timeout`.
    pub(crate) fn record_progress(&self, bytes: u64, timeout: Duration) {
        let deadline = self.transfers.clock.steady() + timeout;
        if let Some(state) = self.transfers.lock().by_id.get_mut(&self.id) {
            state.bytes = bytes;
            state.deadline = deadline;
        }
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        if let Some(state) = self.transfers.lock().by_id.get_mut(&self.id) {
            state.ended = true;
        }
    }
}

impl SnapshotTransfers {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Arc<SnapshotTransfers> {
        Arc::new(SnapshotTransfers {
            clock,
            inner: Mutex::default(),
        })
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a transfer of the snapshot at `index`.
    pub(crate) fn begin(self: &Arc<SnapshotTransfers>, index: u64) -> TransferGuard {
        let mut inner = self.lock();
        let id = inner.next;
        inner.next += 1;
        let state = TransferState {
            index,
            bytes: 0,
            deadline: Duration::ZERO,
            ended: false,
        };
        inner.by_id.insert(id, state);
        TransferGuard {
            transfers: self.clone(),
            id,
        }
    }

    /// Returns the part of the log that active transfers need, if any.
    pub(crate) fn log_pin(&self) -> Option<TransferPin> {
        let now = self.clock.steady();
        let mut inner = self.lock();
        let is_active = |state: &TransferState| state.bytes > 0 && now <= state.deadline;
        inner
            .by_id
            .retain(|_, state| !state.ended || is_active(state));
        let active = inner.by_id.values().filter(|state| is_active(state));
        let first = active.min_by_key(|state| state.index)?;
        Some(TransferPin {
            after: first.index,
            bytes: first.bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Time;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn wall(&self) -> Time {
            Time(0)
        }
        fn wall_us(&self) -> u64 {
            0
        }
        fn steady(&self) -> Duration {
            Duration::from_secs(self.0.load(Ordering::Relaxed))
        }
    }

    #[test]
    fn log_is_pinned_while_transfer_makes_progress() {
        const TIMEOUT: Duration = Duration::from_secs(30);
        let clock = Arc::new(ManualClock::default());
        let transfers = SnapshotTransfers::new(clock.clone());
        let pinned = || transfers.log_pin().map(|pinned| pinned.after);
        assert_eq!(pinned(), None);
        let first = transfers.begin(70);
        let second = transfers.begin(50);
        assert_eq!(pinned(), None, "nothing has been transferred yet");
        first.record_progress(10, TIMEOUT);
        assert_eq!(pinned(), Some(70));
        second.record_progress(20, TIMEOUT);
        let after = 50;
        let bytes = 20;
        assert_eq!(transfers.log_pin(), Some(TransferPin { after, bytes }));
        clock.0.store(25, Ordering::Relaxed);
        first.record_progress(11, TIMEOUT);
        drop(second);
        assert_eq!(pinned(), Some(50), "the receiver needs the log next");
        clock.0.store(31, Ordering::Relaxed);
        assert_eq!(pinned(), Some(70));
        clock.0.store(56, Ordering::Relaxed);
        assert_eq!(pinned(), None, "the transfer has stalled");
        first.record_progress(12, TIMEOUT * 10);
        clock.0.store(300, Ordering::Relaxed);
        assert_eq!(pinned(), Some(70), "the install is slow");
        drop(first);
        clock.0.store(357, Ordering::Relaxed);
        assert_eq!(pinned(), None);
        assert!(transfers.lock().by_id.is_empty());
    }
}
