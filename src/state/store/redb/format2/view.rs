//! A read transaction over all of the store's tables.

use redb::{ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata};
use std::ops::Bound;

use super::super::errors::{RECOVERY_HINT, read_error};
use super::super::tables::Tables;
use super::schema::*;
use crate::log::page_bytes;
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::catalog_key::CatalogRow;
use crate::state::record::flow_index::FlowId;
use crate::state::record::label_index::LabelHash;
use crate::state::record::schedule_index::IndexRow;
use crate::state::record::task::TaskRecord;
use crate::state::record::{CompletionMark, RetentionClass};
use crate::state::store::redb::rows::*;
use crate::state::store::{StoreFault, StoreResult};

/// See [`Tables::is_nearly_empty`].
const NEARLY_EMPTY_ROWS: u64 = 10_000;

/// A consistent read-only view of every table.
pub struct Format2View {
    _txn: ReadTransaction,
    pub(super) tasks: ReadOnlyTable<u64, &'static [u8]>,
    pub(super) ids: ReadOnlyTable<&'static [u8], u64>,
    pub(super) labels: ReadOnlyTable<(u128, &'static [u8]), u64>,
    pub(super) waiting: ReadOnlyTable<(u64, u64), ()>,
    pub(super) flows: Option<ReadOnlyTable<(u64, u64, u64), u64>>,
    pub(super) open: ReadOnlyTable<u64, ()>,
    pub(super) finished: ReadOnlyTable<(u8, u64, u64), ()>,
    pub(super) history: ReadOnlyTable<(u64, u32), &'static [u8]>,
    pub(super) marks: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub(super) marks_by_time: ReadOnlyTable<(u64, &'static [u8]), ()>,
    pub(super) schedules: ReadOnlyTable<&'static str, &'static [u8]>,
    schedule_index: Option<ReadOnlyTable<&'static [u8], &'static [u8]>>,
    pub(super) catalog: Option<ReadOnlyTable<&'static [u8], &'static [u8]>>,
    pub(super) archive: ReadOnlyTable<(u64, u64), &'static [u8]>,
    pub(super) archive_ids: ReadOnlyTable<(&'static [u8], u64), u64>,
    header: StoreHeader,
}

/// Decodes a task record and checks that it has the sequence number `seq`.
pub(super) fn decode_task(seq: Seq, bytes: &[u8]) -> StoreResult<TaskRecord> {
    let record: TaskRecord = decode_checked(&format!("task {}", seq.0), bytes)?;
    if record.task.seq == seq {
        Ok(record)
    } else {
        Err(StoreFault(format!(
            "found task {} under the key of task {}: the store is corrupt; {RECOVERY_HINT}",
            record.task.seq.0, seq.0
        )))
    }
}

impl Format2View {
    pub fn new(txn: ReadTransaction, header: StoreHeader) -> StoreResult<Format2View> {
        Ok(Format2View {
            tasks: txn.open_table(TASKS).map_err(read_error)?,
            ids: txn.open_table(IDS).map_err(read_error)?,
            labels: txn.open_table(LABELS).map_err(read_error)?,
            waiting: txn.open_table(WAITING).map_err(read_error)?,
            flows: match txn.open_table(FLOWS) {
                Err(redb::TableError::TableDoesNotExist(_)) => None,
                table => Some(table.map_err(read_error)?),
            },
            open: txn.open_table(OPEN).map_err(read_error)?,
            finished: txn.open_table(FINISHED).map_err(read_error)?,
            history: txn.open_table(HISTORY).map_err(read_error)?,
            marks: txn.open_table(MARKS).map_err(read_error)?,
            marks_by_time: txn.open_table(MARKS_BY_TIME).map_err(read_error)?,
            schedules: txn.open_table(SCHEDULES).map_err(read_error)?,
            schedule_index: match txn.open_table(SCHEDULE_INDEX) {
                Err(redb::TableError::TableDoesNotExist(_)) => None,
                table => Some(table.map_err(read_error)?),
            },
            catalog: match txn.open_table(CATALOG) {
                Err(redb::TableError::TableDoesNotExist(_)) => None,
                table => Some(table.map_err(read_error)?),
            },
            archive: txn.open_table(ARCHIVE).map_err(read_error)?,
            archive_ids: txn.open_table(ARCHIVE_IDS).map_err(read_error)?,
            header,
            _txn: txn,
        })
    }

    /// Returns the archived task that finished at `at` and has the sequence number `seq`. The
    /// caller found it in an index, so it is an error if it is missing.
    fn archived_task(&self, at: Time, seq: Seq) -> StoreResult<ArchiveEntry> {
        let row = self.archive.get((at.0, seq.0)).map_err(read_error)?;
        let missing = || StoreFault(format!("archived task {} is not in the store", seq.0));
        decode_archived(at, seq, row.ok_or_else(missing)?.value())
    }

    /// Returns up to `max` undecoded archive rows after the position `after`.
    fn archive_range(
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

impl Tables for Format2View {
    fn header(&self) -> &StoreHeader {
        &self.header
    }

    fn bytes_used(&self) -> StoreResult<u64> {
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
        let flows = self.flows.as_ref().map(|t| t as &dyn ReadableTableMetadata);
        let later = [&self.schedule_index, &self.catalog].into_iter().flatten();
        let later = Vec::from_iter(later.map(|t| t as &dyn ReadableTableMetadata));
        tables
            .iter()
            .chain(&flows)
            .chain(&later)
            .map(bytes)
            .sum::<Result<u64, _>>()
            .map_err(read_error)
    }

    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        let row = self.tasks.get(seq.0).map_err(read_error)?;
        row.map(|row| decode_task(seq, row.value())).transpose()
    }

    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>> {
        let range = self
            .history
            .range((seq.0, 0)..=(seq.0, u32::MAX))
            .map_err(read_error)?;
        range
            .map(|row| decode_checked("a history row", row.map_err(read_error)?.1.value()))
            .collect()
    }

    fn schedule(&self, id: &str) -> StoreResult<Option<Schedule>> {
        let row = self.schedules.get(id).map_err(read_error)?;
        row.map(|row| decode_checked(&format!("schedule {id}"), row.value()))
            .transpose()
    }

    fn schedule_index(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<IndexRow>> {
        let Some(table) = &self.schedule_index else {
            return Ok(Vec::new());
        };
        let rows = table.range(from..=to).map_err(read_error)?.take(max);
        rows.map(|row| {
            let (key, value) = row.map_err(read_error)?;
            Ok((key.value().to_vec(), value.value().to_vec()))
        })
        .collect()
    }

    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>> {
        Ok(self
            .catalog_rows(key, key, 1)?
            .pop()
            .map(|(_, value)| value))
    }

    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>> {
        let Some(table) = &self.catalog else {
            return Ok(Vec::new());
        };
        let rows = table.range(from..=to).map_err(read_error)?.take(max);
        rows.map(|row| {
            let (key, value) = row.map_err(read_error)?;
            let value = decode_checked("a row of the catalog", value.value())?;
            Ok((key.value().to_vec(), value))
        })
        .collect()
    }

    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>> {
        let from = after.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let rows = self
            .schedules
            .range::<&str>((from, std::ops::Bound::Unbounded));
        let rows = rows.map_err(read_error)?.take(max);
        rows.map(|row| {
            let (id, schedule) = row.map_err(read_error)?;
            decode_checked(&format!("schedule {}", id.value()), schedule.value())
        })
        .collect()
    }

    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>> {
        let row = self.ids.get(&*encode_key(key)).map_err(read_error)?;
        Ok(row.map(|row| Seq(row.value())))
    }

    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>> {
        let from = bytes_after(after);
        let rows = self.ids.range(&*from..).map_err(read_error)?.take(max);
        rows.map(|row| {
            let (key, seq) = row.map_err(read_error)?;
            Ok((decode_key(key.value())?, Seq(seq.value())))
        })
        .collect()
    }

    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>> {
        let from = bytes_after(after);
        let rows = self.labels.range((label.0, &*from)..);
        let mut labelled = Vec::new();
        for row in rows.map_err(read_error)?.take(max) {
            let (index_key, seq) = row.map_err(read_error)?;
            let (of, key) = index_key.value();
            if of != label.0 {
                break;
            }
            labelled.push((decode_key(key)?, Seq(seq.value())));
        }
        Ok(labelled)
    }

    fn waiting_after(
        &self,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        let from = after.map_or(Bound::Unbounded, |(at, seq)| Bound::Excluded((at.0, seq.0)));
        let end = (until, Seq(u64::MAX));
        if after.is_some_and(|after| after >= end) {
            return Ok(Vec::new());
        }
        let range = (from, Bound::Included((until.0, u64::MAX)));
        let rows = self.waiting.range(range).map_err(read_error)?.take(max);
        rows.map(|row| {
            let (at, seq) = row.map_err(read_error)?.0.value();
            Ok((Time(at), Seq(seq)))
        })
        .collect()
    }

    fn flow_entries(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>> {
        let Some(table) = self.flows.as_ref().filter(|_| from.0 <= until) else {
            return Ok(Vec::new());
        };
        let range = (flow.0, from.0.0, from.1.0)..=(flow.0, until.0, u64::MAX);
        let rows = table.range(range).map_err(read_error)?.take(max);
        rows.map(|row| {
            let (key, value) = row.map_err(read_error)?;
            let (_, at, seq) = key.value();
            Ok(((Time(at), Seq(seq)), value.value()))
        })
        .collect()
    }

    fn open_tasks(&self) -> StoreResult<Vec<Seq>> {
        let rows = self.open.iter().map_err(read_error)?;
        rows.map(|row| Ok(Seq(row.map_err(read_error)?.0.value())))
            .collect()
    }

    fn finished(
        &self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        let from = after.map_or((0, 0), |(at, seq)| (at.0, seq.0.saturating_add(1)));
        if from > (until.0, u64::MAX) {
            return Ok(Vec::new());
        }
        let range = (class as u8, from.0, from.1)..=(class as u8, until.0, u64::MAX);
        let rows = self.finished.range(range).map_err(read_error)?.take(max);
        rows.map(|row| {
            let (_, at, seq) = row.map_err(read_error)?.0.value();
            Ok((Time(at), Seq(seq)))
        })
        .collect()
    }

    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        let class = class as u8;
        let end = before.map_or((class + 1, 0, 0), |(at, seq)| (class, at.0, seq.0));
        let rows = self.finished.range((class, 0, 0)..end);
        let rows = rows.map_err(read_error)?.rev().take(max);
        rows.map(|row| {
            let (_, at, seq) = row.map_err(read_error)?.0.value();
            Ok((Time(at), Seq(seq)))
        })
        .collect()
    }

    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>> {
        let row = self.marks.get(&*encode_key(key)).map_err(read_error)?;
        row.map(|row| decode_checked("a mark", row.value()))
            .transpose()
    }

    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>> {
        let end = until.0.saturating_add(1);
        let rows = self
            .marks_by_time
            .range(..(end, &b""[..]))
            .map_err(read_error)?
            .take(max);
        rows.map(|row| {
            let row = row.map_err(read_error)?.0;
            let (at, key) = row.value();
            Ok((Time(at), decode_key(key)?))
        })
        .collect()
    }

    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>> {
        let key = encode_key(key);
        let ids = self.archive_ids.range((&*key, 0)..=(&*key, u64::MAX));
        let mut found = Vec::new();
        for row in ids.map_err(read_error)?.rev() {
            let (index_key, at) = row.map_err(read_error)?;
            let at = Time(at.value());
            let seq = Seq(index_key.value().1);
            if at > floor && found.len() < max {
                found.push(self.archived_task(at, seq)?);
            }
        }
        Ok(found)
    }

    fn records_after(
        &self,
        after: Option<Seq>,
        max: usize,
    ) -> StoreResult<Vec<(TaskRecord, Vec<Row>)>> {
        let from = after.map_or(0, |seq| seq.0.saturating_add(1));
        let rows = self.tasks.range(from..).map_err(read_error)?.take(max);
        rows.map(|row| {
            let (seq, value) = row.map_err(read_error)?;
            let seq = Seq(seq.value());
            Ok((decode_task(seq, value.value())?, self.rows(seq)?))
        })
        .collect()
    }

    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>> {
        let rows = self.marks.iter().map_err(read_error)?;
        rows.map(|row| {
            let (key, mark) = row.map_err(read_error)?;
            Ok((
                decode_key(key.value())?,
                decode_checked("a mark", mark.value())?,
            ))
        })
        .collect()
    }

    fn archived_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>> {
        let rows = self.archive_range(after, max)?;
        rows.map(|row| row.and_then(|(at, seq, value)| decode_archived(at, seq, value.value())))
            .collect()
    }

    fn archived_sizes_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>> {
        let rows = self.archive_range(after, max)?;
        rows.map(|row| row.map(|(at, seq, value)| (at, seq, value.value().len() as u64)))
            .collect()
    }

    fn live_bytes(&self) -> Option<u64> {
        None
    }

    fn is_nearly_empty(&self) -> StoreResult<bool> {
        let rows = [self.tasks.len(), self.history.len(), self.archive.len()];
        let rows = rows.into_iter().sum::<Result<u64, _>>();
        Ok(rows.map_err(read_error)? <= NEARLY_EMPTY_ROWS)
    }
}

/// An undecoded row of the archive table.
type ArchiveRow = (Time, Seq, redb::AccessGuard<'static, &'static [u8]>);

/// Decodes an archived task, and checks that its finish time and sequence number are `at` and
/// `seq`, under which it was stored.
pub(super) fn decode_archived(at: Time, seq: Seq, bytes: &[u8]) -> StoreResult<ArchiveEntry> {
    let (archived, rows): ArchiveEntry =
        decode_checked(&format!("archived task {}", seq.0), bytes)?;
    if archived.position() == (at, seq) {
        Ok((archived, rows))
    } else {
        Err(StoreFault(format!(
            "found archived task {} under the key of archived task {}: the store is corrupt; \
             replace this node",
            archived.position().1.0,
            seq.0
        )))
    }
}
