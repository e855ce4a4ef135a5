//! Indexes the deadlines of running and accepted tasks.
//!
//! A deadline is either in the queue that triggers read or, while a restore holds its application,
//! in that application's suspended set. Suspension does not change the task's record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Table;
use crate::model::{Seq, Task, Time};
use crate::state::records::layer::has_deadline_at;
use crate::state::table::timer_queue::TimerQueue;

/// Deadlines by held application. Every held application has an entry, even an empty one.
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

    /// Like [`Table::take_due`], for deadlines that have passed.
    pub(crate) fn take_deadlines(&mut self, now: Time, max: usize) -> (Vec<Seq>, bool) {
        let mut queue = std::mem::replace(&mut self.deadlines, TimerQueue::new());
        let taken = queue.take(now, max, |at, seq| {
            self.liveness(seq, |record| has_deadline_at(record, at))
        });
        self.deadlines = queue;
        taken
    }

    /// Makes the suspended deadlines of `app` visible to triggers.
    pub(crate) fn release_deadlines(&mut self, app: &str) {
        for (at, seq) in self.suspended.remove(app).unwrap_or_default() {
            self.deadlines.insert(at, seq);
        }
    }
}
