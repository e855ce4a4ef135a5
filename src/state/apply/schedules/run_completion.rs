//! Tracks the end of a schedule's runs, and repairs inconsistent run bookkeeping.

use std::sync::Arc;

use super::{has_startable_occurrence, resolve_queued};
use crate::model::{Fate, Seq, Stage};
use crate::state::apply::State;
use crate::state::records::EntryContext;

impl State {
    /// Called when task `seq` finishes. If the task is a run of a schedule, records the end of the
    /// run, so that the schedule's next run can start.
    pub(in crate::state) fn on_run_finished(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        stage: Stage,
    ) {
        let Some(id) = self.table.schedules.runs.remove(&seq) else {
            return;
        };
        let needs_planner = self.edit_schedule(&id, |_, s| {
            let at = s.running.iter().position(|run| run.seq == seq);
            if let Some(run) = at.map(|at| s.running.remove(at)) {
                s.rewrite(run.line, |fire| fire.ended = Some((entry.now, stage)));
            }
            has_startable_occurrence(s)
        });
        if needs_planner == Some(true) {
            self.request_replan(&id);
        }
    }

    /// Repairs the bookkeeping for task `seq`, which schedule `id` lists as running although the
    /// task has finished, was purged (`stage` is `None`) or is missing from the task-to-schedule
    /// index. Returns whether anything changed.
    pub(in crate::state) fn repair_run(
        &mut self,
        entry: EntryContext,
        id: &Arc<str>,
        seq: Seq,
        stage: Option<Stage>,
    ) -> bool {
        let Some(s) = self.table.schedule(id) else {
            return false;
        };
        if !s.running.iter().any(|run| run.seq == seq) {
            return false;
        }
        if stage.is_some_and(|stage| !stage.is_final()) {
            let previous = self.table.schedules.runs.insert(seq, id.clone());
            return previous.as_ref() != Some(id);
        }
        self.table.schedules.runs.insert(seq, id.clone());
        self.on_run_finished(entry, seq, stage.unwrap_or(Stage::Cancelled));
        true
    }

    /// Removes a task from the task-to-schedule index if its schedule does not list it as a run.
    /// Returns whether anything changed.
    pub(in crate::state) fn remove_orphan_run(&mut self, seq: Seq) -> bool {
        let Some(id) = self.table.run_of(seq) else {
            return false;
        };
        let schedule = self.table.schedule(id);
        if schedule.is_some_and(|s| s.running.iter().any(|run| run.seq == seq)) {
            return false;
        }
        self.table.schedules.runs.remove(&seq).is_some()
    }

    /// Repairs a run history entry that shows an occurrence as queued although it is not in the
    /// schedule's queue, by marking it as missed. Returns whether anything changed.
    pub(in crate::state) fn repair_queued_entry(
        &mut self,
        entry: EntryContext,
        id: &str,
        entry_number: u64,
    ) -> bool {
        let missed = self.edit_schedule(id, |_, s| {
            let fire = s
                .line(entry_number)
                .filter(|fire| fire.fate == Fate::Queued);
            let lost = fire.filter(|_| s.queue.iter().all(|queued| queued.line != entry_number));
            let cause = lost.map(|fire| fire.cause);
            cause.map(|cause| resolve_queued(s, entry, entry_number, cause, Fate::Missed, None))
        });
        missed.flatten().is_some()
    }
}
