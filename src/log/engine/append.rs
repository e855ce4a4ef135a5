//! The default engine: a file to which each frame is appended, with one write and one sync.
//!
//! Where each entry lies is kept in memory, and found again by walking over the file when it is opened;
//! its checksums are checked on that walk. A frame is its head and its operations in order:
//!
//! ```text
//! frame      length of the head u32 | head | operations
//! operation  1 u8 | length u32 | entry        or 2 u8 | from u64 | to u64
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

use super::{Engine, Frame, Op};
use crate::bugs::{self, Bug};
use crate::log::disk::files::{self, APPEND_FILE};
use crate::log::disk::{Blocks, Ring, Watched};
use crate::log::fault::LogFault;

/// The name under which the file is made.
const UNFINISHED: &str = "log.append.new";
const PUT: u8 = 1;
const REMOVE: u8 = 2;
const PUT_HEAD: usize = 5;
const REMOVE_BYTES: usize = 17;

/// Where an entry lies.
#[derive(Clone, Copy, Debug)]
struct Row {
    index: u64,
    /// The frame that it came with, and how far into that.
    frame: u64,
    offset: u32,
    length: u32,
}

/// What the file holds.
#[derive(Debug, Default)]
struct Rows {
    /// By index.
    rows: VecDeque<Row>,
    head: Option<Bytes>,
    /// The last frame.
    last: u64,
}

/// The log in such a file.
pub struct AppendEngine {
    ring: Ring,
    rows: Mutex<Rows>,
    blocks: Option<Blocks>,
}

impl AppendEngine {
    /// Opens the log of a data directory, or begins one.
    pub fn open(dir: &Path) -> Result<AppendEngine, LogFault> {
        let path = dir.join(APPEND_FILE);
        if !path.exists() {
            let unfinished = dir.join(UNFINISHED);
            files::remove_if_there(&unfinished)?;
            let made = File::create(&unfinished).and_then(|file| {
                file.set_len(super::super::disk::BLOCK_BYTES as u64)?;
                file.sync_all()
            });
            made.map_err(|source| files::failed("creating", &unfinished, source))?;
            files::publish(&unfinished, &path)?;
        }
        let opened = Watched::open_strict(&path).map_err(|error| match redb::Error::from(error) {
            redb::Error::Io(source) => fault("opening the log's file", source),
            other => LogFault::io("opening the log's file", io::Error::other(other)),
        });
        let (watched, blocks) = opened?;
        match watched.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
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
        AppendEngine::with(watched, Ring::SLOT_BYTES, Some(blocks))
    }

    /// Opens a copy of a corrupt log for reading, and returns it with the highest index in the file.
    ///
    /// The engine holds only the newest run of adjacent frames that contains entry `first`. A lost frame
    /// may have truncated the log, so entries from both sides of it must not be combined.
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
        AppendEngine::salvage_from(backend, Ring::SLOT_BYTES, first).map_err(failed)
    }

    pub(in crate::log) fn salvage_from(
        backend: impl StorageBackend,
        slot_bytes: u64,
        first: u64,
    ) -> io::Result<(AppendEngine, Option<u64>)> {
        let (mut runs, mut end) = (Vec::<Rows>::new(), None);
        let ring = Ring::salvage(Box::new(backend), slot_bytes, &mut |place, frame| {
            if end != Some(place) {
                runs.push(Rows::default());
            }
            let taken = runs.last_mut().and_then(|run| run.take(place, &frame));
            end = taken.map(|()| place + Ring::HEAD + frame.len() as u64);
        })?;
        let last = runs.iter().filter_map(|run| run.rows.back());
        let last = last.map(|row| row.index).max();
        let has_first = |run: &Rows| run.rows.iter().any(|row| row.index == first);
        let engine = AppendEngine {
            ring,
            rows: Mutex::new(runs.into_iter().rfind(has_first).unwrap_or_default()),
            blocks: None,
        };
        Ok((engine, last))
    }

    /// Opens a log on any storage, as a simulation does.
    pub fn with_backend(backend: impl StorageBackend) -> Result<AppendEngine, LogFault> {
        AppendEngine::with(backend, Ring::SLOT_BYTES, None)
    }

    /// Opens a log with one block of data per slot, so that short tests cross, reuse and drop slots.
    #[cfg(test)]
    pub(crate) fn with_small_slots(backend: impl StorageBackend) -> Result<AppendEngine, LogFault> {
        AppendEngine::with(backend, 2 * crate::log::BLOCK_BYTES as u64, None)
    }

    fn with(
        backend: impl StorageBackend,
        slot_bytes: u64,
        blocks: Option<Blocks>,
    ) -> Result<AppendEngine, LogFault> {
        let mut rows = Rows::default();
        let mut take = |place: u64, frame: Vec<u8>| {
            let taken = rows.take(place, &frame);
            taken.ok_or_else(|| {
                let why = format!("the frame at {place} is none");
                io::Error::new(io::ErrorKind::InvalidData, why)
            })
        };
        let ring = Ring::open(Box::new(backend), slot_bytes, &mut take)
            .map_err(|e| fault("opening the log's file", e))?;
        Ok(AppendEngine {
            ring,
            rows: Mutex::new(rows),
            blocks,
        })
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn fault(doing: &'static str, error: io::Error) -> LogFault {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            LogFault::damaged("the log's file", error.to_string())
        }
        _ => LogFault::io(doing, error),
    }
}

