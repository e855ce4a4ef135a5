//! The task table: the only place where records change.
//!
//! The queues, in-flight attempts, finish order, counts and state hash are all derived from the
//! records. [`Table::edit`] removes a record from these indexes, lets the handler change it, and
//! indexes it again, so a handler cannot leave an index stale.
//!
//! A look-up tries these sources in order:
//!
//! 1. the *dirty* layer, with the newest changes;
//! 2. the *frozen* layer, with the changes that a checkpoint is writing;
//! 3. the read cache;
//! 4. the *settled* layer, with the changes that the last checkpoint wrote;
//! 5. the preloaded records and the store, but only for `prepare` and queries.

pub mod app_counts;
mod archive;
pub mod cache;
mod completion_marks;
pub mod deadlines;
pub mod flows;
#[cfg(test)]
mod full_scans;
mod key_scans;
pub mod merge;
pub mod preloaded;
pub mod schedule_scans;
pub mod schedules;
mod stage_indexes;
pub mod timer_queue;
mod upserts;
pub mod worker_queues;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::{
    Fence, Key, News, NodeId, RoutingFields, Row, RowKind, Seq, Spec, Stage, Task, Time,
};
use crate::state::record::archive::{ArchivedTask, without_content};
use crate::state::record::flow_index::FlowId;
use crate::state::record::layer::{IndexEntry, Layer, TaskDelta};
use crate::state::record::state_hash::StateHash;
use crate::state::record::task::{NewRow, TaskRecord};
use crate::state::record::work_item::WorkItem;
use crate::state::record::{CompletionMark, EntryContext};
use crate::state::store::Store;
use app_counts::AppCounts;
use flows::{FlowAdmission, FlowTable};
use preloaded::{PreloadedRecords, StoreGeneration};
use schedules::ScheduleTable;
use timer_queue::TimerQueue;
use worker_queues::WorkerQueues;

/// An in-memory summary of an unfinished attempt, so that it can be inspected without loading the
/// task's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenAttemptEntry {
    pub(crate) fence: Fence,
    pub(crate) owner: NodeId,
    /// The hash that determines the attempt's shard; see [`Table::shard_hash`].
    pub(crate) hash: u64,
    /// Whether the attempt was reported as started.
    pub(crate) started: bool,
}

pub(crate) struct Table {
    /// Whether an entry is being applied, so that everything it reads must have been prefetched.
    #[cfg(test)]
    pub(crate) is_applying: bool,
    /// Whether the cluster has reached `Level::WORK_ITEMS`. Until then every task keeps the default
    /// [`WorkItem`], whatever a handler asks for.
    pub(crate) has_work_items: bool,
    /// The changes made since the latest checkpoint began.
    pub(crate) dirty: Layer,
    /// The changes that a checkpoint is currently writing.
    pub(crate) frozen: Option<Arc<Layer>>,
    /// The changes that the last checkpoint wrote, retained as a read cache.
    pub(crate) settled: Option<Arc<Layer>>,
    /// Cache of task records read from the store. Element 0 holds those read since the latest
    /// checkpoint began, and element 1 those from the checkpoint interval before.
    pub(crate) read_cache: [BTreeMap<Seq, Box<TaskRecord>>; 2],
    /// Read cache for key look-ups.
    pub(crate) cached_keys: BTreeMap<Key, Seq>,
    /// Read cache for completions that arrived before their task was submitted.
    pub(crate) cached_marks: BTreeMap<Key, CompletionMark>,
    pub(crate) preloaded: PreloadedRecords,
    pub(crate) store: Box<dyn Store>,
    /// Replaced whenever `store` shows a new checkpoint.
    pub(crate) generation: StoreGeneration,
    /// The (due time, sequence number) up to which waiting tasks have been loaded into the timer
    /// queue `waiting`. Tasks that are due later are not in it yet.
    pub(crate) horizon: Option<(Time, Seq)>,
    pub(crate) waiting: TimerQueue,
    pub(crate) deadlines: TimerQueue,
    pub(crate) suspended: deadlines::Suspended,
    /// Finished tasks that were loaded from the store so that a purge event can remove them: one
    /// set for done or cancelled tasks, and one for dead ones.
    pub(crate) purge_candidates: [BTreeSet<(Time, Seq)>; 2],
    /// The (finish time, sequence number) up to which the store has been scanned for tasks to
    /// purge: for done or cancelled tasks, and for dead ones.
    pub(crate) purge_cursor: [Option<(Time, Seq)>; 2],
    /// Expired completion reports for tasks that were never submitted, loaded from the store so
    /// that a purge event can remove them.
    pub(crate) mark_purge_candidates: BTreeSet<(Time, Key)>,
    open: BTreeMap<(Time, Seq), OpenAttemptEntry>,
    /// The ready and leased tasks in worker queues. Their attempts are tracked here instead of in
    /// `open`, which holds the other unfinished attempts.
    pub(crate) queues: WorkerQueues,
    pub(crate) flows: FlowTable,
    pub(crate) counts: AppCounts,
    /// Whether the cluster has reached feature level 15 since the latest checkpoint began, so that
    /// the next one has to write the whole catalog.
    pub(crate) is_catalog_new: bool,
    pub(crate) hash: StateHash,
    pub(crate) schedules: ScheduleTable,
    /// Change-feed events that have not been taken yet. `None` if recording is disabled.
    pub(crate) feed_events: Option<Vec<News>>,
}

