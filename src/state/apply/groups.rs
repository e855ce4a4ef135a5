//! Task groups: a group is a task that becomes due when its members have finished.
//!
//! For example, a group is submitted with `waits_for: 3` and a delay of one day, and three members
//! name it in `part_of`. Each member that ends as done, dead or cancelled is counted in the group.
//! The group becomes due when the third has ended, or after one day at the latest.
//!
//! The counts are in the group's record and change atomically with the member's stage, so a crash
//! cannot separate the two. The last member only triggers the group and never finishes another
//! task, which bounds the work per event.

use crate::model::{Group, Key, Level, Refusal, RowKind, Seq, Spec, Stage, Submit, Task};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::purged_ids::Tombstone;
use crate::state::record::task::NewRow;
use crate::state::store::StoreFault;

impl State {
    /// Checks a submit that involves a task group (a task that waits for its member tasks). For a
    /// new group, returns its initial member counts. For a new member, fails if its group does not
    /// exist or is no longer waiting.
    pub(super) fn validate_group(&self, event: &Submit) -> Result<Option<Group>, Refusal> {
        if !Spec::concerns_others(&event.spec) && !Spec::waits(&event.spec) {
            return Ok(None);
        }
        let Ok(spec) = Spec::decode(&event.spec) else {
            return Ok(None);
        };
        if let Some(group) = spec.next.group_of(&event.key) {
            let task = self.table.find(&group);
            if !task.is_some_and(|task| task.group.is_some() && self.is_scheduled(task)) {
                let group = group.to_string();
                return Err(Refusal::NoGroup { group });
            }
        }
        Ok(spec.next.waits_for.map(Group::of))
    }

    fn is_scheduled(&self, task: &Task) -> bool {
        self.table.reported_stage(task.seq) == Some(Stage::Scheduled)
    }

    /// Adds a finished task to the counts of its group. The last member to finish makes the group
    /// task due.
    pub(super) fn count_group_member(&mut self, entry: EntryContext, seq: Seq, end: Stage) {
        let member = self.table.task(seq);
        let Some(member) = member.filter(|task| Spec::concerns_others(&task.spec)) else {
            return;
        };
        let spec = Spec::decode(&member.spec);
        let Some(group) = spec.ok().and_then(|spec| spec.next.group_of(&member.key)) else {
            return;
        };
        let name = member.key.to_string();
        // Count the task only if it was created after the group task. An older task was a member of
        // an earlier group that had the same id.
        let is_same_group =
            |task: &&Task| task.seq < member.seq || self.core.level < Level::DEFAULTS;
        let Some(task) = self.table.find(&group).filter(is_same_group) else {
            return;
        };
        let Some(mut counts) = task.group.filter(|_| self.is_scheduled(task)) else {
            return;
        };
        counts.add(end);
        let seq = task.seq;
        let last = counts.left() == 0;
        let due = if last { entry.now } else { task.at };
        let row = NewRow {
            until: due,
            error: (end != Stage::Done).then(|| end.name().into()),
            by: Some(name.into()),
            ..NewRow::of(RowKind::Gathered)
        };
        self.table.edit(entry, seq, row, |task| {
            task.group = Some(counts);
            if last {
                task.due = due;
                task.at = due;
            }
        });
        // Only the last member makes the group task due early. Until then its due time is
        // unchanged.
        if last {
            self.trigger_if_due(entry, seq);
        }
    }

    /// When a finished member is replaced by a new member of the same group, removes the old one
    /// from the group's finished count, so that the group waits for the replacement.
    pub(super) fn uncount_replaced_member(
        &mut self,
        entry: EntryContext,
        previous: &Task,
        event: &Submit,
    ) {
        let group = group_of(&event.key, &event.spec);
        let Some(group) = group.filter(|_| previous.ended) else {
            return;
        };
        if group_of(&previous.key, &previous.spec).as_ref() != Some(&group) {
            return;
        }
        let task = self.table.find(&group);
        if let Some(task) = task.filter(|task| task.seq < previous.seq) {
            self.uncount_member(entry, task.seq, &event.key, previous.stage);
        }
    }

    /// Does the same for a member that was purged before it was submitted again.
    pub(super) fn uncount_purged_member(
        &mut self,
        entry: EntryContext,
        purged: &Tombstone,
        event: &Submit,
    ) {
        let group = group_of(&event.key, &event.spec).and_then(|key| self.table.find(&key));
        if let Some(group) = group.filter(|group| Some(group.seq.0) == purged.group) {
            self.uncount_member(entry, group.seq, &event.key, purged.stage());
        }
    }

    /// Returns the group that has counted the finished task `member`, if it still waits.
    pub(super) fn waiting_group_of(&self, member: &Task) -> Option<&Task> {
        let group = self.table.find(&group_of(&member.key, &member.spec)?)?;
        (group.seq < member.seq && group.group.is_some() && self.is_scheduled(group))
            .then_some(group)
    }

    pub(super) fn prefetch_group_of(&mut self, seq: Seq) -> Result<(), StoreFault> {
        let member = self.table.task(seq);
        match member.and_then(|member| group_of(&member.key, &member.spec)) {
            Some(group) => self.table.prefetch_key(&group).map(drop),
            None => Ok(()),
        }
    }

    fn uncount_member(&mut self, entry: EntryContext, seq: Seq, member: &Key, end: Stage) {
        let Some(task) = self.table.task(seq) else {
            return;
        };
        let until = task.at;
        let counts = task.group;
        let row = NewRow {
            until,
            error: Some("replaced".into()),
            by: Some(member.to_string().into()),
            ..NewRow::of(RowKind::Gathered)
        };
        self.table.edit(entry, seq, row, |task| {
            task.group = counts.map(|mut counts| {
                counts.take_back(end);
                counts
            });
        });
    }
}

/// Returns the key of the group that a task with this key and spec belongs to.
fn group_of(key: &Key, spec: &[u8]) -> Option<Key> {
    let spec = Spec::concerns_others(spec).then(|| Spec::decode(spec))?;
    spec.ok()?.next.group_of(key)
}
