//! A read transaction over all trees.

use redb::{ReadTransaction, ReadableTableMetadata};
use std::sync::Arc;

use super::super::errors::{corrupt, read_error};
use super::super::lsm::{BLOCKS, BlockReader, Tree, TreeReader};
use super::super::tables::{Position, Tables};
use super::manifest::{Manifest, ManifestCache};
use super::schema::*;
use crate::log::page_bytes;
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::catalog_key::CatalogRow;
use crate::state::record::flow_index::{FlowChange, FlowId};
use crate::state::record::label_index::LabelHash;
use crate::state::record::schedule_index::IndexRow;
use crate::state::record::task::TaskRecord;
use crate::state::record::{CompletionMark, RetentionClass};
use crate::state::store::StoreResult;
use crate::state::store::redb::rows::{StoreHeader, bytes_after, decode_key, encode_key};

/// See [`Tables::is_nearly_empty`].
const NEARLY_EMPTY_BYTES: u64 = 8 << 20;

pub struct Format3View {
    pub(super) blocks: BlockReader,
    _txn: ReadTransaction,
    header: StoreHeader,
    pub(super) manifest: Arc<Manifest>,
}

type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> StoreResult<bool>;

/// Runs `scan` and decodes up to `max` of its entries.
fn collect<T>(
    max: usize,
    scan: impl FnOnce(Visitor) -> StoreResult<()>,
    decode: impl Fn(&[u8], &[u8]) -> StoreResult<T>,
) -> StoreResult<Vec<T>> {
    let mut found = Vec::new();
    if max > 0 {
        scan(&mut |key, value| {
            found.push(decode(key, value)?);
            Ok(found.len() < max)
        })?;
    }
    Ok(found)
}

impl Format3View {
    pub fn new(
        txn: ReadTransaction,
        header: StoreHeader,
        cache: &ManifestCache,
    ) -> StoreResult<Format3View> {
        Ok(Format3View {
            blocks: BlockReader::new(txn.open_table(BLOCKS).map_err(read_error)?),
            manifest: cache.get(&txn)?,
            header,
            _txn: txn,
        })
    }

    pub(super) fn tree(&self, id: TreeId) -> TreeReader<'_> {
        let tree = self.manifest.trees.get(&(id as u8));
        TreeReader::new(tree, id.options(), &self.blocks)
    }

    pub(super) fn get<T: bincode::Decode<()>>(
        &self,
        id: TreeId,
        key: &[u8],
    ) -> StoreResult<Option<T>> {
        self.tree(id).get(key, decode_value)
    }

    /// Decodes up to `max` entries with keys from `from` to `to`, both inclusive.
    pub(super) fn range<T>(
        &self,
        id: TreeId,
        (from, to): (&[u8], Option<&[u8]>),
        max: usize,
        decode: impl Fn(&[u8], &[u8]) -> StoreResult<T>,
    ) -> StoreResult<Vec<T>> {
        collect(max, |visit| self.tree(id).scan(from, to, visit), decode)
    }

    /// Completes a header with the task's spec.
    pub(super) fn with_spec(&self, seq: Seq, header: RecordHeader) -> StoreResult<TaskRecord> {
        let specs = self.tree(TreeId::Specs);
        header.into_record(seq, specs.get(&seq_key(seq), |spec| Ok(spec.into()))?)
    }

    /// Returns a task's history with the number of each row.
    pub(super) fn numbered_rows(&self, seq: Seq) -> StoreResult<Vec<(u32, Row)>> {
        let history = self.tree(TreeId::History);
        let scan = |visit: Visitor| history.scan_prefix(&seq_key(seq), visit);
        collect(usize::MAX, scan, |key, row| {
            let number = split_number(key)?.1.try_into();
            let number = number.map_err(|_| corrupt("a history row", "wrong key length"))?;
            Ok((u32::from_be_bytes(number), decode_value(row)?))
        })
    }

    fn positions(
        &self,
        id: TreeId,
        from: Option<Position>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<Position>> {
        let from = after(from.map(position_key));
        let to = position_key((until, Seq(u64::MAX)));
        self.range(id, (&from, Some(&to)), max, |key, _| decode_position(key))
    }

    /// Returns the positions of the archived tasks with `key` that finished after `floor`, oldest first.
    pub(super) fn archive_positions(&self, key: &Key, floor: Time) -> StoreResult<Vec<Position>> {
        let from = archive_id_key(key, Seq(0));
        let to = archive_id_key(key, Seq(u64::MAX));
        let decode = |key: &[u8], at: &[u8]| Ok((decode_value(at)?, decode_last_seq(key)?));
        let mut positions: Vec<Position> =
            self.range(TreeId::ArchiveIds, (&from, Some(&to)), usize::MAX, decode)?;
        positions.retain(|(at, _)| *at > floor);
        Ok(positions)
    }
}

