//! What the result of a run does to its schedule.

use super::{EntryInfo, Model, Schedule, pause};

impl Model {
    /// Records that a task finished. If a schedule created the task, that schedule's next queued
    /// occurrence may now start, or the schedule may pause itself.
    pub(in super::super) fn run_ended(&mut self, at: EntryInfo, seq: u64, stage: &'static str) {
        let Some(id) = self.runs.remove(&seq) else {
            return self.run_ended_again(seq, stage);
        };
        let Some(schedule) = self.schedules.get_mut(&id) else {
            return;
        };
        if let Some(n) = schedule.running.iter().position(|(run, _)| *run == seq) {
            let (_, line) = schedule.running.remove(n);
            schedule.history[line].ended = Some((at.now, stage));
        }
        if stage == "dead" && !schedule.deleted && schedule.has_too_many_failures() {
            pause(at, schedule, true);
        }
    }

    /// The history shows the result of a run that was retried by hand.
    fn run_ended_again(&mut self, seq: u64, stage: &'static str) {
        if self.has_work_items()
            && stage != "cancelled"
            && let Some((id, line)) = self.run_entries.get(&seq)
            && let Some(schedule) = self.schedules.get_mut(id)
            && let Some((_, result)) = &mut schedule.history[*line].ended
        {
            *result = stage;
        }
    }
}

impl Schedule {
    /// Returns whether the latest `pause_after_failures` results are failures, all of runs that have
    /// started since the last edit or resume.
    fn has_too_many_failures(&self) -> bool {
        let limit = (self.versions.last()).and_then(|v| v.plan()["pause_after_failures"].as_u64());
        let results = self.history.iter().rev().filter_map(|line| {
            let (_, stage) = line.ended.filter(|(_, stage)| *stage != "cancelled")?;
            Some(stage == "dead" && line.index > self.changed_index)
        });
        let failures = results.take_while(|counts| *counts).count();
        limit.is_some_and(|limit| failures as u64 >= limit)
    }
}
