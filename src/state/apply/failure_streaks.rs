//! Counts the outcomes that notification rules watch.
//!
//! A rule has a streak for each schedule, and one for all other tasks. From feature level 15 it can
//! also have one for each target. A failure then counts for all tasks only while its target is below
//! the threshold, so one broken target raises one alert, and many scattered failures still raise one.

use crate::bugs::{self, Bug};
use crate::model::limits::{
    ALERT_ERROR_BYTES_MAX, ALERT_TARGET_BYTES_MAX, OUTCOME_RESOLUTION, RULE_ALERTS_MAX,
    RULE_STREAKS_MAX, RULE_TARGETS_MAX, STREAKS_MAX,
};
use crate::model::{
    Alert, Failure, Level, RoutingFields, RuleId, Seq, Stage, Streak, Subject, SubjectKind,
    TEST_SUFFIX, Time, shorten, split_schedule_id, target_group,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;

/// The streaks of one rule that an outcome counts for.
struct Streaks {
    rule: RuleId,
    /// That of the task's schedule, or of all other tasks.
    main: String,
    target: Option<String>,
}

/// How an attempt or a task has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Done,
    Dead,
    Retrying,
    /// The task was replaced while it waited for a retry.
    Replaced,
}

impl Ending {
    fn is_counted(self, count_retries: bool) -> bool {
        match self {
            Ending::Done | Ending::Dead => true,
            Ending::Retrying => count_retries,
            // Otherwise the rule has counted the failed attempt already.
            Ending::Replaced => !count_retries,
        }
    }
}

impl State {
    /// Counts a task that has just finished, or failed an attempt. For a run, call it before its
    /// schedule records the end.
    pub(super) fn count_outcome(&mut self, entry: EntryContext, seq: Seq) {
        match self.stage(seq) {
            Some(Stage::Done) => self.count_ending(entry, seq, Ending::Done),
            Some(Stage::Dead) => self.count_ending(entry, seq, Ending::Dead),
            Some(Stage::Retrying) => self.count_ending(entry, seq, Ending::Retrying),
            _ => {}
        }
    }

    /// From feature level 15, counts a task that is about to be replaced after a failed attempt. A
    /// debounced task may never use up its attempts, although all of them fail.
    pub(super) fn count_replaced(&mut self, entry: EntryContext, seq: Seq) {
        let has_failed = self.table.task(seq).is_some_and(|task| task.tries > 0);
        if has_failed && self.table.has_work_items && !bugs::on(Bug::ReplacedFailureIgnored) {
            self.count_ending(entry, seq, Ending::Replaced);
        }
    }

