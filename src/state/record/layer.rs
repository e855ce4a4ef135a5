//! A layer: the changes between two checkpoints.
//!
//! As in a one-level LSM tree, the *dirty* layer buffers changes in memory. A checkpoint *freezes*
//! it in constant time and writes it to the store in the background. The layer is then *settled*:
//! it duplicates the store and serves as a read cache until the next layer settles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use crate::bugs::{self, Bug};
use crate::model::limits::HISTORY_ROWS_MAX;
use crate::model::{Key, Level, Row, Schedule, Seq, Stage, Task, Time};
use crate::state::record::archive::{ArchiveEntry, ArchivedTask};
use crate::state::record::catalog_changes::CatalogChanges;
use crate::state::record::catalog_key::{CatalogRow, CatalogWrites};
use crate::state::record::flow_index::FlowIndexChanges;
use crate::state::record::key_filter::KeyFilter;
use crate::state::record::label_index::{LabelHash, labels};
use crate::state::record::schedule_index::{IndexChanges, IndexedSchedule, failing_row};
use crate::state::record::task::TaskRecord;
use crate::state::record::{CompletionMark, RetentionClass};

/// The secondary index in which the store lists a task, derived from the task's stage and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexEntry {
    /// The task has no flow, and waits until this time.
    Waiting(Time),
    /// The task waits until this time, and only the flow index lists it.
    InFlow(Time),
    /// An attempt is in flight, or the task awaits completion.
    Open,
    /// The task finished at this time.
    Finished(RetentionClass, Time),
}

impl IndexEntry {
    pub(crate) fn of(record: &TaskRecord) -> IndexEntry {
        let task = &record.task;
        match (task.stage.is_waiting(), RetentionClass::of(task.stage)) {
            (true, _) if record.extras.slot.is_some() => IndexEntry::InFlow(task.at),
            (true, _) => IndexEntry::Waiting(task.at),
            (false, Some(class)) => IndexEntry::Finished(class, task.at),
            (false, None) => IndexEntry::Open,
        }
    }
}

/// The change to one task between two checkpoints.
#[derive(Clone, Debug, Default)]
pub struct TaskDelta {
    /// Where the store indexed the task before this change (as waiting, in flight or finished), or
    /// `None` for a new task.
    pub old_index: Option<IndexEntry>,
    /// The current record, or `None` if the task was purged.
    pub record: Option<Box<TaskRecord>>,
    /// History events added since the previous checkpoint, oldest first. Empty if the task was
    /// purged and its history is not being archived.
    pub rows: Vec<Row>,
    /// Whether the spec of a stored task was replaced, so that it must be written again.
    pub spec_changed: bool,
}

impl TaskDelta {
    /// Returns the history rows to store (`Some`) or evict (`None`), by ascending row number.
    /// `record` is this delta's record. A full history keeps row 0 and the newest rows.
    pub(crate) fn history_changes(
        &self,
        record: &TaskRecord,
    ) -> impl Iterator<Item = (u32, Option<&Row>)> {
        let last_evicted = |written: u32| written.saturating_sub(HISTORY_ROWS_MAX as u32);
        let first_new = record.rows.saturating_sub(self.rows.len() as u32);
        let evicted_now = last_evicted(record.rows);
        // A task from a snapshot is new to the store but may have lost rows already. Its first row
        // is still row 0.
        let is_stored = self.old_index.is_some();
        let stored = if is_stored { first_new } else { 0 };
        let evicted = last_evicted(stored) + 1..stored.min(evicted_now + 1);
        let added = (first_new..).zip(&self.rows).filter_map(move |(n, row)| {
            let n = if !is_stored && n == first_new { 0 } else { n };
            (n == 0 || n > evicted_now).then_some((n, Some(row)))
        });
        evicted.map(|n| (n, None)).chain(added)
    }
}

/// The task keys that were added or removed between two checkpoints. Their hashes are also kept in
/// a filter, so that most look-ups of an absent key, such as a new task's, need no string comparison.
#[derive(Default)]
pub struct KeyChanges {
    by_key: BTreeMap<Key, Option<Seq>>,
    hashes: KeyFilter,
}

impl KeyChanges {
    pub(crate) fn insert(&mut self, key: Key, seq: Option<Seq>) {
        if self.by_key.len() >= self.hashes.capacity() {
            // Growing rehashes every key, so do it in large steps.
            self.hashes = KeyFilter::with_capacity((self.by_key.len() * 8).max(1_024));
            for key in self.by_key.keys() {
                self.hashes.insert(key.hash());
            }
        }
        self.hashes.insert(key.hash());
        self.by_key.insert(key, seq);
    }

