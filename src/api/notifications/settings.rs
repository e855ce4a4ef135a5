//! The JSON form of a notification rule, and its validation.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

use super::secrets::{RevealedSecrets, SignatureSettings, is_encrypted};
use crate::api::types::problem::Problem;
use crate::api::types::schemas::AnyJson;
use crate::api::types::secret_headers::same_origin;
use crate::api::types::task_view::mask_secrets;
use crate::executor::credentials::SecretCipher;
use crate::executor::rule_secrets::SignatureScheme;
use crate::model::limits::{
    CONSOLE_URL_BYTES_MAX, HEADERS_MAX, LABELS_MAX, NOTIFICATIONS_PER_MINUTE, RULE_BYTES_MAX,
    RULE_EVALUATION_INTERVAL,
};
use crate::model::{
    Level, MASK, NotificationMessage, NotificationRule, Rate, RuleId, Span, Time, check_header,
    check_label, check_url, join_schedule_id, schedule_id,
};

/// A notification rule. It needs at least one of `failures`, `no_success_for` and `backlog_age`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NotificationRuleSettings)]
pub struct RuleSettings {
    /// Fires after this many dead tasks in a row.
    #[schema(minimum = 1)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
    /// What `failures` is counted for. If omitted, a rule keeps its value; a new one gets `target`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count_by: Option<CountBy>,
    /// Whether a failed attempt that will be retried counts towards `failures` too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub count_retries: bool,
    /// Fires if none of the rule's tasks has succeeded for this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_success_for: Option<Span>,
    /// Fires if a task of the application has been due for this long without starting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog_age: Option<Span>,
    /// Limits the rule to the runs of this schedule of the application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Limits the rule to the tasks and runs that have all these labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The minimum time from an alert to its recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cooldown: Option<Span>,
    /// Repeats the notification of an alert at this interval while it fires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remind_every: Option<Span>,
    /// Until this time no alert fires and no reminder is sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub muted_until: Option<Time>,
    /// The most notifications that `url` gets from all rules. If omitted, a rule keeps its value; a
    /// new one gets `20/m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    /// Receives each notification as a `POST`.
    #[schema(example = "http://127.0.0.1:9000/alerts")]
    pub url: String,
    /// Credentials are shown as `***`. Sending that back keeps them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signature: Option<SignatureSettings>,
    /// An object or array whose strings may contain placeholders, such as `{{text}}`.
    #[schema(value_type = Option<AnyJson>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<Box<RawValue>>,
    /// The console's address, for links. By default the stored one, or else that of this request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_url: Option<String>,
}

/// What a rule counts consecutive failures for.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CountBy {
    /// Each schedule, and all other tasks together.
    Schedule,
    /// Each schedule, and each target of the other tasks.
    Target,
}

/// The circumstances of a request that saves a rule.
pub(super) struct SaveContext<'a> {
    /// Where the request was sent.
    pub origin: Option<&'a str>,
    pub now: Time,
    pub level: Level,
    pub cipher: SecretCipher,
}

impl RuleSettings {
    pub(super) fn masked(rule: NotificationRule) -> RuleSettings {
        let revealed = RevealedSecrets::of(&rule, |_| Some(MASK.to_owned()));
        RuleSettings {
            count_by: rule.per_target.then_some(CountBy::Target),
            remind_every: rule.remind_every,
            muted_until: rule.muted_until,
            rate: rule.rate,
            signature: revealed.signature,
            failures: rule.failures,
            count_retries: rule.count_retries,
            no_success_for: rule.no_success_for,
            backlog_age: rule.backlog_age,
            schedule: rule.schedule,
            labels: rule.labels,
            cooldown: rule.cooldown,
            url: rule.url,
            headers: mask_secrets(revealed.headers),
            body: rule.body.and_then(|body| RawValue::from_string(body).ok()),
            console_url: Some(rule.console_url),
        }
    }

