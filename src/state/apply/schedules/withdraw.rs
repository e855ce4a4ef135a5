//! Cancels or skips a schedule's pending runs when the schedule is deleted or paused. A pending run
//! has a task that exists but is not due yet. With `jitter`, or when missed runs are spread out to
//! catch up, a task may be created a day before it is due.
//!
//! Deleting a schedule cancels such runs immediately. Pausing lets them wait: a run that becomes
//! due during the pause is skipped. If the schedule is resumed first, the run happens on time, and
//! only once, because no second task is created for it.

use super::run_limit::count_runs;
use crate::bugs::{self, Bug};
use crate::model::{Cause, Fate, Level, RowKind, Running, Schedule, Seq, Stage, Time};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::task::NewRow;

impl State {
    /// Returns whether pausing or deleting a schedule also stops runs whose task exists but is not
    /// due yet. This needs a high enough cluster feature level; below it, such runs still execute.
    fn can_withdraw_runs(&self) -> bool {
        self.core.level >= Level::DEFAULTS
    }

    /// Returns whether a run due at `at` would start immediately although its schedule has been
    /// paused since before `at`. This happens when an occurrence is processed late.
    pub(super) fn would_run_while_paused(&self, s: &Schedule, at: Time, now: Time) -> bool {
        let paused = s.paused.as_ref().is_some_and(|pause| at > pause.since);
        paused
            && at <= now.max(self.core.triggered_until)
            && self.can_withdraw_runs()
            && !bugs::on(Bug::PauseIgnored)
    }

    /// Skips a due run if its schedule is paused. Returns whether the run was skipped.
    pub(in crate::state) fn skip_if_paused(&mut self, entry: EntryContext, seq: Seq) -> bool {
        if !self.can_withdraw_runs() || bugs::on(Bug::PauseIgnored) {
            return false;
        }
        let Some(s) = self.table.run_of(seq) else {
            return false;
        };
        let at = self.table.task(seq).map(|task| task.at);
        if s.paused
            .as_ref()
            .is_none_or(|pause| at <= Some(pause.since))
        {
            return false;
        }
        // If a restore from backup paused the schedule, do not skip the run: it waits with the
        // other overdue tasks.
        let by_restore = s
            .paused
            .as_ref()
            .is_some_and(|pause| &*pause.by == State::RESTORE_ACTOR);
        let task = self.table.task(seq);
        if by_restore && task.is_some_and(|task| self.is_held_by_restore(&task.key.app)) {
            return false;
        }
        // A run that was due as soon as it was created has only waited for its predecessor. Its
        // occurrence came before the pause.
        let was_queued = task.is_some_and(|task| task.at == task.created);
        if was_queued && self.core.level >= Level::WORK_ITEMS {
            return false;
        }
        let run = s.running.iter().find(|run| run.seq == seq).copied();
        let Some(run) = run.filter(|run| self.is_pending_planned_run(s, *run)) else {
            return false;
        };
        self.edit_schedule(&s.id.clone(), |state, s| {
            state.withdraw_run(entry, s, run, Fate::SkippedPaused, "its schedule is paused");
        });
        true
    }

    /// Cancels the runs of a schedule that have not been triggered yet.
    pub(super) fn withdraw_pending_runs(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        reason: &str,
    ) {
        if !self.can_withdraw_runs() {
            return;
        }
        for run in s.running.clone() {
            let pending = self
                .table
                .task(run.seq)
                .is_some_and(|task| task.stage == Stage::Scheduled && task.fence.attempt == 0);
            if pending && !self.table.is_backlogged(run.seq) {
                self.withdraw_run(entry, s, run, Fate::Cancelled, reason);
            }
        }
    }

    /// Returns whether a run comes from the schedule's own timing, not from a manual request, and
    /// its task has not been triggered yet.
    fn is_pending_planned_run(&self, s: &Schedule, run: Running) -> bool {
        let task = self.table.task(run.seq);
        let pending = task.is_some_and(|t| t.stage == Stage::Scheduled && t.fence.attempt == 0);
        pending && self.is_planned(s, run)
    }

    /// Returns whether a run comes from the schedule's own timing, not from a manual request. If
    /// the run is no longer in the run history, this is read from its task id, which contains a
    /// schedule version number only for such runs.
    fn is_planned(&self, s: &Schedule, run: Running) -> bool {
        let by_id = || {
            let id = &self.table.task(run.seq)?.key.id;
            id.rsplit(':').nth(1)?.parse::<u32>().ok()
        };
        match s.line(run.line) {
            Some(fire) => fire.cause == Cause::Planned,
            None => by_id().is_some(),
        }
    }

    fn withdraw_run(
        &mut self,
        entry: EntryContext,
        s: &mut Schedule,
        run: Running,
        fate: Fate,
        reason: &str,
    ) {
        let planned = self.is_planned(s, run);
        s.running.retain(|other| other.seq != run.seq);
        let row = NewRow::of(RowKind::Cancelled);
        self.finish(entry, run.seq, Stage::Cancelled, reason, row);
        let line = s.line(run.line).map(|f| (f.fate, f.version));
        let previous = line.map_or(Fate::Fired, |(fate, _)| fate);
        if planned {
            let counted = [previous, Fate::Fired, Fate::Late].into_iter();
            let counted = counted.map(|fate| fate as usize).find(|n| s.totals[*n] > 0);
            if let Some(n) = counted {
                s.totals[n] -= 1;
                s.totals[fate as usize] += 1;
            }
            // A withdrawn run does not count towards `max_runs`.
            if let Some((_, number)) = line {
                count_runs(s, number, -1);
            }
        }
        s.rewrite(run.line, |fire| {
            fire.fate = fate;
            // For a regular (not manual) occurrence, `tag` names the calendar that excluded it.
            // Clear that name, because no calendar caused this skip.
            fire.tag = fire.tag.take().filter(|_| fire.cause != Cause::Planned);
            fire.decided = entry.now;
            fire.index = entry.index;
            fire.ended = Some((entry.now, Stage::Cancelled));
        });
    }
}
