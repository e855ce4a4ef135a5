//! The indexes that depend on a task's stage: counts, timers, open attempts and finish order.

use super::timer_queue::{TimerLiveness, TimerQueue};
use super::{OpenAttemptEntry, Table, TableLookup};
use crate::bugs::{self, Bug};
use crate::model::{Seq, Stage, Task, Ticket, Time};
use crate::state::record::RetentionClass;
use crate::state::record::layer::{has_deadline, has_deadline_at, is_due_at};
use crate::state::record::task::TaskRecord;

impl Table {
    pub(super) fn count(&mut self, record: &TaskRecord, increment: bool) {
        let stage = Some(record.reported_stage(self.flows.watermark));
        let (from, to) = if increment {
            (None, stage)
        } else {
            (stage, None)
        };
        self.counts.change(&record.task.key.app, from, to, 1);
    }

    pub(super) fn recount(&mut self, record: &TaskRecord, before: Stage) {
        let stage = record.reported_stage(self.flows.watermark);
        if stage != before {
            (self.counts).change(&record.task.key.app, Some(before), Some(stage), 1);
        }
    }

    /// Returns whether a waiting task that is due at `at` is due soon enough to be kept in the
    /// in-memory timer queue.
    fn is_within_horizon(&self, at: Time, seq: Seq) -> bool {
        Some((at, seq)) <= self.horizon
    }

    /// Adds a task to every index that its stage requires.
    pub(super) fn index(&mut self, record: &TaskRecord) {
        let Task { stage, at, seq, .. } = record.task;
        let lost = bugs::on(Bug::RetryLost) && stage == Stage::Retrying;
        if let Some(slot) = record.waiting_slot() {
            self.flows.add_waiting(record, slot);
            for (key, value) in record.flow_entries() {
                self.dirty.flow_index.insert(key, value);
            }
            if lost {
                self.flows.remove_waiting(record, slot);
                self.dirty
                    .flow_index
                    .remove((slot.flow, record.position(slot)));
            }
        } else if stage.is_waiting() && self.flows.enabled {
            self.flows.count_unassigned((at, seq), true);
        } else if stage.is_waiting() && !lost {
            if self.is_within_horizon(at, seq) {
                self.waiting.insert(at, seq)
            } else {
                self.dirty.beyond_horizon.insert((at, seq));
            }
        }
        self.index_open(record);
        if let Some(flow) = record.held_flow() {
            self.flows.set_holder(flow, Some(&record.task));
        }
        if let Some(class) = RetentionClass::of(stage) {
            self.dirty.finished[class as usize].insert((at, seq));
        }
    }

    /// Adds a task to the indexes that exist only in memory: deadlines and unfinished attempts.
    pub(crate) fn index_open(&mut self, record: &TaskRecord) {
        let task = &record.task;
        let slot = record.extras.slot;
        if task.stage.is_open() || task.stage == Stage::Accepted {
            self.flows.count_open(task, slot, true);
        }
        if record.is_superseded() {
            self.flows.superseded.insert((task.at, task.seq));
        }
        if has_deadline(task.stage) {
            self.index_deadline(task);
        }
        if !task.stage.is_open() {
            return;
        }
        if let Some(ticket) = Ticket::of(&task.spec) {
            self.queues.insert(task, &ticket);
        } else {
            let open = OpenAttemptEntry {
                fence: task.fence,
                owner: task.owner,
                hash: self.shard_hash(&task.key, slot.map(|slot| slot.flow)),
                started: task.stage == Stage::Running,
            };
            self.open.insert((task.at, task.seq), open);
        }
    }

