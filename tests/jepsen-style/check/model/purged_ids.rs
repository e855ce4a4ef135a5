//! Reference model of what outlives a purge from feature level 15: an id's fencing tokens never fall.

use super::super::recorded_run::TaskKey;
use super::{EntryInfo, Model};

/// What is stored for an id that has no task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A completion that arrived before its task was submitted.
    Completed,
    /// A task was purged on request, or while the `group` that has counted it still waited.
    Purged { fence: u64, group: Option<u64> },
}

#[derive(PartialEq)]
pub enum PurgeCause {
    Request,
    Retention,
}

/// Bounds on the purged tasks.
#[derive(Default)]
pub struct PurgeFloor {
    /// Above the epoch of every fencing token that no [`Mark`] remembers.
    pub epoch: u64,
    /// The log index of the latest change to a task that has since been purged.
    pub index: u64,
}

impl Model {
    pub(super) fn purge(&mut self, at: EntryInfo, seq: u64, cause: PurgeCause) {
        let group = self.group_of(seq);
        let Some(task) = self.remove(seq) else { return };
        self.purged.insert(task.key.clone());
        if !self.has_work_items() {
            return;
        }
        self.floor.index = self.floor.index.max(task.index);
        let fence = task.fence;
        if group.is_some() || (task.attempt > 0 && cause == PurgeCause::Request) {
            let since = group.map_or(at.now, |group| self.tasks[&group].at.max(at.now));
            (self.marks).insert(task.key, (since, Mark::Purged { fence, group }));
        } else if task.attempt > 0 {
            self.raise_floor_above(fence >> 32);
        }
    }

    pub(super) fn forget_mark(&mut self, key: &TaskKey) {
        if let Some((
            _,
            Mark::Purged {
                fence: fence @ 1.., ..
            },
        )) = self.marks.remove(key)
        {
            self.raise_floor_above(fence >> 32);
        }
    }

    pub(super) fn raise_floor_above(&mut self, epoch: u64) {
        self.floor.epoch = self.floor.epoch.max(epoch + 1);
        self.epoch = self.epoch.max(self.floor.epoch);
    }
}
