//! User-configured queue settings: lease duration, concurrency and rate limits, and pauses. Stored
//! as one replicated memo per queue.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

use crate::model::{Rate, Span, Time, check_lane};
use crate::state::{QUEUE_MEMO_PREFIX, State};

/// Default lease duration.
const LEASE_DEFAULT: Span = Span::seconds(30);
/// The minimum length of a worker's initial lease on a task, before any extension. If a worker dies
/// just after receiving a task, the task is retried when this lease expires.
const FIRST_LEASE_MIN: Span = Span::seconds(10);
const LEASE_MIN: Span = Span::seconds(5);
const LEASE_MAX: Span = Span::hours(1);
/// The most fairness keys in one queue that may have their own limits, and the most that may be
/// paused. Limited because all of a queue's settings must fit into a single memo.
const KEYS_MAX: usize = 500;
const WEIGHT_MAX: u32 = 1_000;

/// Concurrency, rate and backlog limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = Limits)]
pub struct QueueLimits {
    /// Maximum number of concurrent leases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Rate limit for new leases, such as `500/s`, `30/m` or `10/h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    /// Maximum number of due tasks waiting for a worker. Further submits are rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
}

/// Limits for one particular fairness key in a queue. A limit that is not set falls back to the
/// queue's default for every fairness key.
pub type KeyLimits = QueueLimits;

/// Limits that apply separately to each fairness key in a queue, that is, to each group of tasks
/// submitted with the same key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = PerKey)]
pub struct PerKeyLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// Runs the tasks of each key one at a time, by due time and then by submission. A task that
    /// waits for a retry blocks the later tasks of its key, and `priority` has no effect.
    // Not stored when false, because older nodes reject unknown fields.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ordered: bool,
    /// A task that dies blocks its ordered key until it is retried, replaced or purged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub block_on_dead: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, KeyLimits>,
}

/// A pause of a whole queue, or of one fairness key in it. While it lasts, workers receive none of
/// the affected tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Hold)]
pub struct QueuePause {
    pub since: Time,
    /// When the pause ends automatically.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    pub by: String,
}

impl QueuePause {
    fn is_active(&self, now: Time) -> bool {
        self.until.is_none_or(|until| until > now)
    }
}

/// The settings of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct QueueSettings {
    /// The time until a lease expires unless the worker extends it: 5 s to 1 h, 30 s by default.
    /// The first lease of an attempt lasts 10 s unless a longer time is set here.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Span, required = false, default = "30s")]
    pub lease: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// Relative likelihood that a worker polling several queues tries this one first.
    pub weight: u32,
    pub per_key: PerKeyLimits,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<QueuePause>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub paused_keys: BTreeMap<String, QueuePause>,
}

impl Default for QueueSettings {
    fn default() -> QueueSettings {
        QueueSettings {
            lease: None,
            concurrency: None,
            rate: None,
            waiting: None,
            weight: 1,
            per_key: PerKeyLimits::default(),
            paused: None,
            paused_keys: BTreeMap::new(),
        }
    }
}

/// Why [`QueueSettings`] are invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQueueSettings {
    #[error("`lease`: {0} is not between {LEASE_MIN} and {LEASE_MAX}")]
    Lease(Span),
    #[error("`weight` must be between 1 and {WEIGHT_MAX}")]
    Weight,
    #[error("`concurrency` must be at least 1; to stop leasing tasks, pause the queue")]
    ZeroConcurrency,
    #[error(
        "`per_key.ordered` runs one task per key at a time; remove `concurrency` from `per_key` \
         and its `overrides`, or set it to 1"
    )]
    OrderedConcurrency,
    #[error("`per_key.block_on_dead` needs `per_key.ordered`")]
    BlockWithoutOrder,
    #[error("at most {KEYS_MAX} keys can have overrides, and at most {KEYS_MAX} can be paused")]
    TooManyKeys,
    #[error("the key {key:?} {reason}")]
    Key { key: String, reason: String },
}

