//! `LogStore`, the handle through which the rest of the node uses the log.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use bytes::Bytes;

use super::disk::HighWaterMark;
use super::engine::Engine;
use super::error::LogFault;
use super::format::{Entry, LogBounds, LogHead, LogPosition, PAYLOAD_BYTES_MAX, clamp_committed};
use super::read;
use super::shared_state::SharedLogState;
use super::state::{FaultHook, LogState, WriteCallback, encoded_size};
use super::writer::LogWriter;
use crate::supervisor::guarded_blocking;

/// The status of the log, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogStatus {
    pub engine: &'static str,
    /// The engine's durability guarantee, as text.
    pub durability: &'static str,
    /// The number of entries in the log, not counting purged ones.
    pub entries: u64,
    /// The size on disk in bytes, including free pages.
    pub bytes: u64,
    /// The number of write batches synced since the log was opened.
    pub syncs: u64,
    /// The number of requests waiting for the writer.
    pub queued: usize,
    /// The reason why the log stopped, if it has.
    pub fault: Option<String>,
}

/// A handle to a node's log: its entries, vote and committed position. Clones share the log, and
/// dropping the last one closes it.
///
/// All changes pass through one ordered queue to one writer thread. A change is readable as soon as
/// the call returns. Its `done` callback runs on the writer thread, in order, once the change is
/// durable. If a change is rejected, `done` receives the error immediately, on the caller's thread.
#[derive(Clone)]
pub struct LogStore {
    handle: Arc<LogHandle>,
}

struct LogHandle {
    shared: Arc<SharedLogState>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Whether callers block while the write queue is full. False if the log has no writer thread:
    /// the caller then drains the queue itself, so blocking would deadlock.
    blocks_when_full: bool,
}

impl LogStore {
    /// Opens a log on the given engine and starts its writer thread.
    pub fn with_engine(engine: Box<dyn Engine>) -> Result<LogStore, LogFault> {
        LogStore::open_threaded(engine, |_| Ok(None))
    }

    /// Opens a log and starts its writer thread. Before anything is written, `high_water_mark`
    /// checks that the recovered log has not lost acknowledged writes.
    pub(super) fn open_threaded(
        engine: Box<dyn Engine>,
        high_water_mark: impl FnOnce(&LogHead) -> Result<Option<HighWaterMark>, LogFault>,
    ) -> Result<LogStore, LogFault> {
        let (store, writer) = LogStore::build(engine, high_water_mark, true)?;
        let thread = thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(guarded_blocking("the log writer", move || writer.run()))
            .map_err(|source| LogFault::io("starting the log's writer thread", source))?;
        *store
            .handle
            .thread
            .lock()
            .unwrap_or_else(|poison| poison.into_inner()) = Some(thread);
        Ok(store)
    }

    /// Opens a log without a writer thread. The caller must call [`LogWriter::step`] to write
    /// queued changes. Appends never block.
    pub fn stepped(engine: Box<dyn Engine>) -> Result<(LogStore, LogWriter), LogFault> {
        LogStore::build(engine, |_| Ok(None), false)
    }

    fn build(
        engine: Box<dyn Engine>,
        high_water_mark: impl FnOnce(&LogHead) -> Result<Option<HighWaterMark>, LogFault>,
        blocks_when_full: bool,
    ) -> Result<(LogStore, LogWriter), LogFault> {
        let engine: Arc<dyn Engine> = engine.into();
        let (head, first) = read::recover(&*engine)?;
        let high_water_mark = high_water_mark(&head)?;
        let shared = Arc::new(SharedLogState::new(LogState::new(
            engine.clone(),
            &head,
            first,
        )));
        let writer = LogWriter::new(shared.clone(), engine, high_water_mark, head);
        let handle = LogHandle {
            shared,
            thread: Mutex::new(None),
            blocks_when_full,
        };
        Ok((
            LogStore {
                handle: Arc::new(handle),
            },
            writer,
        ))
    }

    /// For a log without a writer thread, registers a callback that runs whenever there are changes
    /// to write. The callback may run while the caller holds its own locks, so it must only send a
    /// signal.
    pub fn on_work(&self, callback: impl Fn() + Send + Sync + 'static) {
        // Only the first registration takes effect.
        let _ = self.shared().work_callback.set(Box::new(callback));
    }

