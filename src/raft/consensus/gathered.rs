//! How much the fold has gathered in memory since a checkpoint last began, and what follows.
//!
//! ```text
//! less than full      nothing
//! full                a checkpoint is asked for
//! full, one writing   the leader triggers no more of a herd, so that there is room for its outcomes
//! 1½ × full, likewise the leader takes no submits into entries: they wait, and then are refused
//! twice full, likewise the fold waits, on whatever node, until that checkpoint is written
//! ```
//!
//! So a node holds three full generations at most, one written and two gathered, however fast
//! the events come and however slow its disk is.
//!
//! A checkpoint replaces pages by new ones, and the old ones are free only when it is written. So a
//! generation is full earlier where the disk has little room: each fits into a part of it, and what
//! one leaves behind is where the next but one goes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, watch};

use crate::model::limits::BATCH_EVENTS_MAX;

/// A generation takes a part of the room like this: the one before is not given back yet, the log
/// grows beside it, and what a task takes is an estimate.
const ROOM_PARTS: u64 = 6;
/// Where a task lies on pages of its own in each index, as with random ids, so much is written again
/// when it changes.
const TASK_BYTES: u64 = 16 << 10;
/// A new task is written to the log and, with its indexes and rows, to the store, on pages that are
/// filled by half at times.
const EVENT_TIMES: u64 = 4;
/// A checkpoint has its own price: it is not made for less, however little room there is.
const TASKS_LEAST: u64 = 64;
const BYTES_LEAST: u64 = 64 << 10;

/// See the module.
pub(crate) struct Gathered {
    /// It is full with so many tasks…
    tasks_max: u64,
    /// …or so many bytes of events…
    bytes_max: u64,
    /// …or with so many of them as the disk has room for.
    tasks_fit: AtomicU64,
    bytes_fit: AtomicU64,
    tasks: AtomicU64,
    /// Bytes of events, by this process.
    bytes: AtomicU64,
    /// The bytes when the last checkpoint began…
    bytes_then: AtomicU64,
    /// …and when the one before it did.
    bytes_before: AtomicU64,
    /// A checkpoint is being written.
    writing: watch::Sender<bool>,
    /// It became full, or is full and may be written.
    pub(crate) full: Notify,
    /// The value of `bytes` that [`Gathered::grown_by`] waits for.
    threshold: AtomicU64,
    threshold_reached: Notify,
}

/// A checkpoint that is being written; it is over when this is dropped.
pub(crate) struct Writing(Arc<Gathered>);

impl Drop for Writing {
    fn drop(&mut self) {
        self.0.writing.send_replace(false);
        if self.0.is_full() {
            self.0.full.notify_one();
        }
    }
}

impl Gathered {
    pub(crate) fn new(tasks_max: u64, bytes_max: u64) -> Gathered {
        Gathered {
            tasks_max,
            bytes_max,
            tasks_fit: AtomicU64::new(u64::MAX),
            bytes_fit: AtomicU64::new(u64::MAX),
            tasks: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            bytes_then: AtomicU64::new(0),
            bytes_before: AtomicU64::new(0),
            writing: watch::Sender::new(false),
            full: Notify::new(),
            threshold: AtomicU64::new(u64::MAX),
            threshold_reached: Notify::new(),
        }
    }

