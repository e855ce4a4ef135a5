//! The hold on a restored cluster: until an application is resumed, its tasks do not time out.
//!
//! A restore pauses every application and records its own log index in a memo. An application is
//! held while its pause began at or before that index. This includes pauses from before the backup,
//! and pausing again does not lift the hold, because a pause keeps its index.
//!
//! Only a restore writes the memo, and it raises the level to `Level::SAFETY` at the same time, so
//! no replica that ignores the hold can see it. The memo is removed with the last hold.

use std::sync::Arc;

use crate::model::{Batch, Event};
use crate::state::apply::State;

/// Name of the memo whose version is the log index of the restore.
pub(in crate::state) const RESTORE_MEMO: &str = "restore";

impl State {
    /// The actor recorded on the pauses that a restore creates.
    pub const RESTORE_ACTOR: &str = "restore";

    /// Whether `app` was restored from a backup and has not been resumed yet. Unlike an ordinary
    /// pause, this hold also suspends timeouts and expiry.
    pub fn is_held_by_restore(&self, app: &str) -> bool {
        self.paused(app).is_some_and(|pause| {
            self.memo(RESTORE_MEMO)
                .is_some_and(|restore| pause.index <= restore.version)
        })
    }

    /// Suspends the deadlines of held applications. Call it before any task is indexed.
    pub(in crate::state) fn load_holds(&mut self) {
        let paused = self.core.paused.keys();
        let held = paused.filter(|app| self.is_held_by_restore(app));
        self.table.suspended = held.map(|app| (app.clone(), Default::default())).collect();
    }

    /// The held applications that `batch` resumes.
    pub(super) fn holds_ended_by(&self, batch: &Batch) -> Vec<Arc<str>> {
        let resumed = batch.events.iter().filter_map(|event| match event {
            Event::Resume(e) if self.is_held_by_restore(&e.app) => Some(e.app.clone()),
            _ => None,
        });
        resumed.collect()
    }

    /// Runs after the whole batch: a trigger later in the same batch must not find deadlines whose
    /// records `prepare` has not loaded.
    pub(super) fn release_holds(&mut self, apps: &[Arc<str>]) {
        for app in apps {
            self.table.release_deadlines(app);
            if self.table.suspended.is_empty() {
                self.memos.remove(RESTORE_MEMO);
            }
        }
    }
}
