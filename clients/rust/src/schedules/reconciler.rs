//! Makes the cluster's schedules match the declared ones.
//!
//! Every write is conditional on what was read, so replicas can apply at the same time. One that
//! loses a race starts again.

use std::collections::BTreeMap;
use std::time::Duration;

use super::store::{Store, Stored, is_race, race, race_if_stale};
use super::{Action, Change, REVISION_LABEL, Schedules};
use crate::error::Origin;
use crate::{Client, Error, ErrorKind, Schedule, log};

/// The most passes of one apply.
const PASSES_MAX: u32 = 11;
/// The longest pause after a race.
const RACE_PAUSE_MAX: Duration = Duration::from_millis(200);

pub(super) struct Reconciler<'a> {
    schedules: &'a Schedules,
    store: Store<'a>,
    is_dry_run: bool,
    /// The value of the revision label.
    revision: Option<String>,
    /// Accumulates over the passes, so that it includes what an interrupted one wrote.
    changes: Vec<Change>,
    /// Warnings, by schedule.
    notes: BTreeMap<String, Vec<String>>,
    server_has_dry_run: bool,
    /// Whether the latest pass has changed something.
    has_written: bool,
}

impl<'a> Reconciler<'a> {
    pub fn new(schedules: &'a Schedules, client: &'a Client, is_dry_run: bool) -> Self {
        Self {
            schedules,
            store: Store(client),
            is_dry_run,
            revision: schedules.revision.map(|it| it.to_string()),
            changes: Vec::new(),
            notes: BTreeMap::new(),
            server_has_dry_run: true,
            has_written: false,
        }
    }

    pub async fn run(mut self) -> Result<Vec<Change>, Error> {
        self.schedules.check()?;
        let mut result = Ok(());
        for _ in 0..PASSES_MAX {
            self.has_written = false;
            result = self.pass().await;
            match &result {
                // An older revision may have been writing at the same time, so check again.
                Ok(()) if self.has_written && !self.is_dry_run && self.revision.is_some() => {}
                Err(error) if is_race(error) => {
                    tokio::time::sleep(RACE_PAUSE_MAX.mul_f64(fastrand::f64())).await;
                }
                _ => break,
            }
        }
        self.log_warnings();
        result.map(|()| self.changes)
    }

    async fn pass(&mut self) -> Result<(), Error> {
        let mut obsolete = self.store.list(&self.schedules.owner).await?;
        let mut declared = Vec::new();
        for schedule in self.schedules.definitions() {
            let stored = self.find(&schedule.id, &mut obsolete).await;
            declared.push((stored.map_err(about(&schedule.id))?, schedule));
        }
        if self.is_superseded(
            declared
                .iter()
                .flat_map(|(stored, _)| stored)
                .chain(&obsolete),
        ) {
            for (_, schedule) in &declared {
                self.record(&schedule.id, Action::None);
            }
            return Ok(());
        }

        // A partial apply would leave a revision that locks out the running release.
        let mut valid = Vec::new();
        for (stored, mut schedule) in declared {
            let live = stored.filter(Stored::is_live);
            if live.is_some() {
                // These take effect only when a schedule is created.
                schedule.paused = false;
                schedule.catch_up_from = None;
            }
            let validated = self.validate(&schedule).await;
            if !self.has_ended(&schedule, live.as_ref(), validated)? {
                valid.push((live, schedule));
            }
        }
        for (live, schedule) in valid {
            let written = match &live {
                Some(stored) => self.update(&schedule, stored).await,
                None => self.create(&schedule).await,
            };
            // An older server rejects an ended schedule only now.
            self.has_ended(&schedule, live.as_ref(), written)?;
        }
        for stored in obsolete {
            self.remove(&stored).await.map_err(about(&stored.id))?;
        }
        Ok(())
    }

    /// Returns the stored form of a declared schedule, and removes it from `owned`.
    async fn find(&self, id: &str, owned: &mut Vec<Stored>) -> Result<Option<Stored>, Error> {
        let found = match owned.iter().find(|stored| stored.id == id) {
            Some(stored) => Some(stored.clone()),
            None => self.store.get(id).await?,
        };
        if let Some(live) = found.as_ref().filter(|stored| stored.is_live()) {
            if let Some(owner) = live.owner().filter(|it| *it != self.schedules.owner) {
                let message = format!("it already belongs to {owner}");
                return Err(Error::new(ErrorKind::Conflict, Origin::Local, message));
            }
            owned.retain(|stored| stored.id != live.id);
        }
        Ok(found)
    }

