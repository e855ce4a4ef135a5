//! The identity of a notification rule, and the names of its memos.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

/// Identifies a rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize)]
pub struct RuleId {
    pub app: Arc<str>,
    pub name: Arc<str>,
}

impl RuleId {
    /// Followed by the rule's id. The text is masked in exports, because a chat webhook's URL is a
    /// credential.
    pub(crate) const RULE_PREFIX: &str = "secret.rule.";
    /// Followed by the rule's id, and for a streak by `/` and the name of its [`Subject`].
    pub(crate) const STATE_PREFIX: &str = "alert.";

    /// The `app` of a rule that watches every application.
    pub const ALL_APPS: &str = "*";
    /// The application to which the notifications of such a rule belong. They describe other
    /// applications' tasks, so no token should have this name by chance.
    pub(crate) const ALL_APPS_SENDER: &str = "horolog:all-apps";

    pub(crate) fn covers_all_apps(&self) -> bool {
        &*self.app == RuleId::ALL_APPS
    }

    /// Returns the application to which the rule's notifications belong.
    pub(crate) fn sender_app(&self) -> &str {
        if self.covers_all_apps() {
            RuleId::ALL_APPS_SENDER
        } else {
            &self.app
        }
    }

    /// Returns a name that no other rule with the same [`RuleId::sender_app`] has.
    pub(crate) fn sender_name(&self) -> String {
        let prefix = if self.covers_all_apps() {
            RuleId::ALL_APPS
        } else {
            ""
        };
        format!("{prefix}{}", self.name)
    }

    pub(crate) fn rule_memo(&self) -> String {
        format!("{}{self}", RuleId::RULE_PREFIX)
    }

    pub(crate) fn status_memo(&self) -> String {
        format!("{}{self}", RuleId::STATE_PREFIX)
    }

    pub(crate) fn streak_memo(&self, schedule: &str) -> String {
        format!("{}{self}/{schedule}", RuleId::STATE_PREFIX)
    }

    /// Parses the name of a memo with `prefix`. Also returns a streak's schedule.
    pub(crate) fn of_memo<'a>(name: &'a str, prefix: &str) -> Option<(RuleId, Option<&'a str>)> {
        let mut parts = name.strip_prefix(prefix)?.splitn(3, '/');
        let app = parts.next()?.into();
        let name = parts.next()?.into();
        Some((RuleId { app, name }, parts.next()))
    }
}

impl std::fmt::Display for RuleId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.app, self.name)
    }
}
