//! An attempt that one node delivers on behalf of the shard's owner, and that node's answer.

use std::time::Duration;

use super::target_health::TargetHealth;
use crate::model::{Fence, LogEvent, Seq, Span, Time};

/// A task attempt that the node owning the task's shard has started and asks another node to
/// deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteAttempt {
    pub seq: Seq,
    pub fence: Fence,
    /// The earliest wall-clock time at which delivery may start.
    pub at: Time,
    /// When the shard owner's right to start attempts (its dispatch lease) expires, on the local
    /// monotonic clock. Delivery must start before then.
    pub lease_end: Duration,
    /// Only the leader may deliver the attempt.
    pub leader_only: bool,
    /// Whether the shard's owner has already counted this attempt against the target's concurrency
    /// limit. If so, the delivering node starts it without queueing it again.
    pub has_permit: bool,
    /// The delivery timeout.
    pub timeout: Span,
}

/// The result of a task attempt that another node delivered to completion on behalf of the shard's
/// owner.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteOutcome {
    /// The event that records how the attempt ended. The shard's owner proposes it to the Raft log.
    pub event: LogEvent,
    pub health: TargetHealth,
}

/// Why a node declined to deliver a task attempt on behalf of the shard's owner. Delivery has
/// certainly not begun.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttemptRejection {
    #[error("this node has restarted")]
    Restarted,
    #[error("this node lags behind the log")]
    Lagging,
    #[error("this node is not the leader")]
    NotLeader,
    #[error("this node is not accepting work")]
    NotAcceptingWork,
    #[error("the executor has not started yet")]
    NotStarted,
    #[error("the attempt is not current any more")]
    Stale,
    #[error("this node has no handler {name}")]
    NoHandler { name: String },
    #[error("this node is about to stop")]
    Stopping,
    #[error("this node has no room for it")]
    NoCapacity,
    #[error("this node's clock is behind")]
    ClockBehind,
    #[error("the lease under which it was to begin has run out")]
    LeaseExpired,
    /// The node has run out of a local resource. The string is the delivery's error message, which
    /// names the resource.
    #[error("{0}")]
    ResourceExhausted(String),
}
