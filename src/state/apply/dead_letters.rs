//! Retries dead tasks, with or without a correction, and purges finished tasks on request.
//!
//! A retry is a manual run: the task's schedule and group have already counted its first outcome.
//! It joins the end of its flow, but keeps its place in an ordered key. Correction and run are one event, so no attempt can start
//! between them.

use crate::bugs::{self, Bug};
use crate::model::{IfMatch, Key, Outcome, PurgeTask, Refusal, RetryDead, RowKind, Seq, Stage};
use crate::state::apply::State;
use crate::state::apply::purged_ids::PurgeCause;
use crate::state::apply::tasks::set_spec;
use crate::state::record::EntryContext;
use crate::state::record::task::NewRow;

impl State {
    pub(super) fn retry_dead(&mut self, entry: EntryContext, event: RetryDead) -> Outcome {
        let seq = match self.find_in_stage(&event.key, event.if_match, |s| s == Stage::Dead) {
            Ok(seq) => seq,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        let due = event.when.resolve(entry.now);
        if let Some(spec) = event.spec.filter(|_| !bugs::on(Bug::CorrectionLost)) {
            let row = NewRow {
                until: due,
                by: Some(event.by.clone()),
                ..NewRow::of(RowKind::Changed)
            };
            self.table.edit_with_work(entry, seq, row, |task, work| {
                set_spec(entry, task, work, spec)
            });
        }
        if due == entry.now {
            self.run_now(entry, seq, event.by)
        } else {
            self.wait_again(entry, seq, RowKind::Run, due, event.by)
        }
        self.task_outcome(seq, false)
    }

    /// Erases a finished task, and the history of all earlier tasks with its key. If only such history
    /// is left, a precondition on any version erases that.
    pub(super) fn purge_task(&mut self, entry: EntryContext, event: &PurgeTask) -> Outcome {
        let seq = match self.find_in_stage(&event.key, event.if_match, Stage::is_final) {
            Ok(seq) => seq,
            Err(Refusal::Unknown) if event.if_match.is_some() && self.table.has_work_items => {
                self.table.dirty.erase_archived(&event.key);
                return Outcome::Folded;
            }
            Err(refusal) => return Outcome::Refused(refusal),
        };
        let outcome = self.task_outcome(seq, false);
        let mut floor = self.memos.purge_floor();
        self.remember_purged(entry, seq, PurgeCause::Request, &mut floor);
        self.store_purge_floor(entry, floor);
        self.table.erase(seq, entry.stamp);
        if self.table.has_work_items && !bugs::on(Bug::PurgeKeepsHistory) {
            self.table.dirty.erase_archived(&event.key);
        }
        outcome
    }

    fn find_in_stage(
        &self,
        key: &Key,
        if_match: IfMatch,
        is_allowed: impl Fn(Stage) -> bool,
    ) -> Result<Seq, Refusal> {
        let task = self.find_matching(key, if_match)?;
        let stage = self.table.reported_stage(task.seq).unwrap_or(task.stage);
        if is_allowed(stage) {
            Ok(task.seq)
        } else {
            Err(Refusal::Stage { stage })
        }
    }
}
