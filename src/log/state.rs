//! The log's in-memory state: what readers see, and the queue of changes that are not durable yet.
//!
//! One lock guards both, so changes become visible in the same order in which the writer makes them
//! durable.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::engine::Engine;
use super::error::LogFault;
use super::format::{Entry, LogBounds, LogHead, LogPosition};
use super::tail_cache::TailCache;

/// A callback that is invoked once, when a request has become durable or has failed.
pub type WriteCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A callback that is invoked when the log stops after a fault.
pub(crate) type FaultHook = Box<dyn Fn(&LogFault) + Send + Sync>;

/// Maximum size of the write queue, in bytes, above which appends block (backpressure). Bounds
/// memory use and the size of one write when the disk falls behind. A fast disk writes this much in
/// about 100 ms.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of requests in the write queue, regardless of their size.
pub const QUEUE_REQUESTS_MAX: usize = 16_384;
/// Fixed overhead counted for each queued write request, on top of its payload, when checking the
/// queue's size limit.
const REQUEST_OVERHEAD_BYTES: usize = 64;

pub(crate) enum LogMutation {
    Append(Vec<Entry>),
    /// Truncates the log so that it ends at this position.
    Truncate(Option<LogPosition>),
    Purge(LogPosition),
    Vote(Bytes),
    /// A change to the saved vote that the node may forget without harm.
    VoteStatus(Bytes),
}

pub(crate) struct LogWriteRequest {
    pub(crate) number: u64,
    pub(crate) change: LogMutation,
    pub(crate) done: WriteCallback,
}

pub(crate) struct LogState {
    /// The storage engine. Set to `None` on close, which releases its file locks even while handles
    /// to the log still exist.
    pub(crate) engine: Option<Arc<dyn Engine>>,
    pub(crate) bounds: LogBounds,
    /// The log's bounds as of the last durable write.
    pub(crate) synced: LogBounds,
    /// The index of the first entry that has not been purged. Meaningful only if the log is not
    /// empty.
    pub(crate) first: u64,
    pub(crate) tail: TailCache,
    pub(crate) vote: Option<Bytes>,
    /// The committed position as last reported. May be beyond the end of the log.
    pub(crate) committed: Option<LogPosition>,
    /// Incremented on each truncation or purge, so that a reader can detect a concurrent removal.
    pub(crate) removal_count: u64,
    pub(crate) queue: VecDeque<LogWriteRequest>,
    queued_bytes: usize,
    pub(crate) last_number: u64,
    /// The sequence number of the last write request that is durable.
    pub(crate) durable_number: u64,
    pub(crate) closing: bool,
    pub(crate) poisoned: Option<String>,
    pub(crate) hook: Option<FaultHook>,
    pub(crate) syncs: u64,
    /// The sequence number of the last atomic write batch (frame) that is durable.
    pub(crate) frame: u64,
}

impl LogState {
    pub(crate) fn new(engine: Arc<dyn Engine>, head: &LogHead, first: u64) -> LogState {
        LogState {
            engine: Some(engine),
            bounds: head.bounds,
            synced: head.bounds,
            first,
            tail: TailCache::default(),
            vote: head.vote.clone(),
            committed: head.committed,
            removal_count: 0,
            queue: VecDeque::new(),
            queued_bytes: 0,
            last_number: 0,
            durable_number: 0,
            closing: false,
            poisoned: None,
            hook: None,
            syncs: 0,
            frame: head.frame,
        }
    }

    /// Returns the storage engine, or an error if the log is closed or has stopped after a failed
    /// write.
    pub(crate) fn active_engine(&self) -> Result<&Arc<dyn Engine>, LogFault> {
        if let Some(reason) = &self.poisoned {
            return Err(LogFault::Poisoned {
                reason: reason.clone(),
            });
        }
        match &self.engine {
            Some(engine) if !self.closing => Ok(engine),
            _ => Err(LogFault::Closed),
        }
    }

    /// Returns whether the write queue is too full for a request of `bytes` bytes, which must then
    /// wait. An empty queue accepts a request of any size.
    pub(crate) fn is_full(&self, bytes: usize) -> bool {
        let exceeds_bytes = self.queued_bytes + bytes > QUEUE_BYTES_MAX;
        !self.queue.is_empty() && (exceeds_bytes || self.queue.len() >= QUEUE_REQUESTS_MAX)
    }

    /// Returns the number of entries in the log, not counting purged ones.
    pub(crate) fn entry_count(&self) -> u64 {
        match self.bounds.next_index() {
            Some(next) if !self.bounds.is_empty() => next - self.first,
            _ => 0,
        }
    }

    pub(crate) fn append(&mut self, entries: Vec<Entry>, done: WriteCallback) {
        let Some(last) = entries.last().map(|entry| entry.at) else {
            return;
        };
        if self.bounds.is_empty() {
            self.first = entries[0].at.index;
        }
        self.bounds.append(last);
        let number = self.last_number + 1;
        for entry in &entries {
            self.tail.push(entry.clone(), number);
        }
        self.enqueue(LogMutation::Append(entries), done);
    }

    pub(crate) fn truncate(&mut self, last: Option<LogPosition>, done: WriteCallback) {
        self.bounds.truncate(last);
        self.tail.truncate(self.bounds.last.map(|last| last.index));
        self.removal_count += 1;
        self.enqueue(LogMutation::Truncate(last), done);
    }

    pub(crate) fn purge(&mut self, upto: LogPosition, done: WriteCallback) {
        self.bounds.purge(upto);
        self.first = self.first.max(upto.index + 1);
        self.tail.purge(upto.index);
        self.removal_count += 1;
        self.enqueue(LogMutation::Purge(upto), done);
    }

    pub(crate) fn save_vote(&mut self, vote: Bytes, done: WriteCallback) {
        self.vote = Some(vote.clone());
        self.enqueue(LogMutation::Vote(vote), done);
    }

    pub(crate) fn save_vote_status(&mut self, vote: Bytes, done: WriteCallback) {
        self.vote = Some(vote.clone());
        self.enqueue(LogMutation::VoteStatus(vote), done);
    }

    fn enqueue(&mut self, change: LogMutation, done: WriteCallback) {
        self.last_number += 1;
        self.queued_bytes += queued_size(&change);
        self.queue.push_back(LogWriteRequest {
            number: self.last_number,
            change,
            done,
        });
    }

    /// Removes and returns all queued requests, which the writer then writes as one batch. The
    /// queue's size limits therefore also limit the size of that batch.
    pub(crate) fn take_queue(&mut self) -> VecDeque<LogWriteRequest> {
        self.queued_bytes = 0;
        std::mem::take(&mut self.queue)
    }
}

fn queued_size(change: &LogMutation) -> usize {
    REQUEST_OVERHEAD_BYTES
        + match change {
            LogMutation::Append(entries) => encoded_size(entries),
            LogMutation::Vote(vote) | LogMutation::VoteStatus(vote) => vote.len(),
            LogMutation::Truncate(_) | LogMutation::Purge(_) => 0,
        }
}

/// Returns the total encoded size of `entries`.
pub(crate) fn encoded_size(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::encoded_len).sum()
}
