//! The `append` engine, which is the default: each frame (one atomic batch of changes) is appended
//! to a ring file with one write and one sync.
//!
//! An in-memory index holds the location of each entry. Opening the log rebuilds it by scanning the
//! file, which also verifies all checksums.
//!
//! A frame consists of its head (the log's metadata) and a sequence of put and remove operations:
//!
//! ```text
//! frame   head length: u32 | head | operations
//! put     tag: u8 = 1 | entry length: u32 | entry
//! remove  tag: u8 = 2 | start index: u64 | end index: u64
//! ```

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::{Bound, Range};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::{Buf, BufMut, Bytes};
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use super::{Engine, EngineFrame, RowOp};
use crate::bugs::{self, Bug};
use crate::log::disk::atomic::{self, APPEND_FILE};
use crate::log::disk::{BlockChecker, ChecksummedFile, RingFile};
use crate::log::error::LogFault;

/// Temporary name of the file while it is being created.
const TEMP_FILE: &str = "log.append.new";
const PUT: u8 = 1;
const REMOVE: u8 = 2;
const PUT_HEADER_BYTES: usize = 5;
const REMOVE_BYTES: usize = 17;

/// The location of an entry in the ring file.
#[derive(Clone, Copy, Debug)]
struct EntryLocation {
    index: u64,
    /// The ring file position of the write batch (frame) that contains the entry.
    frame: u64,
    /// The entry's byte offset within that frame.
    offset: u32,
    length: u32,
}

/// The in-memory index of the file's contents.
#[derive(Debug, Default)]
struct EntryIndex {
    /// The location of each entry, sorted by log index.
    rows: VecDeque<EntryLocation>,
    head: Option<Bytes>,
    /// The ring file position of the last write batch (frame).
    last: u64,
}

/// A log engine backed by a ring file.
pub struct AppendEngine {
    ring: RingFile,
    rows: Mutex<EntryIndex>,
    blocks: Option<BlockChecker>,
}

