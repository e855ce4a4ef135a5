//! Pauses and resumes applications.
//!
//! A pause stops only deliveries. Tasks are still accepted, and those that fall due wait in their
//! flows. Attempts that were already triggered wait at their owner, which is notified. Pauses are
//! hashed, checkpointed and included in snapshots.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::limits::PAUSED_APPS_MAX;
use crate::model::{
    By, Change, Level, News, Notice, NoticeKind, Outcome, PauseApp, Paused, Refusal, ResumeApp,
    notification_sender,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;

impl State {
    /// Pauses an application. Pausing again updates the reason and the actor but keeps the start
    /// time.
    pub(super) fn pause(&mut self, entry: EntryContext, e: PauseApp) -> Outcome {
        let existing = self.core.paused.get(&e.app);
        if existing.is_none() && self.limited_pauses() >= PAUSED_APPS_MAX {
            return Outcome::Refused(Refusal::TooManyPaused);
        }
        let (at, index) = existing.map_or((entry.stamp, entry.index), |existing| {
            (existing.at, existing.index)
        });
        let paused = Paused {
            at,
            index,
            reason: e.reason,
            by: e.by,
        };
        self.emit_app_notice(NoticeKind::AppPaused, &e.app, &paused.by, &paused.reason);
        self.core.paused.insert(e.app, paused.clone());
        self.notify_paused_apps();
        Outcome::App(Some(Box::new(paused)))
    }

    /// Returns how many pauses count against [`PAUSED_APPS_MAX`]. A restore holds every
    /// application, however many there are, which must not keep an operator from pausing one.
    fn limited_pauses(&self) -> usize {
        if self.core.level < Level::WORK_ITEMS {
            return self.core.paused.len();
        }
        let paused = self.core.paused.keys();
        paused.filter(|app| !self.is_held_by_restore(app)).count()
    }

    /// Resumes an application. Idempotent: does nothing if the application is not paused.
    pub(super) fn resume(&mut self, e: &ResumeApp) -> Outcome {
        if self.core.paused.remove(&e.app).is_some() {
            self.table.flows.resume(&e.app);
            self.emit_app_notice(NoticeKind::AppResumed, &e.app, &e.by, &None);
            self.notify_paused_apps();
        }
        Outcome::App(None)
    }

    fn emit_app_notice(
        &mut self,
        kind: NoticeKind,
        app: &Arc<str>,
        by: &By,
        reason: &Option<Arc<str>>,
    ) {
        let notice = || Notice {
            at: self.core.stamp,
            kind,
            name: app.clone(),
            version: None,
            reason: reason.clone(),
            by: by.clone(),
        };
        self.table.emit(|| News::Notice(Arc::new(notice())));
    }

    fn notify_paused_apps(&mut self) {
        let change = self.paused_change();
        self.changes.push(change);
    }

    /// Builds the notification that gives the executor the complete set of paused applications.
    pub fn paused_change(&self) -> Change {
        let paused = self.core.paused.keys();
        let held = paused.clone().filter(|app| self.is_held_by_restore(app));
        let senders = held.map(|app| notification_sender(app));
        let apps: BTreeSet<Arc<str>> = paused.cloned().chain(senders).collect();
        Change::Paused {
            apps: Arc::new(apps),
        }
    }

    /// Returns who paused `app`, when and why, or `None` if it is not paused.
    pub fn paused(&self, app: &str) -> Option<&Paused> {
        self.core.paused.get(app)
    }

    /// Returns the paused applications, sorted by name.
    pub fn paused_apps(&self) -> impl Iterator<Item = (&Arc<str>, &Paused)> {
        self.core.paused.iter()
    }
}