    /// Returns the feature level that the settings need.
    pub(super) fn level(&self, id: &RuleId) -> Level {
        let is_newer = id.covers_all_apps()
            || self.count_by == Some(CountBy::Target)
            || self.remind_every.is_some()
            || self.muted_until.is_some()
            || self.rate.is_some()
            || self.signature.is_some();
        if is_newer {
            Level::WORK_ITEMS
        } else {
            Level::NOTIFICATIONS
        }
    }

    /// Returns the rule that replaces `current`.
    pub(super) fn to_rule(
        &self,
        id: &RuleId,
        current: Option<&NotificationRule>,
        context: &SaveContext<'_>,
    ) -> Result<NotificationRule, Problem> {
        let SaveContext {
            origin,
            now,
            level,
            ref cipher,
        } = *context;
        self.check_conditions()?;
        if id.covers_all_apps() && self.schedule.is_some() {
            return Err(Problem::invalid_field(
                "schedule",
                "needs a rule of the schedule's application",
            ));
        }
        let stored =
            current.map(|rule| RevealedSecrets::of(rule, |secret| cipher.decrypt(secret).ok()));
        let has_same_origin = current.is_some_and(|current| same_origin(&current.url, &self.url));
        let revealed = self.unmasked(
            &stored
                .clone()
                .filter(|_| has_same_origin)
                .unwrap_or_default(),
        )?;
        let has_new_defaults = current.is_none() && level >= Level::WORK_ITEMS;
        let default_rate = has_new_defaults.then_some(Rate {
            count: NOTIFICATIONS_PER_MINUTE,
            per: Span::minutes(1),
        });
        let per_target = match self.count_by {
            Some(count_by) => count_by == CountBy::Target,
            None => current.map_or(has_new_defaults, |current| current.per_target),
        };
        let console_url = (self.console_url.as_deref()).or(current.map(|rule| &*rule.console_url));
        let schedule = self
            .schedule
            .as_deref()
            .map(|text| full_schedule_id(&id.app, text));
        let mut rule = NotificationRule {
            schedule: schedule.transpose()?,
            labels: self.labels.clone(),
            failures: self.failures,
            count_retries: self.count_retries,
            no_success_for: self.no_success_for,
            backlog_age: self.backlog_age,
            cooldown: self.cooldown,
            url: self.url.clone(),
            headers: revealed.headers.clone(),
            secrets: None,
            per_target,
            rate: self
                .rate
                .or(current.map_or(default_rate, |current| current.rate)),
            remind_every: self.remind_every,
            muted_until: self.muted_until,
            body: self.body.as_ref().map(|body| body.get().to_owned()),
            // Differs from the versions of a deleted rule with the same name.
            webhook_version: now.0,
            console_url: console_base(console_url.or(origin))?,
        };
        if rule
            .body
            .as_ref()
            .is_some_and(|body| !body.starts_with(['{', '[']))
        {
            return Err(Problem::invalid_field(
                "body",
                "must be a JSON object or array",
            ));
        }
        let has_same_secrets = stored.as_ref() == Some(&revealed);
        if let Some(old) = current {
            let differs = (&old.url, &old.body) != (&rule.url, &rule.body) || !has_same_secrets;
            rule.webhook_version = old.webhook_version + u64::from(differs);
        }
        // Encrypting again would make every save a change.
        match current.filter(|old| has_same_secrets && is_encrypted(old, cipher) == Some(true)) {
            Some(old) => (rule.headers, rule.secrets) = (old.headers.clone(), old.secrets.clone()),
            None if level >= Level::WORK_ITEMS => revealed.encrypt_into(&mut rule, cipher)?,
            None => {}
        }
        let sample = NotificationMessage::test(id, now).to_spec(id, &rule);
        sample.map_err(|error| Problem::invalid_field("body", error))?;
        match serde_json::json!(rule).to_string().len() {
            ..=RULE_BYTES_MAX => Ok(rule),
            size => Err(Problem::invalid(format!(
                "the rule takes {size} bytes when stored, at most {RULE_BYTES_MAX} are allowed"
            ))),
        }
    }