    /// Returns the log's bounds, including changes that are not durable yet.
    pub fn bounds(&self) -> LogBounds {
        self.shared().lock().bounds
    }

    /// Returns the bounds as of the last sync. These survive a crash.
    pub fn synced(&self) -> LogBounds {
        self.shared().lock().synced
    }

    /// Returns the number of changes accepted since the log was opened, and how many of them are
    /// durable.
    pub fn write_counts(&self) -> (u64, u64) {
        let state = self.shared().lock();
        (state.last_number, state.durable_number)
    }

    /// Returns the sequence number of the last atomic write batch (frame) that is durable, or 0 if
    /// the log has never been written to.
    pub fn frame(&self) -> u64 {
        self.shared().lock().frame
    }

    /// Appends entries at the end of the log. They are readable when this returns.
    ///
    /// Blocks while the write queue is at [`QUEUE_BYTES_MAX`](super::QUEUE_BYTES_MAX) or
    /// [`QUEUE_REQUESTS_MAX`](super::QUEUE_REQUESTS_MAX), so that a slow disk causes backpressure
    /// instead of unbounded memory use.
    pub fn append(&self, entries: Vec<Entry>, done: WriteCallback) {
        let bytes = encoded_size(&entries);
        self.submit_change(bytes, done, |state, done| {
            if let Err(fault) = validate_append(state.bounds.next_index(), &entries) {
                return Some((done, fault));
            }
            if entries.is_empty() {
                let end = state.bounds.last;
                state.truncate(end, done);
            } else {
                state.append(entries, done);
            }
            None
        });
    }

    /// Removes all entries after `last_kept`, or all entries if it is `None`.
    pub fn truncate_after(&self, last_kept: Option<u64>, done: WriteCallback) {
        self.submit_change(
            0,
            done,
            |state, done| match read::last_position_after_truncation(state, last_kept) {
                Ok(last) => {
                    state.truncate(last, done);
                    None
                }
                Err(fault) => Some((done, fault)),
            },
        );
    }

    /// Purges all entries up to and including `upto`. After a snapshot is installed, `upto` may be
    /// beyond the end of the log, which then continues from there.
    pub fn purge(&self, upto: LogPosition, done: WriteCallback) {
        self.submit_change(0, done, |state, done| {
            state.purge(upto, done);
            None
        });
    }

    /// Saves a vote, ordered with respect to other changes.
    pub fn save_vote(&self, vote: Bytes, done: WriteCallback) {
        self.submit_change(vote.len(), done, |state, done| {
            state.save_vote(vote, done);
            None
        });
    }

    /// Like [`LogStore::save_vote`], for a vote that names the same term and candidate as the saved
    /// one. Its loss need not be detected, which saves a sync.
    pub(crate) fn save_vote_status(&self, vote: Bytes, done: WriteCallback) {
        self.submit_change(vote.len(), done, |state, done| {
            state.save_vote_status(vote, done);
            None
        });
    }

    /// Returns the last vote accepted by [`LogStore::save_vote`].
    pub fn vote(&self) -> Option<Bytes> {
        self.shared().lock().vote.clone()
    }

    /// Records the committed position in memory. It is persisted with the next write, or when the
    /// log is closed.
    pub fn set_committed(&self, at: Option<LogPosition>) {
        self.shared().lock().committed = at;
    }

    /// Returns the committed position, clamped to the last entry.
    pub fn committed(&self) -> Option<LogPosition> {
        let state = self.shared().lock();
        clamp_committed(state.committed, state.bounds.last)
    }

    /// Reads consecutive entries from the part of `range` that is in the log. Returns at least one
    /// entry if there is any, and further ones while the encoded size is within `max_bytes`. Pass
    /// `usize::MAX` to read all.
    ///
    /// # Errors
    /// [`LogFault::Corrupt`] or [`LogFault::Missing`] if the data on disk is not what was written.
    /// No partial result is returned.
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogFault> {
        read::read(self.shared(), range, max_bytes)
    }

    /// Registers a callback that runs once, when a write fails and the log stops. Runs it
    /// immediately if the log has already stopped.
    pub fn on_fault(&self, hook: FaultHook) {
        let fault = {
            let mut state = self.shared().lock();
            match state.poisoned.clone() {
                Some(reason) => LogFault::Poisoned { reason },
                None => {
                    state.hook = Some(hook);
                    return;
                }
            }
        };
        hook(&fault);
    }

