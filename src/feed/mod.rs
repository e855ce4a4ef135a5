//! The change feed: an ordered, durable stream of the state machine's events for external
//! consumers.
//!
//! ```text
//! state machine ─► append ─► memory ─► compressed blocks ─► segment files ─► purged by age or size
//!                              └───────────┴─► read(after a position)
//! ```
//!
//! The feed guarantees:
//!
//! * **Identical on every node.** A position is a log index and an offset within that entry, and
//!   only committed entries are applied.
//! * **No silent gaps.** A reader gets every event after its position, or a [`FeedGone`] error. The
//!   files are only synced at a state checkpoint; events lost in a crash are appended again when
//!   the log is replayed. If the files end before the checkpoint, the feed restarts there.
//! * **Failures do not block the node.** If the files cannot be written, the feed drops old events
//!   and logs an error. Slow readers are served from disk and pin no memory.
//!
//! `position` defines positions, `block` the on-disk format, `writer` the write path and
//! retention, and `verify` the offline check.

mod block;
mod position;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

use bincode::{Decode, Encode};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

use crate::bugs::{self, Bug};
use crate::log::{SegmentLocation, Segments};
use crate::model::{News, Span};
use crate::supervisor::guarded_blocking;
use block::BlockHeader;
use writer::FeedWriter;

pub use position::FeedPosition;
pub use verify::verify;

/// Maximum number of events per page read from memory.
const PAGE_MAX: usize = 1_024;
/// Maximum memory for events that are not on disk yet, in bytes. Above it, the state machine waits
/// (backpressure).
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

/// The retention limits of the feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    /// How long events are kept, unless `bytes` is exceeded first.
    pub age: Span,
    /// Maximum size on disk, in bytes.
    pub bytes: u64,
}

/// A reader asked for the events after a position, but some of them are no longer retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct FeedGone {
    /// The oldest position from which the feed can be read.
    pub oldest: FeedPosition,
    /// The current end of the feed.
    pub now: FeedPosition,
}

/// A page of events that follow a position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct FeedChunk {
    pub events: Vec<(FeedPosition, News)>,
    /// The position at which the next read continues. The page contains every event between the
    /// requested position and this one.
    pub upto: FeedPosition,
}

/// A handle to a node's change feed. Clones share the feed.
#[derive(Clone)]
pub struct Feed(Arc<FeedInner>);

struct FeedInner {
    events: Mutex<FeedIndex>,
    /// Locked for the duration of file writes, which can be slow.
    writer: Mutex<FeedWriter>,
    /// Signalled when there is a block to write or the feed is closed.
    work_available: Condvar,
    /// Publishes the end of the feed to waiting readers.
    upto: watch::Sender<FeedPosition>,
    /// Whether the memory limit for unwritten events has been reached.
    full: watch::Sender<bool>,
    /// Whether the feed has been aligned with the state machine since the node started, by
    /// [`Feed::resume_at`].
    started: AtomicBool,
}

/// Records where the feed's events are, by feed position:
/// * up to `written`: on disk, listed in `blocks`;
/// * after `from`, up to `upto` (the end of the feed): in memory, in `recent`.
///
/// Invariant: `from <= written <= upto`, so an event can be both on disk and in memory.
#[derive(Default)]
struct FeedIndex {
    blocks: VecDeque<(BlockHeader, SegmentLocation)>,
    recent: VecDeque<(FeedPosition, News)>,
    from: FeedPosition,
    written: FeedPosition,
    upto: FeedPosition,
    /// The memory used by the events held in memory (`recent`), in bytes.
    bytes: usize,
    /// The memory used by the events that are not on disk yet, in bytes.
    unwritten_bytes: usize,
    /// The total size of the segment files, in bytes.
    disk_bytes: u64,
    is_closed: bool,
}

impl FeedIndex {
    fn oldest(&self) -> FeedPosition {
        self.blocks
            .front()
            .map_or(self.from, |(header, _)| header.from)
    }