    /// Returns the sequence number recorded for the task key `key`, whose hash is `hash`. Returns
    /// `Some(None)` if the key was removed, and `None` if it has no change here.
    pub(crate) fn get(&self, key: &Key, hash: u64) -> Option<Option<Seq>> {
        let may_contain = self.hashes.may_contain(hash);
        may_contain.then(|| self.by_key.get(key).copied()).flatten()
    }

    /// Returns all changes, sorted by key.
    pub fn by_key(&self) -> &BTreeMap<Key, Option<Seq>> {
        &self.by_key
    }
}

/// An in-memory buffer of all changes to the state between two checkpoints.
#[derive(Default)]
pub struct Layer {
    pub deltas: BTreeMap<Seq, TaskDelta>,
    /// Changes to the index from task key to sequence number: added (`Some`) or removed (`None`).
    pub ids: KeyChanges,
    /// Label index entries that were added (`Some`) or removed (`None`).
    pub(crate) labels: BTreeMap<(LabelHash, Key), Option<Seq>>,
    pub(crate) flow_index: FlowIndexChanges,
    /// Filled in when the layer is frozen.
    pub(crate) catalog: CatalogChanges,
    /// The rows that result from `catalog`. The checkpoint computes them before it writes the layer.
    pub(crate) catalog_writes: OnceLock<CatalogWrites>,
    /// Completions that arrived before their task was submitted: added (`Some`) or removed
    /// (`None`).
    pub(crate) marks: BTreeMap<Key, Option<CompletionMark>>,
    /// Schedules that were changed (`Some`) or removed (`None`).
    pub schedules: BTreeMap<Arc<str>, Option<Arc<Schedule>>>,
    /// Ignored by checkpoints below feature level 13.
    pub(crate) schedule_index: IndexChanges,
    /// The approximate memory of `schedules`, as a number of tasks.
    pub(crate) schedule_weight: usize,
    /// Tasks that were purged and added to the archive during this checkpoint interval, by finish
    /// time.
    pub archived: BTreeMap<(Time, Seq), ArchivedTask>,
    /// The finish time of each archived task, by key.
    pub archived_ids: BTreeMap<(Key, Seq), Time>,
    /// The keys whose archived tasks in older layers and in the store are deleted.
    pub erased_keys: BTreeSet<Key>,
    /// The (finish time, sequence number) of finished tasks: one set for done or cancelled tasks,
    /// and one for dead ones. An element is stale if the task's record no longer matches it.
    pub(crate) finished: [BTreeSet<(Time, Seq)>; 2],
    /// The (due time, sequence number) of waiting tasks that are due too far in the future to be in
    /// the timer queue yet. An element is stale if the task's record no longer matches it.
    pub(crate) beyond_horizon: BTreeSet<(Time, Seq)>,
}

impl Layer {
    pub fn is_empty(&self) -> bool {
        self.deltas.is_empty()
            && self.marks.is_empty()
            && self.schedules.is_empty()
            && self.erased_keys.is_empty()
    }

    /// Adds a task to the key and label indexes.
    pub(crate) fn index_task(&mut self, task: &Task) {
        self.ids.insert(task.key.clone(), Some(task.seq));
        for label in labels(&task.spec) {
            self.labels
                .insert((label, task.key.clone()), Some(task.seq));
        }
    }

    /// Removes a task from the key and label indexes.
    pub(crate) fn unindex_task(&mut self, task: &Task) {
        self.ids.insert(task.key.clone(), None);
        for label in labels(&task.spec) {
            self.labels.insert((label, task.key.clone()), None);
        }
    }

    /// Updates the label index after a task's spec has changed.
    pub(crate) fn relabel(&mut self, old_spec: &[u8], task: &Task) {
        if bugs::on(Bug::LabelIndexForgotten) {
            return;
        }
        let old = labels(old_spec);
        let new = labels(&task.spec);
        for label in old.iter().filter(|label| !new.contains(label)) {
            self.labels.insert((*label, task.key.clone()), None);
        }
        for label in new.iter().filter(|label| !old.contains(label)) {
            self.labels
                .insert((*label, task.key.clone()), Some(task.seq));
        }
    }

    /// Returns up to `max` task keys that this change buffer added (`Some`) or removed (`None`), in
    /// order, starting after `after`. With `label`, returns the changes to that label's index
    /// instead.
    pub(crate) fn keys_after(
        &self,
        label: Option<LabelHash>,
        after: Option<&Key>,
        max: usize,
    ) -> Vec<(Key, Option<Seq>)> {
        let Some(label) = label else {
            let from = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
            let ids = self.ids.by_key.range((from, Bound::Unbounded)).take(max);
            return ids.map(|(key, seq)| (key.clone(), *seq)).collect();
        };
        let labelled = self.labels.range((label.after(after), Bound::Unbounded));
        labelled
            .take_while(|((of, _), _)| *of == label)
            .take(max)
            .map(|((_, key), seq)| (key.clone(), *seq))
            .collect()
    }

