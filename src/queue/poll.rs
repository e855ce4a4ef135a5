//! A worker's waiting request, and its time limits.

use std::time::Duration;
use tokio::sync::oneshot;

use super::fetch::{Fetch, GrantedTask};
use super::lease_table::OWNERSHIP_GRACE;

/// If a poll that was woken for a ready task does not lease it within this time, all waiting polls
/// are woken, because the first may have been abandoned.
pub(super) const WAKEUP_TIMEOUT: Duration = Duration::from_millis(25);

/// If a worker's lease on a task takes longer than this to commit, the task goes back to its queue
/// instead of being sent to the worker.
pub(super) const GRANT_TIMEOUT: Duration = OWNERSHIP_GRACE;

/// A worker's request that is waiting at the node that owns the queue, either to lease tasks or
/// only to learn that some are ready. Dropping it sends an empty response.
pub(super) struct Poll {
    pub fetch: Fetch,
    pub(super) deadline: Duration,
    pub response: oneshot::Sender<Vec<GrantedTask>>,
}

impl Poll {
    /// Whether the requesting node may have stopped waiting for the response.
    pub fn is_abandoned(&self, now: Duration) -> bool {
        self.response.is_closed() || now > self.deadline + GRANT_TIMEOUT
    }
}
