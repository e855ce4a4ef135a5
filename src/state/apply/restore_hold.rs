//! After a restore from backup, every application is *held*: it is paused, and its tasks do not
//! time out until it is resumed.
//!
//! A restore pauses every application and records its own log index in a memo. An
//! application is held while its pause began at or before that index. This includes pauses from
//! before the backup. Pausing again does not lift the hold, because a pause keeps its log index.
//!
//! Only a restore writes the memo, and it raises the feature level to `Level::SAFETY` at
//! the same time, so versions that do not implement the hold never see it. The memo is removed
//! when the last held application is resumed.

use std::sync::Arc;

use crate::model::{LogBatch, LogEvent};
use crate::state::apply::State;

/// Name of the memo that records a restore from backup. Its version is the log index of
/// the restore.
pub(in crate::state) const RESTORE_MEMO: &str = "restore";

impl State {
    /// The actor recorded on the pauses that a restore creates.
    pub const RESTORE_ACTOR: &str = "restore";

    /// Returns whether `app` has been paused ever since a restore from backup. Unlike with an
    /// ordinary pause, its tasks then neither time out nor expire.
    pub fn is_held_by_restore(&self, app: &str) -> bool {
        self.paused(app).is_some_and(|pause| {
            self.memo(RESTORE_MEMO)
                .is_some_and(|restore| pause.index <= restore.version)
        })
    }

    /// Suspends task timeouts for the applications that are still paused by a restore. Must be
    /// called before any task is indexed.
    pub(in crate::state) fn load_holds(&mut self) {
        let paused = self.core.paused.keys();
        let held = paused.filter(|app| self.is_held_by_restore(app));
        self.table.suspended = held.map(|app| (app.clone(), Default::default())).collect();
    }

    /// Returns the applications that are paused by a restore and that `batch` resumes.
    pub(super) fn holds_ended_by(&self, batch: &LogBatch) -> Vec<Arc<str>> {
        let resumed = batch.events.iter().filter_map(|event| match event {
            LogEvent::Resume(e) if self.is_held_by_restore(&e.app) => Some(e.app.clone()),
            _ => None,
        });
        resumed.collect()
    }

    /// Re-enables task timeouts for resumed applications. Must run after the whole batch: otherwise
    /// a later trigger in the batch could time out tasks whose records `prepare` has not loaded.
    pub(super) fn release_holds(&mut self, apps: &[Arc<str>]) {
        for app in apps {
            self.table.release_deadlines(app);
            if self.table.suspended.is_empty() {
                self.memos.remove(RESTORE_MEMO);
            }
        }
    }
}
