//! Reference model of what outlives a purge from feature level 15: an id's fencing tokens never fall.

use super::super::recorded_run::TaskKey;
use super::{EntryInfo, Model};

/// How far the leader's clock may be ahead of the harness's, unless a fault has changed it.
const CLOCK_SKEW_MS: u64 = 1_000;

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

/// The first purge of an id. The default stands for a purge at an unknown time.
#[derive(Clone, Copy, Default)]
pub struct Purge {
    pub index: u64,
    /// The task still existed at this time, by the harness's clock.
    pub after_us: u64,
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
    /// Returns whether a task with this id was purged at or before the log index.
    pub fn is_purged_at(&self, key: &TaskKey, index: u64) -> bool {
        self.purged.get(key).is_some_and(|p| p.index <= index)
    }

    /// Returns whether a task with this id may have been purged by the time `at_us`.
    pub fn may_be_purged_by(&self, key: &TaskKey, at_us: u64) -> bool {
        self.purged.get(key).is_some_and(|p| p.after_us <= at_us)
    }

    pub(super) fn purge(&mut self, at: EntryInfo, seq: u64, cause: PurgeCause) {
        let group = self.group_of(seq);
        let Some(task) = self.remove(seq) else { return };
        let purge = Purge {
            index: at.index,
            after_us: match cause {
                PurgeCause::Request => 0,
                PurgeCause::Retention => at.now.saturating_sub(CLOCK_SKEW_MS) * 1_000,
            },
        };
        self.purged.entry(task.key.clone()).or_insert(purge);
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