    /// Returns whether this change buffer records the task as finished. Used only by the deliberate
    /// [`bugs`] that tests inject.
    pub(crate) fn is_final(&self, seq: Seq) -> bool {
        let record = self
            .deltas
            .get(&seq)
            .and_then(|delta| delta.record.as_ref());
        record.is_some_and(|record| record.task.stage.is_final())
    }

    /// Adds a task with its whole history, for a store that does not have it yet.
    pub(crate) fn import_task(&mut self, record: TaskRecord, rows: Vec<Row>) {
        self.index_task(&record.task);
        for (key, value) in record.flow_entries() {
            self.flow_index.insert(key, value);
        }
        let seq = record.task.seq;
        let delta = TaskDelta {
            record: Some(Box::new(record)),
            rows,
            ..TaskDelta::default()
        };
        self.deltas.insert(seq, delta);
    }

    /// Adds a schedule with its index entries, for a store that does not have it yet.
    pub(crate) fn import_schedule(&mut self, schedule: Arc<Schedule>, level: Level) {
        let is_failing = level >= Level::WORK_ITEMS && schedule.is_failing();
        let rows = IndexedSchedule::of(&schedule).rows(&schedule.id);
        let rows = (rows.into_iter()).chain(is_failing.then(|| failing_row(&schedule.id)));
        self.schedule_index
            .extend(rows.map(|(key, value)| (key, Some(value))));
        self.schedule_weight += schedule_weight(&schedule);
        self.schedules.insert(schedule.id.clone(), Some(schedule));
    }

    /// Adds rows of the catalog, for a store that does not have them yet.
    pub(crate) fn import_catalog(&mut self, rows: impl IntoIterator<Item = CatalogRow>) {
        let mut writes = self.catalog_writes.take().unwrap_or_default();
        writes.extend(rows.into_iter().map(|(key, value)| (key, Some(value))));
        self.catalog_writes = writes.into();
    }

    /// Returns the rows of the catalog to write or delete, in key order.
    pub(crate) fn catalog_rows(&self) -> impl Iterator<Item = (&Vec<u8>, &Option<Vec<u8>>)> {
        self.catalog_writes.get().into_iter().flatten()
    }

    /// Adds an archived task with its whole history, for a store that does not have it yet.
    pub(crate) fn import_archived(&mut self, (archived, rows): ArchiveEntry) {
        let delta = TaskDelta {
            rows,
            ..TaskDelta::default()
        };
        self.deltas.insert(archived.position().1, delta);
        self.add_archived(archived);
    }

    /// Deletes all archived tasks with `key`.
    pub(crate) fn erase_archived(&mut self, key: &Key) {
        let of_key = (key.clone(), Seq(0))..=(key.clone(), Seq(u64::MAX));
        let found = self.archived_ids.range(of_key);
        for (at, seq) in Vec::from_iter(found.map(|((_, seq), at)| (*at, *seq))) {
            self.archived_ids.remove(&(key.clone(), seq));
            self.archived.remove(&(at, seq));
            if let Some(delta) = self.deltas.get_mut(&seq) {
                delta.rows.clear();
            }
        }
        self.erased_keys.insert(key.clone());
    }

    /// Adds a purged task to the archive.
    pub(crate) fn add_archived(&mut self, archived: ArchivedTask) {
        let position = archived.position();
        self.archived_ids
            .insert((archived.task.key.clone(), position.1), position.0);
        self.archived.insert(position, archived);
    }
}

/// Returns whether the task is waiting and due at exactly `at`.
pub(crate) fn is_due_at(record: &TaskRecord, at: Time) -> bool {
    record.task.stage.is_waiting() && record.task.at == at
}

/// Returns whether the task has a deadline at exactly `at`.
pub(crate) fn has_deadline_at(record: &TaskRecord, at: Time) -> bool {
    has_deadline(record.task.stage) && record.task.at == at
}

pub(crate) fn has_deadline(stage: Stage) -> bool {
    matches!(stage, Stage::Running | Stage::Accepted)
}

/// Returns how many tasks take as much memory as a schedule with its index entries. History beyond
/// 64 entries is not counted, because only a cluster with few schedules keeps that much.
pub(crate) fn schedule_weight(s: &Schedule) -> usize {
    3 + s.fires.len().min(64) / 10 + (s.bytes() / 1_024).min(64)
}