impl Rows {
    /// Takes in a frame that was read; `None`: it is none.
    fn take(&mut self, place: u64, frame: &[u8]) -> Option<()> {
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
                    // As the header of an entry has it.
                    let index = u64::from_le_bytes(entry.get(22..30)?.try_into().ok()?);
                    self.put(index, place, offset, length);
                    rest.advance(length as usize);
                }
                REMOVE => {
                    let from = rest.try_get_u64_le().ok()?;
                    self.remove(from..rest.try_get_u64_le().ok()?);
                }
                _ => return None,
            }
        }
        self.last = place;
        Some(())
    }

    fn put(&mut self, index: u64, frame: u64, offset: u32, length: u32) {
        let row = Row {
            index,
            frame,
            offset,
            length,
        };
        let at = self.place(index);
        match self.rows.get_mut(at) {
            Some(there) if there.index == index => *there = row,
            _ => self.rows.insert(at, row),
        }
    }

    fn remove(&mut self, range: Range<u64>) {
        let (from, to) = (self.place(range.start), self.place(range.end));
        self.rows.drain(from..to.max(from));
    }

    fn place(&self, index: u64) -> usize {
        self.rows.partition_point(|row| row.index < index)
    }

    /// The first frame that is needed.
    fn needed(&self) -> u64 {
        let frames = self.rows.front().map(|row| row.frame);
        frames.map_or(self.last, |first| first.min(self.last))
    }
}

impl Engine for AppendEngine {
    fn name(&self) -> &'static str {
        "append"
    }

    fn promise(&self) -> &'static str {
        "survives power cut: every acknowledged write was followed by fdatasync"
    }

    fn head(&self) -> Result<Option<Bytes>, LogFault> {
        Ok(self.rows().head.clone())
    }

    fn ends(&self) -> Result<Option<(u64, u64)>, LogFault> {
        let rows = self.rows();
        let ends = rows.rows.front().zip(rows.rows.back());
        Ok(ends.map(|(first, last)| (first.index, last.index)))
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogFault> {
        loop {
            let mut wanted = Vec::new();
            {
                let (rows, mut room) = (self.rows(), max_bytes);
                for row in rows.rows.range(rows.place(range.start)..) {
                    let length = row.length as usize;
                    if row.index >= range.end || !wanted.is_empty() && length > room {
                        break;
                    }
                    room = room.saturating_sub(length);
                    wanted.push(*row);
                }
            }
            let read = |row: &Row| {
                let mut bytes = vec![0; row.length as usize];
                let place = row.frame + Ring::HEAD + u64::from(row.offset);
                self.ring.read(place, &mut bytes)?;
                Ok((row.index, Bytes::from(bytes)))
            };
            let read: io::Result<Vec<_>> = wanted.iter().map(read).collect();
            // What was removed meanwhile may have been written over.
            let first = wanted.first().map_or(u64::MAX, |row| row.frame);
            if first >= self.rows().needed() || wanted.is_empty() {
                return read.map_err(|error| fault("reading entries", error));
            }
        }
    }

    fn write(&self, frame: &Frame) -> io::Result<()> {
        let bytes = |op: &Op| match op {
            Op::Put(entry) => PUT_HEAD + entry.frame_len(),
            Op::Remove(_) => REMOVE_BYTES,
        };
        let length = 4 + frame.head.len() + frame.ops.iter().map(bytes).sum::<usize>();
        let place = self
            .ring
            .append(length, !bugs::on(Bug::AckBeforeSync), |mut out| {
                out.put_u32_le(frame.head.len() as u32);
                out.put_slice(&frame.head);
                for op in &frame.ops {
                    match op {
                        Op::Put(entry) => {
                            out.put_u8(PUT);
                            out.put_u32_le(entry.frame_len() as u32);
                            let (room, rest) = out.split_at_mut(entry.frame_len());
                            entry.write_frame(room);
                            out = rest;
                        }
                        Op::Remove(range) => {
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
                    Op::Put(entry) => {
                        let (at, length) = (offset + PUT_HEAD, entry.frame_len());
                        rows.put(entry.at.index, place, at as u32, length as u32);
                    }
                    Op::Remove(range) => rows.remove(range.clone()),
                }
                offset += bytes(op);
            }
            (rows.head, rows.last) = (Some(frame.head.clone()), place);
            rows.needed()
        };
        self.ring.release(needed)
    }

    fn sweeps_at_once(&self) -> u64 {
        u64::MAX
    }

    fn bytes_on_disk(&self) -> u64 {
        self.ring.bytes()
    }

    fn bytes_free(&self) -> Result<u64, LogFault> {
        Ok(self.ring.bytes_free())
    }

    fn blocks(&self) -> Option<&Blocks> {
        self.blocks.as_ref()
    }
}
