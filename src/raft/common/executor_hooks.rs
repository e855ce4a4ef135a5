//! The interface through which the replication layer notifies and queries the executor.

use bincode::{Decode, Encode};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::model::{Change, Fence, LogEvent, Seq, Span, Task, Time};
use crate::state::{ActiveEndpoint, OpenAttempt, ShardRelease};

/// The names of the handlers registered on a node.
pub type HandlerNames = Arc<BTreeSet<String>>;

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

/// What a delivery revealed about the health of its target. A field is `None` if the delivery
/// revealed nothing about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TargetHealth {
    /// `true` if the circuit breaker should count a success, `false` for a failure, `None` for
    /// neither.
    pub succeeded: Option<bool>,
    /// Whether the adaptive concurrency limit should rise (`Some(true)`) or fall (`Some(false)`).
    pub has_capacity: Option<bool>,
}

/// Why a node holds back its deliveries to a target.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TargetProblem {
    /// The circuit breaker of the target or of the path is open or half-open.
    BreakerOpen { target: Arc<str> },
    /// The receiver responds with 429.
    Paced { target: Arc<str> },
}

/// Callbacks into the executor. A trait, because the executor is in a higher layer than this
/// module.
pub trait ExecutorHooks: Send + Sync + 'static {
    /// Receives the changes that applying one log entry produced, in log order. Called while the
    /// entry is being applied, so it must not block.
    fn on_changes(&self, changes: &[Change]);
    /// Reports that the endpoints or signing keys of an application, or of any for `None`, have
    /// changed. The executor must read its waiting attempts again before it starts them.
    fn on_reconfigured(&self, _app: Option<&str>) {}

    /// Takes back a dispatched attempt unless it has started. If this returns `true`, the attempt
    /// will not start until [`ExecutorHooks::restore`] is called.
    fn withdraw(&self, seq: Seq, fence: Fence) -> bool;
    /// Lets a withdrawn attempt start again, because the event for which it was withdrawn (such as
    /// a cancel) was rejected.
    fn restore(&self, seq: Seq, fence: Fence);
    /// Stops starting attempts in the shards that `release` names, so that they can move to another
    /// node. Returns the attempts in those shards that are still running or whose outcome is not
    /// yet committed.
    fn release(&self, release: &ShardRelease) -> Vec<(Seq, Fence)>;
    /// Reports that an entry of a new term was applied. The executor resumes any shards that an
    /// earlier leader asked it to release but never reassigned.
    fn on_new_term(&self, term: u64);
    /// Returns, for each attempt in `open`, whether the executor still knows of it: it is queued,
    /// is running, or has an outcome awaiting commit. Must return `true` when in doubt.
    fn tracks(&self, open: &[OpenAttempt]) -> Vec<bool>;
    /// Extends this node's time-limited right to start attempts (its dispatch lease) to the
    /// monotonic time `until`.
    fn renew_lease(&self, until: Duration);
    /// Delivers an attempt on behalf of its owner. An error means that delivery did not start;
    /// `Ok(None)` means that it may have started but has no outcome.
    fn remote_attempt(
        &self,
        remote_attempt: RemoteAttempt,
    ) -> BoxFuture<'static, Result<Option<RemoteOutcome>, AttemptRejection>>;
    /// Returns running attempts divided by capacity, from 0 to 1.
    fn load(&self) -> f64;
    /// Returns how long the oldest attempt has been queued for lack of this node's capacity.
    fn queue_age(&self) -> Duration;
    /// Returns why the endpoint's deliveries wait for credentials, if they do on this node.
    fn credentials_error(&self, _app: &str, _endpoint: &Arc<ActiveEndpoint>) -> Option<String> {
        None
    }
    /// Returns why this node would hold back a delivery of `task`, which `endpoint` covers.
    fn target_problem(
        &self,
        _task: &Task,
        _endpoint: Option<Arc<ActiveEndpoint>>,
    ) -> Option<TargetProblem> {
        None
    }
}

/// Placeholder hooks, used until the executor is attached.
pub(crate) struct NoopHooks;

impl ExecutorHooks for NoopHooks {
    fn on_changes(&self, _: &[Change]) {}
    fn withdraw(&self, _: Seq, _: Fence) -> bool {
        false
    }
    fn restore(&self, _: Seq, _: Fence) {}
    fn release(&self, _: &ShardRelease) -> Vec<(Seq, Fence)> {
        Vec::new()
    }
    fn on_new_term(&self, _: u64) {}
    fn tracks(&self, open: &[OpenAttempt]) -> Vec<bool> {
        vec![true; open.len()]
    }
    fn renew_lease(&self, _: Duration) {}
    fn remote_attempt(
        &self,
        _: RemoteAttempt,
    ) -> BoxFuture<'static, Result<Option<RemoteOutcome>, AttemptRejection>> {
        async { Err(AttemptRejection::NotStarted) }.boxed()
    }
    fn load(&self) -> f64 {
        0.0
    }
    fn queue_age(&self) -> Duration {
        Duration::ZERO
    }
}
