//! The replicated state of a notification rule. It is stored as JSON in memos and hashed,
//! so any change to its serialised form needs a new feature level.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::rule::NotificationRule;
use super::rule_id::RuleId;
use super::subject::{Subject, SubjectKind};
use crate::model::primitives::codec::encode;
use crate::model::primitives::limits::TARGET_ALERT_LIFETIME;
use crate::model::primitives::time::Time;
use crate::model::schedule::join_schedule_id;

/// A condition of a rule that fires and recovers independently of the others.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Alert {
    /// Holds the name of a `Subject`.
    Failures(String),
    /// More schedules or targets fail than are reported one by one.
    ManyFailures,
    NoSuccess,
    Backlog,
    /// The backlog of this application, in a rule for all of them.
    AppBacklog(String),
}

impl Alert {
    pub(crate) const fn condition(&self) -> &'static str {
        match self {
            Alert::Failures(_) => "failures",
            Alert::ManyFailures => "many_failures",
            Alert::NoSuccess => "no_success_for",
            Alert::Backlog | Alert::AppBacklog(_) => "backlog_age",
        }
    }

    pub(crate) fn subject(&self) -> Option<Subject<'_>> {
        match self {
            Alert::Failures(name) => Some(Subject::parse(name)),
            Alert::AppBacklog(app) => Some(Subject {
                app: Some(app),
                kind: SubjectKind::Tasks,
            }),
            _ => None,
        }
    }

    /// Returns the id of the schedule that this alert of the rule `id` is about.
    pub(crate) fn schedule(&self, id: &RuleId) -> Option<String> {
        let subject = self.subject()?;
        let SubjectKind::Schedule(name) = subject.kind else {
            return None;
        };
        Some(join_schedule_id(subject.app.unwrap_or(&id.app), name))
    }

    /// Returns a short number that tells the alerts of one rule apart.
    pub(crate) fn fingerprint(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&encode(self))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleStatus {
    /// Since when the rule has counted the outcomes that it counts now.
    pub since: Time,
    /// The number of notifications so far. Only the one with the next number is accepted.
    pub sent: u64,
    /// The alerts that have fired and not ended, with the time at which they fired.
    pub firing: Vec<(Alert, Time)>,
    /// Lags by less than `OUTCOME_RESOLUTION`, like `last_failure`.
    pub last_success: Option<Time>,
    pub last_failure: Option<Failure>,
    /// The last attempt to call the rule's webhook, if it failed.
    pub undelivered: Option<Failure>,
    /// Whether a schedule has failed that got no streak, because there were too many.
    pub overflowed: bool,
    /// The time of the last reminder of each firing alert, by its fingerprint. It is 0 if the alert
    /// has to be repeated now, because the webhook that failed to get it has been changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reminded: BTreeMap<u64, Time>,
}

impl RuleStatus {
    pub fn fired_at(&self, alert: &Alert) -> Option<Time> {
        let found = self.firing.iter().find(|(firing, _)| firing == alert);
        found.map(|(_, at)| *at)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub at: Time,
    /// Set only by a rule for all applications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    pub task: String,
    pub error: String,
}

/// The consecutive failures of one [`Subject`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Streak {
    pub count: u32,
    /// The count at or above the rule's threshold that has yet to be reported, or 0. It outlasts a
    /// success, so that the leader cannot miss a short streak.
    pub unreported: u32,
    /// Whether the streak ended because its schedule was deleted or its target corrected.
    pub deleted: bool,
    /// Whether a success has ended it since it last reached the threshold. Fewer failures may have
    /// followed before the leader looks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovered: bool,
    pub last: Failure,
}

impl Streak {
    /// Returns whether the streak calls for an alert.
    pub fn is_due(&self, rule: &NotificationRule) -> bool {
        self.unreported > 0
            || rule
                .failures
                .is_some_and(|threshold| self.count >= threshold)
    }

    /// Returns whether the streak `name` is that of a target that is no longer called.
    pub fn has_lapsed(&self, name: &str, now: Time) -> bool {
        Subject::parse(name).target().is_some() && now.since(self.last.at) >= TARGET_ALERT_LIFETIME
    }
}
