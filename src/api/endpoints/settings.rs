//! The JSON form of an endpoint's settings, and their validation.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use utoipa::ToSchema;

use super::credentials::{CredentialSettings, Update, without_values_in_errors};
use super::url::check_url_syntax;
use crate::api::types::body::optional_object;
use crate::api::types::problem::Problem;
use crate::executor::credentials::Credentials;
use crate::model::check_label;
use crate::model::{Endpoint, EndpointKeyLimits, NormalizedUrl, Rate, StatusRules};

/// The statuses that can end an HTTP exchange (RFC 9110, 15).
const FINAL_STATUSES: RangeInclusive<u16> = 200..=599;

/// The delivery policy for an application's tasks whose URL starts with `url`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EndpointSettings {
    /// The URL prefix, without a query. It matches whole path segments, and the longest match wins.
    pub url: String,
    /// Rate limit across the cluster, such as `500/s`, `30/m` or `10/h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    /// How many requests may start at once after an idle period. Needs `rate`; 1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    /// Maximum number of requests in flight across the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    #[serde(
        default,
        deserialize_with = "optional_object",
        skip_serializing_if = "Option::is_none"
    )]
    pub per_key: Option<EndpointKeySettings>,
    #[serde(
        default,
        deserialize_with = "optional_object",
        skip_serializing_if = "Option::is_none"
    )]
    pub statuses: Option<StatusSettings>,
    /// If omitted, the stored credentials are kept. `null` removes them.
    #[serde(
        default,
        deserialize_with = "without_values_in_errors",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<CredentialSettings>)]
    pub credentials: Update<CredentialSettings>,
}

/// Limits that apply separately to each value of a label. They do not apply to tasks without it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EndpointKeySettings {
    /// The label whose value is the key.
    pub label: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub rate: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Deliver one task per key at a time, by due time and then by submission, also across retries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ordered: bool,
    /// A task that dies blocks its ordered key until it is retried, replaced or purged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub block_on_dead: bool,
}

/// HTTP statuses whose meaning differs from the default. Each may be in one list only.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StatusSettings {
    /// The task is done.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub success: Vec<u16>,
    /// The task is dead, without a retry.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub permanent: Vec<u16>,
    /// The task is retried, not before `Retry-After`, and the attempt is not counted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_uncounted: Vec<u16>,
}

fn check_positive(field: &str, limit: Option<u32>) -> Result<(), Problem> {
    match limit {
        Some(0) => Err(Problem::invalid_field(
            field,
            "must be at least 1; to stop deliveries, pause the endpoint",
        )),
        _ => Ok(()),
    }
}

impl EndpointSettings {
    /// Returns the settings of a stored endpoint, with its secrets masked.
    pub(super) fn masked(endpoint: &Endpoint, credentials: &Credentials) -> EndpointSettings {
        let per_key = endpoint.per_key.clone();
        let rules = endpoint.statuses.clone();
        EndpointSettings {
            url: endpoint.url.clone(),
            rate: endpoint.rate,
            burst: endpoint.burst,
            concurrency: endpoint.concurrency,
            per_key: per_key.map(|limits| EndpointKeySettings {
                label: limits.label,
                rate: limits.rate,
                concurrency: limits.concurrency,
                ordered: limits.ordered,
                block_on_dead: limits.block_on_dead,
            }),
            statuses: (rules != StatusRules::default()).then_some(StatusSettings {
                success: rules.success,
                permanent: rules.permanent,
                retry_uncounted: rules.retry_uncounted,
            }),
            credentials: CredentialSettings::masked(credentials, endpoint.single_token).map(Some),
        }
    }

    /// Validates the settings, and returns the policy without credentials or a pause.
    pub(super) fn to_policy(&self) -> Result<Endpoint, Problem> {
        if self.url.contains('?') {
            return Err(Problem::invalid_field(
                "url",
                "is a prefix, so it must not have a query",
            ));
        }
        if self.url.ends_with('*') || self.url.contains("/*/") {
            let reason = "takes no wildcards; it is a prefix, which covers every path below it";
            return Err(Problem::invalid_field("url", reason));
        }
        check_url_syntax("url", &self.url)?;
        if NormalizedUrl::parse(&self.url).is_ambiguous() {
            let reason = "must not have dot segments, backslashes or encoded slashes";
            return Err(Problem::invalid_field("url", reason));
        }
        check_positive("concurrency", self.concurrency)?;
        check_positive("burst", self.burst)?;
        if self.burst.is_some() && self.rate.is_none() {
            return Err(Problem::invalid_field(
                "burst",
                "has no effect without `rate`",
            ));
        }
        let per_key = self.per_key.as_ref().map(EndpointKeySettings::to_limits);
        let statuses = self.statuses.clone().unwrap_or_default();
        Ok(Endpoint {
            url: self.url.clone(),
            rate: self.rate,
            burst: self.burst,
            concurrency: self.concurrency,
            per_key: per_key.transpose()?,
            statuses: statuses.into_rules()?,
            paused: None,
            single_token: false,
            credentials: None,
        })
    }
}

impl EndpointKeySettings {
    fn to_limits(&self) -> Result<EndpointKeyLimits, Problem> {
        check_label(&self.label, "")
            .map_err(|reason| Problem::invalid_field("per_key.label", reason))?;
        check_positive("per_key.concurrency", self.concurrency)?;
        if self.rate.is_none() && self.concurrency.is_none() && !self.ordered {
            return Err(Problem::invalid_field(
                "per_key",
                "needs `rate`, `concurrency` or `ordered`",
            ));
        }
        if self.ordered && self.concurrency.is_some_and(|limit| limit > 1) {
            let reason = "cannot exceed 1 with `ordered`, which runs one task per key at a time";
            return Err(Problem::invalid_field("per_key.concurrency", reason));
        }
        if self.block_on_dead && !self.ordered {
            return Err(Problem::invalid_field(
                "per_key.block_on_dead",
                "needs `ordered`",
            ));
        }
        Ok(EndpointKeyLimits {
            label: self.label.clone(),
            rate: self.rate,
            concurrency: self.concurrency,
            ordered: self.ordered,
            block_on_dead: self.block_on_dead,
        })
    }
}

impl StatusSettings {
    fn into_rules(self) -> Result<StatusRules, Problem> {
        let mut listed_in = BTreeMap::new();
        for (field, statuses) in [
            ("statuses.success", &self.success),
            ("statuses.permanent", &self.permanent),
            ("statuses.retry_uncounted", &self.retry_uncounted),
        ] {
            for status in statuses {
                if !FINAL_STATUSES.contains(status) {
                    let (min, max) = FINAL_STATUSES.into_inner();
                    let reason = format!("{status} is not a status from {min} to {max}");
                    return Err(Problem::invalid_field(field, reason));
                }
                if let Some(other) = listed_in.insert(*status, field) {
                    return Err(Problem::invalid_field(
                        field,
                        format!("{status} is already in `{other}`"),
                    ));
                }
            }
        }
        Ok(StatusRules {
            success: self.success,
            permanent: self.permanent,
            retry_uncounted: self.retry_uncounted,
        })
    }
}
