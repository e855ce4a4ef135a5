//! An in-memory store, for tests and for running the state machine without a disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{
    CatalogReader, CheckpointMeta, CheckpointWriter, Store, StoreImage, StoreResult, StoreScrub,
};
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::archive::{ArchiveEntry, ArchiveSize, removal_limit};
use crate::state::record::catalog_key::CatalogRow;
use crate::state::record::flow_index::{FlowId, FlowKey};
use crate::state::record::label_index::LabelHash;
use crate::state::record::layer::{IndexEntry, Layer, TaskDelta};
use crate::state::record::schedule_index::IndexRow;
use crate::state::record::task::{self, TaskRecord};
use crate::state::record::{CompletionMark, RetentionClass};
use crate::state::store::StoreReader;

type CatalogRows = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone, Default)]
struct MemoryTables {
    records: BTreeMap<Seq, (TaskRecord, Vec<Row>)>,
    keys: BTreeMap<Key, Seq>,
    labels: BTreeMap<(LabelHash, Key), Seq>,
    waiting: BTreeSet<(Time, Seq)>,
    flow_index: BTreeMap<FlowKey, u64>,
    open: BTreeSet<Seq>,
    finished: [BTreeSet<(Time, Seq)>; 2],
    marks: BTreeMap<Key, CompletionMark>,
    schedules: BTreeMap<Arc<str>, Arc<Schedule>>,
    schedule_index: BTreeMap<Vec<u8>, Vec<u8>>,
    catalog: Arc<CatalogRows>,
    archived: BTreeMap<(Time, Seq), ArchiveEntry>,
    archived_ids: BTreeMap<(Key, Seq), Time>,
    meta: Option<CheckpointMeta>,
}

/// A store backed by in-memory maps. Clones share their data.
#[derive(Default)]
pub struct MemoryStore {
    tables: Arc<Mutex<MemoryTables>>,
    /// The catalog as of the last refresh. Readers add differences to its counts, so they must not see
    /// a checkpoint early.
    catalog: Arc<CatalogRows>,
}

impl Clone for MemoryStore {
    fn clone(&self) -> MemoryStore {
        MemoryStore {
            tables: self.tables.clone(),
            catalog: self.lock().catalog.clone(),
        }
    }
}

impl MemoryStore {
    fn lock(&self) -> MutexGuard<'_, MemoryTables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Inserts the `Some` values of `changes` into `table` and removes the keys with `None`.
fn apply_changes<K: Ord + Clone, V: Clone>(
    table: &mut BTreeMap<K, V>,
    changes: &BTreeMap<K, Option<V>>,
) {
    for (key, value) in changes {
        match value {
            Some(value) => drop(table.insert(key.clone(), value.clone())),
            None => drop(table.remove(key)),
        }
    }
}

impl MemoryTables {
    fn place(&mut self, seq: Seq, entry: IndexEntry, add: bool) {
        fn put<T: Ord>(set: &mut BTreeSet<T>, item: T, add: bool) {
            if add {
                set.insert(item)
            } else {
                set.remove(&item)
            };
        }
        match (entry, add) {
            (IndexEntry::Waiting(at), add) => put(&mut self.waiting, (at, seq), add),
            (IndexEntry::InFlow(_), _) => {}
            (IndexEntry::Open, add) => put(&mut self.open, seq, add),
            (IndexEntry::Finished(class, at), add) => {
                put(&mut self.finished[class as usize], (at, seq), add);
            }
        }
    }

    fn write(&mut self, seq: Seq, delta: &TaskDelta) {
        if let Some(old_index) = delta.old_index {
            self.place(seq, old_index, false);
        }
        let Some(record) = &delta.record else {
            self.records.remove(&seq);
            return;
        };
        self.place(seq, IndexEntry::of(record), true);
        let mut rows = self
            .records
            .remove(&seq)
            .map_or_else(Vec::new, |(_, rows)| rows);
        rows.extend(delta.rows.iter().cloned());
        task::truncate_history(&mut rows);
        self.records.insert(seq, ((**record).clone(), rows));
    }
}

impl MemoryTables {
    /// Updates the archive. Must run before the tasks are written, because writing them deletes the
    /// history of purged tasks.
    fn write_archive(&mut self, layer: &Layer, floor: Time) {
        for key in &layer.erased_keys {
            self.archived_ids.retain(|(of, _), _| of != key);
            self.archived.retain(|_, (past, _)| past.task.key != *key);
        }
        for (place, past) in &layer.archived {
            if place.0 <= floor {
                continue;
            }
            let stored = self.records.get(&place.1);
            let mut rows = stored.map_or_else(Vec::new, |(_, rows)| rows.clone());
            let delta = layer.deltas.get(&place.1);
            rows.extend(
                delta
                    .into_iter()
                    .flat_map(|delta| delta.rows.iter().cloned()),
            );
            task::truncate_history(&mut rows);
            self.archived_ids
                .insert((past.task.key.clone(), place.1), place.0);
            self.archived.insert(*place, (past.clone(), rows));
        }
        let old = self.archived.range(..=(floor, Seq(u64::MAX)));
        let old = old.take(removal_limit(layer.archived.len()));
        let old: Vec<(Time, Seq)> = old.map(|(place, _)| *place).collect();
        for place in old {
            if let Some((past, _)) = self.archived.remove(&place) {
                self.archived_ids.remove(&(past.task.key, place.1));
            }
        }
    }

