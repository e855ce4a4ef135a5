//! Writes a checkpoint, tree by tree and in key order.
//!
//! Only purges, archive expiry and completion marks read old values. They read the previous
//! checkpoint, so the order of the trees does not matter.

use bincode::Encode;
use redb::WriteTransaction;

use super::super::errors::write_error;
use super::super::lsm::{BLOCKS, BlockWriter, Flush};
use super::super::tables::{Position, Tables};
use super::manifest::Manifest;
use super::schema::*;
use super::view::Format3View;
use crate::bugs::{self, Bug};
use crate::model::{Row, Seq, Time};
use crate::state::record::archive::{ArchiveEntry, ArchiveSize, removal_limit};
use crate::state::record::layer::{IndexEntry, Layer};
use crate::state::record::task::truncate_history;
use crate::state::store::redb::rows::{ARCHIVE_SIZE, META, encode_checked, encode_key};
use crate::state::store::{CheckpointMeta, StoreResult};

/// Keys with their new values, or `None` to delete, in any order and without duplicates.
type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Writes `layer` on top of the checkpoint that `old` shows. Returns the new manifest.
pub fn write(
    txn: &WriteTransaction,
    old: &Format3View,
    layer: &Layer,
    meta: &CheckpointMeta,
) -> StoreResult<Manifest> {
    let table = txn.open_table(BLOCKS).map_err(write_error)?;
    let mut writer = Writer {
        blocks: BlockWriter::new(table, old.manifest.next_segment),
        manifest: Manifest::clone(&old.manifest),
        old,
        layer,
    };
    writer.write_records()?;
    writer.write_ids_and_labels()?;
    writer.write_stage_indexes()?;
    writer.write_flow_index()?;
    let archived = writer.write_history(meta.core.history_floor)?;
    let archive_size = writer.write_archive(archived, meta.core.history_floor)?;
    writer.write_marks()?;
    writer.write_schedules()?;
    if meta.indexes_schedules() {
        writer.write_schedule_index()?;
    }
    if meta.catalog.is_some() {
        writer.write_catalog()?;
    }
    let mut manifest = writer.manifest;
    manifest.version += 1;
    manifest.next_segment = writer.blocks.next_segment;
    manifest.store(txn)?;
    let mut meta = txn.open_table(META).map_err(write_error)?;
    let inserted = meta.insert(ARCHIVE_SIZE, &*encode_checked(&archive_size));
    inserted.map_err(write_error)?;
    Ok(manifest)
}

struct Writer<'a, 'txn> {
    blocks: BlockWriter<'txn>,
    manifest: Manifest,
    old: &'a Format3View,
    layer: &'a Layer,
}

fn encoded(value: &impl Encode) -> Vec<u8> {
    let mut buffer = Vec::new();
    encode_value(value, &mut buffer);
    buffer
}

