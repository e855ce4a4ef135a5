//! Builds a store from a streamed snapshot.
//!
//! Records are written to the new store as they arrive, so the time for the last chunk does not
//! grow with the size of the snapshot. The store is valid only after [`SnapshotRestorer::finish`]
//! succeeds.

use bincode::Decode;
use bytes::BytesMut;
use std::io::Read;
use std::sync::Arc;

use crate::model::limits::CHECKPOINT_HEADER_BYTES_MAX;
use crate::model::{Key, Row, Schedule, decode_first, decode_large};
use crate::state::apply::State;
use crate::state::record::CompletionMark;
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::catalog_key::CatalogRow;
use crate::state::record::layer::Layer;
use crate::state::record::schedule_hash::is_intact;
use crate::state::record::task::TaskRecord;
use crate::state::snapshot::encoder::{
    ARCHIVE, CATALOG, END, HEADER, MAGIC, MAGIC_WITH_FLOWS, MAGIC_WITH_MEMOS, MAGIC_WITH_TOTALS,
    MAGIC_WITH_WORK_ITEMS, MARKS, RECORDS, SCHEDULES, SnapshotTotals, checksum, corrupt,
};
use crate::state::snapshot::error::SnapshotError;
use crate::state::store::{CheckpointMeta, Store, Tally};

/// Maximum size of a snapshot frame. A frame must fit one task (at most 1 MiB) plus its history.
const FRAME_BYTES_MAX: usize = 64 << 20;
/// Size of a frame's kind, length and checksum fields.
const FRAME_HEADER_BYTES: usize = 9;
/// Bytes per store transaction. Each adds one sorted run to every index, so larger ones need fewer
/// merges but more memory.
const WRITE_BYTES: usize = 32 << 20;
/// Tasks per store transaction. Each task also adds index entries.
const WRITE_TASKS: usize = 65_536;
/// This many rows of the catalog take as much memory as a task.
const CATALOG_ROWS_PER_TASK: usize = 4;

/// Decodes and verifies a snapshot chunk by chunk, and writes it to a store.
pub struct SnapshotRestorer {
    store: Box<dyn Store>,
    /// Received bytes that do not form a complete frame yet.
    bytes: BytesMut,
    meta: Option<CheckpointMeta>,
    ended: bool,
    layer: Layer,
    /// Encoded size of the rows in `layer`.
    buffered_bytes: usize,
    received: SnapshotTotals,
    tally: Tally,
}

impl State {
    /// Restores a snapshot into an empty store, verifies it and opens the state. Also returns the
    /// opaque bytes that the Raft layer saved with the snapshot.
    ///
    /// # Errors
    /// The snapshot is incomplete or corrupt. The store must then be discarded.
    pub fn restore(
        reader: &mut impl Read,
        store: Box<dyn Store>,
    ) -> Result<(State, Vec<u8>), SnapshotError> {
        let mut restoring = SnapshotRestorer::new(store);
        let mut chunk = vec![0; 64 << 10];
        loop {
            match reader.read(&mut chunk)? {
                0 => return restoring.finish(),
                read => restoring.push(&chunk[..read])?,
            }
        }
    }
}

impl SnapshotRestorer {
    /// Starts a restore into `store`, which must be empty.
    pub fn new(store: Box<dyn Store>) -> SnapshotRestorer {
        SnapshotRestorer {
            store,
            bytes: BytesMut::new(),
            meta: None,
            ended: false,
            layer: Layer::default(),
            buffered_bytes: 0,
            received: SnapshotTotals::default(),
            tally: Tally::new(None),
        }
    }

