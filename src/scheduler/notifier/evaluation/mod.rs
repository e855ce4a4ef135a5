//! Decides which alerts of a rule fire or end, and words their messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::AlertState::{Closed, Firing, Recovered};
use crate::model::limits::{OUTCOME_RESOLUTION, RULE_ALERTS_MAX, TARGET_ALERT_LIFETIME};
use crate::model::{
    Alert, AlertState, FailedTask, Failure, NotificationMessage, RuleId, Span, Streak, Subject,
    SubjectKind, Time, join_schedule_id,
};
use crate::state::ActiveRule;

const RULE_CHANGED: &str = "because the rule was changed";

/// An application's backlog.
#[derive(Clone, Debug, Default)]
pub(super) struct BacklogSample {
    pub tasks: u64,
    pub age: Span,
    /// The age at the previous evaluation. Both must agree, because a task that is submitted with a
    /// past due time is briefly an old backlog.
    pub previous_age: Option<Span>,
    pub is_paused: bool,
}

pub(super) type BacklogSamples = BTreeMap<Arc<str>, BacklogSample>;

/// Returns a message for each alert whose state has changed, or whose reminder is due.
pub(super) fn evaluate(
    id: &RuleId,
    active: &ActiveRule,
    backlogs: &BacklogSamples,
    now: Time,
) -> Vec<NotificationMessage> {
    let mut evaluation = Evaluation {
        id,
        active,
        now,
        messages: Vec::new(),
    };
    evaluation.end_failures();
    evaluation.fire_failures();
    evaluation.check_success();
    evaluation.check_backlogs(backlogs);
    evaluation.remind();
    evaluation.messages
}

struct Evaluation<'a> {
    id: &'a RuleId,
    active: &'a ActiveRule,
    now: Time,
    messages: Vec<NotificationMessage>,
}

