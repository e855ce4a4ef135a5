//! The snapshot format and its streaming encoder. Snapshots are sent to lagging nodes and stored in
//! backups.
//!
//! ```text
//! "HSNP" | format u8 = 5, 6 with memos, 7 with flows, 8 with schedule totals,
//!          or 9 with work items and the catalog
//!        | header frame | task frames, by seq
//!        | frames of completions that arrived before their task | schedule frames
//!        | archived task frames, by finish time | catalog frames, by key | end frame
//! frame: kind u8 | length u32 | crc32c u32 | body
//! ```
//!
//! Each frame holds many records, so a reader can verify the stream with only one frame in memory.
//! The reader checks the records against the counts in the end frame and the state hash in the
//! header.

use bincode::Encode;
use bytes::BytesMut;
use std::sync::Arc;

use super::error::SnapshotError;
use crate::bugs::{self, Bug};
use crate::model::{Level, Seq, Time, encode};
use crate::state::record::task::TaskRecord;
use crate::state::store::{Catalog, CheckpointMeta, StoreImage};

pub(crate) const MAGIC: &[u8; 5] = b"HSNP\x05";
/// Magic bytes of snapshot format 6, which adds memos to the header. Older versions
/// cannot read it.
pub(crate) const MAGIC_WITH_MEMOS: &[u8; 5] = b"HSNP\x06";
/// Magic bytes of snapshot format 7, from feature level 10. It adds flows to the header and extras
/// to records.
pub(crate) const MAGIC_WITH_FLOWS: &[u8; 5] = b"HSNP\x07";
/// Magic bytes of snapshot format 8, from feature level 13. It adds schedule totals to the header.
pub(crate) const MAGIC_WITH_TOTALS: &[u8; 5] = b"HSNP\x08";
/// Magic bytes of snapshot format 9, from feature level 15. It adds work items to records, and moves
/// flows, memos and the counts of applications from the header to catalog frames.
pub(crate) const MAGIC_WITH_WORK_ITEMS: &[u8; 5] = b"HSNP\x09";
pub(crate) const HEADER: u8 = 1;
pub(crate) const RECORDS: u8 = 2;
pub(crate) const END: u8 = 3;
pub(crate) const MARKS: u8 = 4;
pub(crate) const ARCHIVE: u8 = 5;
pub(crate) const SCHEDULES: u8 = 6;
pub(crate) const CATALOG: u8 = 7;
/// Target size of a snapshot frame. Once the body reaches this size, further records go into a new
/// frame.
const FRAME_BYTES: usize = 256 << 10;
/// Number of records read from the checkpoint at a time. With the largest tasks, one batch takes 64
/// MiB.
const READ_BATCH: usize = 64;

/// The number of records of each kind in a snapshot. Stored in its last frame, so that the reader
/// can check that none is missing.
#[derive(Default)]
pub(crate) struct SnapshotTotals {
    pub(crate) records: u64,
    pub(crate) marks: u64,
    pub(crate) archived: u64,
    pub(crate) schedules: u64,
    pub(crate) catalog: u64,
}

impl SnapshotTotals {
    /// Returns the body of the end frame. The formats before 9 have no catalog, and no count for it.
    pub(crate) fn end_frame(&self) -> Vec<u8> {
        let mut body = encode(&(self.records, self.marks, self.archived, self.schedules));
        if self.catalog > 0 {
            body.extend(encode(&self.catalog));
        }
        body
    }
}

/// Encodes a checkpoint as a snapshot, chunk by chunk as the caller reads. The complete snapshot
/// never exists in memory or on disk.
pub struct SnapshotEncoder {
    image: Box<dyn StoreImage>,
    next: SnapshotSection,
    /// Archived tasks that finished at or before this time are omitted.
    history_floor: Time,
    /// The body of the current frame.
    body: Vec<u8>,
    /// Complete frames that the caller has not read yet.
    ready: BytesMut,
    totals: SnapshotTotals,
}

/// The section of the snapshot to encode next, and the position within it.
enum SnapshotSection {
    Header,
    Records(Option<Seq>),
    Marks,
    Schedules(Option<Arc<str>>),
    Archive(Option<(Time, Seq)>),
    Catalog(Option<Vec<u8>>),
    End,
    Finished,
}

impl SnapshotEncoder {
    pub fn new(image: Box<dyn StoreImage>) -> SnapshotEncoder {
        SnapshotEncoder {
            image,
            next: SnapshotSection::Header,
            history_floor: Time(0),
            body: Vec::new(),
            ready: BytesMut::new(),
            totals: SnapshotTotals::default(),
        }
    }

    /// Returns the next `size` bytes. A shorter chunk marks the end of the snapshot.
    ///
    /// # Errors
    /// The image cannot be read.
    pub fn next_chunk(&mut self, size: usize) -> Result<Vec<u8>, SnapshotError> {
        while self.ready.len() < size && !matches!(self.next, SnapshotSection::Finished) {
            self.next = self.encode_next()?;
        }
        let size = size.min(self.ready.len());
        Ok(self.ready.split_to(size).to_vec())
    }

