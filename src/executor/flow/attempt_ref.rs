//! The entries of a flow's queue.

use super::ScopeId;
use super::url_rounds::Round;
use crate::executor::AttemptId;
use crate::model::Time;

/// A small handle to a due delivery attempt that is waiting for a concurrency permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::executor) struct AttemptRef {
    pub id: AttemptId,
    pub at: Time,
    /// When the executor's timer found the attempt due and passed it on for delivery.
    pub released_at: Time,
    /// Whether the attempt may have waited in a queue before `released_at`.
    pub is_requeued: bool,
    /// Size of the task's encoded definition in bytes, or 0 until it has been read from the
    /// replicated state.
    pub bytes: usize,
    /// The earlier of `expires_at` and the end of `max_age`, if known.
    pub deadline: Option<Time>,
    /// The task's `expires_at`, if known and applicable.
    pub expires_at: Option<Time>,
    /// True if the attempt's deadline passed while it was queued. It then fails without being
    /// delivered.
    pub overdue: bool,
    /// Whether the attempt may be offloaded to another node when this one is overloaded.
    pub offloadable: bool,
    /// The scope of its URL if that has an id, even if the attempt waits with the rest of its path class.
    pub url: Option<ScopeId>,
    /// Set when the attempt joins a queue.
    pub round: Round,
}

impl AttemptRef {
    /// Refers to an attempt whose task has not been read yet.
    pub fn new(id: AttemptId, at: Time, released_at: Time) -> AttemptRef {
        AttemptRef {
            id,
            at,
            released_at,
            is_requeued: false,
            bytes: 0,
            deadline: None,
            expires_at: None,
            overdue: false,
            offloadable: false,
            url: None,
            round: Round::default(),
        }
    }
}
