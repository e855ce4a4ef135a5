//! Notification rules, which call a webhook when tasks fail or fall behind.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{Json, Secret, wire};

/// A stored notification rule.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Rule {
    /// The application.
    pub app: String,
    /// The name within the application.
    pub name: String,
    /// The settings, which can be changed and put back.
    pub settings: RuleSettings,
    /// Changes with the settings.
    pub version: u64,
    /// The alerts that have fired and not ended.
    pub firing: Vec<Alert>,
    /// The number of notifications so far, without tests.
    pub notifications: u64,
    /// When one of the rule's tasks last succeeded.
    #[serde(default, with = "wire")]
    pub last_success_at: Option<SystemTime>,
    /// Why the last attempt to deliver a notification failed.
    pub delivery_error: Option<String>,
    /// Whether the secrets, if there are any, are encrypted with the current master key.
    pub encrypted: Option<bool>,
    /// What about the rule is unlikely to work as intended.
    pub warning: Option<String>,
}

impl Rule {
    /// Identifies this version, for [`if_match`](crate::Call::if_match).
    pub fn etag(&self) -> String {
        format!("\"{}\"", self.version)
    }
}

/// A condition of a rule that holds.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Alert {
    /// `failures`, `many_failures`, `no_success_for` or `backlog_age`.
    pub condition: String,
    /// When the alert fired.
    #[serde(with = "wire")]
    pub since: SystemTime,
    /// The application that fails, in a rule for all applications.
    pub app: Option<String>,
    /// The schedule that fails.
    pub schedule: Option<String>,
    /// The target that fails.
    pub target: Option<String>,
    /// The task that failed last.
    pub task: Option<String>,
    /// That task's error.
    pub error: Option<String>,
    /// What the receiver said with that error.
    pub message: Option<String>,
}

settings! {
    /// The settings of a notification rule. It needs `failures`, `no_success_for` or `backlog_age`.
    pub struct RuleSettings {
        required {
            /// Receives each notification as a `POST`.
            url: String,
        }
        optional {
            /// Fires after this many dead tasks in a row.
            failures: Option<u32>,
            /// Whether a failed attempt that will be retried counts as a failure too.
            count_retries: bool,
            /// What failures are counted for. By default a stored rule keeps its value.
            count_by: Option<CountBy>,
            /// Fires if no task has succeeded for this long.
            no_success_for: Option<Duration> as "wire",
            /// Fires if a task has been due for this long without starting.
            backlog_age: Option<Duration> as "wire",
            /// Limits the rule to the runs of this schedule.
            schedule: Option<String>,
            /// Limits the rule to the tasks that have all these labels.
            labels: BTreeMap<String, String>,
            /// The template of the message.
            body: Option<Json>,
            /// The headers of each notification.
            headers: BTreeMap<String, Secret>,
            /// The signature that a chat bot requires.
            signature: Option<BotSignature>,
            /// The shortest time from an alert to its recovery.
            cooldown: Option<Duration> as "wire",
            /// Repeats the notification at this interval while the alert fires.
            remind_every: Option<Duration> as "wire",
            /// Until this time no alert fires and no reminder is sent.
            muted_until: Option<SystemTime> as "wire",
            /// The most notifications that `url` gets, such as `20/m`. By default a stored rule
            /// keeps its value.
            rate: Option<String>,
            /// The console's address, for links. By default a stored rule keeps its value.
            console_url: Option<String>,
        }
    }
}

/// What a rule counts failures in a row for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CountBy {
    /// Each schedule, and all tasks together.
    Schedule,
    /// Each queue, handler or URL as well.
    Target,
}

/// The signature that a chat bot requires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "scheme", content = "secret", rename_all = "lowercase")]
#[non_exhaustive]
pub enum BotSignature {
    /// DingTalk's, with this secret.
    DingTalk(Secret),
    /// Feishu's, with this secret.
    Feishu(Secret),
}
