//! Writes change-feed events from memory to segment files, and enforces retention.

use std::collections::VecDeque;
use std::io;

use super::block::{self, BlockError, BlockHeader, HEADER_BYTES};
use super::position::FeedPosition;
use super::{FeedIndex, FeedInner, Keep};
use crate::log::{SegmentLocation, Segments};
use crate::model::{News, Time};

/// Events are grouped into one on-disk block once they use this many bytes of memory. Similar
/// events compress to about a fifth. A reader decompresses a whole block at once.
pub(super) const BLOCK_BYTES: usize = 256 << 10;
/// Size of a segment file. Retention deletes one file at a time.
pub(super) const FILE_BYTES: u64 = 8 << 20;
/// Up to this many bytes of the newest events stay in memory after they are written to disk, so
/// that readers who are caught up need no disk reads.
const RECENT_BYTES_MAX: usize = 4 << 20;

type BlockIndex = VecDeque<(BlockHeader, SegmentLocation)>;

/// The owner of the feed's segment files.
pub(super) struct FeedWriter {
    segments: Segments,
    retention: Keep,
    /// Whether the last write failed. Prevents logging the error repeatedly.
    failed: bool,
}

impl FeedWriter {
    /// Takes over the segment files and builds the index of their blocks. If a block is corrupt or
    /// has an unknown format, all files are deleted: the feed is derived data, and consumers can
    /// resynchronise by listing.
    pub(super) fn new(
        segments: Segments,
        locations: Vec<SegmentLocation>,
        retention: Keep,
    ) -> io::Result<(FeedWriter, BlockIndex)> {
        let mut writer = FeedWriter {
            segments,
            retention,
            failed: false,
        };
        let mut blocks = BlockIndex::new();
        for location in locations {
            let header = location
                .read_prefix::<HEADER_BYTES>()
                .map_err(BlockError::Io);
            let header = header.and_then(|header| block::decode_header(&header));
            // Check that each block starts where the previous one ends. Block headers are read here
            // without verifying their checksum, and a corrupt position would make readers skip
            // events.
            let header = header.and_then(|header| match blocks.back() {
                Some((last, _)) if last.upto != header.from => Err(BlockError::Gap(last.upto)),
                _ => Ok(header),
            });
            match header {
                Ok(header) => blocks.push_back((header, location)),
                Err(reason) => {
                    tracing::warn!(
                        "restarting the change feed, because a block is unreadable: {reason}"
                    );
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

    /// Returns the number of blocks in the oldest file, if that file exceeds the retention limits
    /// at `now`.
    fn expired_block_count(&self, blocks: &BlockIndex, now: Time) -> Option<usize> {
        let records = self.segments.oldest_record_count()?;
        let last = records.checked_sub(1).and_then(|last| blocks.get(last));
        let is_old = last.is_none_or(|(header, _)| header.at.plus(self.retention.age) < now);
        (is_old || self.segments.bytes() > self.retention.bytes).then_some(records)
    }
}

/// The events for the next block to write.
struct PendingBlock {
    header: BlockHeader,
    events: Vec<(FeedPosition, News)>,
    bytes: usize,
}

impl FeedIndex {
    /// Returns the next block of unwritten events. Returns a partial block only if `all` is set.
    fn next_block(&self, all: bool) -> Option<PendingBlock> {
        if self.written == self.upto || !all && self.unwritten_bytes < BLOCK_BYTES {
            return None;
        }
        let first = self
            .recent
            .partition_point(|(position, _)| *position <= self.written);
        let mut bytes = 0;
        let fits = |(_, event): &&(FeedPosition, News)| {
            let fits = bytes < BLOCK_BYTES;
            bytes += if fits { event.bytes() } else { 0 };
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
        let before = self.blocks.back().map_or(Time(0), |(header, _)| header.at);
        let header = BlockHeader {
            from: self.written,
            upto,
            at: events.last().map_or(before, |(_, event)| event.at()),
        };
        Some(PendingBlock {
            header,
            events,
            bytes,
        })
    }

    /// Evicts the oldest events from memory until at most `bytes` remain.
    fn evict_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some((position, event)) = self.recent.pop_front()
        {
            self.bytes -= event.bytes();
            self.from = position;
        }
    }
}

impl FeedInner {
    /// Runs the writer thread's loop.
    pub(super) fn write_until_closed(&self) {
        loop {
            let events = self.events();
            let idle =
                |events: &mut FeedIndex| !events.is_closed && events.unwritten_bytes < BLOCK_BYTES;
            let woken = self.work_available.wait_while(events, idle);
            let is_closed = woken.map_or(true, |events| events.is_closed);
            if is_closed {
                return;
            }
            self.write(false);
        }
    }

    /// Writes all full blocks. If `sync` is set, also writes the remaining events and fsyncs.
    pub(super) fn write(&self, sync: bool) {
        let mut writer = self.writer();
        let written = self.write_blocks(&mut writer, sync);
        let synced = written.and_then(|()| if sync { writer.segments.sync() } else { Ok(()) });
        match synced {
            Ok(()) => writer.failed = false,
            Err(error) => {
                if !std::mem::replace(&mut writer.failed, true) {
                    tracing::error!("cannot write the change feed; dropping old events: {error}");
                }
                self.recover_from_write_failure(&mut writer);
            }
        }
        self.full.send_replace(false);
    }

    fn write_blocks(&self, writer: &mut FeedWriter, all: bool) -> io::Result<()> {
        loop {
            let Some(pending) = self.events().next_block(all) else {
                return Ok(());
            };
            let location = writer
                .segments
                .append(&block::encode_block(pending.header, &pending.events))?;
            {
                let mut events = self.events();
                events.blocks.push_back((pending.header, location));
                events.written = pending.header.upto;
                events.unwritten_bytes -= pending.bytes;
                let unwritten = events.unwritten_bytes;
                events.evict_to(RECENT_BYTES_MAX.max(unwritten));
            }
            self.enforce_retention(writer, pending.header.at)?;
            self.events().disk_bytes = writer.segments.bytes();
        }
    }

    fn enforce_retention(&self, writer: &mut FeedWriter, now: Time) -> io::Result<()> {
        loop {
            {
                let mut events = self.events();
                let Some(records) = writer.expired_block_count(&events.blocks, now) else {
                    return Ok(());
                };
                events.blocks.drain(..records);
            }
            writer.segments.drop_oldest()?;
        }
    }

    /// Recovers from a write failure: keeps only the newest events in memory, and deletes the files
    /// to free space for the next attempt.
    fn recover_from_write_failure(&self, writer: &mut FeedWriter) {
        let mut events = self.events();
        events.blocks.clear();
        events.evict_to(RECENT_BYTES_MAX);
        events.written = events.from;
        events.unwritten_bytes = events.bytes;
        events.disk_bytes = 0;
        drop(events);
        // Ignore errors: leftover files are detected and discarded at the next start.
        let _ = writer.segments.remove_all();
    }

    /// Discards all events and restarts the feed at `at`. Used when the state machine is already
    /// past the feed's end, so the events in between cannot be produced.
    pub(super) fn restart_at(&self, at: FeedPosition) {
        let mut writer = self.writer();
        self.events().reset_to(at);
        let _ = writer.segments.remove_all();
        self.upto.send_replace(at);
    }
}