/// One step of a scan by name. It may be empty although the scan continues.
pub struct NamePage<T> {
    pub items: Vec<T>,
    /// The name after which the scan continues, or `None` at its end.
    pub next: Option<Arc<str>>,
}

/// The result of an in-memory look-up.
pub(crate) enum TableLookup<T> {
    Found(T),
    /// The item was removed or never existed.
    Absent,
    /// The item is not in memory; the store must be asked.
    NotCached,
}

impl Table {
    pub(crate) fn new(store: Box<dyn Store>) -> Table {
        Table {
            #[cfg(test)]
            is_applying: false,
            has_work_items: false,
            dirty: Layer::default(),
            frozen: None,
            settled: None,
            read_cache: [BTreeMap::new(), BTreeMap::new()],
            cached_keys: BTreeMap::new(),
            cached_marks: BTreeMap::new(),
            preloaded: PreloadedRecords::default(),
            store,
            generation: StoreGeneration::default(),
            horizon: None,
            waiting: TimerQueue::new(),
            deadlines: TimerQueue::new(),
            suspended: BTreeMap::new(),
            purge_candidates: [BTreeSet::new(), BTreeSet::new()],
            purge_cursor: [None; 2],
            mark_purge_candidates: BTreeSet::new(),
            open: BTreeMap::new(),
            queues: WorkerQueues::default(),
            flows: FlowTable::open(Default::default(), None, &Default::default(), false),
            counts: AppCounts::default(),
            is_catalog_new: false,
            hash: StateHash::ZERO,
            schedules: ScheduleTable::default(),
            feed_events: None,
        }
    }

    // In-memory look-ups.

    /// Returns the in-memory change buffers, newest first. The read cache is not among them. It
    /// takes precedence over the oldest buffer (`settled`), and never holds a record that a newer
    /// buffer has.
    pub(crate) fn layers(&self) -> impl Iterator<Item = &Layer> {
        let older = self
            .frozen
            .as_deref()
            .into_iter()
            .chain(self.settled.as_deref());
        std::iter::once(&self.dirty).chain(older)
    }

    pub(crate) fn lookup_record(&self, seq: Seq) -> TableLookup<&TaskRecord> {
        if let Some(record) = self
            .read_cache
            .iter()
            .find_map(|read_cache| read_cache.get(&seq))
        {
            return TableLookup::Found(record);
        }
        match self.layers().find_map(|layer| layer.deltas.get(&seq)) {
            Some(TaskDelta {
                record: Some(record),
                ..
            }) => TableLookup::Found(record),
            Some(_) => TableLookup::Absent,
            None => TableLookup::NotCached,
        }
    }

