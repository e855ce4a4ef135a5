//! Explains which limit a rejected write of a memo would have exceeded.

use crate::model::limits::{MEMO_BYTES_MAX, MEMOS_MAX};
use crate::model::{Level, MemoKind};

/// A write that the state machine rejected because of a limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoLimitRejection {
    pub kind: MemoKind,
    pub bytes: usize,
    pub is_new: bool,
}

impl MemoLimitRejection {
    /// Names the limit and the remedy. `count` is the number of entries of the write's kind.
    pub fn describe(self, level: Level, count: usize) -> String {
        let (subject, remedy) = wording(self.kind);
        let bytes = self.bytes;
        let limit = self.kind.limit();
        if bytes > MEMO_BYTES_MAX {
            format!(
                "this would be stored as {bytes} bytes, but the limit for one of the {subject} is \
                 {MEMO_BYTES_MAX}; make it smaller"
            )
        } else if level < Level::FLOWS {
            format!(
                "limit of {MEMOS_MAX} tokens, signing keys, queues, calendars and bridges \
                 reached, which they share until all nodes are upgraded; delete unused ones"
            )
        } else if self.is_new && count >= limit.count {
            format!("limit of {} {subject} reached; {remedy}", limit.count)
        } else {
            let mebibytes = limit.bytes >> 20;
            format!("limit of {mebibytes} MiB for all {subject} reached; {remedy}")
        }
    }
}

/// Returns the plural name of a kind, and how to make room for another entry.
fn wording(kind: MemoKind) -> (&'static str, &'static str) {
    match kind {
        MemoKind::Token => ("tokens", "revoke an unused token"),
        MemoKind::SigningKeys => (
            "applications with signing keys",
            "delete the keys of an unused application",
        ),
        MemoKind::Queue => (
            "queues with settings or pauses",
            "resume an unused queue and reset its settings with an empty PUT",
        ),
        MemoKind::Endpoint => ("endpoints", "delete an unused endpoint"),
        MemoKind::Calendar => ("calendars", "delete an unused calendar"),
        MemoKind::Bridge => ("bridges", "delete the offset of an unused bridge"),
        MemoKind::RunInput => (
            "queued runs with parameters",
            "wait for earlier runs to finish",
        ),
        MemoKind::NotificationRule => ("notification rules", "delete an unused rule"),
        MemoKind::Other => (
            "applications with settings",
            "reset the settings of an unused application",
        ),
        MemoKind::RuleState => ("internal metadata entries", "this is a bug in horolog"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_exceeded_limit() {
        let describe = |bytes, is_new, level, count| {
            let kind = MemoKind::Token;
            let write = MemoLimitRejection {
                kind,
                bytes,
                is_new,
            };
            write.describe(level, count)
        };
        assert_eq!(
            describe(100, true, Level::FLOWS, 10_000),
            "limit of 10000 tokens reached; revoke an unused token"
        );
        for (is_new, count) in [(true, 9_999), (false, 10_000)] {
            let detail = describe(100, is_new, Level::FLOWS, count);
            assert!(detail.starts_with("limit of 4 MiB for all tokens"));
        }
        assert!(describe(70_000, true, Level::FLOWS, 0).contains("70000 bytes"));
        assert!(describe(100, true, Level::SCALE, 3).contains("until all nodes are upgraded"));
    }
}