    pub(super) fn unindex(&mut self, record: &TaskRecord) {
        let task = &record.task;
        let stage = task.stage;
        let at = task.at;
        let seq = task.seq;
        if let Some(flow) = record.held_flow() {
            self.flows.set_holder(flow, None);
        }
        if stage.is_open() || stage == Stage::Accepted {
            self.flows.count_open(task, record.extras.slot, false);
            self.flows.superseded.remove(&(at, seq));
        }
        if let Some(slot) = record.waiting_slot() {
            self.flows.remove_waiting(record, slot);
            for (key, _) in record.flow_entries() {
                self.dirty.flow_index.remove(key);
            }
        } else if stage.is_waiting() && self.flows.enabled {
            self.flows.count_unassigned((at, seq), false);
        } else if stage.is_waiting() {
            if self.is_within_horizon(at, seq) {
                self.waiting.invalidate(at, seq)
            } else {
                self.dirty.beyond_horizon.remove(&(at, seq));
            }
        }
        if has_deadline(stage) {
            self.unindex_deadline(task);
        }
        if stage.is_open() {
            match Ticket::of(&task.spec) {
                Some(ticket) => self.queues.remove(task, &ticket),
                None => drop(self.open.remove(&(at, seq))),
            }
        }
        if let Some(class) = RetentionClass::of(stage) {
            self.dirty.finished[class as usize].remove(&(at, seq));
            self.purge_candidates[class as usize].remove(&(at, seq));
        }
    }

    /// Takes up to `max` waiting tasks that are due by `until`, in (time, seq) order, and returns
    /// whether more remain. The caller must change their stage.
    pub(crate) fn take_due(&mut self, until: Time, max: usize) -> (Vec<Seq>, bool) {
        let mut queue = std::mem::replace(&mut self.waiting, TimerQueue::new());
        let taken = queue.take(until, max, |at, seq| {
            self.liveness(seq, |record| is_due_at(record, at))
        });
        self.waiting = queue;
        taken
    }

    pub(crate) fn liveness(
        &self,
        seq: Seq,
        is_valid: impl Fn(&TaskRecord) -> bool,
    ) -> TimerLiveness {
        match self.lookup_record(seq) {
            TableLookup::Found(record) if is_valid(record) => TimerLiveness::Valid,
            TableLookup::NotCached => TimerLiveness::Unknown,
            _ => TimerLiveness::Stale,
        }
    }

    /// Compacts the timer queues when most of their entries are stale.
    pub(crate) fn sweep(&mut self) {
        let mut waiting = std::mem::replace(&mut self.waiting, TimerQueue::new());
        waiting.sweep(|at, seq| self.liveness(seq, |record| is_due_at(record, at)));
        self.waiting = waiting;
        let mut deadlines = std::mem::replace(&mut self.deadlines, TimerQueue::new());
        deadlines.sweep(|at, seq| self.liveness(seq, |record| has_deadline_at(record, at)));
        self.deadlines = deadlines;
    }

    /// Returns up to `max` tasks of the retention class `class` that finished by `until`, oldest
    /// first, and whether more remain.
    ///
    /// Does not read the disk: `prepare` has already loaded as many tasks as one log entry can
    /// purge.
    pub(crate) fn finished(
        &self,
        class: RetentionClass,
        until: Time,
        max: usize,
    ) -> (Vec<Seq>, bool) {
        let end = ..=(until, Seq(u64::MAX));
        let is_valid = |(at, seq): &&(Time, Seq)| {
            self.task(*seq)
                .is_some_and(|t| RetentionClass::of(t.stage) == Some(class) && t.at == *at)
                || bugs::on(Bug::RetireDropsPending) && self.task(*seq).is_some()
        };
        let mut found: Vec<(Time, Seq)> = Vec::new();
        let layered = self.layers().map(|layer| &layer.finished[class as usize]);
        for set in layered.chain([&self.purge_candidates[class as usize]]) {
            found.extend(set.range(end).filter(is_valid).take(max + 1));
        }
        found.sort_unstable();
        found.dedup();
        if bugs::on(Bug::HashedOrder) {
            bugs::as_hashed(&mut found);
        }
        let more = found.len() > max;
        found.truncate(max);
        (found.into_iter().map(|(_, seq)| seq).collect(), more)
    }
}
