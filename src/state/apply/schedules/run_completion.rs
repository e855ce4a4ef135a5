//! Tracks the end of a schedule's runs, pauses it after repeated failures, and repairs inconsistent
//! run bookkeeping.

use super::resolve_queued;
use crate::bugs::{self, Bug};
use crate::model::{Fate, PauseSchedule, RoutingFields, Schedule, Seq, Stage, schedule_of_run};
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
            if stage == Stage::Dead {
                self.pause_after_failures(entry, &id);
            }
        }
    }

    /// Called when task `seq` has finished again after a manual retry. If it is a run, its history
    /// entry takes the new result. The entry keeps its time, from which a fixed delay is counted.
    pub(in crate::state) fn on_run_finished_again(&mut self, seq: Seq, stage: Stage) {
        let has_result = matches!(stage, Stage::Done | Stage::Dead);
        if !self.table.has_work_items || !has_result || bugs::on(Bug::RetriedRunStaysDead) {
            return;
        }
        let task = self.table.task(seq).filter(|task| {
            RoutingFields::of(&task.spec).is_some_and(|fields| fields.schedule.is_some())
        });
        let Some(id) = task.and_then(|task| schedule_of_run(&task.key)) else {
            return;
        };
        let entry = self.table.schedule(&id).and_then(|s| {
            let position = s.fires.iter().rposition(|fire| fire.seq == Some(seq))?;
            let (at, recorded) = s.fires[position].ended?;
            (recorded != stage).then_some((s.first + position as u64, at))
        });
        if let Some((line, at)) = entry {
            self.edit_schedule(&id, |_, s| {
                s.rewrite(line, |fire| fire.ended = Some((at, stage)))
            });
        }
    }

    fn pause_after_failures(&mut self, entry: EntryContext, id: &str) {
        let counts = (self.table.schedule(id)).and_then(|s| s.failures_towards_pause());
        let Some((failures, limit)) = counts else {
            return;
        };
        let is_paused = self.table.schedule(id).is_some_and(|s| s.paused.is_some());
        if is_paused || failures < limit + usize::from(bugs::on(Bug::PausesOneFailureLate)) {
            return;
        }
        let reason = match failures {
            1 => "a run failed".to_owned(),
            _ => format!("{failures} runs in a row failed"),
        };
        let pause = PauseSchedule {
            id: id.into(),
            paused: true,
            reason: Some(reason.into()),
            by: Schedule::ACTOR.into(),
        };
        self.pause_schedule(entry, pause);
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
