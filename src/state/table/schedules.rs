//! The schedule table: the only place where schedules change. It keeps their index, their totals and
//! the state hash consistent with them.
//!
//! From feature level 13, schedules are read from the store on demand, like tasks. Below that level
//! the store has no schedule index, so all schedules and their index are kept in memory.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Table, TableLookup};
use crate::bugs::{self, Bug};
use crate::model::{Schedule, ScheduleLimits, Seq, Time, schedule_of_run};
use crate::state::record::layer::schedule_weight;
use crate::state::record::schedule_hash::schedule_hash;
use crate::state::record::schedule_index::{
    IndexChanges, IndexSection, IndexedSchedule, ScheduleDue, failing_row, indexed_id,
};
use crate::state::record::schedule_stats::{ScheduleCounts, ScheduleStats};
use crate::state::store::StoreFault;

/// A schedule that needs the planner: at a time, or now if there is none.
pub type Wakeup = (Option<ScheduleDue>, Arc<str>);

pub(crate) struct ScheduleTable {
    /// The schedules that are never evicted. Deleted ones are among them, so that any deletion can
    /// drop the oldest.
    resident: BTreeMap<Arc<str>, Arc<Schedule>>,
    /// The whole index, below feature level 13.
    pub(super) memory_index: Option<IndexChanges>,
    /// Unchanged schedules that were read since the latest checkpoint began.
    cache: BTreeMap<Arc<str>, Arc<Schedule>>,
    cache_weight: usize,
    pub(crate) stats: ScheduleStats,
    pub(crate) limits: ScheduleLimits,
    /// No schedule is due before this time. Scans start here, because the store would otherwise have
    /// to skip all the entries that were deleted since its last merge.
    pub(crate) first_due: Cell<Time>,
    /// While a planner runs: the time up to which it wants to know of schedules that become due.
    pub(crate) watched_until: Option<Time>,
    /// What the planner has yet to learn. Not replicated.
    pub(crate) wakeups: BTreeSet<Wakeup>,
}

/// What was derived from a schedule before a change.
#[derive(Default)]
pub(crate) struct DerivedSchedule {
    indexed: IndexedSchedule,
    counts: ScheduleCounts,
    is_failing: bool,
    /// The schedule's share of the dirty layer's weight.
    weight: usize,
}

impl Default for ScheduleTable {
    fn default() -> ScheduleTable {
        ScheduleTable {
            resident: BTreeMap::new(),
            memory_index: Some(IndexChanges::new()),
            cache: BTreeMap::new(),
            cache_weight: 0,
            stats: ScheduleStats::default(),
            limits: ScheduleLimits::default(),
            first_due: Cell::new(Time(0)),
            watched_until: None,
            wakeups: BTreeSet::new(),
        }
    }
}

impl ScheduleTable {
    pub(crate) fn is_on_disk(&self) -> bool {
        self.memory_index.is_none()
    }

    /// Returns the approximate memory of the read cache, as a number of tasks.
    pub(crate) fn cached(&self) -> usize {
        self.cache_weight
    }

    pub(crate) fn clear_cache(&mut self) {
        self.cache.clear();
        self.cache_weight = 0;
    }

    /// Returns the id of the schedule that was deleted first.
    pub(crate) fn oldest_deleted(&self) -> Option<Arc<str>> {
        let schedules = self.resident.values();
        let deleted = schedules.filter_map(|s| Some((s.deleted.as_ref()?.0, &s.id)));
        deleted.min().map(|(_, id)| id.clone())
    }

    pub(crate) fn indexed(&self, s: &Schedule) -> IndexedSchedule {
        let mut indexed = IndexedSchedule::of(s);
        // Below feature level 13, `next` may be left over from an earlier version.
        indexed.ready |= !self.is_on_disk() && s.due_version().is_some();
        indexed
    }

    fn wake_planner(&mut self, id: &Arc<str>, indexed: &IndexedSchedule) {
        let Some(until) = self.watched_until else {
            return;
        };
        let due = indexed.due.filter(|_| !indexed.ready);
        if indexed.ready || due.is_some_and(|due| due.at <= until) {
            self.wakeups.insert((due, id.clone()));
        }
    }
}