    fn count_ending(&mut self, entry: EntryContext, seq: Seq, ending: Ending) {
        let rules = self.memos.rules();
        let task = rules.apps().next().and_then(|_| self.table.task(seq));
        let Some(task) = task.filter(|task| rules.watching(&task.key.app).next().is_some()) else {
            return;
        };
        let Some(fields) = RoutingFields::of(&task.spec) else {
            return;
        };
        let key = task.key.clone();
        let failure = (ending != Ending::Done).then(|| Failure {
            at: entry.now,
            app: None,
            task: key.id.to_string(),
            error: shorten(
                task.error.as_deref().unwrap_or_default(),
                ALERT_ERROR_BYTES_MAX,
            ),
        });
        if let Some(marker) = fields.notification.map(|m| m.trim_end_matches(TEST_SUFFIX)) {
            let sender = rules
                .watching(&key.app)
                .find_map(|(id, active)| (active.rule.marker(&id) == marker).then_some(id));
            if let Some(id) = sender {
                self.edit_status(entry, &id, |status| status.undelivered = failure);
            }
            return;
        }
        let work = self.table.work(seq);
        let is_handler = work.handles_failure() && !bugs::on(Bug::HandlerEndsStreak);
        let schedule = fields.schedule.map(|id| split_schedule_id(id).1);
        let counting = rules.watching(&key.app).filter(|(_, active)| {
            ending.is_counted(active.rule.count_retries) && active.rule.covers(&fields)
        });
        let counting = counting.map(|(rule, active)| {
            let app = rule.covers_all_apps().then_some(&*key.app);
            let name = |kind| Subject { app, kind }.to_string();
            // A success matters only to a streak that exists, and most rules have none.
            let has_target = active.rule.per_target
                && schedule.is_none()
                && (failure.is_some() || !active.streaks.is_empty());
            let target = has_target.then(|| {
                let target = shorten(&target_group(fields.destination), ALERT_TARGET_BYTES_MAX);
                let kind = if is_handler {
                    SubjectKind::FailureHandlers(&target)
                } else {
                    SubjectKind::Target(&target)
                };
                Subject { app, kind }.to_string()
            });
            let main = name(schedule.map_or(SubjectKind::Tasks, SubjectKind::Schedule));
            Streaks { rule, main, target }
        });
        let counting = Vec::from_iter(counting);
        // No success could end a streak of a deleted schedule. A run that was retried by hand does
        // not show whether its schedule exists, so it can only extend a streak.
        let may_start =
            schedule.is_none() || self.table.run_of(seq).is_some_and(|s| s.deleted.is_none());
        for streaks in counting {
            let id = &streaks.rule;
            let app = id.covers_all_apps().then(|| key.app.to_string());
            if let Some(failure) = failure.clone() {
                self.count_failure(entry, &streaks, may_start, &Failure { app, ..failure });
                continue;
            }
            if !is_handler {
                self.count_success(entry, id, &streaks.main);
            }
            if let Some(target) = &streaks.target {
                self.end_streak(entry, id, target, false);
                if work.since > 0 {
                    self.end_streaks_of_corrected(entry, id, app.as_deref(), &key.id);
                }
            }
        }
    }

    pub(super) fn end_streaks_of_deleted(&mut self, entry: EntryContext, schedule: &str) {
        let (app, name) = split_schedule_id(schedule);
        for id in Vec::from_iter(self.memos.rules().watching(app).map(|(id, _)| id)) {
            let subject = Subject {
                app: id.covers_all_apps().then_some(app),
                kind: SubjectKind::Schedule(name),
            };
            self.end_streak(entry, &id, &subject.to_string(), true);
        }
    }

    /// Ends the streak of a target whose last failed task has now succeeded with another one. Nothing
    /// else could end it after a wrong URL was corrected.
    fn end_streaks_of_corrected(
        &mut self,
        entry: EntryContext,
        id: &RuleId,
        app: Option<&str>,
        task: &str,
    ) {
        let streaks = self.target_streaks(id).filter(|(_, streak)| {
            streak.count > 0 && streak.last.task == task && streak.last.app.as_deref() == app
        });
        for name in Vec::from_iter(streaks.map(|(name, _)| name.clone())) {
            self.end_streak(entry, id, &name, true);
        }
    }

    fn target_streaks(&self, id: &RuleId) -> impl Iterator<Item = (&String, &Streak)> {
        let active = self.memos.rules().get(id).into_iter();
        let streaks = active.flat_map(|active| active.streaks.iter());
        streaks.filter(|(name, _)| Subject::parse(name).target().is_some())
    }

    fn count_success(&mut self, entry: EntryContext, id: &RuleId, name: &str) {
        let active = self.memos.rules().get(id);
        if is_outdated(
            active.and_then(|active| active.status.last_success),
            entry.now,
        ) {
            self.edit_status(entry, id, |status| status.last_success = Some(entry.now));
        }
        self.end_streak(entry, id, name, false);
    }

    fn end_streak(&mut self, entry: EntryContext, id: &RuleId, name: &str, deleted: bool) {
        let recovered = self.core.level >= Level::WORK_ITEMS && !deleted;
        self.edit_streak(entry, id, name, |streak| {
            if streak.count > 0 && !bugs::on(Bug::StreakNotReset) {
                streak.count = 0;
                streak.deleted = deleted;
                streak.recovered = recovered;
            }
        });
        let rules = self.memos.rules();
        let has_drained = rules.get(id).is_some_and(|active| {
            active.status.overflowed && active.streaks.len() <= RULE_STREAKS_MAX / 2
        });
        if has_drained && rules.streaks + RULE_ALERTS_MAX <= STREAKS_MAX {
            self.edit_status(entry, id, |status| status.overflowed = false);
        }
    }

