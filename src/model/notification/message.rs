//! The content of a notification, and the task that delivers it.

use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::alert::Alert;
use super::rule::NotificationRule;
use super::rule_id::RuleId;
use super::status::Failure;
use super::template::{TemplateError, render};
use crate::model::primitives::limits::{NOTIFICATION_ATTEMPTS, NOTIFICATION_BACKOFF_MAX};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use crate::model::spec::Spec;
use crate::model::spec::http::{Body, Http, NOTIFICATION_HEADER, RULE_SECRETS_HEADER};
use crate::model::spec::retry::{Backoff, Retry};
use crate::model::spec::target::Target;

/// The label by which a rule's notifications are listed.
pub const NOTIFICATION_LABEL: &str = "horolog-rule";
/// Follows the marker of a test notification.
pub const TEST_SUFFIX: &str = "/test";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertState {
    Firing,
    Recovered,
    /// The alert has ended without a recovery, because it no longer applies.
    Closed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotificationMessage {
    /// `None` for a test.
    pub change: Option<(Alert, AlertState)>,
    /// Whether the alert has been reported before.
    pub is_reminder: bool,
    pub summary: String,
    pub failure: Option<Failure>,
    pub failed_task: FailedTask,
    /// The description of the schedule that the message is about.
    pub description: Option<String>,
    pub at: Time,
}

/// What is known of the task that failed last. It may have been purged or replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailedTask {
    /// Without the query, which can hold credentials.
    pub url: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// The start of the response to its last failed attempt.
    pub response: Option<String>,
    /// The receiver's message in that response.
    pub message: Option<String>,
}

/// Returns up to `bytes` of the start of `text` on one line. As JSON, it takes at most twice that.
pub fn shorten(text: &str, bytes: usize) -> String {
    let fitting = text
        .char_indices()
        .take_while(|(at, c)| at + c.len_utf8() <= bytes);
    fitting
        .map(|(_, c)| if c.is_ascii_control() { ' ' } else { c })
        .collect()
}

impl NotificationMessage {
    pub fn test(id: &RuleId, at: Time) -> NotificationMessage {
        NotificationMessage {
            change: None,
            summary: format!("The notification rule {id} works"),
            is_reminder: false,
            failure: None,
            failed_task: FailedTask::default(),
            description: None,
            at,
        }
    }

    /// Returns the id of the schedule that the message is about.
    pub fn schedule(&self, id: &RuleId, rule: &NotificationRule) -> Option<String> {
        let own = self
            .change
            .as_ref()
            .and_then(|(alert, _)| alert.schedule(id));
        own.or_else(|| rule.schedule.clone())
    }

    /// Builds the task that delivers the message.
    pub fn to_spec(&self, id: &RuleId, rule: &NotificationRule) -> Result<Spec, TemplateError> {
        let values = self.values(id, rule);
        let body = match &rule.body {
            Some(template) => render(template, &values)?,
            None => values.to_string(),
        };
        let mut headers = rule.headers.clone();
        // A test gets another flow, so that it does not wait behind retries.
        let suffix = if self.change.is_none() {
            TEST_SUFFIX
        } else {
            ""
        };
        headers.insert(NOTIFICATION_HEADER.into(), rule.marker(id) + suffix);
        headers.extend((rule.secrets.clone()).map(|secrets| (RULE_SECRETS_HEADER.into(), secrets)));
        let backoff = Backoff::Exponential {
            first: Span::seconds(1),
            factor_milli: 2_000,
            max: NOTIFICATION_BACKOFF_MAX,
        };
        Ok(Spec {
            labels: [(NOTIFICATION_LABEL.into(), id.name.to_string())].into(),
            target: Target::Http(Http {
                url: rule.url.clone(),
                headers,
                body: Body::Json(body),
                ..Http::default()
            }),
            retry: Some(Retry {
                attempts: Some(NOTIFICATION_ATTEMPTS),
                backoff: Some(backoff),
                ..Retry::default()
            }),
            accept_timeout: None,
            expires_at: None,
            placement: None,
            next: Default::default(),
        })
    }

    /// Returns the default body, whose fields are also the placeholders of a template.
    fn values(&self, id: &RuleId, rule: &NotificationRule) -> Value {
        let alert = self.change.as_ref().map(|(alert, _)| alert);
        let state = match self.change {
            Some((_, AlertState::Firing)) => "firing",
            Some((_, AlertState::Recovered)) => "recovered",
            Some((_, AlertState::Closed)) => "closed",
            None => "test",
        };
        let has_ended = matches!(
            self.change,
            Some((_, AlertState::Recovered | AlertState::Closed))
        );
        let subject = alert.and_then(Alert::subject);
        let app = subject.and_then(|subject| subject.app).unwrap_or(&id.app);
        let schedule = self.schedule(id, rule);
        let failure = self.failure.as_ref();
        let FailedTask {
            url,
            labels,
            response,
            message,
        } = &self.failed_task;
        let listed_labels = labels.iter().map(|(name, value)| format!("{name}={value}"));
        // Ids consist of characters that a URL may contain.
        let page = match (alert, failure, &schedule) {
            _ if app == RuleId::ALL_APPS => "notifications".to_owned(),
            (None, ..) => format!("notifications?app={app}"),
            (Some(Alert::Failures(_)), Some(failure), _) => format!("tasks/{app}/{}", failure.task),
            (.., Some(schedule)) => format!("schedules/{schedule}"),
            _ => format!("tasks?app={app}"),
        };
        let link = format!("{}/ui/{page}", rule.console_url);
        let lines = [
            Some(format!(
                "[horolog] {}: {}",
                state.to_uppercase(),
                self.summary
            )),
            self.description.clone(),
            failure.map(|failure| format!("Last error: {}", failure.error)),
            (message.as_ref().or(response.as_ref()))
                .map(|response| format!("Response: {response}")),
            url.as_ref().map(|url| format!("URL: {url}")),
            (!labels.is_empty())
                .then(|| format!("Labels: {}", Vec::from_iter(listed_labels).join(", "))),
            Some(link.clone()),
        ];
        json!({
            "state": state,
            "app": app,
            "rule": id.name,
            "condition": alert.map(Alert::condition),
            "schedule": schedule,
            "target": subject.and_then(|subject| subject.target()),
            "key": format!("{id}/{:016x}", alert.map_or(0, Alert::fingerprint)),
            "action": if has_ended { "resolve" } else { "trigger" },
            "reminder": self.is_reminder,
            "url": url,
            "labels": labels,
            "response": response,
            "description": self.description,
            "task": failure.map(|failure| &failure.task),
            "error": failure.map(|failure| &failure.error),
            "summary": self.summary,
            "link": link,
            "text": Vec::from_iter(lines.into_iter().flatten()).join("\n"),
            "at": self.at,
        })
    }
}
