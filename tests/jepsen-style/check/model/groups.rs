//! Reference model of groups, written from docs/guides/tasks.md.

use super::{EntryInfo, Model, ModelTask};

impl Model {
    /// Returns the group that `member` names, if that still waits.
    pub(super) fn waiting_group(&self, member: &ModelTask) -> Option<u64> {
        let key = (member.key.0.clone(), member.policy.part_of.clone()?);
        let seq = *self.ids.get(&key)?;
        let group = &self.tasks[&seq];
        (group.waits_for.is_some() && group.reported_stage() == "scheduled").then_some(seq)
    }

    /// Returns the waiting group that counts the task `seq`.
    pub(super) fn group_of(&self, seq: u64) -> Option<u64> {
        let group = self.waiting_group(self.tasks.get(&seq)?);
        group.filter(|group| *group < seq)
    }

    pub(super) fn count_member(&mut self, at: EntryInfo, seq: u64) {
        let Some(group) = self.group_of(seq) else {
            return;
        };
        let left = self.tasks[&group].waits_for.map(|left| left - 1);
        self.edit(at, group, |task| {
            task.waits_for = left;
            if left == Some(0) {
                task.due = at.now;
                task.at = at.now;
            }
        });
        if left == Some(0) {
            self.trigger_if_due(at, group);
        }
    }

    /// Makes a group wait for the new task with the id of a member that it has counted.
    pub(super) fn uncount_member(&mut self, at: EntryInfo, group: u64) {
        self.edit(at, group, |task| {
            task.waits_for = task.waits_for.map(|left| left + 1)
        });
    }
}