impl AppendEngine {
    /// Opens or creates the log in a data directory.
    pub fn open(dir: &Path) -> Result<AppendEngine, LogFault> {
        let path = dir.join(APPEND_FILE);
        if !path.exists() {
            let temp_path = dir.join(TEMP_FILE);
            atomic::remove_if_exists(&temp_path)?;
            let created = File::create(&temp_path).and_then(|file| {
                file.set_len(super::super::disk::BLOCK_BYTES as u64)?;
                file.sync_all()
            });
            created.map_err(|source| atomic::io_fault("creating", &temp_path, source))?;
            atomic::rename_durably(&temp_path, &path)?;
        }
        let opened =
            ChecksummedFile::open_strict(&path).map_err(|error| match redb::Error::from(error) {
                redb::Error::Io(source) => classify_error("opening the log's file", source),
                other => LogFault::io("opening the log's file", io::Error::other(other)),
            });
        let (backend, blocks) = opened?;
        match backend.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
            Ok(true) | Err(BackendError::Unsupported) => {}
            Ok(false) => {
                return Err(LogFault::InUse {
                    dir: dir.to_owned(),
                });
            }
            Err(error) => {
                let error = io::Error::other(error.to_string());
                return Err(LogFault::io("locking the log's file", error));
            }
        }
        AppendEngine::open_ring(backend, RingFile::SLOT_BYTES, Some(blocks))
    }

    /// Opens a copy of a corrupt log for reading, and returns it with the highest log index found
    /// in the file.
    ///
    /// Corruption splits the file into unbroken sequences of writes. Only the newest sequence that
    /// contains entry `first` is loaded. A lost write may have truncated the log, so entries from
    /// before and after it must not be combined.
    pub(in crate::log) fn salvage(
        copy: &Path,
        first: u64,
    ) -> Result<(AppendEngine, Option<u64>), LogFault> {
        let failed = |error| LogFault::io("reading the log's file", error);
        let file = File::options()
            .read(true)
            .write(true)
            .open(copy.join(APPEND_FILE));
        let backend = FileBackend::new(file.map_err(failed)?);
        let backend = backend.map_err(|error| failed(io::Error::other(error)))?;
        AppendEngine::salvage_from(backend, RingFile::SLOT_BYTES, first).map_err(failed)
    }

    pub(in crate::log) fn salvage_from(
        backend: impl StorageBackend,
        slot_bytes: u64,
        first: u64,
    ) -> io::Result<(AppendEngine, Option<u64>)> {
        let mut runs = Vec::<EntryIndex>::new();
        let mut end = None;
        let ring = RingFile::salvage(Box::new(backend), slot_bytes, &mut |position, frame| {
            if end != Some(position) {
                runs.push(EntryIndex::default());
            }
            let replayed = runs
                .last_mut()
                .and_then(|run| run.replay_frame(position, &frame));
            end = replayed.map(|()| position + RingFile::HEADER_BYTES + frame.len() as u64);
        })?;
        let last = runs.iter().filter_map(|run| run.rows.back());
        let last = last.map(|row| row.index).max();
        let has_first = |run: &EntryIndex| run.rows.iter().any(|row| row.index == first);
        let engine = AppendEngine {
            ring,
            rows: Mutex::new(runs.into_iter().rfind(has_first).unwrap_or_default()),
            blocks: None,
        };
        Ok((engine, last))
    }

    /// Opens a log on a custom storage backend, such as a simulated disk.
    pub fn with_backend(backend: impl StorageBackend) -> Result<AppendEngine, LogFault> {
        AppendEngine::open_ring(backend, RingFile::SLOT_BYTES, None)
    }

    /// Opens a log whose ring file is divided into tiny slots (one data block each), so that even
    /// short tests write across slot boundaries, and reuse and remove slots.
    #[cfg(test)]
    pub(crate) fn with_small_slots(backend: impl StorageBackend) -> Result<AppendEngine, LogFault> {
        AppendEngine::open_ring(backend, 2 * crate::log::BLOCK_BYTES as u64, None)
    }

    fn open_ring(
        backend: impl StorageBackend,
        slot_bytes: u64,
        blocks: Option<BlockChecker>,
    ) -> Result<AppendEngine, LogFault> {
        let mut rows = EntryIndex::default();
        let mut replay = |position: u64, frame: Vec<u8>| {
            let replayed = rows.replay_frame(position, &frame);
            replayed.ok_or_else(|| {
                let reason = format!("the frame at position {position} is malformed");
                io::Error::new(io::ErrorKind::InvalidData, reason)
            })
        };
        let ring = RingFile::open(Box::new(backend), slot_bytes, &mut replay)
            .map_err(|e| classify_error("opening the log's file", e))?;
        Ok(AppendEngine {
            ring,
            rows: Mutex::new(rows),
            blocks,
        })
    }

    fn rows(&self) -> MutexGuard<'_, EntryIndex> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn classify_error(operation: &'static str, error: io::Error) -> LogFault {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            LogFault::corrupt("the log's file", error.to_string())
        }
        _ => LogFault::io(operation, error),
    }
}

impl EntryIndex {
    /// Updates the in-memory index with one frame (atomic batch of changes) read from the file.
    /// Returns `None` if the frame is malformed.
    fn replay_frame(&mut self, position: u64, frame: &[u8]) -> Option<()> {
        let mut rest = frame;
        let length = rest.try_get_u32_le().ok()? as usize;
        self.head = Some(Bytes::copy_from_slice(rest.get(..length)?));
        rest.advance(length);
        while !rest.is_empty() {
            match rest.get_u8() {
                PUT => {
                    let length = rest.try_get_u32_le().ok()?;
                    let offset = (frame.len() - rest.len()) as u32;
                    let entry = rest.get(..length as usize)?;
                    // The log index is at bytes 22..30 of the entry header.
                    let index = u64::from_le_bytes(entry.get(22..30)?.try_into().ok()?);
                    self.put(index, position, offset, length);
                    rest.advance(length as usize);
                }
                REMOVE => {
                    let from = rest.try_get_u64_le().ok()?;
                    self.remove(from..rest.try_get_u64_le().ok()?);
                }
                _ => return None,
            }
        }
        self.last = position;
        Some(())
    }

    fn put(&mut self, index: u64, frame: u64, offset: u32, length: u32) {
        let row = EntryLocation {
            index,
            frame,
            offset,
            length,
        };
        let at = self.lower_bound(index);
        match self.rows.get_mut(at) {
            Some(existing) if existing.index == index => *existing = row,
            _ => self.rows.insert(at, row),
        }
    }

    fn remove(&mut self, range: Range<u64>) {
        let from = self.lower_bound(range.start);
        let to = self.lower_bound(range.end);
        self.rows.drain(from..to.max(from));
    }

