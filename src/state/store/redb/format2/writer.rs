//! Writes a checkpoint, table by table and in key order.

use redb::{ReadableTable, Table, WriteTransaction};

use super::bulk_insert::insert_sorted;
use super::schema::*;
use super::view::decode_archived;
use crate::bugs::{self, Bug};
use crate::model::{Row, Seq, Time};
use crate::state::record::CompletionMark;
use crate::state::record::archive::{ArchiveSize, removal_limit};
use crate::state::record::layer::{IndexEntry, Layer, TaskDelta};
use crate::state::record::task::{TaskRecord, truncate_history};
use crate::state::store::redb::rows::*;
use crate::state::store::{CheckpointMeta, StoreFault};

type WriteResult = Result<(), redb::Error>;

pub fn write(txn: &WriteTransaction, layer: &Layer, meta: &CheckpointMeta) -> WriteResult {
    write_tasks(&mut txn.open_table(TASKS)?, layer)?;
    write_ids(&mut txn.open_table(IDS)?, layer)?;
    write_labels(&mut txn.open_table(LABELS)?, layer)?;
    write_stage_indexes(txn, layer)?;
    write_flow_index(txn, layer)?;
    let mut history = txn.open_table(HISTORY)?;
    write_archive(txn, &history, layer, meta.core.history_floor)?;
    write_history(&mut history, layer)?;
    write_marks(txn, layer)?;
    if meta.indexes_schedules() {
        write_schedule_index(&mut txn.open_table(SCHEDULE_INDEX)?, layer)?;
    }
    if meta.catalog.is_some() {
        write_catalog(&mut txn.open_table(CATALOG)?, layer)?;
    }
    write_schedules(&mut txn.open_table(SCHEDULES)?, layer)
}

/// Returns the changed tasks in `layer` that were not purged, by sequence number.
fn live_tasks(layer: &Layer) -> impl Iterator<Item = (u64, &TaskRecord, &TaskDelta)> {
    let deltas = layer.deltas.iter();
    deltas.filter_map(|(seq, delta)| Some((seq.0, &**delta.record.as_ref()?, delta)))
}

/// Returns the sequence numbers of the tasks that are in the store but have been purged according
/// to the buffered changes in `layer`.
fn purged_tasks(layer: &Layer) -> impl Iterator<Item = u64> {
    let is_purged = |delta: &TaskDelta| delta.record.is_none() && delta.old_index.is_some();
    let deltas = layer
        .deltas
        .iter()
        .filter(move |(_, delta)| is_purged(delta));
    deltas.map(|(seq, _)| seq.0)
}

fn write_tasks(table: &mut Table<u64, &[u8]>, layer: &Layer) -> WriteResult {
    for seq in purged_tasks(layer) {
        table.remove(seq)?;
    }
    let records = live_tasks(layer).map(|(seq, record, _)| (seq, encode_checked(record)));
    insert_sorted(table, records, |seq| *seq, |record| &record[..])
}

fn write_ids(table: &mut Table<&[u8], u64>, layer: &Layer) -> WriteResult {
    let ids = layer.ids.by_key().iter();
    for (key, _) in ids.clone().filter(|(_, seq)| seq.is_none()) {
        table.remove(&*encode_key(key))?;
    }
    let lost = |seq: &Seq| bugs::on(Bug::DedupLost) && layer.is_final(*seq);
    let added = ids.filter_map(|(key, seq)| Some((key, seq.filter(|seq| !lost(seq))?)));
    let added = added.map(|(key, seq)| (encode_key(key), seq.0));
    insert_sorted(table, added, |key| &key[..], |seq| *seq)
}

fn write_labels(table: &mut Table<(u128, &[u8]), u64>, layer: &Layer) -> WriteResult {
    for ((label, key), seq) in &layer.labels {
        let key = encode_key(key);
        match seq {
            Some(seq) => drop(table.insert((label.0, &*key), seq.0)?),
            None => drop(table.remove((label.0, &*key))?),
        }
    }
    Ok(())
}