impl QueueSettings {
    /// Returns whether a `waiting` limit applies to a task with the fairness key `key`.
    pub fn limits_backlog(&self, key: Option<&str>) -> bool {
        self.waiting.or(self.key_limits(key).waiting).is_some()
    }

    /// Validates the settings. The error says what to change.
    pub fn check(&self) -> Result<(), InvalidQueueSettings> {
        let lease = self.lease();
        if !(LEASE_MIN..=LEASE_MAX).contains(&lease) {
            return Err(InvalidQueueSettings::Lease(lease));
        }
        if !(1..=WEIGHT_MAX).contains(&self.weight) {
            return Err(InvalidQueueSettings::Weight);
        }
        let zero = [self.concurrency, self.per_key.concurrency].contains(&Some(0));
        if zero
            || self
                .per_key
                .overrides
                .values()
                .any(|limits| limits.concurrency == Some(0))
        {
            return Err(InvalidQueueSettings::ZeroConcurrency);
        }
        let overrides = self.per_key.overrides.values();
        let key_concurrency = overrides.map(|limits| limits.concurrency).max().flatten();
        if self.per_key.ordered && key_concurrency.max(self.per_key.concurrency) > Some(1) {
            return Err(InvalidQueueSettings::OrderedConcurrency);
        }
        if self.per_key.block_on_dead && !self.per_key.ordered {
            return Err(InvalidQueueSettings::BlockWithoutOrder);
        }
        if self.per_key.overrides.len().max(self.paused_keys.len()) > KEYS_MAX {
            return Err(InvalidQueueSettings::TooManyKeys);
        }
        let mut keys = self.per_key.overrides.keys().chain(self.paused_keys.keys());
        keys.try_for_each(|key| {
            check_lane(key).map_err(|reason| InvalidQueueSettings::Key {
                key: key.clone(),
                reason,
            })
        })
    }

    /// Returns how long a lease lasts after an extension.
    pub fn lease(&self) -> Span {
        self.lease.unwrap_or(LEASE_DEFAULT)
    }

    /// Returns how long a lease lasts before its first extension.
    pub fn first_lease(&self) -> Span {
        self.lease.unwrap_or_default().max(FIRST_LEASE_MIN)
    }

    /// Fills in the defaults, for display in the API.
    pub fn with_defaults(mut self) -> QueueSettings {
        self.lease = Some(self.lease());
        self
    }

    /// Returns the limits for the queue as a whole.
    pub fn queue_limits(&self) -> QueueLimits {
        QueueLimits {
            concurrency: self.concurrency,
            rate: self.rate,
            waiting: self.waiting,
        }
    }

    /// Returns whether a limit or a pause can block one key while others run.
    pub(super) fn limits_keys(&self) -> bool {
        let per_key = &self.per_key;
        per_key.rate.is_some()
            || per_key.concurrency.is_some()
            || !per_key.overrides.is_empty()
            || !self.paused_keys.is_empty()
    }

    /// Returns the limits for the tasks in this queue that have the fairness key `key`. Tasks
    /// without a fairness key are subject only to the limits of the whole queue.
    pub fn key_limits(&self, key: Option<&str>) -> QueueLimits {
        let Some(key) = key else {
            return QueueLimits::default();
        };
        let overrides = self.per_key.overrides.get(key).copied().unwrap_or_default();
        // The state machine orders the tasks. This limit also makes a key wait for a worker that
        // is still running a cancelled task.
        let ordered = self.per_key.ordered.then_some(1);
        QueueLimits {
            concurrency: ordered
                .or(overrides.concurrency)
                .or(self.per_key.concurrency),
            rate: overrides.rate.or(self.per_key.rate),
            waiting: overrides.waiting.or(self.per_key.waiting),
        }
    }

    /// Returns the pause in effect at `now` for the whole queue or for the fairness key `key`, if
    /// any.
    pub fn active_pause(&self, key: Option<&str>, now: Time) -> Option<&QueuePause> {
        let key_pause = key.and_then(|key| self.paused_keys.get(key));
        let pauses = self.paused.iter().chain(key_pause);
        pauses.into_iter().find(|pause| pause.is_active(now))
    }
}

