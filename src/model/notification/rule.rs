//! A notification rule, in the form in which a memo stores it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::rule_id::RuleId;
use crate::model::primitives::rate::Rate;
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use crate::model::spec::routing::RoutingFields;

/// The conditions under which an application's tasks are reported, and the webhook to report to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotificationRule {
    pub schedule: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub failures: Option<u32>,
    pub count_retries: bool,
    pub no_success_for: Option<Span>,
    pub backlog_age: Option<Span>,
    pub cooldown: Option<Span>,
    pub url: String,
    pub headers: BTreeMap<String, String>,
    /// A JSON template.
    pub body: Option<String>,
    /// Changes with `url`, `headers` and `body`. Notifications with the same number stay in order.
    pub webhook_version: u64,
    /// The URL under which `/ui` is served, without a trailing slash.
    pub console_url: String,

    // The remaining fields need feature level 15.
    /// Whether tasks that belong to no schedule are counted for each target.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub per_target: bool,
    /// The most notifications that go to `url`, from all rules together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remind_every: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub muted_until: Option<Time>,
    /// The secret headers and the signature's key, encrypted. Only the executor interprets them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secrets: Option<String>,
}

impl NotificationRule {
    pub(crate) fn covers(&self, task: &RoutingFields<'_>) -> bool {
        let mut labels = self.labels.iter();
        (self.schedule.is_none() || self.schedule.as_deref() == task.schedule)
            && labels.all(|(name, value)| task.label(name) == Some(value))
    }

    /// Returns the value of the header that marks the notifications of the rule `id`.
    pub fn marker(&self, id: &RuleId) -> String {
        format!("{}/{}", id.sender_name(), self.webhook_version)
    }

    pub fn is_muted(&self, now: Time) -> bool {
        self.muted_until.is_some_and(|until| now < until)
    }

    /// Returns whether both rules count the same outcomes.
    pub fn counts_like(&self, other: &NotificationRule) -> bool {
        self.schedule == other.schedule
            && self.labels == other.labels
            && self.count_retries == other.count_retries
            && self.per_target == other.per_target
            && self.failures.is_some() == other.failures.is_some()
    }
}
