//! Prefetches the records that a log entry needs, and evicts cached records at checkpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::capacity::Capacity;
use crate::model::{Key, Seq, Time};
use crate::state::record::RetentionClass;
use crate::state::record::layer::{Layer, has_deadline_at, is_due_at};
use crate::state::record::task::TaskRecord;
use crate::state::store::StoreFault;
use crate::state::table::merge::complete_until;
use crate::state::table::preloaded::StoreGeneration;
use crate::state::table::timer_queue::{TimerLiveness, TimerQueue};
use crate::state::table::{Table, TableLookup};

type PrefetchResult = Result<(), StoreFault>;

/// How many entries are taken from a timer queue, or finished tasks read from the store, at a time.
const PREFETCH_BATCH: Capacity = Capacity::new("prefetch batch", 1_024, 1..=8);
/// After a checkpoint, the changes that it wrote are kept in memory as a read cache, unless they
/// cover more than this many tasks.
const SETTLED_MAX: Capacity = Capacity::new("settled tasks", 1 << 14, 0..=16);
/// Batch size for reading waiting tasks. Small in tests, to exercise batch boundaries.
const HORIZON_BATCH: usize = if cfg!(test) { 3 } else { 4_096 };

/// The result of prefetching one batch of waiting tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrefetchProgress {
    /// Number of entries added to the timer queue.
    pub tasks: usize,
    /// Whether nothing is left to load, or the memory budget is used up.
    pub done: bool,
}

fn is_finished(record: &TaskRecord, class: RetentionClass, at: Time) -> bool {
    RetentionClass::of(record.task.stage) == Some(class) && record.task.at == at
}

impl Table {
    /// Loads the task with `key`, and any completion that was reported before its submit. Returns
    /// the task's sequence number.
    pub(crate) fn prefetch_key(&mut self, key: &Key) -> Result<Option<Seq>, StoreFault> {
        if matches!(self.lookup_mark(key), TableLookup::NotCached)
            && let Some(mark) = self.store.mark(key)?
        {
            self.cached_marks.insert(key.clone(), mark);
        }
        let seq = match self.lookup_key(key) {
            TableLookup::Found(seq) => Some(seq),
            TableLookup::Absent => None,
            TableLookup::NotCached => {
                let stored = self.store.seq(key)?;
                if let Some(seq) = stored {
                    self.cached_keys.insert(key.clone(), seq);
                }
                stored
            }
        };
        seq.into_iter().try_for_each(|seq| self.prefetch_seq(seq))?;
        Ok(seq)
    }

    /// Loads a task, its flows, and its schedule if it is a run.
    pub(crate) fn prefetch_seq(&mut self, seq: Seq) -> PrefetchResult {
        self.prefetch_record(seq)?;
        self.prefetch_schedule_of(seq)
    }

    /// Loads a task and its flows.
    fn prefetch_record(&mut self, seq: Seq) -> PrefetchResult {
        if matches!(self.lookup_record(seq), TableLookup::NotCached)
            && let Some(record) = self.take_stored(seq)?
        {
            self.read_cache[0].insert(seq, record);
        }
        self.prefetch_flows_of(seq)
    }

    /// Returns the store's record of a task, which the caller must put into the read cache.
    fn take_stored(&mut self, seq: Seq) -> Result<Option<Box<TaskRecord>>, StoreFault> {
        if let Some(record) = self.preloaded.take(seq) {
            return Ok(Some(record));
        }
        #[cfg(test)]
        {
            self.preloaded.misses += 1;
        }
        Ok(self.store.record(seq)?.map(Box::new))
    }

    /// Loads at least `limit` of the tasks that are due by `until` into memory, or all of them if
    /// there are fewer. Reads little more than `limit` tasks, however many are due.
    ///
    /// Callers pass a `limit` above the number of tasks that the `Trigger` event will dispatch, so
    /// that the event can tell whether due tasks remain.
    pub(crate) fn prefetch_due(&mut self, until: Time, limit: usize) -> PrefetchResult {
        let mut ready = 0;
        loop {
            let mut queue = std::mem::replace(&mut self.waiting, TimerQueue::new());
            let result = self.prefetch_queue(&mut queue, until, ready, limit, is_due_at);
            self.waiting = queue;
            ready = result?;
            if ready >= limit || self.horizon_covers(until) {
                return Ok(());
            }
            self.advance_horizon(until)?;
        }
    }

    /// Loads into memory at least `limit` tasks whose deadline has passed, or all of them if there
    /// are fewer.
    pub(crate) fn prefetch_deadlines(&mut self, now: Time, limit: usize) -> PrefetchResult {
        let mut queue = std::mem::replace(&mut self.deadlines, TimerQueue::new());
        let result = self.prefetch_queue(&mut queue, now, 0, limit, has_deadline_at);
        self.deadlines = queue;
        result.map(drop)
    }

    /// Returns up to `max` prefetched tasks whose deadline has passed.
    pub(crate) fn expired_deadlines(&self, now: Time, max: usize) -> Vec<Seq> {
        let front = |last: Option<(Time, Seq)>| self.deadlines.front_after(last, now);
        let positions = std::iter::successors(front(None), |position| front(Some(*position)));
        positions.take(max).map(|(_, seq)| seq).collect()
    }