    fn lower_bound(&self, index: u64) -> usize {
        self.rows.partition_point(|row| row.index < index)
    }

    /// Returns the ring file position of the oldest write batch (frame) that is still needed. The
    /// space before it can be reused.
    fn oldest_needed_frame(&self) -> u64 {
        let frames = self.rows.front().map(|row| row.frame);
        frames.map_or(self.last, |first| first.min(self.last))
    }
}

impl Engine for AppendEngine {
    fn name(&self) -> &'static str {
        "append"
    }

    fn durability(&self) -> &'static str {
        "survives power cut: every acknowledged write was followed by fdatasync"
    }

    fn head(&self) -> Result<Option<Bytes>, LogFault> {
        Ok(self.rows().head.clone())
    }

    fn index_range(&self) -> Result<Option<(u64, u64)>, LogFault> {
        let rows = self.rows();
        let ends = rows.rows.front().zip(rows.rows.back());
        Ok(ends.map(|(first, last)| (first.index, last.index)))
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogFault> {
        loop {
            let mut wanted = Vec::new();
            {
                let rows = self.rows();
                let mut budget = max_bytes;
                for row in rows.rows.range(rows.lower_bound(range.start)..) {
                    let length = row.length as usize;
                    if row.index >= range.end || !wanted.is_empty() && length > budget {
                        break;
                    }
                    budget = budget.saturating_sub(length);
                    wanted.push(*row);
                }
            }
            let read = |row: &EntryLocation| {
                let mut bytes = vec![0; row.length as usize];
                let position = row.frame + RingFile::HEADER_BYTES + u64::from(row.offset);
                self.ring.read(position, &mut bytes)?;
                Ok((row.index, Bytes::from(bytes)))
            };
            let read: io::Result<Vec<_>> = wanted.iter().map(read).collect();
            // Return the result only if the entries are still in the log. If they were removed
            // concurrently, their bytes may have been overwritten, so loop and read again.
            let first = wanted.first().map_or(u64::MAX, |row| row.frame);
            if first >= self.rows().oldest_needed_frame() || wanted.is_empty() {
                return read.map_err(|error| classify_error("reading entries", error));
            }
        }
    }

    fn write(&self, frame: &EngineFrame) -> io::Result<()> {
        let bytes = |op: &RowOp| match op {
            RowOp::Put(entry) => PUT_HEADER_BYTES + entry.encoded_len(),
            RowOp::Remove(_) => REMOVE_BYTES,
        };
        let length = 4 + frame.head.len() + frame.ops.iter().map(bytes).sum::<usize>();
        let position = self
            .ring
            .append(length, !bugs::on(Bug::AckBeforeSync), |mut out| {
                out.put_u32_le(frame.head.len() as u32);
                out.put_slice(&frame.head);
                for op in &frame.ops {
                    match op {
                        RowOp::Put(entry) => {
                            out.put_u8(PUT);
                            out.put_u32_le(entry.encoded_len() as u32);
                            let (entry_bytes, rest) = out.split_at_mut(entry.encoded_len());
                            entry.encode_into(entry_bytes);
                            out = rest;
                        }
                        RowOp::Remove(range) => {
                            out.put_u8(REMOVE);
                            out.put_u64_le(range.start);
                            out.put_u64_le(range.end);
                        }
                    }
                }
            })?;
        let needed = {
            let mut rows = self.rows();
            let mut offset = 4 + frame.head.len();
            for op in &frame.ops {
                match op {
                    RowOp::Put(entry) => {
                        let at = offset + PUT_HEADER_BYTES;
                        let length = entry.encoded_len();
                        rows.put(entry.at.index, position, at as u32, length as u32);
                    }
                    RowOp::Remove(range) => rows.remove(range.clone()),
                }
                offset += bytes(op);
            }
            rows.head = Some(frame.head.clone());
            rows.last = position;
            rows.oldest_needed_frame()
        };
        self.ring.release(needed)
    }

    fn sweep_batch_size(&self) -> u64 {
        u64::MAX
    }

    fn bytes_on_disk(&self) -> u64 {
        self.ring.bytes()
    }

    fn bytes_free(&self) -> Result<u64, LogFault> {
        Ok(self.ring.bytes_free())
    }

    fn block_checker(&self) -> Option<&BlockChecker> {
        self.blocks.as_ref()
    }
}
