//! The replicated state of a notification rule. It is stored as JSON in memos and hashed,
//! so any change to its serialised form needs a new feature level.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::alert::Alert;
use crate::model::primitives::time::Time;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleStatus {
    /// Since when the rule has counted the outcomes that it counts now.
    pub since: Time,
    /// The number of notifications so far. Only the one with the next number is accepted.
    pub sent: u64,
    /// The alerts that have fired and not ended, with the time at which they fired.
    pub firing: Vec<(Alert, Time)>,
    /// Lags by less than `OUTCOME_RESOLUTION`, like `last_failure`.
    pub last_success: Option<Time>,
    pub last_failure: Option<Failure>,
    /// The last attempt to call the rule's webhook, if it failed.
    pub undelivered: Option<Failure>,
    /// Whether a schedule has failed that got no streak, because there were too many.
    pub overflowed: bool,
    /// The time of the last reminder of each firing alert, by its fingerprint. It is 0 if the alert
    /// has to be repeated now, because the webhook that failed to get it has been changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reminded: BTreeMap<u64, Time>,
}

impl RuleStatus {
    pub fn fired_at(&self, alert: &Alert) -> Option<Time> {
        let found = self.firing.iter().find(|(firing, _)| firing == alert);
        found.map(|(_, at)| *at)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub at: Time,
    /// Set only by a rule for all applications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    pub task: String,
    pub error: String,
}
