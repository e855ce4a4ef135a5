//! Runs that were planned, and whose instant is yet to come: with `jitter`, or caught up with at a pace,
//! that may be a day later. What became of their schedule meanwhile counts.
//!
//! Deleted, it takes them with it at once. Paused, it lets them wait: whichever instant comes while it is
//! paused is left out, like an occurrence planned then; and should it go on before, they run in time, each
//! once, because nobody has planned them anew.

use super::of;
use crate::bugs::{self, Bug};
use crate::model::{Cause, Fate, Level, RowKind, Running, Schedule, Seq, Stage, Time};
use crate::state::fold::State;
use crate::state::records::Entry;
use crate::state::records::record::NewRow;

impl State {
    /// Before this level what was planned ran.
    fn withdraws(&self) -> bool {
        self.core.level >= Level::DEFAULTS
    }

    /// Whether what is taken up late would run in a pause that has begun before its instant.
    pub(super) fn would_disturb(&self, s: &Schedule, at: Time, now: Time) -> bool {
        let paused = s.paused.as_ref().is_some_and(|pause| at > pause.since);
        paused && at <= now.max(self.core.hand) && self.withdraws() && !bugs::on(Bug::PauseIgnored)
    }

    /// Leaves out a run that is due now, if its schedule is paused. Says whether that was so.
    pub(in crate::state) fn leave_out(&mut self, entry: Entry, seq: Seq) -> bool {
        if !self.withdraws() || bugs::on(Bug::PauseIgnored) {
            return false;
        }
        let Some(id) = self.table.run_of(seq).cloned() else {
            return false;
        };
        let at = self.table.task(seq).map(|task| task.at);
        let Some(s) = self.table.schedule(&id) else {
            return false;
        };
        if s.paused
            .as_ref()
            .is_none_or(|pause| at <= Some(pause.since))
        {
            return false;
        }
        // A restore's pause cancels nothing: the run waits with the other overdue tasks.
        let by_restore = s
            .paused
            .as_ref()
            .is_some_and(|pause| &*pause.by == State::RESTORE_ACTOR);
        let task = self.table.task(seq);
        if by_restore && task.is_some_and(|task| self.is_held_by_restore(&task.key.app)) {
            return false;
        }
        let run = s.running.iter().find(|run| run.seq == seq).copied();
        let Some(run) = run.filter(|run| self.waits_to_begin(s, *run)) else {
            return false;
        };
        self.edit_schedule(&id, |state, s| {
            state.withdraw(entry, s, run, Fate::SkippedPaused, "its schedule is paused");
        });
        self.attend(&id);
        true
    }

    /// What a deleted schedule has planned does not run any more.
    pub(super) fn withdraw_all(&mut self, entry: Entry, s: &mut Schedule) {
        if !self.withdraws() {
            return;
        }
        for run in s.running.clone() {
            let waits = self
                .table
                .task(run.seq)
                .is_some_and(|task| task.stage == Stage::Scheduled && task.fence.attempt == 0);
            if waits {
                self.withdraw(entry, s, run, Fate::Cancelled, "its schedule was deleted");
            }
        }
    }

    /// Whether an occurrence that a plan has made, and nobody asked for, has yet to begin.
    fn waits_to_begin(&self, s: &Schedule, run: Running) -> bool {
        let task = self.table.task(run.seq);
        let waits = task.is_some_and(|t| t.stage == Stage::Scheduled && t.fence.attempt == 0);
        waits && self.is_planned(s, run)
    }

    /// Whether a plan has made a run. Where its line has given way, its id tells, which has the number of
    /// a version then.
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

    fn withdraw(&mut self, entry: Entry, s: &mut Schedule, run: Running, fate: Fate, why: &str) {
        let planned = self.is_planned(s, run);
        s.running.retain(|other| other.seq != run.seq);
        self.table.schedules.runs.remove(&run.seq);
        let row = NewRow::of(RowKind::Cancelled);
        self.finish(entry, run.seq, Stage::Cancelled, why, row);
        let line = s.line(run.line).map(|f| (f.fate, f.version));
        let was = line.map_or(Fate::Fired, |(fate, _)| fate);
        if planned {
            let counted = [was, Fate::Fired, Fate::Late].into_iter();
            let counted = counted.map(|fate| fate as usize).find(|n| s.totals[*n] > 0);
            if let Some(n) = counted {
                s.totals[n] -= 1;
                s.totals[fate as usize] += 1;
            }
            // Another one may take its place among `max_runs`.
            if let Some(version) = line.and_then(|(_, number)| of(s, number)) {
                version.runs = version.runs.saturating_sub(1);
            }
        }
        s.rewrite(run.line, |fire| {
            fire.fate = fate;
            // It is not a calendar that has left it out.
            fire.tag = fire.tag.take().filter(|_| fire.cause != Cause::Planned);
            fire.decided = entry.now;
            fire.index = entry.index;
            fire.ended = Some((entry.now, Stage::Cancelled));
        });
    }
}
