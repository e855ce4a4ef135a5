//! The response that describes a notification rule and its alerts.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::secrets::is_encrypted;
use super::settings::RuleSettings;
use crate::api::request::ApiState;
use crate::api::types::lenient::lenient;
use crate::api::types::problem::Problem;
use crate::model::{Alert, Key, NotificationRule, RuleId, Time};
use crate::state::ActiveRule;

#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = NotificationRule)]
pub struct RuleView {
    pub app: String,
    pub name: String,
    /// Changes with the settings. The `ETag` is this number in quotes.
    pub version: u64,
    /// Can be sent back unchanged with `PUT`.
    #[serde(deserialize_with = "lenient")]
    pub settings: RuleSettings,
    /// The alerts that have fired and not ended.
    pub firing: Vec<AlertView>,
    /// When one of the rule's tasks last succeeded, to within a second.
    pub last_success_at: Option<Time>,
    /// The number of notifications so far, without tests.
    pub notifications: u64,
    /// Why the last attempt to deliver a notification failed, if it did.
    pub delivery_error: Option<String>,
    /// Whether the rule's secrets are encrypted with this node's current master key. Only present if
    /// it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = Alert)]
pub struct AlertView {
    /// `failures`, `many_failures`, `no_success_for` or `backlog_age`.
    pub condition: String,
    pub since: Time,
    pub schedule: Option<String>,
    /// The application that fails, in a rule for all applications.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The target that fails, with its ids replaced by `…`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// For `failures`: the task that failed last.
    pub task: Option<String>,
    pub error: Option<String>,
    /// The receiver's message with that error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = NotificationRules)]
pub struct RuleList {
    pub rules: Vec<RuleView>,
}

const UNENCRYPTED_WARNING: &str = "the rule's secrets are not encrypted with the current master key; \
    set callbacks.master_key on all nodes, then save the rule again";

impl ApiState {
    pub(super) fn rule_view(&self, id: &RuleId, active: &ActiveRule) -> Result<RuleView, Problem> {
        let cluster = self.cluster()?;
        let alert_view = |(alert, since): &(Alert, Time)| {
            let failure = match alert {
                Alert::Failures(name) => active.streaks.get(name).map(|streak| &streak.last),
                _ => None,
            };
            let schedule = alert.schedule(id);
            let subject = alert.subject();
            let key = failure.and_then(|failure| {
                Key::new(failure.app.as_deref().unwrap_or(&id.app), &failure.task).ok()
            });
            let message = cluster.read(|state| {
                let task = key.map(|key| state.task(&key)).transpose()?.flatten();
                task.map_or(Ok(None), |task| state.message_of(&task))
            })?;
            Ok::<_, Problem>(AlertView {
                message,
                app: subject.and_then(|subject| subject.app).map(str::to_owned),
                target: subject
                    .and_then(|subject| subject.target())
                    .map(str::to_owned),
                condition: alert.condition().to_owned(),
                since: *since,
                schedule: schedule.or_else(|| active.rule.schedule.clone()),
                task: failure.map(|failure| failure.task.clone()),
                error: failure.map(|failure| failure.error.clone()),
            })
        };
        let mut warning = None;
        if let Some(schedule) = &active.rule.schedule {
            let found = cluster.read(|state| state.schedule(schedule))?;
            let is_missing = found.is_none_or(|found| found.deleted.is_some());
            warning = is_missing.then(|| format!("the schedule {schedule} does not exist"));
        }
        let encrypted = is_encrypted(&active.rule, &self.rule_cipher(id));
        let unencrypted = (encrypted == Some(false)).then(|| UNENCRYPTED_WARNING.to_owned());
        Ok(RuleView {
            encrypted,
            app: id.app.to_string(),
            name: id.name.to_string(),
            version: active.version,
            settings: RuleSettings::masked(NotificationRule::clone(&active.rule)),
            firing: active
                .status
                .firing
                .iter()
                .map(alert_view)
                .collect::<Result<_, _>>()?,
            last_success_at: active.status.last_success,
            notifications: active.status.sent,
            delivery_error: (active.status.undelivered.as_ref())
                .map(|failure| failure.error.clone()),
            warning: warning.or(unencrypted),
        })
    }
}
