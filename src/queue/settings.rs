//! The limits of a queue, as people set them. They are a memo of the cluster.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;

use crate::model::{Span, Time, check_lane};
use crate::state::State;

/// How long a lease lasts that nobody extends, unless the queue says otherwise, and within which bounds.
const LEASE_DEFAULT: Span = Span::seconds(30);
/// The shortest first lease. A task whose worker died on receiving it is retried after this.
const FIRST_LEASE_MIN: Span = Span::seconds(10);
const LEASE_MIN: Span = Span::seconds(5);
const LEASE_MAX: Span = Span::hours(1);
/// Keys with limits of their own, and keys that are paused: they are in one memo.
const KEYS_MAX: usize = 500;
const WEIGHT_MAX: u32 = 1_000;

/// So many in a time, evenly spread: `500/s`, `30/m`, `10/h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub count: u32,
    pub per: Span,
}

impl Rate {
    const UNITS: [(&str, Span); 3] = [
        ("s", Span::seconds(1)),
        ("m", Span::minutes(1)),
        ("h", Span::hours(1)),
    ];
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Rate, String> {
        let parts = text.split_once('/');
        let unit = |unit: &str| Rate::UNITS.iter().find(|(name, _)| *name == unit);
        let read = parts.and_then(|(count, per)| Some((count.parse().ok()?, unit(per)?.1)));
        match read {
            Some((count, per)) if count > 0 => Ok(Rate { count, per }),
            _ => Err(format!("{text:?} is no rate; write 500/s, 30/m or 10/h")),
        }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = Rate::UNITS.iter().find(|(_, per)| *per == self.per);
        write!(f, "{}/{}", self.count, unit.map_or("s", |(name, _)| name))
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Rate, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// How much there may be at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Leases at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Leases in a time: `500/s`, `30/m`, `10/h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    /// Due tasks that may wait; further submits are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
}

/// The limits of a key that has its own; what it does not say is as for all.
pub type KeyLimits = Limits;

/// Limits for each key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PerKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, KeyLimits>,
}

/// Why nothing is handed out for now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Hold {
    pub since: Time,
    /// It ends by itself then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    pub by: String,
}

impl Hold {
    fn lasts(&self, now: Time) -> bool {
        self.until.is_none_or(|until| until > now)
    }
}

/// What is set for a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct QueueSettings {
    /// How long a lease lasts that is not extended: 30 s by default, 5 s to 1 h. The first lease of an attempt
    /// lasts 10 s unless a longer one is set here.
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
    /// How often a worker that asks several queues begins with this one.
    pub weight: u32,
    pub per_key: PerKey,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<Hold>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub paused_keys: BTreeMap<String, Hold>,
}

impl Default for QueueSettings {
    fn default() -> QueueSettings {
        QueueSettings {
            lease: None,
            concurrency: None,
            rate: None,
            waiting: None,
            weight: 1,
            per_key: PerKey::default(),
            paused: None,
            paused_keys: BTreeMap::new(),
        }
    }
}

impl QueueSettings {
    /// Says what to change, if something does not fit.
    pub fn check(&self) -> Result<(), String> {
        let lease = self.lease();
        if !(LEASE_MIN..=LEASE_MAX).contains(&lease) {
            return Err(format!(
                "`lease`: {lease} is not within {LEASE_MIN} and {LEASE_MAX}"
            ));
        }
        if !(1..=WEIGHT_MAX).contains(&self.weight) {
            return Err(format!("`weight` is a number from 1 to {WEIGHT_MAX}"));
        }
        let zero = [self.concurrency, self.per_key.concurrency].contains(&Some(0));
        if zero
            || self
                .per_key
                .overrides
                .values()
                .any(|limits| limits.concurrency == Some(0))
        {
            return Err("`concurrency` is at least 1; to hand out nothing, pause the queue".into());
        }
        if self.per_key.overrides.len().max(self.paused_keys.len()) > KEYS_MAX {
            return Err(format!(
                "at most {KEYS_MAX} keys have limits of their own, or are paused"
            ));
        }
        let mut keys = self.per_key.overrides.keys().chain(self.paused_keys.keys());
        keys.try_for_each(|key| check_lane(key).map_err(|why| format!("the key {key:?} {why}")))
    }

