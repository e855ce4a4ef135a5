//! The schedule table. All schedules are kept in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::Table;
use crate::model::{Cause, Schedule, Seq, Time};
use crate::state::records::schedule_hash::schedule_hash;
use crate::state::records::state_hash::StateHash;

/// All schedules and the indexes derived from them.
#[derive(Default)]
pub(crate) struct ScheduleTable {
    pub(crate) all: BTreeMap<Arc<str>, (StateHash, Arc<Schedule>)>,
    /// Maps the task of each unfinished schedule run to the id of its schedule.
    pub(crate) runs: BTreeMap<Seq, Arc<str>>,
    /// Schedules changed since the latest checkpoint began.
    pub(crate) changed: BTreeSet<Arc<str>>,
    /// Total size of all schedule definitions, in bytes.
    pub(crate) bytes: usize,
    /// For each schedule that ran occurrences too early because a clock was ahead, the planned time
    /// of the last such occurrence. Derived from the run history.
    pub(crate) ahead: BTreeMap<Arc<str>, Time>,
    /// Ids of the schedules whose next occurrences must be computed again. Not replicated.
    pub(crate) needs_replan: BTreeSet<Arc<str>>,
}

impl ScheduleTable {
    /// Recomputes the schedule's entry in `ahead`: the last occurrence that ran too early because a
    /// clock was ahead. The entry is removed once the schedule has been processed up to that time
    /// again.
    pub(crate) fn track_early_runs(&mut self, s: &Schedule) {
        let planned = s
            .fires
            .iter()
            .filter(|f| f.cause == Cause::Planned && f.fate.ran());
        let last = planned.map(|fire| fire.planned).max();
        match last.filter(|last| *last > s.watermark) {
            Some(last) => drop(self.ahead.insert(s.id.clone(), last)),
            None => drop(self.ahead.remove(&s.id)),
        }
    }
}

impl Table {
    pub(crate) fn take_schedule(&mut self, id: &str) -> Option<Arc<Schedule>> {
        let (hash, schedule) = self.schedules.all.remove(id)?;
        self.hash.remove(hash);
        self.schedules.bytes -= schedule.bytes();
        Some(schedule)
    }

    pub(crate) fn insert_schedule(&mut self, schedule: Arc<Schedule>) {
        self.schedules.changed.insert(schedule.id.clone());
        let hash = schedule_hash(&schedule);
        self.hash.add(hash);
        self.index_schedule(schedule, hash);
    }

    /// Inserts a schedule that was read from the store. Leaves the state hash unchanged, because it
    /// already includes this schedule's `hash`.
    pub(crate) fn load_schedule(&mut self, schedule: Arc<Schedule>, hash: StateHash) {
        self.schedules.track_early_runs(&schedule);
        self.index_schedule(schedule, hash);
    }

    fn index_schedule(&mut self, schedule: Arc<Schedule>, hash: StateHash) {
        let (id, all) = (schedule.id.clone(), &mut self.schedules);
        all.bytes += schedule.bytes();
        let running = schedule.running.iter();
        all.runs.extend(running.map(|run| (run.seq, id.clone())));
        all.all.insert(id, (hash, schedule));
    }

    pub(crate) fn drop_schedule(&mut self, id: &str) {
        if let Some(schedule) = self.take_schedule(id) {
            for run in &schedule.running {
                self.schedules.runs.remove(&run.seq);
            }
            self.schedules.ahead.remove(id);
            self.schedules.changed.insert(schedule.id.clone());
        }
    }

    /// Returns and clears the schedule changes since the last checkpoint.
    pub(crate) fn take_changed_schedules(&mut self) -> BTreeMap<Arc<str>, Option<Arc<Schedule>>> {
        let all = &self.schedules.all;
        let changed = std::mem::take(&mut self.schedules.changed).into_iter();
        let now = |id: Arc<str>| {
            let now = all.get(&id).map(|(_, schedule)| schedule.clone());
            (id, now)
        };
        changed.map(now).collect()
    }

    /// Returns the number of schedules that a checkpoint would write.
    pub(crate) fn schedules_dirty(&self) -> usize {
        self.schedules.changed.len()
    }

    pub(crate) fn all_schedules(&self) -> impl Iterator<Item = &Arc<Schedule>> {
        self.schedules.all.values().map(|(_, schedule)| schedule)
    }

    /// Returns the schedules after the id `after`, in order.
    pub(crate) fn schedules_after(
        &self,
        after: Option<&str>,
    ) -> impl Iterator<Item = &Arc<Schedule>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let range = self.schedules.all.range::<str, _>((from, Bound::Unbounded));
        range.map(|(_, (_, schedule))| schedule)
    }

    /// Returns the id of the schedule that started task `seq`, if the task is an unfinished run of
    /// one.
    pub(crate) fn run_of(&self, seq: Seq) -> Option<&Arc<str>> {
        self.schedules.runs.get(&seq)
    }

    /// Returns every unfinished run with its schedule.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Seq, &Arc<str>)> {
        self.schedules.runs.iter().map(|(seq, id)| (*seq, id))
    }

    pub(crate) fn schedule(&self, id: &str) -> Option<&Arc<Schedule>> {
        self.schedules.all.get(id).map(|(_, schedule)| schedule)
    }
}