    fn count_failure(
        &mut self,
        entry: EntryContext,
        streaks: &Streaks,
        may_start: bool,
        failure: &Failure,
    ) {
        let id = &streaks.rule;
        let target = streaks.target.as_deref();
        let target = target.filter(|name| self.make_room_for_target(entry, id, name));
        if !target.is_some_and(|name| self.extend_streak(entry, id, name, failure)) {
            self.count_main_failure(entry, id, &streaks.main, may_start, failure);
        }
        let status = self.memos.rules().get(id).map(|active| &active.status);
        let last = status.and_then(|status| status.last_failure.as_ref());
        if is_outdated(last.map(|last| last.at), entry.now) {
            self.edit_status(entry, id, |status| {
                status.last_failure = Some(failure.clone())
            });
        }
    }

    fn count_main_failure(
        &mut self,
        entry: EntryContext,
        id: &RuleId,
        name: &str,
        may_start: bool,
        failure: &Failure,
    ) {
        let rules = self.memos.rules();
        let Some(active) = rules.get(id) else { return };
        let streak = active.streaks.get(name);
        let counts = may_start || streak.is_some_and(|streak| !streak.deleted);
        if !counts || active.rule.failures.is_none() {
            return;
        }
        // Every rule can have one streak, whatever the others use.
        let fits = streak.is_some()
            || name.is_empty()
            || active.rule.schedule.is_some()
            || active.streaks.len() < RULE_STREAKS_MAX && rules.streaks < STREAKS_MAX;
        if fits {
            self.extend_streak(entry, id, name, failure);
        } else if !active.status.overflowed {
            self.edit_status(entry, id, |status| status.overflowed = true);
        }
    }

    /// Returns whether the target `name` can have a streak. A target may never be called again, so at
    /// the limit the oldest streak that has nothing to report makes way.
    fn make_room_for_target(&mut self, entry: EntryContext, id: &RuleId, name: &str) -> bool {
        let rules = self.memos.rules();
        let Some(active) = rules.get(id) else {
            return false;
        };
        // Half of all streaks are left to schedules.
        let has_room = || {
            self.target_streaks(id).count() < RULE_TARGETS_MAX && rules.streaks < STREAKS_MAX / 2
        };
        if active.streaks.contains_key(name) || has_room() {
            return true;
        }
        let idle = self.target_streaks(id).filter(|(name, streak)| {
            let is_firing = active
                .status
                .fired_at(&Alert::Failures((*name).clone()))
                .is_some();
            !is_firing && (!streak.is_due(&active.rule) || streak.has_lapsed(name, entry.now))
        });
        let oldest = idle.min_by_key(|(_, streak)| streak.last.at);
        let memo = oldest.map(|(name, _)| id.streak_memo(name));
        memo.is_some_and(|memo| self.memos.remove(&memo).is_some())
    }

    /// Adds a failure to a streak. Returns whether it is at or above the rule's threshold.
    fn extend_streak(
        &mut self,
        entry: EntryContext,
        id: &RuleId,
        name: &str,
        failure: &Failure,
    ) -> bool {
        let Some(active) = self.memos.rules().get(id) else {
            return false;
        };
        let Some(threshold) = active.rule.failures else {
            return false;
        };
        let status = &active.status;
        let needs_no_report = status.fired_at(&Alert::Failures(name.into())).is_some()
            || !name.is_empty() && status.fired_at(&Alert::ManyFailures).is_some()
            || active.rule.is_muted(entry.now);
        let mut has_reached = false;
        self.edit_streak(entry, id, name, |streak| {
            streak.count = streak.count.saturating_add(1);
            streak.deleted = false;
            streak.last = failure.clone();
            has_reached = streak.count >= threshold;
            streak.recovered &= !has_reached;
            if has_reached && !needs_no_report {
                streak.unreported = streak.count;
            }
        });
        has_reached
    }
}

/// Returns whether a recorded time has to be replaced by `now`, which may also be earlier.
fn is_outdated(recorded: Option<Time>, now: Time) -> bool {
    recorded.is_none_or(|at| at.0.abs_diff(now.0) >= OUTCOME_RESOLUTION.0)
}