impl Table {
    /// Loads what must be in memory after a start. `stats` is `None` if the store has no schedule
    /// index.
    pub(crate) fn open_schedules(
        &mut self,
        stats: Option<ScheduleStats>,
    ) -> Result<(), StoreFault> {
        let Some(stats) = stats else {
            for schedule in self.store.schedules_after(None, usize::MAX)? {
                let indexed = self.schedules.indexed(&schedule);
                self.reindex(&schedule.id, &IndexedSchedule::default(), &indexed);
                self.schedules.stats.add(&schedule);
                let id = schedule.id.clone();
                self.schedules.resident.insert(id, Arc::new(schedule));
            }
            return Ok(());
        };
        self.schedules.stats = stats;
        self.schedules.memory_index = None;
        let from = IndexSection::Deleted.key(&[]);
        let to = IndexSection::Deleted.key(&[&[0xff]]);
        for (key, _) in self.store.schedule_index(&from, &to, usize::MAX)? {
            let id = indexed_id(&key);
            let missing = || StoreFault(format!("deleted schedule {id} is not in the store"));
            let schedule = self.store.schedule(id)?.ok_or_else(missing)?;
            self.schedules
                .resident
                .insert(id.into(), Arc::new(schedule));
        }
        Ok(())
    }

    /// Switches to feature level 13: the next checkpoint writes the whole index, and the planner
    /// computes every schedule's `next` again.
    pub(crate) fn move_schedules_to_disk(&mut self) {
        let ids: Vec<_> = self.schedules.resident.keys().cloned().collect();
        let taken: Vec<_> = ids.iter().filter_map(|id| self.take_schedule(id)).collect();
        self.schedules.memory_index = None;
        for (mut schedule, old) in taken {
            Arc::make_mut(&mut schedule).next = None;
            let indexed = IndexedSchedule::default();
            self.insert_schedule(schedule, DerivedSchedule { indexed, ..old });
        }
    }

    pub(super) fn lookup_schedule(&self, id: &str) -> TableLookup<&Arc<Schedule>> {
        match self.layers().find_map(|layer| layer.schedules.get(id)) {
            Some(Some(schedule)) => TableLookup::Found(schedule),
            Some(None) => TableLookup::Absent,
            None => match (self.schedules.resident.get(id)).or(self.schedules.cache.get(id)) {
                Some(schedule) => TableLookup::Found(schedule),
                None if self.schedules.is_on_disk() => TableLookup::NotCached,
                None => TableLookup::Absent,
            },
        }
    }

    /// Returns a schedule that was prefetched. One that is being edited is absent.
    pub(crate) fn schedule(&self, id: &str) -> Option<&Arc<Schedule>> {
        match self.lookup_schedule(id) {
            TableLookup::Found(schedule) => Some(schedule),
            TableLookup::Absent => None,
            TableLookup::NotCached => {
                debug_assert!(
                    bugs::on(Bug::RunEndMissed) || !matches!(self.store.schedule(id), Ok(Some(_))),
                    "schedule {id} was not prefetched"
                );
                None
            }
        }
    }

    /// Returns the prefetched schedule of which task `seq` is an unfinished run.
    pub(crate) fn run_of(&self, seq: Seq) -> Option<&Arc<Schedule>> {
        let schedule = self.schedule(&self.possible_schedule(seq)?)?;
        let is_listed = schedule.running.iter().any(|run| run.seq == seq);
        is_listed.then_some(schedule)
    }

    fn possible_schedule(&self, seq: Seq) -> Option<String> {
        let has_runs = self.schedules.stats.counts.running > 0;
        schedule_of_run(&has_runs.then(|| self.task(seq))??.key)
    }

    pub(crate) fn prefetch_schedule(&mut self, id: &str) -> Result<(), StoreFault> {
        if matches!(self.lookup_schedule(id), TableLookup::NotCached)
            && let Some(schedule) = self.store.schedule(id)?
        {
            self.schedules.cache_weight += schedule_weight(&schedule);
            let id = schedule.id.clone();
            self.schedules.cache.insert(id, Arc::new(schedule));
        }
        Ok(())
    }