    /// Loads the tasks of the earliest timer entries in `queue`, and validates each entry against
    /// its task's record. Stops when `limit` entries are valid or no more are due by `until`.
    ///
    /// `ready` is the number of entries validated before the call. Returns the new total.
    fn prefetch_queue(
        &mut self,
        queue: &mut TimerQueue,
        until: Time,
        mut ready: usize,
        limit: usize,
        is_valid: fn(&TaskRecord, Time) -> bool,
    ) -> Result<usize, StoreFault> {
        let mut last = None;
        let front_checked = ready > 0;
        while !front_checked
            && ready < limit
            && let Some((at, seq)) = queue.front_after(last, until)
        {
            last = Some((at, seq));
            self.prefetch_seq(seq)?;
            match self.liveness(seq, |record| is_valid(record, at)) {
                TimerLiveness::Valid => ready += 1,
                _ => queue.drop_front(at, seq),
            }
        }
        while ready < limit {
            let due = queue.pull(until, PREFETCH_BATCH.get().min(limit));
            if due.is_empty() {
                break;
            }
            for (at, seq) in due {
                self.prefetch_seq(seq)?;
                let alive =
                    self.liveness(seq, |record| is_valid(record, at)) == TimerLiveness::Valid;
                if alive && queue.push_front(at, seq) {
                    ready += 1;
                }
            }
        }
        Ok(ready)
    }

    /// Returns whether every task due by `until` is in the timer queue.
    pub(crate) fn horizon_covers(&self, until: Time) -> bool {
        Some((until, Seq(u64::MAX))) <= self.horizon
    }

    /// Loads the next batch of tasks due by `until` into the timer queue, and advances `horizon`,
    /// the position up to which waiting tasks are loaded.
    pub(crate) fn advance_horizon(&mut self, until: Time) -> Result<PrefetchProgress, StoreFault> {
        if self.horizon_covers(until) {
            return Ok(PrefetchProgress {
                tasks: 0,
                done: true,
            });
        }
        let sources = self.beyond_horizon(until, HORIZON_BATCH)?;
        let cut = complete_until(&sources, HORIZON_BATCH).copied();
        let end = cut.unwrap_or((until, Seq(u64::MAX)));
        // Merge the sources and remove duplicates. A task that was rescheduled and then moved back
        // to its original time appears in several of them.
        let batch = sources
            .into_iter()
            .flatten()
            .filter(|position| *position <= end);
        let batch: BTreeSet<(Time, Seq)> = batch.collect();
        for (at, seq) in &batch {
            self.dirty.beyond_horizon.remove(&(*at, *seq));
            self.waiting.insert(*at, *seq);
        }
        self.horizon = Some(end);
        Ok(PrefetchProgress {
            tasks: batch.len(),
            done: cut.is_none(),
        })
    }

    /// Returns waiting tasks that are due by `until` but are not in the timer queue yet. The result
    /// has three lists of up to `max` tasks: one from the store, and one from each in-memory change
    /// buffer that has not been written to it.
    fn beyond_horizon(&self, until: Time, max: usize) -> Result<[Vec<(Time, Seq)>; 3], StoreFault> {
        let from = self.horizon.map_or(Bound::Unbounded, Bound::Excluded);
        let range = (from, Bound::Included((until, Seq(u64::MAX))));
        let layered = |layer: &Layer| {
            layer
                .beyond_horizon
                .range(range)
                .take(max)
                .copied()
                .collect()
        };
        let frozen = self.frozen.as_deref().map_or_else(Vec::new, layered);
        let stored = self.store.waiting_after(self.horizon, until, max)?;
        Ok([stored, frozen, layered(&self.dirty)])
    }

    /// Returns a lower bound on the due time of the waiting tasks that are not in the timer queue
    /// yet.
    pub(crate) fn first_beyond_horizon(&self) -> Result<Option<Time>, StoreFault> {
        let end = Time(u64::MAX);
        if self.horizon_covers(end) {
            return Ok(None);
        }
        let first = self.beyond_horizon(end, 1)?.into_iter().flatten().min();
        Ok(first.map(|(at, _)| at))
    }

    /// Loads from the store at least `limit` tasks that finished by `until`, or all of them if
    /// there are fewer. `class` selects either dead tasks, or done and cancelled ones. Tasks that
    /// changed since the last checkpoint are already in memory.
    pub(crate) fn prefetch_finished(
        &mut self,
        class: RetentionClass,
        until: Time,
        limit: usize,
    ) -> PrefetchResult {
        let class_index = class as usize;
        while self.purge_candidates[class_index].len() < limit {
            let rows = self.store.finished(
                class,
                self.purge_cursor[class_index],
                until,
                PREFETCH_BATCH.get(),
            )?;
            let Some(last) = rows.last() else {
                return Ok(());
            };
            self.purge_cursor[class_index] = Some(*last);
            for (at, seq) in rows {
                self.prefetch_record(seq)?;
                if self.liveness(seq, |record| is_finished(record, class, at))
                    == TimerLiveness::Valid
                {
                    self.purge_candidates[class_index].insert((at, seq));
                }
            }
        }
        Ok(())
    }