    fn archive_size(&self) -> ArchiveSize {
        ArchiveSize {
            tasks: self.archived.len() as u64,
            bytes: self.archived.values().map(entry_bytes).sum(),
        }
    }
}

fn entry_bytes(entry: &ArchiveEntry) -> u64 {
    crate::model::encode(entry).len() as u64
}

/// Returns the (time, sequence number) pairs in `positions` that sort after `after` and whose time
/// is at most `until`.
fn between(
    positions: &BTreeSet<(Time, Seq)>,
    after: Option<(Time, Seq)>,
    until: Time,
) -> impl Iterator<Item = &(Time, Seq)> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let end = (until, Seq(u64::MAX));
    // `BTreeSet::range` panics if the start is after the end.
    let within = after.is_none_or(|after| after < end);
    let range = within.then(|| positions.range((from, Bound::Included(end))));
    range.into_iter().flatten()
}

fn catalog_range(rows: &CatalogRows, from: &[u8], to: &[u8], max: usize) -> Vec<CatalogRow> {
    let found = rows.range::<[u8], _>((Bound::Included(from), Bound::Included(to)));
    found
        .take(max)
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect()
}

impl CatalogReader for MemoryStore {
    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.catalog.get(key).cloned())
    }

    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>> {
        Ok(catalog_range(&self.catalog, from, to, max))
    }
}

impl CatalogReader for MemoryTables {
    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.catalog.get(key).cloned())
    }

    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>> {
        Ok(catalog_range(&self.catalog, from, to, max))
    }
}

impl CheckpointWriter for MemoryStore {
    fn previous(&self) -> StoreResult<Box<dyn StoreImage>> {
        self.image()
    }

    fn write(&self, layer: &Layer, meta: &CheckpointMeta) -> StoreResult<()> {
        let mut rows = self.lock();
        rows.write_archive(layer, meta.core.history_floor);
        layer
            .deltas
            .iter()
            .for_each(|(seq, delta)| rows.write(*seq, delta));
        apply_changes(&mut rows.keys, layer.ids.by_key());
        apply_changes(&mut rows.labels, &layer.labels);
        apply_changes(&mut rows.flow_index, &layer.flow_index.iter().collect());
        apply_changes(&mut rows.marks, &layer.marks);
        apply_changes(&mut rows.schedules, &layer.schedules);
        if meta.indexes_schedules() {
            apply_changes(&mut rows.schedule_index, &layer.schedule_index);
        }
        if let Some(writes) = layer.catalog_writes.get() {
            apply_changes(Arc::make_mut(&mut rows.catalog), writes);
        }
        rows.meta = Some(meta.clone());
        Ok(())
    }
}

