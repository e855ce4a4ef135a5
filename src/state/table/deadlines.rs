//! Indexes the deadlines of running and accepted tasks.
//!
//! A deadline is normally in the timer queue, where a `Trigger` event finds it and times out the
//! attempt. While its application is paused by a restore from backup, it is in that application's
//! suspended set instead. Suspension does not change the task's record.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Table;
use crate::model::{Seq, Task, Time};
use crate::state::record::layer::has_deadline_at;
use crate::state::record::task::TaskRecord;
use crate::state::table::timer_queue::{TimerLiveness, TimerQueue};

/// Bounds the time that [`Table::has_expired_deadline`] holds the state lock.
const STORE_READS_MAX: usize = 64;

/// For each application that is paused by a restore from backup, the deadlines of its tasks, which
/// are not enforced until it is resumed. An application without such tasks maps to an empty set.
pub(crate) type Suspended = BTreeMap<Arc<str>, BTreeSet<(Time, Seq)>>;

impl Table {
    pub(super) fn index_deadline(&mut self, task: &Task) {
        match self.suspended.get_mut(&task.key.app) {
            Some(suspended) => drop(suspended.insert((task.at, task.seq))),
            None => self.deadlines.insert(task.at, task.seq),
        }
    }

    pub(super) fn unindex_deadline(&mut self, task: &Task) {
        match self.suspended.get_mut(&task.key.app) {
            Some(suspended) => drop(suspended.remove(&(task.at, task.seq))),
            None => self.deadlines.invalidate(task.at, task.seq),
        }
    }

    /// Takes up to `max` tasks whose deadline has passed, and returns whether more remain.
    pub(crate) fn take_deadlines(&mut self, now: Time, max: usize) -> (Vec<Seq>, bool) {
        let mut queue = std::mem::replace(&mut self.deadlines, TimerQueue::new());
        let taken = queue.take(now, max, |at, seq| {
            self.liveness(seq, |record| has_deadline_at(record, at))
        });
        self.deadlines = queue;
        taken
    }

    /// Returns whether a deadline may have passed, so that the leader must propose an event.
    ///
    /// A finished attempt leaves its entry in the timer queue, and its task has usually left memory
    /// when that entry is due. Reading the task from the store saves an event that would do nothing.
    pub(crate) fn has_expired_deadline(&mut self, now: Time) -> bool {
        let reads = Cell::new(0);
        let mut queue = std::mem::replace(&mut self.deadlines, TimerQueue::new());
        let (_, may_have) = queue.take(now, 0, |at, seq| {
            let is_valid = |record: &TaskRecord| has_deadline_at(record, at);
            let liveness = self.liveness(seq, is_valid);
            if liveness != TimerLiveness::Unknown || reads.get() == STORE_READS_MAX {
                return liveness;
            }
            reads.set(reads.get() + 1);
            match self.store.record(seq) {
                Ok(record) if !record.as_ref().is_some_and(is_valid) => TimerLiveness::Stale,
                // Applying the event loads the task, and reports an error in doing so.
                _ => TimerLiveness::Unknown,
            }
        });
        self.deadlines = queue;
        may_have
    }

    /// Moves the task deadlines of `app`, which a restore from backup had suspended, back into the
    /// timer queue, so that those tasks can time out again.
    pub(crate) fn release_deadlines(&mut self, app: &str) {
        for (at, seq) in self.suspended.remove(app).unwrap_or_default() {
            self.deadlines.insert(at, seq);
        }
    }
}
