//! Retrying at a fixed interval until a deadline, typically while waiting for a leader.

use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for a leader to become known, unless an election is expected.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after the end of the leader's lease a request still waits for its successor.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the result of a proposal that may have been appended.
pub(crate) const OUTCOME_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between retries.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(15);

/// Tracks the time since the first try of an operation.
pub(crate) struct RetryTimer(Instant);

impl RetryTimer {
    pub(crate) fn start() -> RetryTimer {
        RetryTimer(Instant::now())
    }

    /// Returns whether `limit` has elapsed since the first try.
    pub(crate) fn has_elapsed(&self, limit: Duration) -> bool {
        self.0.elapsed() >= limit
    }

    /// Sleeps before the next try and returns `true`, or returns `false` immediately if `limit` has
    /// elapsed.
    pub(crate) async fn wait_to_retry(&self, limit: Duration) -> bool {
        if self.has_elapsed(limit) {
            return false;
        }
        #[allow(clippy::disallowed_methods)] // Polls for a leader or for replication to catch up.
        tokio::time::sleep(POLL_INTERVAL).await;
        true
    }
}
