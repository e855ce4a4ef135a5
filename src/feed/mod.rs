//! The change feed: everything that the fold has told, in order, for those who follow from outside.
//!
//! ```text
//! fold ─► note ─► memory ─► packed blocks ─► files of segments ─► the oldest leave
//!                    └──────────┴─► read(behind a position)
//! ```
//!
//! What it promises:
//!
//! * **The same on every node.** A position is a log entry and a place in it, and only committed
//!   entries are folded.
//! * **Never a gap.** A reader gets everything behind its position, or hears that this is [`Gone`].
//!   Files are only synced when a checkpoint of the state is made: what they lack after a crash is
//!   folded again, and noted again. If they lack more than that, the feed begins anew.
//! * **No way to hold up the node.** When it cannot be written it forgets what is old, and says so in
//!   the log. Readers take what they can from disk, and hold no memory.
//!
//! `position.rs` has the places, `block.rs` the format on disk, `writer.rs` the way there,
//! `verify.rs` the offline check.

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
use crate::log::{Place, Segments};
use crate::model::{News, Span};
use crate::supervisor::guarded_blocking;
use block::Head;
use writer::Writer;

pub use position::Position;
pub use verify::verify;

/// Events that are read from memory and returned at once.
const PAGE_MAX: usize = 1_024;
/// Events that are not on disk yet may take so much memory; then the fold waits.
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

/// How long events are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    /// At least so long…
    pub age: Span,
    /// …unless they take more bytes on disk.
    pub bytes: u64,
}

/// What a reader asks for is not here any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Gone {
    /// From here on everything is there.
    pub oldest: Position,
    /// The end.
    pub now: Position,
}

/// What follows upon a position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Told {
    pub events: Vec<(Position, News)>,
    /// Whoever has these has everything up to here.
    pub upto: Position,
}

/// See the module. Clones share it.
#[derive(Clone)]
pub struct Feed(Arc<Inner>);

struct Inner {
    events: Mutex<Events>,
    /// Its lock is held while files are written, which may take a while.
    writer: Mutex<Writer>,
    /// There is a block to write, or the feed is closed.
    work: Condvar,
    /// The end, for those who wait for more.
    upto: watch::Sender<Position>,
    /// Memory is full of what has to be written.
    full: watch::Sender<bool>,
    /// Whether [`Feed::begin`] has been called.
    started: AtomicBool,
}

/// Where the events are. `blocks` have what happened up to `written`, `recent` what happened after
/// `from`, which lies no later.
#[derive(Default)]
struct Events {
    blocks: VecDeque<(Head, Place)>,
    recent: VecDeque<(Position, News)>,
    from: Position,
    written: Position,
    upto: Position,
    /// Of `recent`.
    bytes: usize,
    /// Of those behind `written`.
    unwritten: usize,
    /// Of the files.
    disk_bytes: u64,
    is_closed: bool,
}

impl Events {
    fn oldest(&self) -> Position {
        self.blocks.front().map_or(self.from, |(head, _)| head.from)
    }

    /// Forgets everything, and goes on from a position.
    fn begin(&mut self, at: Position) {
        *self = Events {
            from: at,
            written: at,
            upto: at,
            is_closed: self.is_closed,
            ..Events::default()
        };
    }
}

/// Where what a reader wants is.
enum Found {
    Here(Told),
    OnDisk(Head, Place),
}

