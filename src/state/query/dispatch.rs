//! What the executor reads from the state for one attempt.

use std::sync::Arc;

use crate::model::{Fence, Group, Key, Level, Seq, Time};
use crate::state::apply::memos::DONE_ON_202_MEMO_PREFIX;
use crate::state::table::flows::policies::ActiveEndpoint;

/// The data that the node owning a task's shard needs to execute one attempt of the task.
#[derive(Clone, Debug)]
pub struct Dispatch {
    pub seq: Seq,
    pub fence: Fence,
    /// Tells the task's work items apart; 0 for work from before feature level 15.
    pub work: u64,
    pub key: Key,
    /// An encoded `Spec`.
    pub spec: Arc<[u8]>,
    pub due: Time,
    /// The earliest time at which the attempt may start.
    pub at: Time,
    /// Number of finished attempts since the task was submitted or rerun.
    pub tries: u32,
    /// The number of failed attempts of this work item, whether they counted or not.
    pub failures: u32,
    /// Whether the task's `expires_at`, if any, applies to this attempt.
    pub may_expire: bool,
    /// If the task is a group (it waits for other tasks), the counts of its member tasks.
    pub group: Option<Group>,
    /// The endpoint that covers the task.
    pub endpoint: Option<Arc<ActiveEndpoint>>,
    /// Whether the application takes a 202 response for a success.
    pub done_on_202: bool,
    /// The attempt was triggered under another policy. It must not start, and will be recalled.
    pub outdated: bool,
    /// The cluster's feature level, which limits the events that may report the outcome.
    pub level: Level,
}

impl Dispatch {
    /// Returns the name of the memo whose existence sets [`Dispatch::done_on_202`].
    pub(crate) fn done_on_202_memo(app: &str) -> String {
        [DONE_ON_202_MEMO_PREFIX, app].concat()
    }
}
