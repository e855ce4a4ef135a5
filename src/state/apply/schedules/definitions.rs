//! Creates, updates, pauses and deletes schedules.

use std::collections::VecDeque;
use std::sync::Arc;

use super::run_limit::inherit_runs;
use super::{prune_pauses, prune_versions};
use crate::bugs::{self, Bug};
use crate::model::limits::*;
use crate::model::{
    By, CreateSchedule, DeleteSchedule, Level, News, Notice, NoticeKind, Outcome, PauseSchedule,
    PutSchedule, Refusal, Schedule, ScheduleBound, ScheduleLimits, SchedulePause, Time, Version,
    split_schedule_id,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::table::schedules::DerivedSchedule;

impl State {
    pub(in crate::state) fn create_schedule(
        &mut self,
        entry: EntryContext,
        event: CreateSchedule,
    ) -> Outcome {
        let pause = PauseSchedule {
            id: event.put.id.clone(),
            paused: true,
            reason: None,
            by: event.put.by.clone(),
        };
        let after = event.after.filter(|_| !bugs::on(Bug::CatchUpFromIgnored));
        let after = after.map_or(entry.now, |after| after.min(entry.now));
        match self.put_schedule(entry, event.put, after) {
            Outcome::Schedule { new: true, .. } if event.paused => {
                self.pause_schedule(entry, pause)
            }
            outcome => outcome,
        }
    }

    /// Adds a version that applies to the occurrences after `after`, or after the last processed one
    /// if that is later.
    pub(in crate::state) fn put_schedule(
        &mut self,
        entry: EntryContext,
        event: PutSchedule,
        after: Time,
    ) -> Outcome {
        let digest = event.definition.digest();
        let found = self.table.schedule(&event.id);
        let live = found.filter(|s| s.deleted.is_none());
        let same = live
            .and_then(|s| s.version())
            .is_some_and(|v| v.digest == digest);
        let number = found.and_then(|s| s.version()).map_or(0, |v| v.number);
        let rejection = match (event.create, live) {
            (true, Some(_)) if !same => Some(Refusal::ScheduleExists),
            (false, None) => Some(Refusal::NoSchedule),
            (false, _) if !same && event.if_version.is_some_and(|v| v != number) => {
                Some(Refusal::ScheduleChanged { version: number })
            }
            (false, Some(s)) if !same && s.versions.len() >= VERSIONS_WAITING_MAX => {
                Some(Refusal::ScheduleBusy)
            }
            _ => None,
        };
        if let Some(refusal) = rejection {
            return Outcome::Refused(refusal);
        }
        if same {
            return self.schedule_outcome(&event.id, false);
        }
        let is_new = live.is_none();
        let bytes = event.definition.bytes();
        if let Some(refusal) = self.check_schedule_limits(&event.id, is_new, bytes) {
            return Outcome::Refused(refusal);
        }
        let kind = match live {
            Some(_) => NoticeKind::ScheduleChanged,
            None => NoticeKind::ScheduleCreated,
        };
        let by = event.by.clone();
        let reason = event.why.clone();
        if found.is_none() {
            let schedule = Arc::new(Schedule {
                id: event.id.clone(),
                created: entry.now,
                born: entry.index,
                index: entry.index,
                versions: VecDeque::new(),
                watermark: after,
                paused: None,
                pauses: Vec::new(),
                deleted: None,
                totals: [0; 9],
                next: None,
                running: Vec::new(),
                queue: VecDeque::new(),
                catch_until: Time(0),
                held: VecDeque::new(),
                fires: VecDeque::new(),
                first: 0,
                lost: Time(0),
                chain: 0,
            });
            self.table
                .insert_schedule(schedule, DerivedSchedule::default());
        }
        self.edit_schedule(&event.id, |_, s| {
            // End the previous version where the new one begins: `after` at the earliest. Past
            // occurrences that are still unprocessed therefore use the previous version. If the
            // schedule had been deleted, that version already has an end, which is kept.
            let last = s.versions.back_mut();
            let from = last.as_ref().map_or(after, |last| last.from);
            let from = from.max(after).max(s.watermark);
            if let Some(last) = last {
                last.until = Some(last.until.unwrap_or(from));
            }
            // Most schedules never get a second version.
            s.versions.reserve_exact(1);
            s.versions.push_back(Version {
                number: number + 1,
                definition: event.definition,
                digest,
                from,
                until: None,
                at: entry.now,
                index: entry.index,
                by: event.by,
                why: event.why,
                taken: 0,
                proof: 0,
                runs: 0,
            });
            if !is_new {
                inherit_runs(s);
            }
            s.deleted = None;
            s.index = entry.index;
            s.next = None;
            prune_versions(s);
        });
        self.emit_schedule_notice(kind, &event.id, &by, Some(reason));
        self.schedule_outcome(&event.id, true)
    }

    fn emit_schedule_notice(
        &mut self,
        kind: NoticeKind,
        id: &Arc<str>,
        by: &By,
        reason: Option<Arc<str>>,
    ) {
        let version = self.table.schedule(id).and_then(|s| s.version());
        let notice = Notice {
            at: self.core.stamp,
            kind,
            name: id.clone(),
            version: version.map(|version| version.number),
            reason,
            by: by.clone(),
        };
        self.table.emit(|| News::Notice(Arc::new(notice)));
    }

    pub(in crate::state) fn load_schedule_limits(&mut self) {
        let memo = self.memos.get(ScheduleLimits::MEMO);
        self.table.schedules.limits = ScheduleLimits::parse(memo.map(|memo| &*memo.text));
    }

    /// Returns why a definition of `bytes` cannot be added to the schedule `id`, if it cannot.
    pub(crate) fn check_schedule_limits(
        &self,
        id: &str,
        is_new: bool,
        bytes: usize,
    ) -> Option<Refusal> {
        let stats = &self.table.schedules.stats;
        let limits = &self.table.schedules.limits;
        let (most, what) = if self.core.level >= Level::OPERATIONS {
            let (app, _) = split_schedule_id(id);
            let limits = [
                (stats.of_app(app), limits.of_app(app)),
                (stats.counts.live, limits.total),
            ];
            let (_, most) = limits
                .into_iter()
                .find(|(count, most)| is_new && count >= most)?;
            (most, ScheduleBound::Schedules)
        } else if is_new && stats.counts.live >= SCHEDULES_MAX as u64 {
            (SCHEDULES_MAX as u64, ScheduleBound::Schedules)
        } else if stats.counts.bytes + bytes as u64 > SCHEDULES_BYTES_MAX as u64 {
            (SCHEDULES_BYTES_MAX as u64, ScheduleBound::Bytes)
        } else {
            return None;
        };
        Some(Refusal::SchedulesFull { most, what })
    }

    pub(in crate::state) fn pause_schedule(
        &mut self,
        entry: EntryContext,
        event: PauseSchedule,
    ) -> Outcome {
        if let Err(refusal) = self.live_schedule(&event.id, None) {
            return Outcome::Refused(refusal);
        }
        // If a restore from backup paused this schedule, let an operator's pause replace that
        // pause. Otherwise `backup resume`, which lifts every pause that a restore created, would
        // resume the schedule.
        let replaces_restore =
            self.core.level >= Level::SAFETY && *event.by != *State::RESTORE_ACTOR;
        let new = self.edit_schedule(&event.id, |_, s| match (event.paused, s.paused.take()) {
            (true, Some(pause)) if replaces_restore && *pause.by == *State::RESTORE_ACTOR => {
                s.paused = Some(SchedulePause {
                    reason: event.reason.clone(),
                    by: event.by.clone(),
                    ..pause
                });
                s.index = entry.index;
                true
            }
            (true, None) => {
                s.paused = Some(SchedulePause {
                    since: entry.now,
                    reason: event.reason.clone(),
                    by: event.by.clone(),
                });
                s.index = entry.index;
                true
            }
            (false, Some(pause)) => {
                s.pauses.push((pause.since, entry.now));
                s.index = entry.index;
                prune_pauses(s);
                true
            }
            (_, unchanged) => {
                s.paused = unchanged;
                false
            }
        });
        if new == Some(true) {
            let kind = if event.paused {
                NoticeKind::SchedulePaused
            } else {
                NoticeKind::ScheduleResumed
            };
            self.emit_schedule_notice(kind, &event.id, &event.by, event.reason);
        }
        self.schedule_outcome(&event.id, new == Some(true))
    }

    /// Deletes a schedule. Runs that have not started are cancelled; running ones continue.
    pub(in crate::state) fn delete_schedule(
        &mut self,
        entry: EntryContext,
        event: &DeleteSchedule,
    ) -> Outcome {
        if let Err(refusal) = self.live_schedule(&event.id, event.if_version) {
            return Outcome::Refused(refusal);
        }
        self.edit_schedule(&event.id, |state, s| {
            let watermark = s.watermark;
            // End every version of the schedule, including those whose occurrences have not been
            // processed yet, so that nothing runs after the deletion.
            s.versions
                .retain(|v| v.from <= watermark || v.until.is_none());
            for version in &mut s.versions {
                let end = watermark.max(version.from);
                version.until = Some(version.until.map_or(end, |until| until.min(end)));
            }
            state.withdraw_pending_runs(entry, s, "its schedule was deleted");
            state.cancel_postponed(entry, s);
            s.paused = None;
            s.pauses = Vec::new();
            s.next = None;
            s.index = entry.index;
            s.deleted = Some((entry.now, event.by.clone()));
        });
        self.end_streaks_of_deleted(entry, &event.id);
        self.emit_schedule_notice(NoticeKind::ScheduleDeleted, &event.id, &event.by, None);
        let outcome = self.schedule_outcome(&event.id, true);
        self.prune_deleted_schedules();
        outcome
    }

    fn prune_deleted_schedules(&mut self) {
        while self.table.schedules.stats.counts.deleted > SCHEDULES_DELETED_KEPT as u64
            && let Some(id) = self.table.schedules.oldest_deleted()
        {
            self.table.drop_schedule(&id);
        }
    }

    pub(super) fn live_schedule(
        &self,
        id: &str,
        if_version: Option<u32>,
    ) -> Result<&Arc<Schedule>, Refusal> {
        let found = self.table.schedule(id).filter(|s| s.deleted.is_none());
        let schedule = found.ok_or(Refusal::NoSchedule)?;
        let version = schedule.version().map_or(0, |v| v.number);
        if if_version.is_none_or(|expected| expected == version) {
            Ok(schedule)
        } else {
            Err(Refusal::ScheduleChanged { version })
        }
    }

    pub(super) fn schedule_outcome(&self, id: &str, new: bool) -> Outcome {
        match self.table.schedule(id) {
            Some(schedule) => Outcome::Schedule {
                new,
                schedule: Box::new(schedule.head()),
            },
            None => Outcome::Refused(Refusal::NoSchedule),
        }
    }

    pub(in crate::state) fn edit_schedule<T>(
        &mut self,
        id: &str,
        f: impl FnOnce(&mut State, &mut Schedule) -> T,
    ) -> Option<T> {
        let (mut schedule, derived) = self.table.take_schedule(id)?;
        let result = f(self, Arc::make_mut(&mut schedule));
        self.table.insert_schedule(schedule, derived);
        Some(result)
    }
}