    /// Whether a higher revision has written one of the owner's schedules, even a deleted one.
    fn is_superseded<'s>(&self, stored: impl Iterator<Item = &'s Stored>) -> bool {
        let owner = self.schedules.owner.as_str();
        let own = stored.filter(|it| it.owner() == Some(owner));
        let newest = own
            .filter_map(|it| it.revision()?.parse::<u64>().ok())
            .max();
        let newer = newest.filter(|newest| Some(*newest) > self.schedules.revision);
        if let Some(newer) = newer {
            log::warn(format_args!(
                "the newer revision {newer} has applied the schedules of {owner}; leaving them unchanged"
            ));
        }
        newer.is_some()
    }

    async fn validate(&mut self, schedule: &Schedule) -> Result<(), Error> {
        let labelled = with_revision(schedule, self.revision.as_deref());
        self.server_has_dry_run &= self.store.validate(&labelled).await?;
        Ok(())
    }

    /// Returns true, instead of the error, if a request has failed only because the schedule's last
    /// occurrence has passed.
    fn has_ended(
        &mut self,
        schedule: &Schedule,
        live: Option<&Stored>,
        result: Result<(), Error>,
    ) -> Result<bool, Error> {
        let Err(error) = result else { return Ok(false) };
        let can_have_ended = match live {
            Some(stored) => !stored.has_future_occurrence(),
            None => schedule.end.is_some() || schedule.at.is_some(),
        };
        if !(can_have_ended
            && error.is_own(ErrorKind::Invalid)
            && error.to_string().contains("would never"))
        {
            return Err(about(&schedule.id)(error));
        }
        if !self.changes.iter().any(|change| change.id == schedule.id) {
            let note = "it has no future occurrences, so it is not applied";
            self.notes
                .insert(schedule.id.clone(), vec![note.to_owned()]);
        }
        self.record(&schedule.id, Action::None);
        Ok(true)
    }

    async fn create(&mut self, schedule: &Schedule) -> Result<(), Error> {
        if !self.is_dry_run {
            let labelled = with_revision(schedule, self.revision.as_deref());
            let created = match self.store.create(&labelled, false).await {
                Err(error) if error.is_own(ErrorKind::Conflict) => Err(race().with_source(error)),
                result => result,
            };
            self.notes.insert(schedule.id.clone(), created?.notes);
        }
        self.record(&schedule.id, Action::Create);
        Ok(())
    }

    async fn update(&mut self, schedule: &Schedule, stored: &Stored) -> Result<(), Error> {
        // With the stored revision, a schedule that has not changed compares as equal.
        let comparable = with_revision(schedule, stored.revision());
        match self
            .store
            .create(&comparable, self.server_has_dry_run)
            .await
        {
            // It was deleted in the meantime, and this was no dry run.
            Ok(compared) if compared.is_created => self.record(&schedule.id, Action::Create),
            Ok(compared) if compared.exists == Some(false) => return Err(race()),
            Ok(_) => {
                self.notes.insert(schedule.id.clone(), stored.notes.clone());
                self.record(&schedule.id, Action::None);
                return Ok(());
            }
            Err(error) if error.problem_type() == Some("schedule-differs") => {}
            Err(error) => return Err(error),
        }
        let labelled = with_revision(schedule, self.revision.as_deref());
        let replaced = self.store.replace(stored, &labelled, self.is_dry_run).await;
        self.notes
            .insert(schedule.id.clone(), replaced.map_err(race_if_stale)?.notes);
        self.record(&schedule.id, Action::Change);
        Ok(())
    }

    async fn remove(&mut self, stored: &Stored) -> Result<(), Error> {
        if !self.is_dry_run {
            // The label on the deleted schedule keeps an older replica from creating it again.
            // Changing a finished schedule would restart its `max_runs`.
            let mut latest = stored.clone();
            if let Some(revision) = &self.revision
                && stored.has_future_occurrence()
                && stored.revision() != Some(revision)
            {
                match self.store.set_revision(stored, revision).await {
                    Ok(labelled) => latest = labelled,
                    // A schedule that has just ended cannot be changed.
                    Err(error) if error.is_own(ErrorKind::Invalid) => {}
                    Err(error) => return Err(race_if_stale(error)),
                }
            }
            self.store.delete(&latest).await.map_err(race_if_stale)?;
        }
        self.record(&stored.id, Action::Remove);
        Ok(())
    }

    /// Notes what has happened to a schedule. A write of an earlier pass takes precedence.
    fn record(&mut self, id: &str, action: Action) {
        self.has_written |= action != Action::None;
        match self.changes.iter_mut().find(|change| change.id == id) {
            Some(change) if change.action == Action::None => change.action = action,
            Some(_) => {}
            None => self.changes.push(Change {
                id: id.to_owned(),
                action,
            }),
        }
    }

    fn log_warnings(&self) {
        for (id, notes) in &self.notes {
            for note in notes {
                log::warn(format_args!("schedule {id}: {note}"));
            }
        }
        if self.is_dry_run && !self.server_has_dry_run {
            log::warn(format_args!(
                "this version of the server cannot validate new schedules"
            ));
        }
        let overwrites = |change: &Change| matches!(change.action, Action::Change | Action::Remove);
        if !self.is_dry_run && self.revision.is_none() && self.changes.iter().any(overwrites) {
            log::warn(format_args!(
                "schedules of {} were changed without a revision, so an older replica can revert them",
                self.schedules.owner
            ));
        }
    }
}

fn with_revision(schedule: &Schedule, revision: Option<&str>) -> Schedule {
    let mut schedule = schedule.clone();
    schedule
        .labels
        .extend(revision.map(|it| (REVISION_LABEL.to_owned(), it.to_owned())));
    schedule
}

fn about(id: &str) -> impl FnOnce(Error) -> Error {
    move |error| error.about(format_args!("schedule {id}"))
}