    /// After an entry of so many bytes the state holds so many tasks that no checkpoint has.
    pub(crate) fn note(&self, tasks: usize, bytes: usize) {
        let was = self.is_full();
        self.tasks.store(tasks as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if !was && self.is_full() {
            self.full.notify_one();
        }
        if self.bytes() >= self.threshold.load(Ordering::Relaxed) {
            self.threshold_reached.notify_one();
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

    /// A checkpoint of all that was gathered begins.
    pub(crate) fn begin(self: &Arc<Self>) -> Writing {
        self.bytes_before
            .store(self.bytes_then(), Ordering::Relaxed);
        self.writing.send_replace(true);
        self.clear();
        Writing(self.clone())
    }

    /// Nothing is gathered any more: it was frozen, or the state was replaced.
    pub(crate) fn clear(&self) {
        self.tasks.store(0, Ordering::Relaxed);
        self.bytes_then
            .store(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The same when the last checkpoint began.
    fn bytes_then(&self) -> u64 {
        self.bytes_then.load(Ordering::Relaxed)
    }

    /// Bytes of events folded by this process.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Bytes of events that no checkpoint has yet, written to its end.
    pub(crate) fn unsaved(&self) -> u64 {
        let saved = match self.is_writing() {
            true => self.bytes_before.load(Ordering::Relaxed),
            false => self.bytes_then(),
        };
        self.bytes().saturating_sub(saved)
    }

    /// The disk has so many bytes of room, and a task takes so many in the store.
    pub(crate) fn fit(&self, room: u64, task_bytes: u64) {
        let part = room / ROOM_PARTS;
        let tasks = part / task_bytes.max(TASK_BYTES);
        let bytes = part / EVENT_TIMES;
        self.tasks_fit
            .store(tasks.max(TASKS_LEAST), Ordering::Relaxed);
        self.bytes_fit
            .store(bytes.max(BYTES_LEAST), Ordering::Relaxed);
    }

    /// Events that may come in one entry, and tasks that one trigger takes, or one piece of what retires.
    /// The fold holds the state, and where the records come from the disk each costs tens of microseconds:
    /// whoever reads or submits beside a herd waits for no more than this. And where the disk is nearly
    /// full, more than a generation has room for would be written at once all the same.
    pub(crate) fn piece(&self) -> usize {
        let fit = self.tasks_fit.load(Ordering::Relaxed);
        fit.min(BATCH_EVENTS_MAX as u64) as usize
    }

    /// Whether it is full so many half times.
    fn holds(&self, halves: u64) -> bool {
        // Whoever asks while a checkpoint begins may see the later of the two first.
        let then = self.bytes_then();
        let bytes = self.bytes().saturating_sub(then);
        let tasks_max = self.tasks_max.min(self.tasks_fit.load(Ordering::Relaxed));
        let bytes_max = self.bytes_max.min(self.bytes_fit.load(Ordering::Relaxed));
        let least = |max: u64| max.saturating_mul(halves) / 2;
        self.tasks.load(Ordering::Relaxed) >= least(tasks_max) || bytes >= least(bytes_max)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.holds(2)
    }

    pub(crate) fn is_writing(&self) -> bool {
        *self.writing.borrow()
    }

    /// Whether submits have to wait.
    pub(crate) fn holds_back(&self) -> bool {
        self.is_writing() && self.holds(3)
    }

    /// Waits until more of a herd may be triggered: each of its tasks comes back with an outcome.
    pub(crate) async fn room_for_herd(&self) {
        if self.is_writing() && self.is_full() {
            // An error would mean that the sender is gone, and it is here.
            let _ = self.watch().wait_for(|writing| !writing).await;
        }
    }

    /// Told when a checkpoint begins and ends.
    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.writing.subscribe()
    }

    /// Waits until the fold may go on.
    pub(crate) async fn room(&self) {
        if self.is_writing() && self.holds(4) {
            // An error would mean that the sender is gone, and it is here.
            let _ = self.watch().wait_for(|writing| !writing).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn full_by_tasks_or_by_bytes_until_a_checkpoint_begins() {
        let gathered = Arc::new(Gathered::new(10, 1_000));
        gathered.note(9, 999);
        assert!(!gathered.is_full());
        gathered.note(10, 0);
        assert!(gathered.is_full());
        assert!(gathered.full.notified().now_or_never().is_some(), "told");
        assert!(!gathered.holds_back(), "a checkpoint can begin at once");
        let writing = gathered.begin();
        assert!(!gathered.is_full());
        assert_eq!(gathered.bytes_then(), 999);
        gathered.note(1, 1_000);
        assert!(gathered.is_full() && !gathered.holds_back());
        assert!(gathered.room_for_herd().now_or_never().is_none());
        gathered.note(15, 0);
        assert!(gathered.holds_back());
        assert!(gathered.room().now_or_never().is_some(), "the fold goes on");
        drop(writing);
        assert!(!gathered.holds_back());
        assert!(gathered.room_for_herd().now_or_never().is_some());
        assert!(gathered.full.notified().now_or_never().is_some(), "again");
    }

    #[test]
    fn growth_wakes_its_waiter_at_the_threshold() {
        let gathered = Gathered::new(10, 1_000);
        gathered.note(1, 500);
        for _ in 0..2 {
            let mut grown = std::pin::pin!(gathered.grown_by(100));
            assert!(grown.as_mut().now_or_never().is_none());
            gathered.note(1, 99);
            assert!(grown.as_mut().now_or_never().is_none());
            gathered.note(1, 1);
            assert!(grown.now_or_never().is_some());
        }
    }

    #[test]
    fn full_earlier_where_the_disk_has_little_room() {
        let gathered = Gathered::new(100_000, 64 << 20);
        gathered.note(5_000, 1 << 20);
        gathered.fit(100 << 30, 1_000);
        assert!(!gathered.is_full());
        gathered.fit(400 << 20, 1_000);
        assert!(gathered.is_full(), "5,000 tasks are 80 MB at worst");
        gathered.note(100, 0);
        assert!(!gathered.is_full());
        gathered.fit(400 << 20, 1 << 20);
        assert!(gathered.is_full(), "these are large");
        gathered.note(1, 0);
        gathered.fit(0, 0);
        assert!(gathered.is_full(), "by its bytes");
        gathered.clear();
        assert!(!gathered.is_full(), "never by nothing");
    }

    #[test]
    fn at_twice_full_the_fold_waits_for_the_checkpoint_that_is_written() {
        let gathered = Arc::new(Gathered::new(10, 1_000));
        gathered.note(20, 0);
        assert!(
            gathered.room().now_or_never().is_some(),
            "while none is written nobody waits, for nobody would come"
        );
        let writing = gathered.begin();
        gathered.note(20, 0);
        let mut room = std::pin::pin!(gathered.room());
        assert!(room.as_mut().now_or_never().is_none());
        drop(writing);
        assert!(room.now_or_never().is_some());
    }
}