    /// Encodes one batch of rows and returns the position to continue from.
    fn encode_next(&mut self) -> Result<SnapshotSection, SnapshotError> {
        Ok(match self.next {
            SnapshotSection::Header => {
                let meta: Option<CheckpointMeta> = self.image.checkpoint_meta()?;
                let meta = meta.ok_or_else(|| corrupt("the store has no checkpoint"))?;
                self.history_floor = meta.core.history_floor;
                let magic = match meta.memos.is_empty() {
                    _ if meta.core.level >= Level::WORK_ITEMS => MAGIC_WITH_WORK_ITEMS,
                    _ if meta.indexes_schedules() => MAGIC_WITH_TOTALS,
                    _ if meta.core.level >= Level::FLOWS => MAGIC_WITH_FLOWS,
                    true => MAGIC,
                    false => MAGIC_WITH_MEMOS,
                };
                self.ready.extend_from_slice(magic);
                self.push_row(HEADER, &meta);
                self.close_frame(HEADER);
                SnapshotSection::Records(None)
            }
            SnapshotSection::Records(after) => self.encode_records(after)?,
            SnapshotSection::Marks => {
                let mut marks = self.image.marks()?;
                if bugs::on(Bug::SnapshotDropsMarks) {
                    marks.clear();
                }
                self.totals.marks = marks.len() as u64;
                marks.iter().for_each(|mark| self.push_row(MARKS, mark));
                self.close_frame(MARKS);
                SnapshotSection::Schedules(None)
            }
            SnapshotSection::Schedules(ref after) => self.encode_schedules(after.clone())?,
            SnapshotSection::Archive(after) => self.encode_archive(after)?,
            SnapshotSection::Catalog(ref after) => self.encode_catalog(after.clone())?,
            SnapshotSection::End => {
                self.body = self.totals.end_frame();
                self.close_frame(END);
                SnapshotSection::Finished
            }
            SnapshotSection::Finished => SnapshotSection::Finished,
        })
    }

    fn encode_records(&mut self, after: Option<Seq>) -> Result<SnapshotSection, SnapshotError> {
        let batch = self.image.records_after(after, READ_BATCH)?;
        let last = batch.last().map(|(TaskRecord { task, .. }, _)| task.seq);
        self.totals.records += batch.len() as u64;
        batch
            .iter()
            .for_each(|record| self.push_row(RECORDS, record));
        if last.is_some() {
            return Ok(SnapshotSection::Records(last));
        }
        self.close_frame(RECORDS);
        Ok(SnapshotSection::Marks)
    }

    fn encode_schedules(
        &mut self,
        after: Option<Arc<str>>,
    ) -> Result<SnapshotSection, SnapshotError> {
        let batch = self.image.schedules_after(after.as_deref(), READ_BATCH)?;
        self.totals.schedules += batch.len() as u64;
        batch.iter().for_each(|one| self.push_row(SCHEDULES, one));
        if let Some(last) = batch.last() {
            return Ok(SnapshotSection::Schedules(Some(last.id.clone())));
        }
        self.close_frame(SCHEDULES);
        Ok(SnapshotSection::Archive(None))
    }

    /// Encodes one batch of archived tasks, skipping expired ones that no checkpoint has removed
    /// yet.
    fn encode_archive(
        &mut self,
        after: Option<(Time, Seq)>,
    ) -> Result<SnapshotSection, SnapshotError> {
        let batch = if bugs::on(Bug::SnapshotDropsHistory) {
            Vec::new()
        } else {
            self.image
                .unexpired_archived_after(self.history_floor, after, READ_BATCH)?
        };
        let last = batch.last().map(|(past, _)| past.position());
        self.totals.archived += batch.len() as u64;
        batch.iter().for_each(|block| self.push_row(ARCHIVE, block));
        if last.is_some() {
            return Ok(SnapshotSection::Archive(last));
        }
        self.close_frame(ARCHIVE);
        Ok(SnapshotSection::Catalog(None))
    }

    fn encode_catalog(&mut self, after: Option<Vec<u8>>) -> Result<SnapshotSection, SnapshotError> {
        let mut batch = Catalog(&*self.image).rows_after(after.as_deref(), READ_BATCH)?;
        self.totals.catalog += batch.len() as u64;
        batch.iter().for_each(|row| self.push_row(CATALOG, row));
        if let Some((last, _)) = batch.pop() {
            return Ok(SnapshotSection::Catalog(Some(last)));
        }
        self.close_frame(CATALOG);
        Ok(SnapshotSection::End)
    }

    fn push_row(&mut self, kind: u8, row: &impl Encode) {
        self.body.extend_from_slice(&encode(row));
        if self.body.len() >= FRAME_BYTES {
            self.close_frame(kind);
        }
    }

    /// Closes the current frame unless it is empty.
    fn close_frame(&mut self, kind: u8) {
        let body = std::mem::take(&mut self.body);
        if !body.is_empty() {
            self.ready.extend_from_slice(&[kind]);
            self.ready
                .extend_from_slice(&(body.len() as u32).to_le_bytes());
            self.ready
                .extend_from_slice(&checksum(kind, &body).to_le_bytes());
            self.ready.extend_from_slice(&body);
        }
    }
}

pub(crate) fn checksum(kind: u8, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&[kind]), body)
}

pub(crate) fn corrupt(reason: &str) -> SnapshotError {
    SnapshotError::Corrupt(reason.into())
}