/// Updates the store's indexes of waiting, finished and in-flight tasks from the buffered changes
/// in `layer`. Writes in sorted order, which touches fewer pages.
fn write_stage_indexes(txn: &WriteTransaction, layer: &Layer) -> WriteResult {
    let mut moves: Vec<(Seq, Option<IndexEntry>, Option<IndexEntry>)> = Vec::new();
    for (
        seq,
        TaskDelta {
            old_index: was,
            record: now,
            ..
        },
    ) in &layer.deltas
    {
        let place = now.as_ref().map(|record| IndexEntry::of(record));
        if *was != place {
            moves.push((*seq, *was, place));
        }
    }
    let waiting = |place: Option<IndexEntry>, seq: Seq| match place {
        Some(IndexEntry::Waiting(at)) => Some((at.0, seq.0)),
        _ => None,
    };
    let finished = |place: Option<IndexEntry>, seq: Seq| match place {
        Some(IndexEntry::Finished(class, at)) => Some((class as u8, at.0, seq.0)),
        _ => None,
    };
    {
        let mut table = txn.open_table(WAITING)?;
        for row in sorted(moves.iter().filter_map(|m| waiting(m.1, m.0))) {
            table.remove(row)?;
        }
        let new = sorted(moves.iter().filter_map(|m| waiting(m.2, m.0)));
        let new = new.into_iter().map(|row| (row, ()));
        insert_sorted(&mut table, new, |row| *row, |()| ())?;
    }
    {
        let mut table = txn.open_table(FINISHED)?;
        for row in sorted(moves.iter().filter_map(|m| finished(m.1, m.0))) {
            table.remove(row)?;
        }
        let new = sorted(moves.iter().filter_map(|m| finished(m.2, m.0)));
        let new = new.into_iter().map(|row| (row, ()));
        insert_sorted(&mut table, new, |row| *row, |()| ())?;
    }
    let mut table = txn.open_table(OPEN)?;
    for (seq, was, now) in moves {
        match (was, now) {
            (_, Some(IndexEntry::Open)) => drop(table.insert(seq.0, ())?),
            (Some(IndexEntry::Open), _) => drop(table.remove(seq.0)?),
            _ => {}
        }
    }
    Ok(())
}

fn write_flow_index(txn: &WriteTransaction, layer: &Layer) -> WriteResult {
    if layer.flow_index.is_empty() {
        return Ok(());
    }
    let mut table = txn.open_table(FLOWS)?;
    for ((flow, (at, seq)), value) in layer.flow_index.iter() {
        match value {
            Some(value) => drop(table.insert((flow.0, at.0, seq.0), value)?),
            None => drop(table.remove((flow.0, at.0, seq.0))?),
        }
    }
    Ok(())
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items
}

fn write_history(table: &mut Table<(u64, u32), &[u8]>, layer: &Layer) -> WriteResult {
    for seq in purged_tasks(layer) {
        let mut keys = Vec::new();
        for row in table.range((seq, 0)..=(seq, u32::MAX))? {
            keys.push(row?.0.value());
        }
        for key in keys {
            table.remove(key)?;
        }
    }
    let changes = || {
        live_tasks(layer).flat_map(|(seq, record, delta)| {
            let changes = delta.history_changes(record);
            changes.map(move |(number, row)| ((seq, number), row))
        })
    };
    for (key, _) in changes().filter(|(_, row)| row.is_none()) {
        table.remove(key)?;
    }
    let rows = changes().filter_map(|(key, row)| Some((key, encode_checked(row?))));
    insert_sorted(table, rows, |key| *key, |row| &row[..])
}

/// Converts a failed row checksum into a redb error.
fn corruption_error(fault: StoreFault) -> redb::Error {
    redb::Error::Corrupted(fault.0)
}