    /// Discards all events and continues from position `at`.
    fn reset_to(&mut self, at: FeedPosition) {
        *self = FeedIndex {
            from: at,
            written: at,
            upto: at,
            is_closed: self.is_closed,
            ..FeedIndex::default()
        };
    }
}

/// The result of looking up a position: a page from memory, or a block to read from disk.
enum FeedLookup {
    InMemory(FeedChunk),
    OnDisk(BlockHeader, SegmentLocation),
}

impl Feed {
    /// Opens or creates the feed in `dir`, and starts its writer thread.
    ///
    /// # Errors
    /// The folder cannot be read or written.
    pub fn open(dir: &Path, retention: Keep) -> io::Result<Feed> {
        let (segments, locations) = Segments::open(dir, writer::FILE_BYTES)?;
        let (writer, blocks) = FeedWriter::new(segments, locations, retention)?;
        let end = blocks
            .back()
            .map_or(FeedPosition::default(), |(header, _)| header.upto);
        let mut events = FeedIndex::default();
        events.reset_to(end);
        events.disk_bytes = writer.bytes();
        events.blocks = blocks;
        let feed = Feed(Arc::new(FeedInner {
            events: Mutex::new(events),
            writer: Mutex::new(writer),
            work_available: Condvar::new(),
            upto: watch::Sender::new(end),
            full: watch::Sender::new(false),
            started: AtomicBool::new(false),
        }));
        let inner = feed.0.clone();
        std::thread::Builder::new()
            .name("feed-writer".to_owned())
            .spawn(guarded_blocking("the feed writer", move || {
                inner.write_until_closed()
            }))?;
        Ok(feed)
    }

    /// Aligns the feed with a state machine that has applied the log up to index `applied`. If the
    /// feed already goes beyond that index, it keeps those events. If it ends before that index, it
    /// would have a gap, so it discards its events and restarts at `applied`.
    pub fn resume_at(&self, applied: u64) {
        let at = FeedPosition::after_entry(applied);
        let is_startup = !self.0.started.swap(true, Ordering::Relaxed);
        let end = self.end_position();
        if end < at && !bugs::on(Bug::FeedGapHidden) {
            // Log a gap in the feed only if it is found at startup. Later gaps are routine:
            // installing a Raft snapshot always causes one.
            if is_startup && applied > 0 {
                tracing::warn!(
                    "the change feed ends at {end}, before the checkpoint, and restarts at {at}; this \
                     node no longer has earlier events. Its feed files were corrupt, stale or missing, \
                     unless the feed was just enabled or the state came from a snapshot or backup"
                );
            }
            self.0.restart_at(at);
        }
    }

    /// Appends the events of the log entry at `index`. Idempotent: events that the feed already has
    /// are skipped.
    pub fn append(&self, index: u64, new_events: Vec<News>) {
        let end = FeedPosition::after_entry(index);
        let mut events = self.0.events();
        if end <= events.upto {
            return;
        }
        for (offset, event) in (1..).zip(new_events) {
            let position = FeedPosition::new(index, offset);
            if position > events.upto {
                let bytes = event.bytes();
                events.bytes += bytes;
                events.unwritten_bytes += bytes;
                events.recent.push_back((position, event));
            }
        }
        events.upto = end;
        let has_block = events.unwritten_bytes >= writer::BLOCK_BYTES;
        let is_full = events.unwritten_bytes >= UNWRITTEN_BYTES_MAX;
        drop(events);
        self.0.upto.send_replace(end);
        if has_block {
            self.0.work_available.notify_one();
        }
        if is_full {
            self.0.full.send_replace(true);
        }
    }

    /// Waits while the memory limit for unwritten events is reached.
    pub async fn wait_for_capacity(&self) {
        if *self.0.full.borrow() {
            // Cannot fail, because `self` owns the sender.
            let _ = self.0.full.subscribe().wait_for(|full| !full).await;
        }
    }

