//! The replicated limits on the number of schedules, from feature level 13.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::model::primitives::limits::{SCHEDULES_PER_APP_DEFAULT, SCHEDULES_TOTAL_DEFAULT};

/// How many schedules may exist. Deleted schedules do not count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ScheduleLimits {
    pub total: u64,
    pub per_app: u64,
    /// Overrides `per_app`.
    pub apps: BTreeMap<String, u64>,
}

impl Default for ScheduleLimits {
    fn default() -> ScheduleLimits {
        ScheduleLimits {
            total: SCHEDULES_TOTAL_DEFAULT,
            per_app: SCHEDULES_PER_APP_DEFAULT,
            apps: BTreeMap::new(),
        }
    }
}

impl ScheduleLimits {
    /// The memo that stores the limits as JSON.
    pub const MEMO: &str = "schedule-limits";

    /// Parses the text of the memo, if there is one.
    pub fn parse(text: Option<&str>) -> ScheduleLimits {
        let limits = text.and_then(|text| serde_json::from_str(text).ok());
        limits.unwrap_or_default()
    }

    pub fn of_app(&self, app: &str) -> u64 {
        self.apps.get(app).copied().unwrap_or(self.per_app)
    }
}
