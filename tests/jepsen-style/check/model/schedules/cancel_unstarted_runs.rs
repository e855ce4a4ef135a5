//! Reference model of how pausing or deleting a schedule cancels the tasks that it has created
//! ahead of time but that have not started.

use serde_json::Value;

use super::super::{AttemptEnding, EntryInfo, Model, WORK_ITEMS_LEVEL};
use super::{Schedule, cancel_postponed};

/// From this cluster feature level on, pausing or deleting a schedule cancels the tasks that it has
/// created but that have not started. At lower levels those tasks still run.
const WITHDRAWAL_LEVEL: u64 = 4;

impl Model {
    fn is_unstarted(&self, seq: u64) -> bool {
        let task = self.tasks.get(&seq);
        task.is_some_and(|task| task.stage == "scheduled" && task.attempt == 0)
    }

    /// Returns whether the occurrence would be triggered at once, although it is due within a pause of
    /// its schedule. Tasks are triggered shortly before they are due.
    pub(super) fn would_run_during_pause(&self, schedule: &Schedule, due: u64, now: u64) -> bool {
        self.level >= WITHDRAWAL_LEVEL
            && due <= now.max(self.triggered_until)
            && schedule.paused.is_some_and(|since| due > since)
    }

    /// Cancels the unstarted task `seq` if it is a regular (not manual) run of a schedule that was
    /// paused before the task's due time. Returns whether it was cancelled.
    pub(in super::super) fn skip_if_paused(&mut self, at: EntryInfo, seq: u64, due: u64) -> bool {
        let Some(id) = self.runs.get(&seq).cloned() else {
            return false;
        };
        let Some(mut schedule) = self.schedules.remove(&id) else {
            return false;
        };
        // A run that is due when it is created, such as a queued one, was not created ahead of time.
        let planned = |(run, line): &&(u64, usize)| {
            let line = &schedule.history[*line];
            let is_ahead = line.decided != due || self.level < WORK_ITEMS_LEVEL;
            *run == seq && line.cause == "planned" && is_ahead
        };
        let paused = schedule.paused.is_some_and(|since| due > since);
        let is_planned_run = schedule.running.iter().any(|run| planned(&run));
        let should_skip =
            self.level >= WITHDRAWAL_LEVEL && paused && is_planned_run && self.is_unstarted(seq);
        if should_skip {
            self.withdraw(at, &mut schedule, seq, "skipped/paused");
        }
        self.schedules.insert(id, schedule);
        should_skip
    }

    /// Withdraws the unstarted runs of a deleted schedule.
    pub(super) fn withdraw_all(&mut self, at: EntryInfo, schedule: &mut Schedule) {
        for (seq, _) in schedule.running.clone() {
            let is_pending = self.is_unstarted(seq) && !self.tasks[&seq].backlogged;
            if self.level >= WITHDRAWAL_LEVEL && is_pending {
                self.withdraw(at, schedule, seq, "cancelled");
            }
        }
    }

    /// Applies the part of a pause or deletion with `cancel_runs` that concerns the runs. Returns the
    /// kind of event that does the rest.
    pub(super) fn cancel_all_runs(
        &mut self,
        at: EntryInfo,
        schedule: &mut Schedule,
        event: &Value,
    ) -> &'static str {
        let deletes = event["delete"] == true;
        if deletes || !schedule.deleted {
            for (_, queued) in schedule.queue.clone() {
                let version = schedule.version_mut(queued.version);
                let counted = version.filter(|_| queued.cause == "planned");
                counted.into_iter().for_each(|v| v.runs -= 1);
            }
            self.withdraw_all(at, schedule);
            cancel_postponed(at, schedule);
            self.cancel_running(at, schedule);
        }
        if deletes {
            "deleteschedule"
        } else {
            "pauseschedule"
        }
    }

    fn withdraw(
        &mut self,
        at: EntryInfo,
        schedule: &mut Schedule,
        seq: u64,
        outcome: &'static str,
    ) {
        self.runs.remove(&seq);
        self.finish(at, seq, "cancelled", AttemptEnding::Withdrawn);
        let Some(n) = schedule.running.iter().position(|(run, _)| *run == seq) else {
            return;
        };
        let (_, line) = schedule.running.remove(n);
        let line = &mut schedule.history[line];
        line.outcome = outcome;
        line.index = at.index;
        line.decided = at.now;
        line.waited = true;
        line.ended = Some((at.now, "cancelled"));
        let version = line.version;
        let planned = line.cause == "planned";
        if let Some(version) = schedule.version_mut(version).filter(|_| planned) {
            version.runs -= 1;
        }
    }
}