impl Store for MemoryStore {
    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        Ok(self
            .lock()
            .records
            .get(&seq)
            .map(|(record, _)| record.clone()))
    }

    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>> {
        Ok(self
            .lock()
            .records
            .get(&seq)
            .map(|(_, rows)| rows.clone())
            .unwrap_or_default())
    }

    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>> {
        Ok(self.lock().keys.get(key).copied())
    }

    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>> {
        let from = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.lock();
        let keys = rows.keys.range((from, Bound::Unbounded)).take(max);
        Ok(keys.map(|(key, seq)| (key.clone(), *seq)).collect())
    }

    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>> {
        let rows = self.lock();
        let labelled = rows.labels.range((label.after(after), Bound::Unbounded));
        let labelled = labelled.take_while(|((of, _), _)| *of == label).take(max);
        Ok(labelled
            .map(|((_, key), seq)| (key.clone(), *seq))
            .collect())
    }

    fn waiting_after(
        &self,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        let rows = self.lock();
        let waiting = between(&rows.waiting, after, until);
        Ok(waiting.take(max).copied().collect())
    }

    fn flow_entries(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>> {
        self.lock().flow_entries(flow, from, until, max)
    }

    fn open_tasks(&self) -> StoreResult<Vec<Seq>> {
        Ok(self.lock().open.iter().copied().collect())
    }

    fn finished(
        &self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        let rows = self.lock();
        let finished = between(&rows.finished[class as usize], after, until);
        Ok(finished.take(max).copied().collect())
    }

    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        let rows = self.lock();
        let to = before.map_or(Bound::Unbounded, Bound::Excluded);
        let finished = rows.finished[class as usize].range((Bound::Unbounded, to));
        Ok(finished.rev().take(max).copied().collect())
    }

    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>> {
        Ok(self.lock().marks.get(key).cloned())
    }

    fn schedule(&self, id: &str) -> StoreResult<Option<Schedule>> {
        Ok(self.lock().schedules.get(id).map(|s| (**s).clone()))
    }

    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>> {
        self.lock().schedules_after(after, max)
    }

    fn schedule_index(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<IndexRow>> {
        let rows = self.lock();
        let range = (Bound::Included(from), Bound::Included(to));
        let found = rows.schedule_index.range::<[u8], _>(range).take(max);
        Ok(found.map(|(k, v)| (k.clone(), v.clone())).collect())
    }

    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>> {
        let rows = self.lock();
        let old = rows.marks.iter().filter(|(_, mark)| mark.at <= until);
        let mut old: Vec<_> = old.map(|(key, mark)| (mark.at, key.clone())).collect();
        old.sort_unstable();
        old.truncate(max);
        Ok(old)
    }

    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>> {
        let rows = self.lock();
        let of_key = (key.clone(), Seq(0))..=(key.clone(), Seq(u64::MAX));
        let found = rows.archived_ids.range(of_key).rev();
        let found = found.filter(|(_, at)| **at > floor);
        let found = found.filter_map(|((_, seq), at)| rows.archived.get(&(*at, *seq)));
        Ok(found.take(max).cloned().collect())
    }

    fn first_archived_after(&self, after: Time) -> StoreResult<Option<Time>> {
        let rows = self.lock();
        let from = Bound::Excluded((after, Seq(u64::MAX)));
        let first = rows.archived.range((from, Bound::Unbounded)).next();
        Ok(first.map(|((at, _), _)| *at))
    }

    fn archive_size(&self) -> StoreResult<ArchiveSize> {
        Ok(self.lock().archive_size())
    }

    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>> {
        Ok(self.lock().meta.clone())
    }

    fn writer(&self) -> Box<dyn CheckpointWriter> {
        Box::new(self.clone())
    }

    fn reader(&self) -> Box<dyn StoreReader> {
        Box::new(MemoryReader(self.clone()))
    }

    fn image(&self) -> StoreResult<Box<dyn StoreImage>> {
        Ok(Box::new(self.lock().clone()))
    }

    fn scrub(&self) -> StoreResult<Option<StoreScrub>> {
        Ok(None)
    }

    fn refresh(&mut self) -> StoreResult<()> {
        *self = self.clone();
        Ok(())
    }
}

struct MemoryReader(MemoryStore);

impl StoreReader for MemoryReader {
    fn record(&mut self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        self.0.record(seq)
    }

    fn seq(&mut self, key: &Key) -> StoreResult<Option<Seq>> {
        self.0.seq(key)
    }

    fn flow_entries(
        &mut self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>> {
        self.0.flow_entries(flow, from, until, max)
    }

    fn finished(
        &mut self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        self.0.finished(class, after, until, max)
    }
}

impl StoreImage for MemoryTables {
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>> {
        Ok(self.meta.clone())
    }

    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        Ok(self.records.get(&seq).map(|(record, _)| record.clone()))
    }

    fn flow_entries(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>> {
        let entries = self.flow_index.range((flow, from)..);
        let entries = entries.take_while(|((of, (at, _)), _)| *of == flow && *at <= until);
        Ok(entries
            .take(max)
            .map(|((_, position), value)| (*position, *value))
            .collect())
    }

    fn records_after(
        &self,
        after: Option<Seq>,
        max: usize,
    ) -> StoreResult<Vec<(TaskRecord, Vec<Row>)>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        Ok(self
            .records
            .range((from, Bound::Unbounded))
            .take(max)
            .map(|(_, r)| r.clone())
            .collect())
    }

    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let found = self.schedules.range::<str, _>((from, Bound::Unbounded));
        Ok(found.take(max).map(|(_, s)| (**s).clone()).collect())
    }

    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>> {
        Ok(self
            .marks
            .iter()
            .map(|(key, mark)| (key.clone(), mark.clone()))
            .collect())
    }

    fn archived_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let past = self.archived.range((from, Bound::Unbounded)).take(max);
        Ok(past.map(|(_, entry)| entry.clone()).collect())
    }

    fn archived_sizes_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let past = self.archived.range((from, Bound::Unbounded)).take(max);
        Ok(past
            .map(|((at, seq), entry)| (*at, *seq, entry_bytes(entry)))
            .collect())
    }

    fn archive_size(&self) -> StoreResult<ArchiveSize> {
        Ok(MemoryTables::archive_size(self))
    }
}