    pub(crate) fn lookup_key(&self, key: &Key) -> TableLookup<Seq> {
        let hash = key.hash();
        let layered = self.layers().find_map(|layer| layer.ids.get(key, hash));
        match layered.or_else(|| self.cached_keys.get(key).map(|seq| Some(*seq))) {
            Some(Some(seq)) => TableLookup::Found(seq),
            Some(None) => TableLookup::Absent,
            None => TableLookup::NotCached,
        }
    }

    pub(crate) fn record(&self, seq: Seq) -> Option<&TaskRecord> {
        match self.lookup_record(seq) {
            TableLookup::Found(record) => Some(record),
            // Replicas would diverge by the content of their caches.
            #[cfg(test)]
            TableLookup::NotCached
                if self.is_applying && matches!(self.store.record(seq), Ok(Some(_))) =>
            {
                panic!("`prepare` did not load task {seq:?}")
            }
            _ => None,
        }
    }

    pub(crate) fn task(&self, seq: Seq) -> Option<&Task> {
        self.record(seq).map(|record| &record.task)
    }

    pub(crate) fn work(&self, seq: Seq) -> WorkItem {
        self.record(seq).map(TaskRecord::work).unwrap_or_default()
    }

    /// See [`TaskRecord::reported`].
    pub(crate) fn reported(&self, seq: Seq) -> Option<Task> {
        Some(self.record(seq)?.reported(self.flows.watermark))
    }

    pub(crate) fn reported_stage(&self, seq: Seq) -> Option<Stage> {
        Some(self.record(seq)?.reported_stage(self.flows.watermark))
    }

    pub(crate) fn is_backlogged(&self, seq: Seq) -> bool {
        self.record(seq)
            .is_some_and(|record| record.is_backlogged(self.flows.watermark))
    }

    /// Returns a task's flow, if attempts can be triggered from it.
    pub(crate) fn current_flow(&self, seq: Seq) -> Option<FlowId> {
        self.flows.current_flow(self.record(seq)?)
    }

    /// Returns the flow that a task would wait in if it became due now, and creates it if necessary.
    pub(crate) fn flow_when_due(&mut self, seq: Seq) -> Option<FlowId> {
        if let Some(flow) = self.current_flow(seq) {
            return Some(flow);
        }
        let task = self.task(seq).filter(|_| self.flows.enabled)?.clone();
        let fields = RoutingFields::of(&task.spec);
        Some(self.flows.admit(&task, fields.as_ref(), FlowAdmission::Due))
    }

    /// Returns the hash that selects the shard of a delivery: that of its endpoint if the endpoint is
    /// limited, and otherwise that of the task's key.
    pub(crate) fn shard_hash(&self, key: &Key, flow: Option<FlowId>) -> u64 {
        let flow = flow.and_then(|id| self.flows.flows.get(&id));
        let endpoint = flow.and_then(|flow| flow.descriptor.group.shard_hash());
        endpoint.unwrap_or_else(|| key.hash())
    }

    pub(crate) fn find(&self, key: &Key) -> Option<&Task> {
        match self.lookup_key(key) {
            TableLookup::Found(seq) => self.task(seq),
            #[cfg(test)]
            TableLookup::NotCached
                if self.is_applying && matches!(self.store.seq(key), Ok(Some(_))) =>
            {
                panic!("`prepare` did not load task {key}")
            }
            _ => None,
        }
    }

    pub(crate) fn open(&self) -> &BTreeMap<(Time, Seq), OpenAttemptEntry> {
        &self.open
    }

    /// Returns whether a task has an unfinished attempt. A backlogged task has none.
    pub(crate) fn has_attempt(&self, task: &Task) -> bool {
        let position = (task.at, task.seq);
        self.open.contains_key(&position) || self.queues.positions().contains(&position)
    }

    /// Returns the (time, seq) of up to `max` unfinished attempts after `after`, including those in
    /// worker queues.
    pub(crate) fn open_after(&self, after: Option<(Time, Seq)>, max: usize) -> Vec<(Time, Seq)> {
        let range = (after.map_or(Unbounded, Excluded), Unbounded);
        let delivered = self.open.range(range).map(|(position, _)| *position);
        let queued = self.queues.positions().range(range).copied();
        let mut positions: Vec<_> = delivered.take(max).chain(queued.take(max)).collect();
        positions.sort_unstable();
        positions.truncate(max);
        positions
    }