impl Feed {
    /// Opens the feed of a folder, or begins one, with a thread that writes it.
    ///
    /// # Errors
    /// The folder cannot be read or written.
    pub fn open(dir: &Path, keep: Keep) -> io::Result<Feed> {
        let (segments, places) = Segments::open(dir, writer::FILE_BYTES)?;
        let (writer, blocks) = Writer::new(segments, places, keep)?;
        let end = blocks
            .back()
            .map_or(Position::default(), |(head, _)| head.upto);
        let mut events = Events::default();
        events.begin(end);
        events.disk_bytes = writer.bytes();
        events.blocks = blocks;
        let feed = Feed(Arc::new(Inner {
            events: Mutex::new(events),
            writer: Mutex::new(writer),
            work: Condvar::new(),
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

    /// The state is that of a log index, and what follows is folded next. What the feed has beyond that
    /// stays; if it does not reach that far, it begins there.
    pub fn begin(&self, applied: u64) {
        let at = Position::behind(applied);
        let is_startup = !self.0.started.swap(true, Ordering::Relaxed);
        let end = self.now();
        if end < at && !bugs::on(Bug::FeedGapHidden) {
            // Later gaps come from installing a snapshot, which is routine.
            if is_startup && applied > 0 {
                tracing::warn!(
                    "the change feed ends at {end}, before the checkpoint, and restarts at {at}; this \
                     node no longer has earlier events. Its feed files were corrupt, stale or missing, \
                     unless the feed was just enabled or the state came from a snapshot or backup"
                );
            }
            self.0.begin_again(at);
        }
    }

    /// Takes what an entry has done. What the feed has already is not taken twice.
    pub fn note(&self, index: u64, news: Vec<News>) {
        let end = Position::behind(index);
        let mut events = self.0.events();
        if end <= events.upto {
            return;
        }
        for (place, news) in (1..).zip(news) {
            let position = Position::of(index, place);
            if position > events.upto {
                let bytes = news.bytes();
                events.bytes += bytes;
                events.unwritten += bytes;
                events.recent.push_back((position, news));
            }
        }
        events.upto = end;
        let (has_block, is_full) = (
            events.unwritten >= writer::BLOCK_BYTES,
            events.unwritten >= UNWRITTEN_BYTES_MAX,
        );
        drop(events);
        self.0.upto.send_replace(end);
        if has_block {
            self.0.work.notify_one();
        }
        if is_full {
            self.0.full.send_replace(true);
        }
    }

    /// Waits while memory is full of what has to be written.
    pub async fn room(&self) {
        if *self.0.full.borrow() {
            // An error would mean that the sender is gone, and it is here.
            let _ = self.0.full.subscribe().wait_for(|full| !full).await;
        }
    }

    /// Makes durable what was noted so far: the log that could tell it again is about to go.
    pub fn keep(&self) {
        self.0.write(!bugs::on(Bug::FeedGapHidden));
    }

    /// What follows upon a position, as far as it is known at present; `None`: it has to be read from
    /// disk.
    ///
    /// # Errors
    /// It is not here any more.
    pub fn recent(&self, after: Position) -> Result<Option<Told>, Gone> {
        match self.0.events().find(after)? {
            Found::Here(page) => Ok(Some(page)),
            Found::OnDisk(..) => Ok(None),
        }
    }

    /// The same, from disk if need be: it may block.
    ///
    /// # Errors
    /// It is not here any more.
    pub fn read(&self, after: Position) -> Result<Told, Gone> {
        let (head, place) = match self.0.events().find(after)? {
            Found::Here(page) => return Ok(page),
            Found::OnDisk(head, place) => (head, place),
        };
        let read = place.read().map_err(|error| error.to_string());
        match read.and_then(|bytes| block::unpack(&bytes)) {
            Ok((head, mut events)) => {
                events.retain(|(position, _)| *position > after);
                Ok(Told {
                    events,
                    upto: head.upto,
                })
            }
            Err(why) => {
                tracing::error!("events up to {} cannot be read: {why}", head.upto);
                Err(Gone {
                    oldest: head.upto,
                    now: self.now(),
                })
            }
        }
    }

    /// Returns when there may be something behind a position.
    pub async fn more(&self, after: Position) {
        // An error would mean that the sender is gone, and it is here.
        let _ = self.0.upto.subscribe().wait_for(|upto| *upto > after).await;
    }

    /// The end.
    pub fn now(&self) -> Position {
        self.0.events().upto
    }

    /// From here on everything is there.
    pub fn oldest(&self) -> Position {
        self.0.events().oldest()
    }

    /// Bytes that it takes on disk.
    pub fn bytes(&self) -> u64 {
        self.0.events().disk_bytes
    }

    /// Ends its thread. What is not on disk is folded again after the next start.
    pub fn close(&self) {
        self.0.events().is_closed = true;
        self.0.work.notify_all();
        self.0.full.send_replace(false);
    }
}

impl Events {
    fn find(&self, after: Position) -> Result<Found, Gone> {
        let after = match bugs::on(Bug::FeedResumeSkips) && after > Position::of(after.index(), 0) {
            true => Position::behind(after.index()),
            false => after,
        };
        let (oldest, now) = (self.oldest(), self.upto);
        if after < oldest {
            return Err(Gone { oldest, now });
        }
        if after < self.from {
            let block = self.blocks.partition_point(|(head, _)| head.upto <= after);
            return match self.blocks.get(block) {
                Some((head, place)) => Ok(Found::OnDisk(*head, place.clone())),
                None => Err(Gone { oldest, now }),
            };
        }
        let first = self
            .recent
            .partition_point(|(position, _)| *position <= after);
        let events: Vec<_> = self.recent.range(first..).take(PAGE_MAX).cloned().collect();
        let upto = match events.last() {
            Some((last, _)) if first + events.len() < self.recent.len() => *last,
            // Another node, which is ahead of this one, may have told of more.
            _ => self.upto.max(after),
        };
        Ok(Found::Here(Told { events, upto }))
    }
}

impl Inner {
    fn events(&self) -> MutexGuard<'_, Events> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