/// Archives the history of purged tasks, and removes one batch of expired archive entries. Must run
/// before [`write_history`] deletes those rows.
fn write_archive(
    txn: &WriteTransaction,
    history: &Table<(u64, u32), &[u8]>,
    layer: &Layer,
    Time(floor): Time,
) -> WriteResult {
    let mut archive = txn.open_table(ARCHIVE)?;
    if layer.archived.is_empty()
        && layer.erased_keys.is_empty()
        && archive.range(..=(floor, u64::MAX))?.next().is_none()
    {
        return Ok(());
    }
    let mut ids = txn.open_table(ARCHIVE_IDS)?;
    let mut meta = txn.open_table(META)?;
    let size = meta
        .get(ARCHIVE_SIZE)?
        .map(|row| decode_checked("", row.value()));
    let mut size: ArchiveSize = size
        .transpose()
        .map_err(corruption_error)?
        .unwrap_or_default();
    for key in layer.erased_keys.iter().map(encode_key) {
        for row in ids.extract_from_if((&*key, 0)..=(&*key, u64::MAX), |_, _| true)? {
            let (id, at) = row?;
            if let Some(entry) = archive.remove((at.value(), id.value().1))? {
                size.tasks = size.tasks.saturating_sub(1);
                size.bytes = size.bytes.saturating_sub(entry.value().len() as u64);
            }
        }
    }
    for ((at, seq), task) in layer.archived.iter().filter(|((at, _), _)| at.0 > floor) {
        let mut rows = Vec::new();
        for row in history.range((seq.0, 0)..=(seq.0, u32::MAX))? {
            rows.push(
                decode_checked::<Row>("a history row", row?.1.value()).map_err(corruption_error)?,
            );
        }
        let delta = layer.deltas.get(seq);
        rows.extend(
            delta
                .into_iter()
                .flat_map(|delta| delta.rows.iter().cloned()),
        );
        truncate_history(&mut rows);
        let bytes = encode_checked(&(task, rows));
        size.tasks += 1;
        size.bytes += bytes.len() as u64;
        archive.insert((at.0, seq.0), &*bytes)?;
        ids.insert((&*encode_key(&task.task.key), seq.0), at.0)?;
    }
    let mut old = Vec::new();
    for row in archive
        .range(..=(floor, u64::MAX))?
        .take(removal_limit(layer.archived.len()))
    {
        let (place, value) = row?;
        let (at, seq) = place.value();
        let (expired, _) =
            decode_archived(Time(at), Seq(seq), value.value()).map_err(corruption_error)?;
        size.tasks = size.tasks.saturating_sub(1);
        size.bytes = size.bytes.saturating_sub(value.value().len() as u64);
        old.push((at, seq, expired.task.key));
    }
    for (at, seq, key) in old {
        archive.remove((at, seq))?;
        ids.remove((&*encode_key(&key), seq))?;
    }
    meta.insert(ARCHIVE_SIZE, &*encode_checked(&size))?;
    Ok(())
}

fn write_schedules(table: &mut Table<&str, &[u8]>, layer: &Layer) -> WriteResult {
    for (id, schedule) in &layer.schedules {
        match schedule {
            Some(schedule) => drop(table.insert(&**id, &*encode_checked(&**schedule))?),
            None => drop(table.remove(&**id)?),
        }
    }
    Ok(())
}

fn write_schedule_index(table: &mut Table<&[u8], &[u8]>, layer: &Layer) -> WriteResult {
    for (key, value) in &layer.schedule_index {
        match value {
            Some(value) => drop(table.insert(&**key, &**value)?),
            None => drop(table.remove(&**key)?),
        }
    }
    Ok(())
}

fn write_catalog(table: &mut Table<&[u8], &[u8]>, layer: &Layer) -> WriteResult {
    for (key, value) in layer.catalog_rows() {
        match value {
            Some(value) => drop(table.insert(&**key, &*encode_checked(value))?),
            None => drop(table.remove(&**key)?),
        }
    }
    Ok(())
}

fn write_marks(txn: &WriteTransaction, layer: &Layer) -> WriteResult {
    let mut marks = txn.open_table(MARKS)?;
    let mut by_time = txn.open_table(MARKS_BY_TIME)?;
    for (key, mark) in &layer.marks {
        let bytes = encode_key(key);
        let old = marks.remove(&*bytes)?.map(|old| old.value().to_vec());
        if let Some(old) = old {
            let old: CompletionMark = decode_checked("a mark", &old).map_err(corruption_error)?;
            by_time.remove((old.at.0, &*bytes))?;
        }
        if let Some(mark) = mark {
            let Time(at) = mark.at;
            marks.insert(&*bytes, &*encode_checked(mark))?;
            by_time.insert((at, &*bytes), ())?;
        }
    }
    Ok(())
}