    /// Returns how many rows [`Table::prefetch_finished`] reads for `limit` tasks, if none is stale.
    pub(crate) fn finished_rows_needed(&self, class: RetentionClass, limit: usize) -> usize {
        let loaded = self.purge_candidates[class as usize].len();
        (limit.saturating_sub(loaded)).next_multiple_of(PREFETCH_BATCH.get())
    }

    /// Returns whether the store may hold tasks of a retention class that finished by `until`.
    pub(crate) fn may_have_purgeable(
        &self,
        class: RetentionClass,
        until: Time,
    ) -> Result<bool, StoreFault> {
        let mut after = self.purge_cursor[class as usize];
        loop {
            let rows = self
                .store
                .finished(class, after, until, PREFETCH_BATCH.get())?;
            let Some(last) = rows.last() else {
                return Ok(false);
            };
            after = Some(*last);
            let alive = |(at, seq): &(Time, Seq)| {
                self.liveness(*seq, |record| is_finished(record, class, *at))
                    != TimerLiveness::Stale
            };
            if rows.iter().any(alive) {
                return Ok(true);
            }
        }
    }

    /// Loads into memory completion reports that arrived before their task was submitted and were
    /// recorded at or before `until`: at least `limit`, or all if there are fewer.
    pub(crate) fn prefetch_marks(&mut self, until: Time, limit: usize) -> PrefetchResult {
        let shadowed = self.layers().map(|layer| layer.marks.len()).sum::<usize>();
        for (at, key) in self.store.marks_until(until, limit + shadowed)? {
            if matches!(self.lookup_mark(&key), TableLookup::NotCached)
                && let Some(mark) = self.store.mark(&key)?
            {
                self.cached_marks.insert(key.clone(), mark);
            }
            self.mark_purge_candidates.insert((at, key));
        }
        Ok(())
    }

    /// Returns whether there may be a completion report, recorded at or before `until`, for a task
    /// that has still not been submitted.
    pub(crate) fn may_have_old_marks(&self, until: Time) -> Result<bool, StoreFault> {
        if self.old_marks(until, 0).1 {
            return Ok(true);
        }
        let shadowed = self.layers().map(|layer| layer.marks.len()).sum::<usize>();
        let stored = self.store.marks_until(until, shadowed + 1)?;
        Ok(stored
            .iter()
            .any(|(_, key)| !matches!(self.lookup_mark(key), TableLookup::Absent)))
    }

    /// Loads the tasks that have an unfinished attempt and whose key hash satisfies `chosen`.
    pub(crate) fn prefetch_open(&mut self, chosen: impl Fn(u64) -> bool) -> PrefetchResult {
        let open = self.open().iter().filter(|(_, open)| chosen(open.hash));
        let seqs: Vec<Seq> = open.map(|((_, seq), _)| *seq).collect();
        seqs.into_iter().try_for_each(|seq| self.prefetch_seq(seq))
    }

    // Rotation of the change buffers at checkpoints.

    /// Freezes the buffered changes, so that a checkpoint can write them. Also returns the older
    /// half of the read cache, so that it can be freed outside the lock.
    pub(crate) fn freeze(&mut self) -> (Arc<Layer>, BTreeMap<Seq, Box<TaskRecord>>) {
        let layer = Arc::new(std::mem::take(&mut self.dirty));
        self.schedules.clear_cache();
        self.frozen = Some(layer.clone());
        self.cached_keys.clear();
        self.cached_marks.clear();
        self.purge_candidates = Default::default();
        self.mark_purge_candidates.clear();
        self.purge_cursor = [None; 2];
        self.read_cache.swap(0, 1);
        (layer, std::mem::take(&mut self.read_cache[0]))
    }

    /// Called when a checkpoint has been written. Keeps its buffer of changes in memory as a read
    /// cache, and returns the buffers that the caller should free.
    ///
    /// The previous checkpoint's buffer is always returned. So is this checkpoint's if it is large,
    /// so that a burst of submits does not hold memory until the next checkpoint.
    pub(crate) fn settle(&mut self) -> Result<Vec<Arc<Layer>>, StoreFault> {
        self.generation = StoreGeneration::default();
        self.store.refresh()?;
        // Forget which tasks were loaded for purging, so that they are loaded again. Their records
        // may be in the change buffer that is being freed.
        self.purge_candidates = Default::default();
        self.mark_purge_candidates.clear();
        self.purge_cursor = [None; 2];
        let mut old: Vec<Arc<Layer>> = self.settled.take().into_iter().collect();
        let size =
            |layer: &Layer| layer.deltas.len() + layer.archived.len() + layer.schedule_weight;
        match self.frozen.take() {
            Some(layer) if size(&layer) <= SETTLED_MAX.get() => {
                self.settled = Some(layer);
            }
            layer => old.extend(layer),
        }
        Ok(old)
    }
}