impl<'txn> Writer<'_, 'txn> {
    fn flush(&mut self, id: TreeId) -> Flush<'_, 'txn> {
        let tree = self.manifest.trees.entry(id as u8).or_default();
        Flush::new(&mut self.blocks, tree, id.options())
    }

    fn write_unsorted(&mut self, id: TreeId, mut changes: Changes) -> StoreResult<()> {
        changes.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let mut tree = self.flush(id);
        for (key, value) in changes {
            tree.set(&key, value.as_deref())?;
        }
        tree.finish()
    }

    fn write_records(&mut self) -> StoreResult<()> {
        let layer = self.layer;
        let buffer = &mut Vec::new();
        let mut headers = self.flush(TreeId::Headers);
        for (seq, delta) in &layer.deltas {
            if let Some(record) = &delta.record {
                let header = encode_value(&RecordHeader::of(record), buffer);
                headers.set(&seq_key(*seq), Some(header))?;
            } else if delta.old_index.is_some() {
                headers.set(&seq_key(*seq), None)?;
            }
        }
        headers.finish()?;
        let mut specs = self.flush(TreeId::Specs);
        for (seq, delta) in &layer.deltas {
            let is_stored = delta.old_index.is_some();
            match &delta.record {
                Some(record) if !is_stored || delta.spec_changed => {
                    specs.set(&seq_key(*seq), Some(&record.task.spec))?;
                }
                None if is_stored => specs.set(&seq_key(*seq), None)?,
                _ => {}
            }
        }
        specs.finish()
    }

    fn write_ids_and_labels(&mut self) -> StoreResult<()> {
        let layer = self.layer;
        let buffer = &mut Vec::new();
        let lost = |seq: &Seq| bugs::on(Bug::DedupLost) && layer.is_final(*seq);
        let mut ids = self.flush(TreeId::Ids);
        for (key, seq) in layer.ids.by_key() {
            if !seq.as_ref().is_some_and(lost) {
                ids.set(&encode_key(key), seq.map(|seq| encode_value(&seq, buffer)))?;
            }
        }
        ids.finish()?;
        let mut labels = self.flush(TreeId::Labels);
        for ((label, key), seq) in &layer.labels {
            let key = label_key(*label, &encode_key(key));
            labels.set(&key, seq.map(|seq| encode_value(&seq, buffer)))?;
        }
        labels.finish()
    }

    fn write_stage_indexes(&mut self) -> StoreResult<()> {
        // The tree, the position, and whether the entry is added.
        let mut changes: Vec<((TreeId, Position), bool)> = Vec::new();
        for (seq, delta) in &self.layer.deltas {
            let new = delta.record.as_ref().map(|r| IndexEntry::of(r));
            if delta.old_index != new {
                let entries = [(delta.old_index, false), (new, true)].into_iter();
                changes.extend(
                    entries
                        .filter_map(|(entry, added)| Some((stage_position(entry?, *seq)?, added))),
                );
            }
        }
        changes.sort_unstable_by_key(|((_, position), _)| *position);
        for id in [
            TreeId::Waiting,
            TreeId::Open,
            TreeId::Finished,
            TreeId::Dead,
        ] {
            let mut tree = self.flush(id);
            for ((_, position), added) in changes.iter().filter(|((of, _), _)| *of == id) {
                tree.set(
                    stage_key(id, &position_key(*position)),
                    added.then_some(&[]),
                )?;
            }
            tree.finish()?;
        }
        Ok(())
    }

    fn write_flow_index(&mut self) -> StoreResult<()> {
        let layer = self.layer;
        let buffer = &mut Vec::new();
        // Versions that support only feature level 9 reject a manifest that lists this tree.
        if layer.flow_index.is_empty() && !self.manifest.trees.contains_key(&(TreeId::Flows as u8))
        {
            return Ok(());
        }
        let mut tree = self.flush(TreeId::Flows);
        for (key, value) in layer.flow_index.iter() {
            tree.set(
                &flow_key(key),
                value.map(|value| encode_value(&value, buffer)),
            )?;
        }
        tree.finish()
    }

    /// Returns the encoded archive entries of the purged tasks that finished after `floor`. They
    /// are built here because deleting a history already reads it.
    fn write_history(&mut self, floor: Time) -> StoreResult<Changes> {
        let layer = self.layer;
        let old = self.old;
        let buffer = &mut Vec::new();
        let unexpired = layer.archived.values().filter(|a| a.task.at > floor);
        let mut to_archive: Vec<_> = unexpired.collect();
        to_archive.sort_unstable_by_key(|archived| archived.task.seq);
        let mut to_archive = to_archive.into_iter().peekable();
        let mut archive = Changes::new();
        let mut history = self.flush(TreeId::History);
        for (seq, delta) in &layer.deltas {
            if let Some(record) = &delta.record {
                for (number, row) in delta.history_changes(record) {
                    let row = row.map(|row| encode_value(row, buffer));
                    history.set(&history_key(*seq, number), row)?;
                }
                continue;
            }
            let mut rows: Vec<Row> = Vec::new();
            if delta.old_index.is_some() {
                for (number, row) in old.numbered_rows(*seq)? {
                    history.set(&history_key(*seq, number), None)?;
                    rows.push(row);
                }
            }
            if let Some(archived) = to_archive.next_if(|archived| archived.task.seq == *seq) {
                rows.extend(delta.rows.iter().cloned());
                truncate_history(&mut rows);
                let entry = encode_value(&(archived, rows), buffer).to_vec();
                archive.push((position_key(archived.position()).into(), Some(entry)));
            }
        }
        history.finish()?;
        Ok(archive)
    }

    /// Adds the entries `archive`, and removes the erased ones and one batch of those that finished
    /// by `floor`.
    fn write_archive(&mut self, mut archive: Changes, floor: Time) -> StoreResult<ArchiveSize> {
        let mut size = self.old.header().archive_size;
        size.tasks += archive.len() as u64;
        let entries = archive.iter().filter_map(|(_, entry)| entry.as_ref());
        size.bytes += entries.map(|entry| entry.len() as u64).sum::<u64>();
        let added = self
            .layer
            .archived_ids
            .iter()
            .filter(|(_, at)| **at > floor);
        let mut ids: Changes = added
            .map(|((key, seq), at)| (archive_id_key(key, *seq), Some(encoded(at))))
            .collect();
        let mut remove = |position: &[u8], entry: &[u8]| {
            let (removed, _): ArchiveEntry = decode_value(entry)?;
            size.tasks = size.tasks.saturating_sub(1);
            size.bytes = size.bytes.saturating_sub(entry.len() as u64);
            archive.push((position.to_vec(), None));
            ids.push((archive_id_key(&removed.task.key, removed.task.seq), None));
            StoreResult::Ok(())
        };
        let stored = self.old.tree(TreeId::Archive);
        for key in &self.layer.erased_keys {
            // The expired entries are left to the scan below, so that none is removed twice.
            for position in self.old.archive_positions(key, floor)? {
                let position = position_key(position);
                stored.scan(&position, Some(&position), |position, entry| {
                    remove(position, entry).map(|()| false)
                })?;
            }
        }
        let mut removals_left = removal_limit(self.layer.archived.len());
        let to = position_key((floor, Seq(u64::MAX)));
        stored.scan(&[], Some(&to), |position, entry| {
            remove(position, entry)?;
            removals_left -= 1;
            Ok(removals_left > 0)
        })?;
        self.write_unsorted(TreeId::Archive, archive)?;
        self.write_unsorted(TreeId::ArchiveIds, ids)?;
        Ok(size)
    }

    fn write_marks(&mut self) -> StoreResult<()> {
        let mut marks = Changes::new();
        let mut by_time = Changes::new();
        for (key, mark) in &self.layer.marks {
            marks.push((encode_key(key), mark.as_ref().map(encoded)));
            let old = self.old.mark(key)?.map(|old| old.at);
            let new = mark.as_ref().map(|mark| mark.at);
            if old != new {
                by_time.extend(old.map(|at| (mark_time_key(at, key), None)));
                by_time.extend(new.map(|at| (mark_time_key(at, key), Some(Vec::new()))));
            }
        }
        self.write_unsorted(TreeId::Marks, marks)?;
        self.write_unsorted(TreeId::MarksByTime, by_time)
    }

    fn write_schedules(&mut self) -> StoreResult<()> {
        let layer = self.layer;
        let buffer = &mut Vec::new();
        let mut schedules = self.flush(TreeId::Schedules);
        for (id, schedule) in &layer.schedules {
            let schedule = schedule.as_deref().map(|s| encode_value(s, buffer));
            schedules.set(id.as_bytes(), schedule)?;
        }
        schedules.finish()
    }

    fn write_catalog(&mut self) -> StoreResult<()> {
        let layer = self.layer;
        let mut catalog = self.flush(TreeId::Catalog);
        for (key, value) in layer.catalog_rows() {
            catalog.set(key, value.as_deref())?;
        }
        catalog.finish()
    }

    fn write_schedule_index(&mut self) -> StoreResult<()> {
        let layer = self.layer;
        let mut index = self.flush(TreeId::ScheduleIndex);
        for (key, value) in &layer.schedule_index {
            index.set(key, value.as_deref())?;
        }
        index.finish()
    }
}
