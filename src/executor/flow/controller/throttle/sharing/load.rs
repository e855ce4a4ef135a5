//! What a key or path tells the wider scopes about itself.

use std::time::Duration;

/// A backlog with this many successes since its last 429 may be able to go much faster.
const CLEAN_RUN_MIN: u32 = 10;

/// What a wider scope needs to know about a throttled key or path.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) struct MemberLoad {
    /// The successes per second.
    pub(super) rate: u32,
    pub(super) backlog_since: Option<Duration>,
    pub(super) has_own_limit: bool,
    /// The successes since its last 429.
    pub(super) clean_run: u32,
    pub(super) keeps_failing: bool,
}

impl MemberLoad {
    /// Returns whether only the shared throttle holds the member's backlog, which keeps succeeding.
    pub(super) fn may_go_faster(self) -> bool {
        self.backlog_since.is_some() && !self.has_own_limit && self.clean_run >= CLEAN_RUN_MIN
    }
}
