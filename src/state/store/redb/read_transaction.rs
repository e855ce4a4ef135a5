//! A read transaction over all of the store's tables.

use redb::{
    Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable,
    ReadableTableMetadata,
};
use std::sync::OnceLock;

use super::database_file::read_error;
use super::table_schema::*;
use crate::log::page_bytes;
use crate::model::{Row, Schedule, Seq, Time};
use crate::state::records::purged_task_history::{ArchiveEntry, ArchiveSize};
use crate::state::records::task_record::Record;
use crate::state::store::{CheckpointMeta, StoreFault, StoreResult};

/// A consistent read-only view of every table.
pub(super) struct ReadView {
    _txn: ReadTransaction,
    pub(super) tasks: ReadOnlyTable<u64, &'static [u8]>,
    pub(super) ids: ReadOnlyTable<&'static [u8], u64>,
    pub(super) labels: ReadOnlyTable<(u128, &'static [u8]), u64>,
    pub(super) waiting: ReadOnlyTable<(u64, u64), ()>,
    pub(super) open: ReadOnlyTable<u64, ()>,
    pub(super) finished: ReadOnlyTable<(u8, u64, u64), ()>,
    pub(super) history: ReadOnlyTable<(u64, u32), &'static [u8]>,
    pub(super) marks: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub(super) marks_by_time: ReadOnlyTable<(u64, &'static [u8]), ()>,
    pub(super) schedules: ReadOnlyTable<&'static str, &'static [u8]>,
    pub(super) archive: ReadOnlyTable<(u64, u64), &'static [u8]>,
    pub(super) archive_ids: ReadOnlyTable<(&'static [u8], u64), u64>,
    pub(super) archive_size: ArchiveSize,
    pub(super) checkpoint_meta: OnceLock<Option<CheckpointMeta>>,
}

/// Decodes a task record and checks that it has the sequence number `seq`.
pub(super) fn decode_task(seq: Seq, bytes: &[u8]) -> StoreResult<Record> {
    let record: Record = decode_checked(&format!("task {}", seq.0), bytes)?;
    match record.task.seq == seq {
        true => Ok(record),
        false => Err(StoreFault(format!(
            "found task {} under the key of task {}: the store is corrupt; {RECOVERY_HINT}",
            record.task.seq.0, seq.0
        ))),
    }
}

impl ReadView {
    pub(super) fn all_schedules(&self) -> StoreResult<Vec<Schedule>> {
        let rows = self.schedules.iter().map_err(read_error)?;
        rows.map(|row| {
            let (id, schedule) = row.map_err(read_error)?;
            decode_checked(&format!("schedule {}", id.value()), schedule.value())
        })
        .collect()
    }

    pub(super) fn new(db: &Database) -> StoreResult<ReadView> {
        let txn = db.begin_read().map_err(read_error)?;
        let meta = txn.open_table(META).map_err(read_error)?;
        let archive_size = meta.get(ARCHIVE_SIZE).map_err(read_error)?;
        let archive_size = archive_size.map(|row| decode_checked("the archive size", row.value()));
        let view = ReadView {
            tasks: txn.open_table(TASKS).map_err(read_error)?,
            ids: txn.open_table(IDS).map_err(read_error)?,
            labels: txn.open_table(LABELS).map_err(read_error)?,
            waiting: txn.open_table(WAITING).map_err(read_error)?,
            open: txn.open_table(OPEN).map_err(read_error)?,
            finished: txn.open_table(FINISHED).map_err(read_error)?,
            history: txn.open_table(HISTORY).map_err(read_error)?,
            marks: txn.open_table(MARKS).map_err(read_error)?,
            marks_by_time: txn.open_table(MARKS_BY_TIME).map_err(read_error)?,
            schedules: txn.open_table(SCHEDULES).map_err(read_error)?,
            archive: txn.open_table(ARCHIVE).map_err(read_error)?,
            archive_ids: txn.open_table(ARCHIVE_IDS).map_err(read_error)?,
            archive_size: archive_size.transpose()?.unwrap_or_default(),
            checkpoint_meta: OnceLock::new(),
            _txn: txn,
        };
        let row = meta.get(CHECKPOINT_META).map_err(read_error)?;
        let checkpoint_meta = row
            .map(|row| decode_checked("the checkpoint's header", row.value()))
            .transpose()?;
        // The cell was just created, so `set` cannot fail.
        let _ = view.checkpoint_meta.set(checkpoint_meta);
        Ok(view)
    }

    /// Returns the total size of all tables' pages.
    pub(super) fn bytes_used(&self) -> StoreResult<u64> {
        let tables: [&dyn ReadableTableMetadata; 12] = [
            &self.tasks,
            &self.ids,
            &self.labels,
            &self.waiting,
            &self.open,
            &self.finished,
            &self.history,
            &self.marks,
            &self.marks_by_time,
            &self.schedules,
            &self.archive,
            &self.archive_ids,
        ];
        let bytes = |table: &&dyn ReadableTableMetadata| table.stats().map(|s| page_bytes(&s));
        tables
            .iter()
            .map(bytes)
            .sum::<Result<u64, _>>()
            .map_err(read_error)
    }

    pub(super) fn record(&self, seq: Seq) -> StoreResult<Option<Record>> {
        let row = self.tasks.get(seq.0).map_err(read_error)?;
        row.map(|row| decode_task(seq, row.value())).transpose()
    }

    pub(super) fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>> {
        let range = self
            .history
            .range((seq.0, 0)..=(seq.0, u32::MAX))
            .map_err(read_error)?;
        range
            .map(|row| decode_checked("a history row", row.map_err(read_error)?.1.value()))
            .collect()
    }

    /// Returns the archived task that finished at `at` and has the sequence number `seq`. The
    /// caller found it in an index, so it is an error if it is missing.
    pub(super) fn archived_task(&self, at: Time, seq: Seq) -> StoreResult<ArchiveEntry> {
        let row = self.archive.get((at.0, seq.0)).map_err(read_error)?;
        let missing = || StoreFault(format!("archived task {} is not in the store", seq.0));
        decode_archived(at, seq, row.ok_or_else(missing)?.value())
    }

    /// Returns up to `max` undecoded archive rows after the position `after`.
    pub(super) fn archive_range(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<impl Iterator<Item = StoreResult<ArchiveRow>>> {
        let from = after.map_or((0, 0), |(at, seq)| (at.0, seq.0.saturating_add(1)));
        let rows = self.archive.range(from..).map_err(read_error)?.take(max);
        Ok(rows.map(|row| {
            let (position, value) = row.map_err(read_error)?;
            let (at, seq) = position.value();
            Ok((Time(at), Seq(seq), value))
        }))
    }
}

/// An undecoded row of the archive table.
pub(super) type ArchiveRow = (Time, Seq, redb::AccessGuard<'static, &'static [u8]>);

/// Decodes an archived task, and checks that its finish time and sequence number are `at` and
/// `seq`, under which it was stored.
pub(super) fn decode_archived(at: Time, seq: Seq, bytes: &[u8]) -> StoreResult<ArchiveEntry> {
    let (archived, rows): ArchiveEntry =
        decode_checked(&format!("archived task {}", seq.0), bytes)?;
    match archived.position() == (at, seq) {
        true => Ok((archived, rows)),
        false => Err(StoreFault(format!(
            "found archived task {} under the key of archived task {}: the store is corrupt; \
             replace this node",
            archived.position().1.0,
            seq.0
        ))),
    }
}
