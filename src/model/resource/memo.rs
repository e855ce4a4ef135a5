//! The kinds of memo. From feature level 10, each kind has limits of its own, so that no kind can
//! crowd out another.

use super::endpoint::Endpoint;
use crate::model::notification::rule_id::RuleId;
use crate::model::primitives::limits::{
    BRIDGES_BYTES_MAX, BRIDGES_MAX, CALENDARS_BYTES_MAX, CALENDARS_MAX, ENDPOINTS_BYTES_MAX,
    ENDPOINTS_MAX, MEMOS_MAX, OTHER_MEMOS_BYTES_MAX, QUEUE_SETTINGS_BYTES_MAX, QUEUE_SETTINGS_MAX,
    RULE_STATES_BYTES_MAX, RULES_BYTES_MAX, RULES_MAX, RUN_INPUTS_BYTES_MAX, RUN_INPUTS_MAX,
    SIGNING_APPS_MAX, SIGNING_KEYS_BYTES_MAX, STREAKS_MAX, TOKENS_BYTES_MAX, TOKENS_MAX,
};

/// What a memo stores, as given by the prefix of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemoKind {
    Token,
    /// All signing keys of one application.
    SigningKeys,
    Queue,
    Endpoint,
    Calendar,
    Bridge,
    /// The parameters of a manual run that waits for an earlier run.
    RunInput,
    NotificationRule,
    /// The status and streaks of a notification rule.
    RuleState,
    /// The cluster's own entries, such as the key for browser sessions.
    Other,
}

/// A number of memos, and the total size of their names and texts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoUsage {
    pub count: usize,
    pub bytes: usize,
}

impl MemoKind {
    /// `Other` is last, because its empty prefix matches every name.
    pub const ALL: [MemoKind; 10] = [
        MemoKind::Token,
        MemoKind::SigningKeys,
        MemoKind::Queue,
        MemoKind::Endpoint,
        MemoKind::Calendar,
        MemoKind::Bridge,
        MemoKind::RunInput,
        MemoKind::NotificationRule,
        MemoKind::RuleState,
        MemoKind::Other,
    ];

    pub fn of(name: &str) -> MemoKind {
        let mut kinds = MemoKind::ALL.into_iter();
        let kind = kinds.find(|kind| name.starts_with(kind.prefix()));
        kind.unwrap_or(MemoKind::Other)
    }

    pub const fn prefix(self) -> &'static str {
        match self {
            MemoKind::Token => "token.",
            MemoKind::SigningKeys => "keys.",
            MemoKind::Queue => "queue.",
            MemoKind::Endpoint => Endpoint::MEMO_PREFIX,
            MemoKind::Calendar => "calendar.",
            MemoKind::Bridge => "bridge.",
            MemoKind::RunInput => "run.",
            MemoKind::NotificationRule => RuleId::RULE_PREFIX,
            MemoKind::RuleState => RuleId::STATE_PREFIX,
            MemoKind::Other => "",
        }
    }

    /// The state machine enforces these limits, so changing one needs a new feature level.
    pub const fn limit(self) -> MemoUsage {
        let (count, bytes) = match self {
            MemoKind::Token => (TOKENS_MAX, TOKENS_BYTES_MAX),
            MemoKind::SigningKeys => (SIGNING_APPS_MAX, SIGNING_KEYS_BYTES_MAX),
            MemoKind::Queue => (QUEUE_SETTINGS_MAX, QUEUE_SETTINGS_BYTES_MAX),
            MemoKind::Endpoint => (ENDPOINTS_MAX, ENDPOINTS_BYTES_MAX),
            MemoKind::Calendar => (CALENDARS_MAX, CALENDARS_BYTES_MAX),
            MemoKind::Bridge => (BRIDGES_MAX, BRIDGES_BYTES_MAX),
            MemoKind::RunInput => (RUN_INPUTS_MAX, RUN_INPUTS_BYTES_MAX),
            MemoKind::NotificationRule => (RULES_MAX, RULES_BYTES_MAX),
            MemoKind::RuleState => (2 * RULES_MAX + STREAKS_MAX, RULE_STATES_BYTES_MAX),
            MemoKind::Other => (MEMOS_MAX, OTHER_MEMOS_BYTES_MAX),
        };
        MemoUsage { count, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::limits::{ALL_MEMOS_BYTES_MAX, MEMO_BYTES_MAX};

    #[test]
    fn limits_add_up_to_the_documented_total() {
        let total: usize = MemoKind::ALL.iter().map(|kind| kind.limit().bytes).sum();
        assert_eq!(total, ALL_MEMOS_BYTES_MAX);
    }

    #[test]
    fn every_calendar_can_have_the_maximum_size() {
        let limit = MemoKind::Calendar.limit();
        assert!(limit.bytes / limit.count >= MEMO_BYTES_MAX + 256);
    }
}
