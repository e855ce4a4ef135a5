//! Reads the history of live and archived tasks.

use crate::model::{Key, Row, Task, Time};
use crate::state::apply::State;
use crate::state::record::RetentionClass;
use crate::state::record::archive::{ArchiveEntry, ArchiveSize, ArchivedTask};
use crate::state::record::task::TaskRecord;
use crate::state::store::{StoreFault, StoreImage, StoreResult};

/// A live or archived task with its history of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskHistory {
    pub task: Task,
    /// The task's history, oldest event first.
    pub rows: Vec<Row>,
    /// Whether the task was purged. Its id may since have been reused.
    pub purged: bool,
}

impl State {
    /// Returns the histories for a key: the live task first, then up to [`PAST_SHOWN_MAX`] archived
    /// tasks, newest first.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn histories(&self, key: &Key) -> StoreResult<Vec<TaskHistory>> {
        let live = self
            .task_with_history(key)?
            .map(|(task, rows)| TaskHistory {
                task,
                rows,
                purged: false,
            });
        let archived = self.table.archived(key, self.core.history_floor)?;
        let archived = archived.into_iter().map(|(archived, rows)| TaskHistory {
            task: archived.task,
            rows,
            purged: true,
        });
        Ok(live.into_iter().chain(archived).collect())
    }

    /// Returns the history expiry cutoff: purged tasks that finished at or before this time no
    /// longer have a history.
    pub fn history_floor(&self) -> Time {
        self.core.history_floor
    }

    /// Returns the finish time up to which done and cancelled tasks have been purged. Purging drops
    /// a task's labels, so these tasks can no longer be found by label.
    pub fn labels_floor(&self) -> Time {
        self.core.purged_until[RetentionClass::Finished as usize]
    }

    /// Returns the size of this node's archive of purged tasks, as of the last checkpoint.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn archive_size(&self) -> StoreResult<ArchiveSize> {
        self.table.store.archive_size()
    }

    /// Returns the number of archived tasks that the next checkpoint will write.
    #[cfg(test)]
    pub(crate) fn unwritten_archive_len(&self) -> usize {
        self.table.dirty.archived.len()
    }

    /// Returns whether the store holds expired history for a checkpoint to remove.
    pub(crate) fn has_expired_archive(&self) -> bool {
        let first = self.table.store.first_archived_after(Time(0));
        // Ignore read errors: the next read that needs the store reports them.
        matches!(first, Ok(Some(at)) if at <= self.core.history_floor)
    }

    /// Returns all unexpired archived tasks, ordered by finish time.
    #[cfg(test)]
    pub(crate) fn all_archived(&self) -> Vec<ArchiveEntry> {
        self.table.all_archived(self.core.history_floor)
    }
}

/// Number of tasks read from a checkpoint at a time.
const READ_BATCH: usize = 1_024;

/// Passes each unexpired archived task in `image` to `each`, ordered by finish time.
fn for_each_archived<E: From<StoreFault>>(
    image: &dyn StoreImage,
    floor: Time,
    mut each: impl FnMut(ArchiveEntry) -> Result<(), E>,
) -> Result<(), E> {
    let mut after = None;
    loop {
        let batch = image.unexpired_archived_after(floor, after, READ_BATCH)?;
        let Some((last, _)) = batch.last() else {
            return Ok(());
        };
        after = Some(last.position());
        batch.into_iter().try_for_each(&mut each)?;
    }
}

/// Returns the cutoff time for pruning the archive to `bytes_max`, or `None` if it already fits.
/// The tasks that finished by the cutoff must be deleted.
///
/// # Errors
/// The store cannot be read; the node must stop.
pub fn archive_cutoff(image: &dyn StoreImage, bytes_max: u64) -> StoreResult<Option<Time>> {
    let surplus = image.archive_size()?.bytes.saturating_sub(bytes_max);
    let mut freed = 0;
    let mut after = None;
    while freed < surplus {
        let batch = image.archived_sizes_after(after, READ_BATCH)?;
        if batch.is_empty() {
            break;
        }
        for (at, seq, bytes) in batch {
            if freed < surplus {
                freed += bytes;
                after = Some((at, seq));
            }
        }
    }
    Ok(after.map(|(at, _)| at))
}

/// Passes every history in `image` to `each`: live tasks in creation order, then archived tasks by
/// finish time. Returns the log index of the checkpoint.
///
/// # Errors
/// The store cannot be read, or `each` fails.
pub fn for_each_history<E: From<StoreFault>>(
    image: &dyn StoreImage,
    mut each: impl FnMut(TaskHistory) -> Result<(), E>,
) -> Result<Option<u64>, E> {
    let Some(meta) = image.checkpoint_meta()? else {
        return Ok(None);
    };
    let mut after = None;
    loop {
        let batch = image.records_after(after, READ_BATCH)?;
        let Some((last, _)) = batch.last() else { break };
        after = Some(last.task.seq);
        for (TaskRecord { task, .. }, rows) in batch {
            let purged = false;
            each(TaskHistory { task, rows, purged })?;
        }
    }
    for_each_archived(
        image,
        meta.core.history_floor,
        |(ArchivedTask { task, .. }, rows)| {
            let purged = true;
            each(TaskHistory { task, rows, purged })
        },
    )?;
    Ok(Some(meta.core.applied))
}
