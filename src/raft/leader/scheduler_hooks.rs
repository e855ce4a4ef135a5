//! [`SchedulerHooks`], through which the replication layer drives the scheduler above it.

use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::Notify;

use super::check_report::CheckReport;
use super::scheduler_context::SchedulerContext;
use crate::model::LogEvent;
use crate::raft::common::maintenance::MaintenanceCounts;
use crate::raft::common::retention::Retention;
use crate::raft::common::watch::Watch;
use crate::raft::proposal::busy::Busy;
use crate::raft::proposal::leader_term::LeaderTerm;

/// Builds the scheduler once the components that it needs exist.
pub(crate) type NewScheduler = fn(SchedulerContext, Retention, Watch) -> Arc<dyn SchedulerHooks>;

/// The work that decides what runs when.
pub(crate) trait SchedulerHooks: Send + Sync {
    /// Does the leader's work until `term` ends or the clock is skewed. Triggers no task before
    /// `shards_settled` is notified.
    fn lead<'a>(&'a self, term: &'a LeaderTerm, shards_settled: &'a Notify) -> BoxFuture<'a, ()>;

    /// Recalls outdated attempts, forever. Runs on every node.
    fn run_recalls(&self) -> BoxFuture<'_, ()>;

    /// Returns the event that triggers the tasks that are about to fall due, if there are any.
    fn plan_trigger(&self) -> Option<LogEvent>;

    /// Purges everything whose retention has expired.
    fn purge(&self) -> BoxFuture<'_, Result<MaintenanceCounts, Busy>>;

    /// Asks every member to redispatch the attempts that it has lost.
    fn scan_cluster(&self) -> BoxFuture<'_, Result<MaintenanceCounts, Busy>>;

    /// Redispatches the attempts that this node has lost.
    fn scan_local(&self) -> BoxFuture<'_, Result<MaintenanceCounts, Busy>>;

    /// Checks the local state for consistency, and commits repairs where possible.
    fn check(&self) -> BoxFuture<'_, Result<CheckReport, Busy>>;
}
