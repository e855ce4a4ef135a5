//! Schedule options that [`Definition`] has no fields for. They are stored in its `plan`, next to the
//! timing rules.

use serde::{Deserialize, Serialize};

use super::definition::Definition;
use crate::model::primitives::span::Span;

/// The options of feature levels 13 and 15. A default value is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ScheduleOptions {
    /// The time from the end of one run to the next occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fixed_delay: Option<Span>,
    #[serde(skip_serializing_if = "MaxRunsScope::is_version")]
    pub max_runs_scope: MaxRunsScope,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub delete_when_finished: bool,
    /// The number of dead runs in a row after which the schedule pauses. Needs feature level 15.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_after_failures: Option<u32>,
}

/// Which runs count towards `max_runs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MaxRunsScope {
    #[default]
    Version,
    /// Also those of earlier versions.
    Schedule,
}

impl MaxRunsScope {
    fn is_version(&self) -> bool {
        *self == MaxRunsScope::Version
    }
}

impl ScheduleOptions {
    /// The names under which the options are stored.
    pub const FIELDS: [&str; 4] = [
        "fixed_delay",
        "max_runs_scope",
        "delete_when_finished",
        "pause_after_failures",
    ];

    /// Reads the options in a stored plan.
    pub fn of(plan: &str) -> ScheduleOptions {
        // Most plans have none, and need not be parsed.
        if Self::FIELDS.iter().any(|name| plan.contains(name)) {
            serde_json::from_str(plan).unwrap_or_default()
        } else {
            ScheduleOptions::default()
        }
    }
}

impl Definition {
    pub(crate) fn options(&self) -> ScheduleOptions {
        ScheduleOptions::of(&self.plan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_in_a_description_sets_no_option() {
        let plan = r#"{"description":"\"fixed_delay\":\"5s\"","every":"1h"}"#;
        assert_eq!(ScheduleOptions::of(plan), ScheduleOptions::default());
        let options = ScheduleOptions::of(r#"{"fixed_delay":"5s","zone":"UTC"}"#);
        assert_eq!(options.fixed_delay, Some(Span::seconds(5)));
    }
}
