//! Incremental verification of the log on disk: its metadata, each entry's checksum and index, and
//! then every block of the file. The scrub runs in small steps alongside normal work, and holds no
//! lock while it reads.
//!
//! Unlike [`LogStore::read`], it never uses the in-memory cache of recent entries. The log may
//! change during a scrub, so entries that are purged meanwhile are skipped, and the last entry is
//! compared with the metadata only if nothing was written between reading the two.

use std::sync::Arc;

use super::disk::BLOCK_BYTES;
use super::engine::Engine;
use super::error::LogFault;
use super::format::LogHead;
use super::read::decode_row;
use super::store::LogStore;

/// The result of one scrub step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogScrubStep {
    /// The approximate number of bytes read from disk.
    pub bytes: u64,
    /// Whether the scrub has finished.
    pub done: bool,
}

/// A scrub of the log that is in progress.
pub struct LogScrub {
    engine: Arc<dyn Engine>,
    phase: ScrubPhase,
    /// The number of entries verified so far.
    pub entries: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScrubPhase {
    /// Verifying entries, starting at this index.
    Entries(u64),
    /// Verifying file blocks, starting at this block number.
    Blocks(u64),
    Done,
}

impl LogStore {
    /// Starts a scrub of the log on disk.
    ///
    /// # Errors
    /// The log is closed, or was stopped by a fault.
    pub fn scrub(&self) -> Result<LogScrub, LogFault> {
        let state = self.shared().lock();
        let engine = state.active_engine()?.clone();
        Ok(LogScrub {
            engine,
            phase: ScrubPhase::Entries(0),
            entries: 0,
        })
    }
}

impl LogScrub {
    /// Describes the scrub's current position, for status output.
    pub fn describe_position(&self) -> String {
        match self.phase {
            ScrubPhase::Entries(next) => format!("log, entry {next}"),
            ScrubPhase::Blocks(next) => {
                format!("log, byte {} of its file", next * BLOCK_BYTES as u64)
            }
            ScrubPhase::Done => "log, done".to_owned(),
        }
    }

    /// Reads and verifies about `bytes` more bytes.
    ///
    /// # Errors
    /// Corruption was found, or the disk fails. The error names the location.
    pub fn step(&mut self, bytes: usize) -> Result<LogScrubStep, LogFault> {
        let bytes_read = match self.phase {
            ScrubPhase::Entries(next) => self.verify_entries(next, bytes)?,
            ScrubPhase::Blocks(next) => self.verify_blocks(next, bytes)?,
            ScrubPhase::Done => 0,
        };
        Ok(LogScrubStep {
            bytes: bytes_read,
            done: self.phase == ScrubPhase::Done,
        })
    }

    fn head(&self) -> Result<LogHead, LogFault> {
        let head = self.engine.head()?;
        head.map_or(Ok(LogHead::default()), |head| LogHead::decode(&head))
    }

    fn verify_entries(&mut self, from: u64, bytes: usize) -> Result<u64, LogFault> {
        let start_index = |head: &LogHead| {
            let purged = head.bounds.purged.map_or(0, |purged| purged.index + 1);
            from.max(purged).max(head.swept)
        };
        let before = self.head()?;
        let rows = self.engine.read(start_index(&before)..u64::MAX, bytes)?;
        let after = self.head()?;
        let first_live = start_index(&after);
        let bytes_read = rows.iter().map(|(_, row)| row.len() as u64).sum();
        let last = rows.last().map(|(index, _)| *index);
        let rows = rows.iter().filter(|(index, _)| *index >= first_live);
        for (expected, (index, row)) in (first_live..).zip(rows) {
            if *index != expected {
                return Err(LogFault::Missing { index: expected });
            }
            decode_row(*index, row)?;
            self.entries += 1;
        }
        // No entries are left. Check that the log's metadata records the same end, unless a
        // concurrent write changed it.
        if last.is_none() {
            let end = after.bounds.next_index().unwrap_or(0);
            if before.frame == after.frame && first_live < end && !after.bounds.is_empty() {
                return Err(LogFault::Missing { index: first_live });
            }
        }
        self.phase = match last {
            Some(last) => ScrubPhase::Entries(last + 1),
            None if self.engine.block_checker().is_some() => ScrubPhase::Blocks(0),
            None => ScrubPhase::Done,
        };
        Ok(bytes_read)
    }

    fn verify_blocks(&mut self, first: u64, bytes: usize) -> Result<u64, LogFault> {
        let count = (bytes / BLOCK_BYTES).max(1);
        let checked = match self.engine.block_checker() {
            Some(blocks) => blocks.check(first, count),
            None => Ok(0),
        };
        let checked = checked.map_err(|e| match e.kind() {
            std::io::ErrorKind::InvalidData => LogFault::corrupt("the log's file", e.to_string()),
            _ => LogFault::io("reading the log's file", e),
        })?;
        self.phase = if checked < count {
            ScrubPhase::Done
        } else {
            ScrubPhase::Blocks(first + checked as u64)
        };
        Ok((checked * BLOCK_BYTES) as u64)
    }
}