    /// Loads the schedule of task `seq`, if the task may be a run of one. A run that has finished
    /// before needs it too, because it can finish again.
    pub(super) fn prefetch_schedule_of(&mut self, seq: Seq) -> Result<(), StoreFault> {
        let id = match self.task(seq) {
            Some(task) if task.ended => schedule_of_run(&task.key),
            _ => self.possible_schedule(seq),
        };
        match id {
            Some(id) if !bugs::on(Bug::RunEndMissed) => self.prefetch_schedule(&id),
            _ => Ok(()),
        }
    }

    /// Removes a schedule, so that the caller can change it and insert it again.
    pub(crate) fn take_schedule(&mut self, id: &str) -> Option<(Arc<Schedule>, DerivedSchedule)> {
        let schedule = self.schedule(id)?.clone();
        let weight = schedule_weight(&schedule);
        let was_dirty = self.dirty.schedules.insert(schedule.id.clone(), None);
        self.schedules.resident.remove(id);
        if self.schedules.cache.remove(id).is_some() {
            self.schedules.cache_weight -= weight;
        }
        self.hash.remove(schedule_hash(&schedule));
        let derived = DerivedSchedule {
            indexed: self.schedules.indexed(&schedule),
            counts: ScheduleCounts::of(&schedule),
            is_failing: schedule.is_failing(),
            weight: was_dirty.flatten().map_or(0, |_| weight),
        };
        Some((schedule, derived))
    }

    /// `old` comes from [`Table::take_schedule`], or is the default for a new schedule.
    pub(crate) fn insert_schedule(&mut self, schedule: Arc<Schedule>, old: DerivedSchedule) {
        let id = schedule.id.clone();
        let indexed = self.schedules.indexed(&schedule);
        self.hash.add(schedule_hash(&schedule));
        let counts = ScheduleCounts::of(&schedule);
        self.schedules.stats.replace(&id, old.counts, counts);
        self.reindex(&id, &old.indexed, &indexed);
        let is_failing = schedule.is_failing();
        if self.has_work_items && (is_failing || old.is_failing) {
            let (key, value) = failing_row(&id);
            (self.dirty.schedule_index).insert(key, is_failing.then_some(value));
        }
        self.schedules.wake_planner(&id, &indexed);
        if schedule.deleted.is_some() || !self.schedules.is_on_disk() {
            self.schedules.resident.insert(id.clone(), schedule.clone());
        }
        self.dirty.schedule_weight += schedule_weight(&schedule);
        self.dirty.schedule_weight -= old.weight;
        self.dirty.schedules.insert(id, Some(schedule));
    }

    pub(crate) fn drop_schedule(&mut self, id: &str) {
        if let Some((_, old)) = self.take_schedule(id) {
            let none = ScheduleCounts::default();
            self.schedules.stats.replace(id, old.counts, none);
            self.reindex(id, &old.indexed, &IndexedSchedule::default());
            self.dirty.schedule_weight = self.dirty.schedule_weight - old.weight + 1;
        }
    }

    /// Tells the planner about a schedule that has not changed, because its proposal was outdated.
    pub(crate) fn request_replan(&mut self, id: &Arc<str>) {
        if let Some(indexed) = self.schedule(id).map(|s| self.schedules.indexed(s)) {
            self.schedules.wake_planner(id, &indexed);
        }
    }

    fn reindex(&mut self, id: &str, old: &IndexedSchedule, new: &IndexedSchedule) {
        let schedules = &mut self.schedules;
        if let Some(due) = new.due {
            schedules
                .first_due
                .set(schedules.first_due.get().min(due.at));
        }
        for (key, _) in old.rows_unlike(new, id) {
            match &mut schedules.memory_index {
                Some(index) => index.remove(&key),
                None => self.dirty.schedule_index.insert(key, None),
            };
        }
        let index = schedules.memory_index.as_mut();
        let index = index.unwrap_or(&mut self.dirty.schedule_index);
        for (key, value) in new.rows_unlike(old, id) {
            index.insert(key, Some(value));
        }
    }
}