    pub(crate) fn hash(&self) -> StateHash {
        self.hash
    }

    // Mutations.

    /// Records a change-feed event if recording is enabled.
    pub(crate) fn emit(&mut self, event: impl FnOnce() -> News) {
        if let Some(events) = &mut self.feed_events {
            events.push(event());
        }
    }

    fn emit_row(&mut self, task: &Task, row: &Row) {
        if row.kind != RowKind::Stale {
            self.emit(|| News::Task(Arc::new((task.clone(), row.clone()))));
        }
    }

    /// Inserts a new task with its first history event.
    pub(crate) fn create(&mut self, entry: EntryContext, task: Task, work: WorkItem, row: NewRow) {
        let mut record = TaskRecord::new(task);
        if self.has_work_items {
            record.set_work(work);
        }
        self.flows.assign(&mut record, entry.now, None);
        let row = record.append_row(entry, row);
        self.emit_row(&record.task, &row);
        record.hash = record.content_hash();
        self.hash.add(record.hash);
        self.count(&record, true);
        self.index(&record);
        let seq = record.task.seq;
        self.dirty.index_task(&record.task);
        self.dirty.deltas.insert(
            seq,
            TaskDelta {
                old_index: None,
                record: Some(Box::new(record)),
                rows: vec![row],
                spec_changed: false,
            },
        );
    }

    /// Changes a task and appends an event to its history. Does nothing if the task does not exist.
    pub(crate) fn edit(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        row: NewRow,
        f: impl FnOnce(&mut Task),
    ) {
        self.edit_with_work(entry, seq, row, |task, _| f(task));
    }

    /// Like [`Table::edit`], but `f` can also change the task's work item.
    pub(crate) fn edit_with_work(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        row: NewRow,
        f: impl FnOnce(&mut Task, &mut WorkItem),
    ) {
        let Some(mut delta) = self.take_delta(seq) else {
            return;
        };
        if let Some(record) = &mut delta.record {
            self.unindex(record);
            self.hash.remove(record.hash);
            let stage = record.reported_stage(self.flows.watermark);
            let spec = record.task.spec.clone();
            if let Some(slot) = record
                .extras
                .slot
                .filter(|_| row.end.is_some() && record.task.stage.is_open())
            {
                let failed = matches!(row.kind, RowKind::Retry | RowKind::Dead)
                    && row.by.as_deref() != Some(crate::model::Snooze::CAUSE);
                self.flows.record_attempt_end(slot.flow, failed, entry.now);
            }
            let mut work = record.work();
            work.holds_key |= takes_key(record, &row);
            f(&mut record.task, &mut work);
            if self.has_work_items {
                record.set_work(work);
            }
            if !Arc::ptr_eq(&spec, &record.task.spec) {
                // A deferred digest can only be computed from the spec that was submitted.
                if !bugs::on(Bug::DigestStaysDeferred) {
                    record.task.digest = Spec::resolve_digest(&record.task.digest, &spec);
                }
                record.spec_hash = xxhash_rust::xxh3::xxh3_64(&record.task.spec);
                delta.spec_changed = true;
                self.dirty.relabel(&spec, &record.task);
                self.flows.leave_flow(record);
            }
            self.flows.assign(record, entry.now, None);
            delta.rows.push(self.record_change(entry, record, row));
            record.hash = record.content_hash();
            self.hash.add(record.hash);
            self.index(record);
            self.recount(record, stage);
        }
        self.dirty.deltas.insert(seq, delta);
    }

    /// Gives a task its next version, and returns the history event for the change.
    fn record_change(&mut self, entry: EntryContext, record: &mut TaskRecord, row: NewRow) -> Row {
        record.task.index = entry.index;
        record.task.version = record.task.version.wrapping_add(1);
        let row = record.append_row(entry, row);
        self.emit_row(&record.task, &row);
        row
    }

