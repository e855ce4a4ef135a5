//! The interface through which the replication layer notifies and queries the executor.

use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::remote_attempt::{AttemptRejection, RemoteAttempt, RemoteOutcome};
use super::target_health::{DeliveryHold, TargetProblem};
use crate::model::{Change, CodecError, Fence, Seq, Task};
use crate::state::{ActiveEndpoint, OpenAttempt, ShardRelease};

/// The names of the handlers registered on a node.
pub type HandlerNames = Arc<BTreeSet<String>>;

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
    /// Receives a message that the executor of another node has sent to all.
    fn on_announcement(&self, _message: &[u8]) -> Result<(), CodecError> {
        Ok(())
    }
    /// Returns running attempts divided by capacity, from 0 to 1.
    fn load(&self) -> f64;
    /// Returns how long the oldest attempt has been queued for lack of this node's capacity.
    fn queue_age(&self) -> Duration;
    /// Returns why the endpoint's deliveries wait for credentials, if they do on this node.
    fn credentials_error(&self, _app: &str, _endpoint: &Arc<ActiveEndpoint>) -> Option<String> {
        None
    }
    /// Returns for how long the rate limit of its key holds back a delivery of `task` on this node.
    fn key_rate_wait(&self, _task: &Task, _endpoint: Option<Arc<ActiveEndpoint>>) -> Duration {
        Duration::ZERO
    }
    /// Describes what holds back the deliveries of `task`'s flow on this node.
    fn hold_of(
        &self,
        _task: &Task,
        _endpoint: Option<Arc<ActiveEndpoint>>,
    ) -> Option<DeliveryHold> {
        None
    }
    /// Describes the holds on this node, up to [`DeliveryHold::LISTED_MAX`].
    fn holds(&self) -> Vec<DeliveryHold> {
        Vec::new()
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
