//! Endpoints: delivery policies for all of an application's tasks under a URL prefix.
//!
//! An endpoint is stored as JSON in a memo. The state machine reads it to assign tasks to
//! flows, so the field names are frozen.

use serde::{Deserialize, Serialize};

use crate::model::event::memo::ENDPOINT_MEMO_PREFIX;
use crate::model::primitives::rate::Rate;
use crate::model::primitives::time::Time;

/// The delivery policy for the URLs that start with `url`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    /// The URL prefix, as the user wrote it.
    pub url: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// How many deliveries may start at once after an idle period, in spite of `rate`. 1 if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_key: Option<EndpointKeyLimits>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<EndpointPause>,
    pub statuses: StatusRules,
    /// Whether one node starts all deliveries, so that the cluster uses one OAuth2 token.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub single_token: bool,
    /// The credentials, with their secrets encrypted. Only the executor interprets them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<serde_json::Value>,
}

/// Limits that apply separately to each value of a label. They do not apply to tasks without it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointKeyLimits {
    pub label: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Whether a task starts only after all tasks with its key that were due earlier have finished.
    pub ordered: bool,
    /// Whether a task that dies blocks its ordered key until it is retried, replaced or purged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub block_on_dead: bool,
}

/// A pause of an endpoint. No deliveries start while it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointPause {
    pub since: Time,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    pub by: String,
}

/// HTTP statuses whose meaning differs from the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusRules {
    /// The task is done.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub success: Vec<u16>,
    /// The task is dead-lettered without a retry.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub permanent: Vec<u16>,
    /// The task is retried, and the attempt does not count towards its limit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_uncounted: Vec<u16>,
}

impl Endpoint {
    /// The prefix of the memos that hold endpoints.
    pub const MEMO_PREFIX: &str = ENDPOINT_MEMO_PREFIX;

    /// Returns the name of the memo that holds an endpoint.
    pub fn memo_name(app: &str, name: &str) -> String {
        format!("{}{app}/{name}", Endpoint::MEMO_PREFIX)
    }

    /// The inverse of [`Endpoint::memo_name`].
    pub fn parse_memo_name(memo: &str) -> Option<(&str, &str)> {
        memo.strip_prefix(Endpoint::MEMO_PREFIX)?.split_once('/')
    }

    /// Returns whether one node starts all of the endpoint's deliveries, which makes its limits
    /// exact across the cluster.
    pub fn is_limited(&self) -> bool {
        self.has_limits() || self.single_token
    }

    /// Returns whether a rate or concurrency limit applies.
    pub fn has_limits(&self) -> bool {
        let per_key = self.per_key.as_ref();
        self.rate.is_some()
            || self.concurrency.is_some()
            || per_key.is_some_and(|key| key.rate.is_some() || key.concurrency.is_some())
    }
}
