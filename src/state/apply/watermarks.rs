//! Updates each shard's committed position: the log index up to which all of its submitted tasks
//! have finished.

use crate::model::{Seq, Shard, Task};
use crate::state::apply::State;
use crate::state::record::progress::{CommittedPosition, ProgressTracker};

impl State {
    /// Adds a task that is about to be created to its shard's count of unfinished tasks.
    pub(super) fn track_new(&mut self, task: &Task) {
        let shard = task.shard(self.shard_total());
        if let Some(progress) = self.core.progress.get_mut(usize::from(shard.0)) {
            progress.increment(task.submitted);
        }
    }

    /// Adds a rerun task to its shard's count of unfinished tasks.
    pub(super) fn track_unfinished(&mut self, seq: Seq) {
        if let Some((progress, submitted)) = self.progress_of(seq) {
            progress.increment(submitted);
        }
    }

    /// Removes a task that has just finished from its shard's count of unfinished tasks.
    pub(super) fn track_finished(&mut self, seq: Seq) {
        if let Some((progress, submitted)) = self.progress_of(seq) {
            progress.decrement(submitted);
        }
    }

    fn progress_of(&mut self, seq: Seq) -> Option<(&mut ProgressTracker, u64)> {
        let task = self.table.task(seq)?;
        let shard = task.shard(self.core.shards.len() as u16);
        let submitted = task.submitted;
        let progress = self.core.progress.get_mut(usize::from(shard.0))?;
        Some((progress, submitted))
    }

    /// Returns each shard's unfinished task count and the log index up to which its tasks have
    /// finished, in shard order.
    pub fn progress(&self) -> impl Iterator<Item = (Shard, CommittedPosition)> + '_ {
        let applied = self.core.applied;
        let committed = move |progress: &ProgressTracker| progress.committed(applied);
        let shards = self.core.progress.iter().map(committed);
        shards
            .enumerate()
            .map(|(number, committed)| (Shard(number as u16), committed))
    }
}