    /// How long a lease lasts after an extension.
    pub fn lease(&self) -> Span {
        self.lease.unwrap_or(LEASE_DEFAULT)
    }

    /// How long a lease lasts before its first extension.
    pub fn first_lease(&self) -> Span {
        self.lease.unwrap_or_default().max(FIRST_LEASE_MIN)
    }

    /// The settings as the API shows them.
    pub fn with_defaults(mut self) -> QueueSettings {
        self.lease = Some(self.lease());
        self
    }

    /// The limits for all of it.
    pub fn whole(&self) -> Limits {
        Limits {
            concurrency: self.concurrency,
            rate: self.rate,
            waiting: self.waiting,
        }
    }

    /// The limits for a key. What has no key is only limited as a whole.
    pub fn of_key(&self, key: Option<&str>) -> Limits {
        let Some(key) = key else {
            return Limits::default();
        };
        let own = self.per_key.overrides.get(key).copied().unwrap_or_default();
        Limits {
            concurrency: own.concurrency.or(self.per_key.concurrency),
            rate: own.rate.or(self.per_key.rate),
            waiting: own.waiting.or(self.per_key.waiting),
        }
    }

    /// Why nothing is handed out at present: of the whole queue or, if one is given, for a key.
    pub fn held_back(&self, key: Option<&str>, now: Time) -> Option<&Hold> {
        let of_key = key.and_then(|key| self.paused_keys.get(key));
        let holds = self.paused.iter().chain(of_key);
        holds.into_iter().find(|hold| hold.lasts(now))
    }
}

/// The memo that has the settings of a queue.
pub fn memo_of(queue: &str) -> String {
    format!("queue.{queue}")
}

/// What is set for a queue, and the version of that; 0 if nothing is.
pub fn settings_of(state: &State, queue: &str) -> (QueueSettings, u64) {
    let memo = state.memo(&memo_of(queue));
    let read = memo.and_then(|memo| serde_json::from_str(&memo.text).ok());
    (
        read.unwrap_or_default(),
        memo.map_or(0, |memo| memo.version),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read_as_they_are_shown() {
        for text in ["500/s", "30/m", "1/h"] {
            assert_eq!(text.parse::<Rate>().unwrap().to_string(), text);
        }
        for text in ["", "500", "0/s", "5/d", "-1/s", "5 / s"] {
            assert!(
                text.parse::<Rate>().unwrap_err().contains("500/s"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_key_has_its_own_limits_or_those_of_all() {
        let settings: QueueSettings = serde_json::from_str(
            r#"{"concurrency":9,"per_key":{"concurrency":2,"rate":"1/s",
                "overrides":{"big":{"concurrency":7}}}}"#,
        )
        .unwrap();
        assert_eq!(settings.check(), Ok(()));
        assert_eq!(settings.of_key(None), Limits::default());
        assert_eq!(settings.of_key(Some("a")).concurrency, Some(2));
        let big = settings.of_key(Some("big"));
        assert_eq!((big.concurrency, big.rate), (Some(7), "1/s".parse().ok()));
        assert_eq!(settings.whole().concurrency, Some(9));
    }

    #[test]
    fn a_pause_ends_by_itself() {
        let hold = |until| Hold {
            since: Time(1),
            until,
            reason: None,
            by: "ops".into(),
        };
        let mut settings = QueueSettings::default();
        settings
            .paused_keys
            .insert("a".into(), hold(Some(Time(10))));
        assert!(settings.held_back(Some("a"), Time(9)).is_some());
        assert!(settings.held_back(Some("a"), Time(10)).is_none());
        assert!(settings.held_back(None, Time(9)).is_none());
        settings.paused = Some(hold(None));
        assert!(settings.held_back(None, Time(99)).is_some());
    }

    #[test]
    fn what_makes_no_sense_is_refused_with_advice() {
        for (text, advice) in [
            (r#"{"lease":"1s"}"#, "`lease`: 1s is not within 5s"),
            (r#"{"weight":0}"#, "`weight`"),
            (r#"{"concurrency":0}"#, "pause the queue"),
            (r#"{"per_key":{"overrides":{"":{}}}}"#, "the key"),
        ] {
            let settings: QueueSettings = serde_json::from_str(text).unwrap();
            let why = settings.check().unwrap_err();
            assert!(why.contains(advice), "{why}");
        }
    }
}