    /// Makes all appended events durable. Called before a checkpoint, after which the log cannot
    /// replay them.
    pub fn sync(&self) {
        self.0.write(!bugs::on(Bug::FeedGapHidden));
    }

    /// Returns the next page after `after` without blocking, or `None` if it must be read from
    /// disk.
    ///
    /// # Errors
    /// The events after this position are no longer available.
    pub fn read_from_memory(&self, after: FeedPosition) -> Result<Option<FeedChunk>, FeedGone> {
        match self.0.events().find(after)? {
            FeedLookup::InMemory(page) => Ok(Some(page)),
            FeedLookup::OnDisk(..) => Ok(None),
        }
    }

    /// Returns the next page after `after`. May block on a disk read.
    ///
    /// # Errors
    /// The events after this position are no longer available.
    pub fn read(&self, after: FeedPosition) -> Result<FeedChunk, FeedGone> {
        let (header, location) = match self.0.events().find(after)? {
            FeedLookup::InMemory(page) => return Ok(page),
            FeedLookup::OnDisk(header, location) => (header, location),
        };
        let read = location.read().map_err(block::BlockError::Io);
        match read.and_then(|bytes| block::decode_block(&bytes)) {
            Ok((header, mut events)) => {
                events.retain(|(position, _)| *position > after);
                Ok(FeedChunk {
                    events,
                    upto: header.upto,
                })
            }
            Err(reason) => {
                tracing::error!("events up to {} cannot be read: {reason}", header.upto);
                Err(FeedGone {
                    oldest: header.upto,
                    now: self.end_position(),
                })
            }
        }
    }

    /// Waits until the feed's end position is beyond `after`. A read may still return nothing,
    /// because the position also advances for log entries that produce no events.
    pub async fn wait_beyond(&self, after: FeedPosition) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.0.upto.subscribe().wait_for(|upto| *upto > after).await;
    }

    /// Returns the current end of the feed.
    pub fn end_position(&self) -> FeedPosition {
        self.0.events().upto
    }

    /// Returns the oldest position from which the feed can be read.
    pub fn oldest(&self) -> FeedPosition {
        self.0.events().oldest()
    }

    /// Returns the size of the feed on disk, in bytes.
    pub fn bytes(&self) -> u64 {
        self.0.events().disk_bytes
    }

    /// Stops the writer thread. Events that are not on disk are recreated by log replay at the next
    /// start.
    pub fn close(&self) {
        self.0.events().is_closed = true;
        self.0.work_available.notify_all();
        self.0.full.send_replace(false);
    }
}

impl FeedIndex {
    fn find(&self, after: FeedPosition) -> Result<FeedLookup, FeedGone> {
        let after = if bugs::on(Bug::FeedResumeSkips) && after > FeedPosition::new(after.index(), 0)
        {
            FeedPosition::after_entry(after.index())
        } else {
            after
        };
        let oldest = self.oldest();
        let now = self.upto;
        if after < oldest {
            return Err(FeedGone { oldest, now });
        }
        if after < self.from {
            let block = self
                .blocks
                .partition_point(|(header, _)| header.upto <= after);
            return match self.blocks.get(block) {
                Some((header, location)) => Ok(FeedLookup::OnDisk(*header, location.clone())),
                None => Err(FeedGone { oldest, now }),
            };
        }
        let first = self
            .recent
            .partition_point(|(position, _)| *position <= after);
        let events: Vec<_> = self.recent.range(first..).take(PAGE_MAX).cloned().collect();
        let upto = match events.last() {
            Some((last, _)) if first + events.len() < self.recent.len() => *last,
            // Never return a position before the one that the reader asked for. The reader may have
            // got it from a node that is ahead of this one.
            _ => self.upto.max(after),
        };
        Ok(FeedLookup::InMemory(FeedChunk { events, upto }))
    }
}

impl FeedInner {
    fn events(&self) -> MutexGuard<'_, FeedIndex> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writer(&self) -> MutexGuard<'_, FeedWriter> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