    fn check_conditions(&self) -> Result<(), Problem> {
        match self.failures {
            Some(0) => return Err(Problem::invalid_field("failures", "must be at least 1")),
            None if self.count_retries => {
                return Err(Problem::invalid_field("count_retries", "needs `failures`"));
            }
            None if self.no_success_for.or(self.backlog_age).is_none() => {
                let detail = "set at least one of `failures`, `no_success_for` and `backlog_age`";
                return Err(Problem::invalid(detail));
            }
            _ => {}
        }
        for (field, span) in [
            ("no_success_for", self.no_success_for),
            ("backlog_age", self.backlog_age),
            ("remind_every", self.remind_every),
        ] {
            if span.is_some_and(|span| span < RULE_EVALUATION_INTERVAL) {
                return Err(Problem::invalid_field(
                    field,
                    format!("must be at least {RULE_EVALUATION_INTERVAL}"),
                ));
            }
        }
        if self.backlog_age.is_some() && (self.schedule.is_some() || !self.labels.is_empty()) {
            let reason = "covers the whole application; use a rule without `schedule` and `labels`";
            return Err(Problem::invalid_field("backlog_age", reason));
        }
        if self.labels.len() > LABELS_MAX {
            return Err(Problem::invalid_field(
                "labels",
                format!("at most {LABELS_MAX} are allowed"),
            ));
        }
        let checked = self
            .labels
            .iter()
            .try_for_each(|(name, value)| check_label(name, value));
        checked.map_err(|reason| Problem::invalid_field("labels", reason))
    }

    /// Validates the headers and the signature, and takes their masked secrets from `stored`.
    fn unmasked(&self, stored: &RevealedSecrets) -> Result<RevealedSecrets, Problem> {
        if self.headers.len() > HEADERS_MAX {
            return Err(Problem::invalid_field(
                "headers",
                format!("at most {HEADERS_MAX} are allowed"),
            ));
        }
        for (name, value) in &self.headers {
            check_header(name, value)
                .map_err(|reason| Problem::invalid_field("headers", reason))?;
        }
        if let Some(signature) = &self.signature {
            if signature.secret.is_empty() {
                return Err(Problem::invalid_field(
                    "signature.secret",
                    "must not be empty",
                ));
            }
            let is_array = self
                .body
                .as_ref()
                .is_some_and(|body| body.get().starts_with('['));
            if signature.scheme == SignatureScheme::Feishu && is_array {
                return Err(Problem::invalid_field(
                    "body",
                    "must be an object, to which the signature is added",
                ));
            }
        }
        let mut revealed = RevealedSecrets {
            headers: self.headers.clone(),
            signature: self.signature.clone(),
        };
        revealed.unmask(stored)?;
        Ok(revealed)
    }
}

/// Accepts a schedule's id or, if that is unambiguous, its name alone.
fn full_schedule_id(app: &str, text: &str) -> Result<String, Problem> {
    let name = text
        .strip_prefix(app)
        .and_then(|rest| rest.strip_prefix(['.', '@']));
    let name = name.or(Some(text).filter(|text| !text.contains(['.', '@'])));
    let name = name.ok_or_else(|| {
        Problem::invalid_field("schedule", format!("{text:?} does not belong to {app}"))
    })?;
    let id = schedule_id(&join_schedule_id(app, name));
    Ok(id
        .map_err(|error| Problem::invalid_field("schedule", error))?
        .to_string())
}

/// Returns the console's address without `/ui`.
fn console_base(url: Option<&str>) -> Result<String, Problem> {
    const FIELD: &str = "console_url";
    let url = url.ok_or_else(|| Problem::invalid_field(FIELD, "is required"))?;
    let url = url.trim_end_matches('/');
    let parsed = check_url(url).map_err(|reason| Problem::invalid_field(FIELD, reason))?;
    let has_path = parsed.path() != "/";
    if url.len() > CONSOLE_URL_BYTES_MAX || url.contains(['?', '#']) {
        let reason =
            format!("must have no query or fragment, and at most {CONSOLE_URL_BYTES_MAX} bytes");
        return Err(Problem::invalid_field(FIELD, reason));
    }
    Ok(url
        .strip_suffix("/ui")
        .filter(|_| has_path)
        .unwrap_or(url)
        .to_owned())
}
