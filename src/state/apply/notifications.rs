//! Applies the leader's notifications, and stores the state of notification rules.
//!
//! The leader decides when an alert fires or ends (`raft/leader/notifier`), because that takes a
//! clock and reads from disk. Its event changes the alert and submits the task together, and carries
//! the rule's next number. A repeated or outdated proposal therefore has no effect.
//!
//! A rule's state is written without checking the limits on memos, because the limits on
//! rules, alerts and streaks bound it.

use serde::Serialize;
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::{
    Alert, Level, NotificationRule, Notify, Outcome, Refusal, RuleId, RuleStatus, Streak, Time,
};
use crate::state::apply::State;
use crate::state::record::{EntryContext, Memo};

impl State {
    pub(super) fn notify(&mut self, entry: EntryContext, event: Notify) -> Outcome {
        let id = &event.rule;
        let is_next = self.memos.rules().get(id).is_some_and(|active| {
            active.version == event.version && active.status.sent == event.number
        });
        if !is_next || self.table.find(&event.submit.key).is_some() {
            return Outcome::Refused(Refusal::MemoChanged);
        }
        let has_reminders = self.core.level >= Level::WORK_ITEMS;
        self.edit_status(entry, id, |status| {
            status.sent += 1;
            if has_reminders && event.firing && status.fired_at(&event.alert).is_some() {
                status.reminded.insert(event.alert.fingerprint(), entry.now);
                return;
            }
            status.reminded.remove(&event.alert.fingerprint());
            status.firing.retain(|(alert, _)| *alert != event.alert);
            if event.firing && !bugs::on(Bug::AlertRepeated) {
                status.firing.push((event.alert.clone(), entry.now));
            }
        });
        let reported = match event.alert {
            Alert::Failures(schedule) => vec![schedule],
            Alert::ManyFailures => self
                .streak_names(id)
                .filter(|name| !name.is_empty())
                .collect(),
            Alert::NoSuccess | Alert::Backlog | Alert::AppBacklog(_) => Vec::new(),
        };
        for name in reported {
            self.edit_streak(entry, id, &name, |streak| {
                streak.unreported = 0;
                if streak.has_lapsed(&name, entry.now) {
                    streak.count = 0;
                }
            });
        }
        self.submit(entry, event.submit)
    }

    /// Called after a rule was written or deleted. Alerts outlast a change, so that the leader can
    /// report their end.
    pub(super) fn on_rule_changed(
        &mut self,
        entry: EntryContext,
        id: &RuleId,
        old: Option<Arc<NotificationRule>>,
    ) {
        let new = self.memos.rules().get(id).filter(|new| new.version > 0);
        let exists = new.is_some();
        if let Some((new, old)) = new.map(|new| new.rule.clone()).zip(old) {
            if new.webhook_version != old.webhook_version {
                let has_reminders = self.core.level >= Level::WORK_ITEMS;
                self.edit_status(entry, id, |status| {
                    if status.undelivered.take().is_some() && has_reminders {
                        let alerts = status.firing.iter().map(|(alert, _)| alert.fingerprint());
                        status.reminded = alerts.map(|alert| (alert, Time(0))).collect();
                    }
                });
            }
            if new.counts_like(&old) {
                return;
            }
        }
        for schedule in Vec::from_iter(self.streak_names(id)) {
            self.memos.remove(&id.streak_memo(&schedule));
        }
        if !exists {
            self.memos.remove(&id.status_memo());
            return;
        }
        self.edit_status(entry, id, |status| {
            status.since = entry.now;
            status.overflowed = false;
            status.last_success = None;
            status.last_failure = None;
        });
    }

    fn streak_names(&self, id: &RuleId) -> impl Iterator<Item = String> {
        let active = self.memos.rules().get(id).into_iter();
        active.flat_map(|active| active.streaks.keys().cloned())
    }

    pub(super) fn edit_status(
        &mut self,
        entry: EntryContext,
        id: &RuleId,
        edit: impl FnOnce(&mut RuleStatus),
    ) {
        let Some(active) = self.memos.rules().get(id) else {
            return;
        };
        let mut status = RuleStatus::clone(&active.status);
        edit(&mut status);
        self.write_rule_state(entry, id.status_memo(), &status);
    }

    /// Changes a streak, and deletes it once it has ended and nothing is left to report.
    pub(super) fn edit_streak(
        &mut self,
        entry: EntryContext,
        id: &RuleId,
        schedule: &str,
        edit: impl FnOnce(&mut Streak),
    ) {
        let Some(active) = self.memos.rules().get(id) else {
            return;
        };
        let old = active.streaks.get(schedule);
        let mut streak = old.cloned().unwrap_or_default();
        edit(&mut streak);
        let has_ended = streak.count == 0 && streak.unreported == 0;
        if has_ended && old.is_none() {
            return;
        }
        if has_ended
            && active
                .status
                .fired_at(&Alert::Failures(schedule.into()))
                .is_none()
        {
            self.memos.remove(&id.streak_memo(schedule));
        } else if old != Some(&streak) {
            self.write_rule_state(entry, id.streak_memo(schedule), &streak);
        }
    }

    fn write_rule_state(&mut self, entry: EntryContext, name: String, value: &impl Serialize) {
        let version = entry.index;
        let text = serde_json::to_string(value).unwrap_or_default().into();
        self.memos.insert(name.into(), Memo { version, text });
    }
}
