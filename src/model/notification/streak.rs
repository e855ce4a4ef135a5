//! Failure streaks. They are stored as JSON in memos and hashed, so any change to their serialised
//! form needs a new feature level.

use serde::{Deserialize, Serialize};

use super::rule::NotificationRule;
use super::status::Failure;
use super::subject::Subject;
use crate::model::primitives::limits::TARGET_ALERT_LIFETIME;
use crate::model::primitives::time::Time;

/// The consecutive failures of one [`Subject`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Streak {
    pub count: u32,
    /// The count at or above the rule's threshold that has yet to be reported, or 0. It outlasts a
    /// success, so that the leader cannot miss a short streak.
    pub unreported: u32,
    /// Whether the streak ended because its schedule was deleted or its target corrected.
    pub deleted: bool,
    /// Whether a success has ended it since it last reached the threshold. Fewer failures may have
    /// followed before the leader looks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovered: bool,
    pub last: Failure,
}

impl Streak {
    /// Returns whether the streak calls for an alert.
    pub fn is_due(&self, rule: &NotificationRule) -> bool {
        self.unreported > 0
            || rule
                .failures
                .is_some_and(|threshold| self.count >= threshold)
    }

    /// Returns whether the streak `name` is that of a target that is no longer called.
    pub fn has_lapsed(&self, name: &str, now: Time) -> bool {
        Subject::parse(name).target().is_some() && now.since(self.last.at) >= TARGET_ALERT_LIFETIME
    }
}
