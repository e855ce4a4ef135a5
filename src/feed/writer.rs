//! From memory into files, and out of them again by age.

use std::collections::VecDeque;
use std::io;

use super::block::{self, HEAD_BYTES, Head};
use super::position::Position;
use super::{Events, Inner, Keep};
use crate::log::{Place, Segments};
use crate::model::{News, Time};

/// Events are packed when they take so much memory. Alike ones shrink to a fifth, and a reader
/// unpacks as many at once.
pub(super) const BLOCK_BYTES: usize = 256 << 10;
/// The feed is shortened by a file at a time.
pub(super) const FILE_BYTES: u64 = 8 << 20;
/// So much stays in memory for readers that are at the end, although it is on disk.
const RECENT_BYTES_MAX: usize = 4 << 20;

type Blocks = VecDeque<(Head, Place)>;

/// What writes the files.
pub(super) struct Writer {
    segments: Segments,
    keep: Keep,
    /// The last write failed, and that was said.
    failed: bool,
}

impl Writer {
    /// Takes over the files of a folder, with the blocks in them. Those of another version are
    /// dropped: they are a copy of what happened, and whoever follows begins with a list again.
    pub(super) fn new(
        segments: Segments,
        places: Vec<Place>,
        keep: Keep,
    ) -> io::Result<(Writer, Blocks)> {
        let mut writer = Writer {
            segments,
            keep,
            failed: false,
        };
        let mut blocks = Blocks::new();
        for place in places {
            let head = place.begin::<HEAD_BYTES>().map_err(|e| e.to_string());
            let head = head.and_then(|head| block::read_head(&head));
            // The head is read without its checksum, and a wrong position would make readers skip events.
            let head = head.and_then(|head| match blocks.back() {
                Some((last, _)) if last.upto != head.from => {
                    Err(format!("it is corrupt at position {}", last.upto))
                }
                _ => Ok(head),
            });
            match head {
                Ok(head) => blocks.push_back((head, place)),
                Err(why) => {
                    tracing::warn!("the change feed begins anew: {why}");
                    blocks.clear();
                    writer.segments.remove_all()?;
                    break;
                }
            }
        }
        Ok((writer, blocks))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.segments.bytes()
    }

    /// How many blocks leave with the oldest file, if it is to go at `now`.
    fn surplus(&self, blocks: &Blocks, now: Time) -> Option<usize> {
        let records = self.segments.oldest()?;
        let last = records.checked_sub(1).and_then(|last| blocks.get(last));
        let is_old = last.is_none_or(|(head, _)| head.at.plus(self.keep.age) < now);
        (is_old || self.segments.bytes() > self.keep.bytes).then_some(records)
    }
}

/// What is written next.
struct Batch {
    head: Head,
    events: Vec<(Position, News)>,
    bytes: usize,
}

impl Events {
    /// The next events that are not on disk: a block's worth, or what there is if `all` are wanted.
    fn batch(&self, all: bool) -> Option<Batch> {
        if self.written == self.upto || !all && self.unwritten < BLOCK_BYTES {
            return None;
        }
        let first = self
            .recent
            .partition_point(|(position, _)| *position <= self.written);
        let mut bytes = 0;
        let fits = |(_, news): &&(Position, News)| {
            let fits = bytes < BLOCK_BYTES;
            bytes += if fits { news.bytes() } else { 0 };
            fits
        };
        let events: Vec<_> = self
            .recent
            .range(first..)
            .take_while(fits)
            .cloned()
            .collect();
        let upto = match events.last() {
            Some((last, _)) if first + events.len() < self.recent.len() => *last,
            _ => self.upto,
        };
        let before = self.blocks.back().map_or(Time(0), |(head, _)| head.at);
        let head = Head {
            from: self.written,
            upto,
            at: events.last().map_or(before, |(_, news)| news.at()),
        };
        Some(Batch {
            head,
            events,
            bytes,
        })
    }

    /// Forgets the oldest in memory, down to so many bytes.
    fn shorten(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some((position, news)) = self.recent.pop_front()
        {
            self.bytes -= news.bytes();
            self.from = position;
        }
    }
}

impl Inner {
    /// The thread's loop.
    pub(super) fn write_until_closed(&self) {
        loop {
            let events = self.events();
            let idle = |events: &mut Events| !events.is_closed && events.unwritten < BLOCK_BYTES;
            let woken = self.work.wait_while(events, idle);
            let is_closed = woken.map_or(true, |events| events.is_closed);
            if is_closed {
                return;
            }
            self.write(false);
        }
    }

    /// Writes what is there, and syncs it if it is to be `kept`.
    pub(super) fn write(&self, kept: bool) {
        let mut writer = self.writer();
        let written = self.write_blocks(&mut writer, kept);
        let synced = written.and_then(|()| match kept {
            true => writer.segments.sync(),
            false => Ok(()),
        });
        match synced {
            Ok(()) => writer.failed = false,
            Err(error) => {
                if !std::mem::replace(&mut writer.failed, true) {
                    tracing::error!(
                        "the change feed cannot be written, and forgets what is old: {error}"
                    );
                }
                self.fall_back(&mut writer);
            }
        }
        self.full.send_replace(false);
    }

    fn write_blocks(&self, writer: &mut Writer, all: bool) -> io::Result<()> {
        loop {
            let Some(batch) = self.events().batch(all) else {
                return Ok(());
            };
            let place = writer
                .segments
                .append(&block::pack(batch.head, &batch.events))?;
            {
                let mut events = self.events();
                events.blocks.push_back((batch.head, place));
                events.written = batch.head.upto;
                events.unwritten -= batch.bytes;
                let unwritten = events.unwritten;
                events.shorten(RECENT_BYTES_MAX.max(unwritten));
            }
            self.drop_surplus(writer, batch.head.at)?;
            self.events().disk_bytes = writer.segments.bytes();
        }
    }

    fn drop_surplus(&self, writer: &mut Writer, now: Time) -> io::Result<()> {
        loop {
            {
                let mut events = self.events();
                let Some(records) = writer.surplus(&events.blocks, now) else {
                    return Ok(());
                };
                events.blocks.drain(..records);
            }
            writer.segments.drop_oldest()?;
        }
    }

    /// Keeps what is in memory, within its bound, and drops the files: room for the next try.
    fn fall_back(&self, writer: &mut Writer) {
        let mut events = self.events();
        events.blocks.clear();
        events.shorten(RECENT_BYTES_MAX);
        events.written = events.from;
        events.unwritten = events.bytes;
        events.disk_bytes = 0;
        drop(events);
        // What cannot be removed is found not to fit at the next start.
        let _ = writer.segments.remove_all();
    }

    /// Forgets everything: the log goes on behind what is known.
    pub(super) fn begin_again(&self, at: Position) {
        let mut writer = self.writer();
        self.events().begin(at);
        let _ = writer.segments.remove_all();
        self.upto.send_replace(at);
    }
}
