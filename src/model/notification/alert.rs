//! The alerts of a notification rule. They are stored in its status, so any change to their
//! serialised form needs a new feature level.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::rule_id::RuleId;
use super::subject::{Subject, SubjectKind};
use crate::model::primitives::codec::encode;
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