impl Tables for Format3View {
    fn header(&self) -> &StoreHeader {
        &self.header
    }

    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        let header = self.get(TreeId::Headers, &seq_key(seq))?;
        header.map(|header| self.with_spec(seq, header)).transpose()
    }

    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>> {
        let rows = self.numbered_rows(seq)?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    fn records_after(
        &self,
        from: Option<Seq>,
        max: usize,
    ) -> StoreResult<Vec<(TaskRecord, Vec<Row>)>> {
        let from = after(from.map(seq_key));
        let decode = |key: &[u8], header: &[u8]| {
            let record = self.with_spec(decode_seq(key)?, decode_value(header)?)?;
            Ok((record, Vec::new()))
        };
        let mut records = self.range(TreeId::Headers, (&from, None), max, decode)?;
        let (Some((first, _)), Some((last, _))) = (records.first(), records.last()) else {
            return Ok(records);
        };
        let from = seq_key(first.task.seq);
        let to = history_key(last.task.seq, u32::MAX);
        let history = self.tree(TreeId::History);
        history.scan(&from, Some(&to), |key, row| {
            let seq = decode_seq(key)?;
            let index = records.binary_search_by_key(&seq, |(record, _)| record.task.seq);
            let orphan = |_| corrupt(&format!("task {}", seq.0), "only its history exists");
            records[index.map_err(orphan)?].1.push(decode_value(row)?);
            Ok(true)
        })?;
        Ok(records)
    }

    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>> {
        self.get(TreeId::Ids, &encode_key(key))
    }

    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>> {
        self.range(TreeId::Ids, (&bytes_after(after), None), max, |key, seq| {
            Ok((decode_key(key)?, decode_value(seq)?))
        })
    }

    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>> {
        let from = label_key(label, &bytes_after(after));
        let scan = |visit: Visitor| self.tree(TreeId::Labels).scan_prefix(&from, visit);
        collect(max, scan, |key, seq| {
            Ok((decode_key(&key[LABEL_BYTES..])?, decode_value(seq)?))
        })
    }

    fn waiting_after(
        &self,
        after: Option<Position>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<Position>> {
        self.positions(TreeId::Waiting, after, until, max)
    }

    fn flow_entries(
        &self,
        flow: FlowId,
        from: Position,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Position, u64)>> {
        let from = flow_key((flow, from));
        let to = flow_key((flow, (until, Seq(u64::MAX))));
        self.range(TreeId::Flows, (&from, Some(&to)), max, |key, value| {
            Ok((decode_position(split_number(key)?.1)?, decode_value(value)?))
        })
    }

    fn flow_entries_with_tombstones(
        &self,
        flow: FlowId,
        from: Position,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<FlowChange>> {
        let from = flow_key((flow, from));
        let to = flow_key((flow, (until, Seq(u64::MAX))));
        let mut found = Vec::new();
        if max > 0 {
            let tree = self.tree(TreeId::Flows);
            tree.scan_entries(&from, Some(&to), |key, value| {
                let position = decode_position(split_number(key)?.1)?;
                found.push((position, value.map(decode_value).transpose()?));
                Ok(found.len() < max)
            })?;
        }
        Ok(found)
    }

    fn open_tasks(&self) -> StoreResult<Vec<Seq>> {
        self.range(TreeId::Open, (&[], None), usize::MAX, |key, _| {
            decode_seq(key)
        })
    }

    fn finished(
        &self,
        class: RetentionClass,
        after: Option<Position>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<Position>> {
        self.positions(TreeId::of_class(class), after, until, max)
    }

    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<Position>,
        max: usize,
    ) -> StoreResult<Vec<Position>> {
        let before = position_key(before.unwrap_or((Time(u64::MAX), Seq(u64::MAX))));
        let tree = self.tree(TreeId::of_class(class));
        let scan = |visit: Visitor| tree.scan_backward(&before, visit);
        collect(max, scan, |key, _| decode_position(key))
    }

    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>> {
        self.get(TreeId::Marks, &encode_key(key))
    }

    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>> {
        self.range(TreeId::Marks, (&[], None), usize::MAX, |key, mark| {
            Ok((decode_key(key)?, decode_value(mark)?))
        })
    }

    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>> {
        // Task keys are ASCII, so this sorts after all marks at `until`.
        let to = position_key((until, Seq(u64::MAX)));
        self.range(TreeId::MarksByTime, (&[], Some(&to)), max, |key, _| {
            let (at, key) = split_number(key)?;
            Ok((Time(at), decode_key(key)?))
        })
    }

    fn schedule(&self, id: &str) -> StoreResult<Option<Schedule>> {
        self.get(TreeId::Schedules, id.as_bytes())
    }

    fn schedule_index(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<IndexRow>> {
        self.range(
            TreeId::ScheduleIndex,
            (from, Some(to)),
            max,
            |key, value| Ok((key.to_vec(), value.to_vec())),
        )
    }

    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>> {
        self.tree(TreeId::Catalog)
            .get(key, |value| Ok(value.to_vec()))
    }

    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>> {
        self.range(TreeId::Catalog, (from, Some(to)), max, |key, value| {
            Ok((key.to_vec(), value.to_vec()))
        })
    }

    fn schedules_after(&self, from: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>> {
        self.range(TreeId::Schedules, (&after(from), None), max, |_, value| {
            decode_value(value)
        })
    }

    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>> {
        let unexpired = self.archive_positions(key, floor)?.into_iter().rev();
        let read = |position: Position| {
            let missing = || corrupt(&format!("archived task {}", position.1.0), "missing");
            self.get(TreeId::Archive, &position_key(position))?
                .ok_or_else(missing)
        };
        unexpired.take(max).map(read).collect()
    }

    fn archived_after(&self, from: Option<Position>, max: usize) -> StoreResult<Vec<ArchiveEntry>> {
        let from = after(from.map(position_key));
        self.range(TreeId::Archive, (&from, None), max, |_, entry| {
            decode_value(entry)
        })
    }

    fn archived_sizes_after(
        &self,
        from: Option<Position>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>> {
        let from = after(from.map(position_key));
        self.range(TreeId::Archive, (&from, None), max, |key, entry| {
            let (at, seq) = decode_position(key)?;
            Ok((at, seq, entry.len() as u64))
        })
    }

    fn bytes_used(&self) -> StoreResult<u64> {
        let stats = self.blocks.table().stats().map_err(read_error)?;
        Ok(page_bytes(&stats))
    }

    fn live_bytes(&self) -> Option<u64> {
        Some(self.manifest.trees.values().map(Tree::live_bytes).sum())
    }

    fn is_nearly_empty(&self) -> StoreResult<bool> {
        let bytes: u64 = self.manifest.trees.values().map(Tree::disk_bytes).sum();
        Ok(bytes <= NEARLY_EMPTY_BYTES)
    }
}
