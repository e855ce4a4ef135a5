//! Tracks the end of a schedule's runs, and repairs inconsistent run bookkeeping.

use super::resolve_queued;
use crate::model::{Fate, Seq, Stage};
use crate::state::apply::State;
use crate::state::record::EntryContext;

impl State {
    /// Called when task `seq` finishes. If the task is a run of a schedule, records the end of the
    /// run, so that the schedule's next run can start.
    pub(in crate::state) fn on_run_finished(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        stage: Stage,
    ) {
        if let Some(id) = self.table.run_of(seq).map(|s| s.id.clone()) {
            self.end_run(entry, &id, seq, stage);
        }
    }

    /// Records the end of a run. Returns whether the schedule listed it as unfinished.
    pub(in crate::state) fn end_run(
        &mut self,
        entry: EntryContext,
        id: &str,
        seq: Seq,
        stage: Stage,
    ) -> bool {
        let ended = self.edit_schedule(id, |_, s| {
            let run = s
                .running
                .remove(s.running.iter().position(|run| run.seq == seq)?);
            s.rewrite(run.line, |fire| fire.ended = Some((entry.now, stage)));
            Some(())
        });
        ended.flatten().is_some()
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