    pub fn status(&self) -> LogStatus {
        let state = self.shared().lock();
        let engine = state.engine.as_deref();
        LogStatus {
            engine: engine.map_or("closed", |engine| engine.name()),
            durability: engine.map_or("closed", |engine| engine.durability()),
            entries: state.entry_count(),
            bytes: engine.map_or(0, |engine| engine.bytes_on_disk()),
            syncs: state.syncs,
            queued: state.queue.len(),
            fault: state.poisoned.clone(),
        }
    }

    /// Returns the number of unused bytes in the log's file that are available for new writes. May
    /// scan the whole log.
    ///
    /// # Errors
    /// The log is closed, stopped or unreadable.
    pub fn bytes_free(&self) -> Result<u64, LogFault> {
        let engine = self.shared().lock().active_engine()?.clone();
        engine.bytes_free()
    }

    /// Makes all accepted changes durable, stops the writer and releases the files. Later calls
    /// fail with [`LogFault::Closed`].
    pub fn close(&self) {
        self.handle.close();
    }

    pub(super) fn shared(&self) -> &Arc<SharedLogState> {
        &self.handle.shared
    }

    /// Runs `apply` under the state lock to queue a change, and wakes the writer. `apply` can
    /// reject the change by handing back the `done` callback together with an error, and `done` is
    /// then called with that error.
    fn submit_change(
        &self,
        bytes: usize,
        done: WriteCallback,
        apply: impl FnOnce(&mut LogState, WriteCallback) -> Option<(WriteCallback, LogFault)>,
    ) {
        let rejection = {
            let mut state = self.shared().lock();
            while self.handle.blocks_when_full
                && state.active_engine().is_ok()
                && state.is_full(bytes)
            {
                state = self
                    .shared()
                    .queue_space_available
                    .wait(state)
                    .unwrap_or_else(|poison| poison.into_inner());
            }
            match state.active_engine().map(|_| ()) {
                Ok(()) => apply(&mut state, done),
                Err(fault) => Some((done, fault)),
            }
        };
        match rejection {
            None => self.shared().wake_writer(),
            Some((done, fault)) => done(Err(io::Error::from(fault))),
        }
    }
}

impl LogHandle {
    fn close(&self) {
        let engine = {
            let mut state = self.shared.lock();
            state.closing = true;
            state.engine.clone()
        };
        // Unblock the writer, which may be waiting for free disk space.
        if let Some(blocks) = engine.as_ref().and_then(|engine| engine.block_checker()) {
            blocks.stop_waiting_for_space();
        }
        drop(engine);
        self.shared.wake_writer();
        self.shared.queue_space_available.notify_all();
        let thread = self
            .thread
            .lock()
            .unwrap_or_else(|poison| poison.into_inner())
            .take();
        if let Some(thread) = thread {
            // Do not join the current thread: the last handle may be dropped inside a callback on
            // the writer thread.
            if thread.thread().id() != thread::current().id() && thread.join().is_err() {
                let mut state = self.shared.lock();
                state
                    .poisoned
                    .get_or_insert_with(|| "the writer thread panicked".to_owned());
            }
        }
        let engine = self.shared.lock().engine.take();
        drop(engine);
    }
}

impl Drop for LogHandle {
    fn drop(&mut self) {
        self.close();
    }
}

/// Checks that `entries` are consecutive, start at index `next` and are within the size limit.
fn validate_append(next: Option<u64>, entries: &[Entry]) -> Result<(), LogFault> {
    let start = match (next, entries.first()) {
        (Some(next), _) => next,
        (None, Some(first)) => first.at.index,
        (None, None) => return Ok(()),
    };
    for (expected, entry) in (start..).zip(entries) {
        let got = entry.at.index;
        let bytes = entry.payload.len();
        if got != expected {
            return Err(LogFault::NotConsecutive { expected, got });
        }
        if bytes > PAYLOAD_BYTES_MAX {
            return Err(LogFault::TooLarge {
                index: got,
                bytes,
                max: PAYLOAD_BYTES_MAX,
            });
        }
    }
    Ok(())
}