    /// Consumes the next chunk of the snapshot.
    ///
    /// # Errors
    /// The snapshot is corrupt, or the store cannot be written. The store must then be discarded.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.bytes.extend_from_slice(bytes);
        if self.meta.is_none() {
            if self.bytes.len() < MAGIC.len() + FRAME_HEADER_BYTES {
                return Ok(());
            }
            let known = [
                MAGIC,
                MAGIC_WITH_FLOWS,
                MAGIC_WITH_MEMOS,
                MAGIC_WITH_TOTALS,
                MAGIC_WITH_WORK_ITEMS,
            ];
            if !known.iter().any(|magic| self.bytes.starts_with(*magic)) {
                return Err(corrupt("unknown magic or format"));
            }
        }
        while let Some((kind, body)) = self.next_frame()? {
            self.handle_frame(kind, &body)?;
        }
        Ok(())
    }

    /// Returns the next frame if it has arrived completely.
    fn next_frame(&mut self) -> Result<Option<(u8, BytesMut)>, SnapshotError> {
        // The magic bytes come only before the first frame, which is the header.
        let start = if self.meta.is_none() { MAGIC.len() } else { 0 };
        let Some(head) = self.bytes.get(start..start + FRAME_HEADER_BYTES) else {
            return Ok(None);
        };
        let number =
            |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let kind = head[0];
        let length = number(1) as usize;
        let sum = number(5);
        let length_max = match kind {
            HEADER => CHECKPOINT_HEADER_BYTES_MAX,
            _ => FRAME_BYTES_MAX,
        };
        if length > length_max {
            return Err(corrupt("a frame is too large"));
        }
        let frame_end = start + FRAME_HEADER_BYTES + length;
        if self.bytes.len() < frame_end {
            self.bytes
                .reserve((frame_end - self.bytes.len()).min(FRAME_BYTES_MAX));
            return Ok(None);
        }
        let body = self
            .bytes
            .split_to(frame_end)
            .split_off(start + FRAME_HEADER_BYTES);
        if checksum(kind, &body) == sum {
            Ok(Some((kind, body)))
        } else {
            Err(corrupt("checksum mismatch"))
        }
    }

    fn handle_frame(&mut self, kind: u8, body: &[u8]) -> Result<(), SnapshotError> {
        if self.ended {
            return Err(corrupt("unexpected data after the end frame"));
        }
        match (kind, &self.meta) {
            (HEADER, None) => {
                self.meta = Some(decode_header(body)?);
                self.tally = Tally::new(self.meta.as_ref());
            }
            (_, None) => return Err(corrupt("the header is missing")),
            (RECORDS, _) => for_each_row(body, |record| self.restore_record(record))?,
            (MARKS, _) => for_each_row(body, |mark| self.restore_mark(mark))?,
            (ARCHIVE, _) => for_each_row(body, |block| self.restore_archived(block))?,
            (SCHEDULES, _) => for_each_row(body, |schedule| self.restore_schedule(schedule))?,
            (CATALOG, _) => for_each_row(body, |row| self.restore_catalog_row(row))?,
            (END, _) => {
                self.verify_totals(body)?;
                self.ended = true;
            }
            _ => return Err(corrupt("unknown frame kind")),
        }
        self.buffered_bytes += body.len();
        let catalog = self.layer.catalog_writes.get().map_or(0, |rows| rows.len());
        let rows =
            self.layer.deltas.len() + self.layer.schedule_weight + catalog / CATALOG_ROWS_PER_TASK;
        if self.buffered_bytes >= WRITE_BYTES || rows >= WRITE_TASKS {
            self.flush()?;
        }
        Ok(())
    }

    /// Opens the state after the last chunk. Also returns the opaque bytes that the Raft layer
    /// saved with the snapshot.
    ///
    /// # Errors
    /// The snapshot is incomplete, or the store cannot be written or read. The store must then be
    /// discarded.
    pub fn finish(mut self) -> Result<(State, Vec<u8>), SnapshotError> {
        if !self.ended || !self.bytes.is_empty() {
            return Err(corrupt("the snapshot is truncated"));
        }
        self.flush()?;
        Ok(State::open(self.store)?)
    }

    fn flush(&mut self) -> Result<(), SnapshotError> {
        let layer = std::mem::take(&mut self.layer);
        let meta = self.meta.as_ref();
        self.buffered_bytes = 0;
        let meta = meta.ok_or_else(|| corrupt("the header is missing"))?;
        self.store.writer().write(&layer, meta)?;
        // Renew the store's read transaction. An old one would stop the store from reusing the
        // pages that later writes replace.
        Ok(self.store.refresh()?)
    }

    fn restore_record(&mut self, (record, rows): (TaskRecord, Vec<Row>)) -> RestoreResult {
        if !record.is_intact(&rows) {
            return Err(corrupt("a record does not match its hash"));
        }
        self.received.records += 1;
        self.tally.add_task(&record, record.hash);
        self.layer.import_task(record, rows);
        Ok(())
    }

    fn restore_mark(&mut self, (key, mark): (Key, CompletionMark)) -> RestoreResult {
        self.received.marks += 1;
        self.tally.add_mark(&key, &mark);
        self.layer.marks.insert(key, Some(mark));
        Ok(())
    }

    fn restore_schedule(&mut self, schedule: Schedule) -> RestoreResult {
        if !is_intact(&schedule) {
            return Err(corrupt("a schedule does not match its hashes"));
        }
        self.received.schedules += 1;
        self.tally.add_schedule(&schedule);
        let level = self.meta.as_ref().map(|meta| meta.core.level);
        (self.layer).import_schedule(Arc::new(schedule), level.unwrap_or_default());
        Ok(())
    }

    fn restore_archived(&mut self, (archived, rows): ArchiveEntry) -> RestoreResult {
        if !archived.is_intact(&rows) {
            return Err(corrupt("an archived task does not match its hash"));
        }
        self.received.archived += 1;
        self.layer.import_archived((archived, rows));
        Ok(())
    }

    fn restore_catalog_row(&mut self, row: CatalogRow) -> RestoreResult {
        self.received.catalog += 1;
        self.tally.add_catalog_row(&row.0, &row.1);
        self.layer.import_catalog([row]);
        Ok(())
    }

    fn verify_totals(&self, end_frame: &[u8]) -> Result<(), SnapshotError> {
        if end_frame != self.received.end_frame() {
            return Err(corrupt("records are missing"));
        }
        let matches = |meta: &CheckpointMeta| self.tally.differences(meta).is_empty();
        if self.meta.as_ref().is_some_and(matches) {
            Ok(())
        } else {
            Err(corrupt("the records do not match the state hash"))
        }
    }
}

type RestoreResult = Result<(), SnapshotError>;

/// Decodes the rows of a frame and passes each to `handle`.
fn for_each_row<T: Decode<()>>(
    mut body: &[u8],
    mut handle: impl FnMut(T) -> RestoreResult,
) -> RestoreResult {
    while !body.is_empty() {
        let (row, used) = decode_first(body).map_err(|e| corrupt(&e.to_string()))?;
        body = &body[used..];
        handle(row)?;
    }
    Ok(())
}

fn decode_header(body: &[u8]) -> Result<CheckpointMeta, SnapshotError> {
    let meta: CheckpointMeta = decode_large(body).map_err(|e| corrupt(&e.to_string()))?;
    if meta.core.shards.is_empty() || meta.core.progress.len() != meta.core.shards.len() {
        return Err(corrupt("the header has no valid shard table"));
    }
    Ok(meta)
}