impl Evaluation<'_> {
    fn end_failures(&mut self) {
        for (alert, _) in &self.active.status.firing {
            let Alert::Failures(name) = alert else {
                continue;
            };
            let subject = self.subject(name);
            let (state, summary) = match self.active.streaks.get(name) {
                Some(streak) if streak.count > 0 && streak.has_lapsed(name, self.now) => (
                    Closed,
                    format!("{subject}: nothing has failed for {TARGET_ALERT_LIFETIME}"),
                ),
                Some(streak) if streak.recovered && !streak.is_due(&self.active.rule) => {
                    (Recovered, format!("{subject} succeeded again"))
                }
                Some(streak) if streak.count > 0 => continue,
                Some(streak) if streak.deleted && Subject::parse(name).target().is_some() => (
                    Closed,
                    format!(
                        "{subject}: the last one that failed has succeeded with another target"
                    ),
                ),
                Some(streak) if streak.deleted => (Closed, format!("{subject} was deleted")),
                Some(_) => (Recovered, format!("{subject} succeeded again")),
                None => (
                    Closed,
                    format!("{subject}: the count restarts, {RULE_CHANGED}"),
                ),
            };
            self.set(alert.clone(), state, summary);
        }
    }

    fn fire_failures(&mut self) {
        let ActiveRule {
            rule,
            status,
            streaks,
            ..
        } = self.active;
        let app = self.app_name();
        let kinds = if rule.per_target {
            "schedules or targets"
        } else {
            "schedules"
        };
        let is_new = |(name, streak): &(&String, &Streak)| {
            streak.is_due(rule)
                && !streak.has_lapsed(name, self.now)
                && !self.is_firing(&Alert::Failures((*name).clone()))
        };
        let mut new: Vec<_> = streaks.iter().filter(is_new).collect();
        let schedules = status
            .firing
            .iter()
            .filter(|(alert, _)| matches!(alert, Alert::Failures(name) if !name.is_empty()))
            .count()
            + new.iter().filter(|(name, _)| !name.is_empty()).count();

        let are_many = status.overflowed || schedules > RULE_ALERTS_MAX;
        // The gap between the two thresholds keeps a single schedule from toggling the alert.
        let few = RULE_ALERTS_MAX / 2;
        if are_many {
            let summary = format!("Too many {kinds} of {app} are failing to report each one");
            self.set(Alert::ManyFailures, Firing, summary);
        } else if self.is_outdated(&Alert::ManyFailures) {
            let summary = format!("Schedules of {app}: the count restarts, {RULE_CHANGED}");
            self.set(Alert::ManyFailures, Closed, summary);
        } else if schedules <= few {
            let summary = format!("At most {few} {kinds} of {app} are still failing");
            self.set(Alert::ManyFailures, Recovered, summary);
        }
        if are_many || self.is_firing(&Alert::ManyFailures) {
            new.retain(|(name, _)| name.is_empty());
        }
        for (name, streak) in new {
            let summary = match (self.subject(name), streak.count.max(streak.unreported)) {
                (subject, 1) => format!("{subject} failed"),
                (subject, count) => format!("{subject} failed {count} times in a row"),
            };
            self.set(Alert::Failures(name.clone()), Firing, summary);
        }
    }

    fn check_success(&mut self) {
        let ActiveRule { rule, status, .. } = self.active;
        let subject = self.subject("");
        let silence = self.now.since(status.last_success.unwrap_or(status.since));
        // A success may have been committed while the alert was being proposed.
        let has_succeeded = (status.last_success.zip(status.fired_at(&Alert::NoSuccess)))
            .is_some_and(|(success, fired)| fired.since(success) <= OUTCOME_RESOLUTION);
        let (state, summary) = match rule.no_success_for {
            Some(limit) if silence.0 >= limit.0 + OUTCOME_RESOLUTION.0 => {
                (Firing, format!("{subject} had no success for {limit}"))
            }
            _ if has_succeeded => (Recovered, format!("{subject} succeeded again")),
            _ => (Closed, format!("{subject}: a success is no longer overdue")),
        };
        self.set(Alert::NoSuccess, state, summary);
    }

    fn check_backlogs(&mut self, samples: &BacklogSamples) {
        if !self.id.covers_all_apps() {
            return self.check_backlog(Alert::Backlog, &self.id.app, samples);
        }
        let mut count = 0;
        for (alert, _) in &self.active.status.firing {
            if let Alert::AppBacklog(app) = alert {
                self.check_backlog(alert.clone(), app, samples);
                count += 1;
            }
        }
        for app in samples.keys() {
            let alert = Alert::AppBacklog(app.to_string());
            let before = self.messages.len();
            if count < RULE_ALERTS_MAX && !self.is_firing(&alert) {
                self.check_backlog(alert, app, samples);
                count += self.messages.len() - before;
            }
        }
    }

    fn check_backlog(&mut self, alert: Alert, app: &str, samples: &BacklogSamples) {
        let subject = format!("The backlog of {app}");
        let sample = samples.get(app);
        let Some((limit, sample)) = self.active.rule.backlog_age.zip(sample) else {
            let summary = format!("{subject} is no longer watched, {RULE_CHANGED}");
            return self.set(alert, Closed, summary);
        };
        let Some(previous) = sample.previous_age else {
            return;
        };
        if sample.age.min(previous) > limit {
            let pause = if sample.is_paused {
                "; the application is paused"
            } else {
                ""
            };
            let summary = format!(
                "{subject} is older than {limit} ({} due{pause})",
                sample.tasks
            );
            self.set(alert, Firing, summary);
        } else if sample.age.max(previous).0 <= limit.0 / 2 {
            let summary = format!("{subject} is within its limit of {limit}");
            self.set(alert, Recovered, summary);
        }
    }

    /// Repeats the alerts that keep firing.
    fn remind(&mut self) {
        let ActiveRule { rule, status, .. } = self.active;
        if rule.is_muted(self.now) {
            return;
        }
        for (alert, fired) in &status.firing {
            let reminded = status.reminded.get(&alert.fingerprint());
            let last = reminded.unwrap_or(fired);
            let mut changes = self.messages.iter().filter_map(|m| m.change.as_ref());
            let has_recovered = match alert {
                // Its end may only be waiting for the cooldown.
                Alert::Failures(name) => {
                    (self.active.streaks.get(name)).is_none_or(|s| s.count == 0)
                }
                _ => false,
            };
            let is_due = reminded == Some(&Time(0))
                || (rule.remind_every).is_some_and(|interval| self.now.since(*last) >= interval);
            if !is_due || has_recovered || changes.any(|(ended, _)| ended == alert) {
                continue;
            }
            let problem = match alert {
                Alert::Failures(name) => format!("{}: still failing", self.subject(name)),
                Alert::ManyFailures => format!("Much of {} is still failing", self.app_name()),
                Alert::NoSuccess => format!("{}: still no success", self.subject("")),
                Alert::Backlog => format!("The backlog of {} is still too old", self.id.app),
                Alert::AppBacklog(app) => format!("The backlog of {app} is still too old"),
            };
            self.push(
                alert.clone(),
                Firing,
                format!("{problem}, first reported at {fired}"),
            );
        }
    }

    /// Adds a message, unless the alert is already in that state, is muted, or its cooldown has not
    /// ended.
    fn set(&mut self, alert: Alert, state: AlertState, summary: String) {
        let rule = &self.active.rule;
        let is_change = match (state, self.active.status.fired_at(&alert)) {
            (Firing, None) => !rule.is_muted(self.now),
            (Recovered | Closed, Some(fired)) => {
                self.now.since(fired) >= rule.cooldown.unwrap_or(Span::ZERO)
            }
            _ => false,
        };
        if is_change {
            self.push(alert, state, summary);
        }
    }

    fn push(&mut self, alert: Alert, state: AlertState, summary: String) {
        self.messages.push(NotificationMessage {
            is_reminder: state == Firing && self.is_firing(&alert),
            failure: self.failure(&alert).filter(|_| state == Firing).cloned(),
            failed_task: FailedTask::default(),
            change: Some((alert, state)),
            summary,
            description: None,
            at: self.now,
        });
    }

    /// Returns the failure that explains an alert, if there is one.
    fn failure(&self, alert: &Alert) -> Option<&Failure> {
        let ActiveRule {
            status, streaks, ..
        } = self.active;
        let last = status.last_failure.as_ref();
        match alert {
            Alert::Failures(name) => Some(&streaks.get(name)?.last),
            Alert::ManyFailures => last,
            _ => last.filter(|failure| Some(failure.at) >= status.last_success),
        }
    }

    fn is_firing(&self, alert: &Alert) -> bool {
        self.active.status.fired_at(alert).is_some()
    }

    /// Returns whether an alert fired before the rule's counts were reset.
    fn is_outdated(&self, alert: &Alert) -> bool {
        let status = &self.active.status;
        status.fired_at(alert).is_some_and(|at| at < status.since)
    }

    fn app_name(&self) -> String {
        if self.id.covers_all_apps() {
            "all applications".to_owned()
        } else {
            self.id.app.to_string()
        }
    }

    /// Describes the [`Subject`] called `name`.
    fn subject(&self, name: &str) -> String {
        let subject = Subject::parse(name);
        let rule = &self.active.rule;
        let app = subject.app.map_or_else(|| self.app_name(), str::to_owned);
        let labels = rule
            .labels
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let tasks = if rule.labels.is_empty() {
            format!("Tasks of {app}")
        } else {
            format!("Tasks of {app} with {}", Vec::from_iter(labels).join(", "))
        };
        match (subject.kind, &rule.schedule) {
            (SubjectKind::Tasks, Some(schedule)) => format!("Schedule {schedule}"),
            (SubjectKind::Tasks, None) => tasks,
            (SubjectKind::Schedule(name), _) => {
                format!("Schedule {}", join_schedule_id(&app, name))
            }
            (SubjectKind::Target(target), _) => format!("{tasks} to {target}"),
            (SubjectKind::FailureHandlers(target), _) => {
                format!("Failure handlers of {app} to {target}")
            }
        }
    }
}

#[cfg(test)]
mod tests;