/// Returns the name of the memo that holds a queue's settings.
pub fn memo_of(queue: &str) -> String {
    format!("{QUEUE_MEMO_PREFIX}{queue}")
}

/// Returns a queue's settings and their version, or the defaults and 0 if none are stored.
pub fn settings_of(state: &State, queue: &str) -> (QueueSettings, u64) {
    let memo = state.memo(&memo_of(queue));
    let parsed = memo.and_then(|memo| serde_json::from_str(&memo.text).ok());
    (
        parsed.unwrap_or_default(),
        memo.map_or(0, |memo| memo.version),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_round_trips_through_text() {
        for text in ["500/s", "30/m", "1/h"] {
            assert_eq!(text.parse::<Rate>().unwrap().to_string(), text);
        }
        for text in ["", "500", "0/s", "5/d", "-1/s", "5 / s"] {
            assert!(
                text.parse::<Rate>()
                    .unwrap_err()
                    .to_string()
                    .contains("500/s"),
                "{text}"
            );
        }
    }

    #[test]
    fn key_overrides_fall_back_to_defaults() {
        let settings: QueueSettings = serde_json::from_str(
            r#"{"concurrency":9,"per_key":{"concurrency":2,"rate":"1/s",
                "overrides":{"big":{"concurrency":7}}}}"#,
        )
        .unwrap();
        assert_eq!(settings.check(), Ok(()));
        assert_eq!(settings.key_limits(None), QueueLimits::default());
        assert_eq!(settings.key_limits(Some("a")).concurrency, Some(2));
        let big = settings.key_limits(Some("big"));
        assert_eq!((big.concurrency, big.rate), (Some(7), "1/s".parse().ok()));
        assert_eq!(settings.queue_limits().concurrency, Some(9));
    }

    #[test]
    fn ordered_implies_one_lease_per_key_and_is_stored_only_if_set() {
        let mut settings = QueueSettings::default();
        assert!(
            !serde_json::to_string(&settings)
                .unwrap()
                .contains("ordered")
        );
        settings.per_key.ordered = true;
        assert_eq!(settings.check(), Ok(()));
        assert_eq!(settings.key_limits(Some("a")).concurrency, Some(1));
        assert_eq!(settings.key_limits(None).concurrency, None);
    }

    #[test]
    fn timed_pause_expires() {
        let pause = |until| QueuePause {
            since: Time(1),
            until,
            reason: None,
            by: "ops".into(),
        };
        let mut settings = QueueSettings::default();
        settings
            .paused_keys
            .insert("a".into(), pause(Some(Time(10))));
        assert!(settings.active_pause(Some("a"), Time(9)).is_some());
        assert!(settings.active_pause(Some("a"), Time(10)).is_none());
        assert!(settings.active_pause(None, Time(9)).is_none());
        settings.paused = Some(pause(None));
        assert!(settings.active_pause(None, Time(99)).is_some());
    }

    #[test]
    fn rejects_invalid_settings() {
        for (text, advice) in [
            (r#"{"lease":"1s"}"#, "`lease`: 1s is not between 5s"),
            (r#"{"weight":0}"#, "`weight`"),
            (r#"{"concurrency":0}"#, "pause the queue"),
            (r#"{"per_key":{"overrides":{"":{}}}}"#, "the key"),
            (
                r#"{"per_key":{"ordered":true,"concurrency":2}}"#,
                "set it to 1",
            ),
            (
                r#"{"per_key":{"ordered":true,"overrides":{"a":{"concurrency":2}}}}"#,
                "set it to 1",
            ),
        ] {
            let settings: QueueSettings = serde_json::from_str(text).unwrap();
            let reason = settings.check().unwrap_err().to_string();
            assert!(reason.contains(advice), "{reason}");
        }
    }
}