    /// Assigns a waiting task to a flow again, without changing the task or its history.
    pub(crate) fn reassign(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        admission: Option<FlowAdmission>,
    ) {
        let Some(mut delta) = self.take_delta(seq) else {
            return;
        };
        if let Some(record) = &mut delta.record {
            let stage = record.reported_stage(self.flows.watermark);
            self.unindex(record);
            self.hash.remove(record.hash);
            self.flows.assign(record, entry.now, admission);
            record.hash = record.content_hash();
            self.hash.add(record.hash);
            self.index(record);
            self.recount(record, stage);
        }
        self.dirty.deltas.insert(seq, delta);
    }

    /// Appends an event to a task's history without changing the task.
    pub(crate) fn append_history(&mut self, entry: EntryContext, seq: Seq, row: NewRow) {
        let Some(mut delta) = self.take_delta(seq) else {
            return;
        };
        if let Some(record) = &mut delta.record {
            self.hash.remove(record.hash);
            let row = record.append_row(entry, row);
            self.emit_row(&record.task, &row);
            delta.rows.push(row);
            record.hash = record.content_hash();
            self.hash.add(record.hash);
            // Index the task again although it is unchanged. Its record has moved to the newest
            // change buffer, and each buffer keeps its own index of the finished tasks that it
            // holds.
            self.unindex(record);
            self.index(record);
        }
        self.dirty.deltas.insert(seq, delta);
    }

    /// Removes a finished task; `now` is the timestamp of the current log entry. The task's history
    /// is kept in the archive if it finished after the expiry cutoff `history_floor`.
    pub(crate) fn purge(&mut self, seq: Seq, history_floor: Time, now: Time) {
        self.remove(seq, history_floor, now, Task::clone);
    }

    /// Removes a finished task and its history. Unlike [`Table::purge`], it writes no new copy of
    /// the payload to the change feed.
    pub(crate) fn erase(&mut self, seq: Seq, now: Time) {
        self.remove(seq, Time(u64::MAX), now, without_content);
    }

    fn remove(&mut self, seq: Seq, history_floor: Time, now: Time, for_feed: fn(&Task) -> Task) {
        let Some(delta) = self.take_delta(seq) else {
            return;
        };
        let Some(record) = delta.record else { return };
        self.emit(|| News::Retired(Arc::new((for_feed(&record.task), now))));
        self.unindex(&record);
        self.hash.remove(record.hash);
        self.count(&record, false);
        self.dirty.unindex_task(&record.task);
        let mut rows = Vec::new();
        if record.task.at > history_floor {
            self.dirty.add_archived(ArchivedTask::of(*record));
            rows = delta.rows;
        }
        self.dirty.deltas.insert(
            seq,
            TaskDelta {
                old_index: delta.old_index,
                record: None,
                rows,
                spec_changed: false,
            },
        );
    }

    /// Removes and returns a task's entry in the newest buffer of changes, so that the caller can
    /// edit it and put it back. If there is no such entry, builds one from the record in an older
    /// buffer or the read cache.
    fn take_delta(&mut self, seq: Seq) -> Option<TaskDelta> {
        if let Some(delta) = self.dirty.deltas.remove(&seq) {
            return match delta.record {
                Some(_) => Some(delta),
                None => {
                    self.dirty.deltas.insert(seq, delta);
                    None
                }
            };
        }
        let cached = self
            .read_cache
            .iter_mut()
            .find_map(|read_cache| read_cache.remove(&seq));
        let record = match cached {
            Some(record) => record,
            None => match self.lookup_record(seq) {
                TableLookup::Found(record) => Box::new(record.clone()),
                _ => return None,
            },
        };
        Some(TaskDelta {
            old_index: Some(IndexEntry::of(&record)),
            record: Some(record),
            rows: Vec::new(),
            spec_changed: false,
        })
    }
}

/// Returns whether `row` ends an attempt in an ordered flow that the receiver may have seen. The task
/// then holds its key.
fn takes_key(record: &TaskRecord, row: &NewRow) -> bool {
    let stage = record.task.stage;
    record.extras.slot.is_some_and(|slot| slot.ordered)
        && (stage.is_open() || stage == Stage::Accepted)
        && matches!(
            row.kind,
            RowKind::Retry | RowKind::Dead | RowKind::Redispatched
        )
        && !bugs::on(Bug::KeyNotHeld)
}
