//! The released names of [`Cluster`] methods that have been renamed. Programs can reach them
//! through `Node::cluster`, so they must keep compiling.

use prometheus_client::metrics::histogram::Histogram;
use std::sync::Arc;
use std::time::Duration;

use super::{
    Busy, Cluster, ClusterEvent, CommittedEvent, JobResult, JobStats, LiveNodes, MaintenanceJob,
    ProposalClass, QueryHandler, RemoteAttempt, RemoteResult,
};
use crate::model::{LogEvent, NodeId, Time};
use crate::state::{TaskHistory, TimeWindowScan};

impl Cluster {
    #[deprecated(note = "renamed to `live_nodes`")]
    pub fn picture(&self) -> LiveNodes {
        self.live_nodes()
    }

    #[deprecated(note = "renamed to `remote_attempt`")]
    pub async fn errand(&self, node: NodeId, attempt: RemoteAttempt) -> RemoteResult {
        self.remote_attempt(node, attempt).await
    }

    #[deprecated(note = "renamed to `set_query_handler`")]
    pub fn open_desk(&self, handler: Arc<dyn QueryHandler>) {
        self.set_query_handler(handler);
    }

    #[deprecated(note = "renamed to `query`")]
    pub async fn ask(
        &self,
        node: NodeId,
        request: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, String> {
        self.query(node, request, timeout).await
    }

    #[deprecated(note = "renamed to `propose`")]
    pub async fn decide(
        &self,
        class: ProposalClass,
        events: Vec<LogEvent>,
    ) -> Vec<Result<CommittedEvent, Busy>> {
        self.propose(class, events).await
    }

    #[deprecated(note = "renamed to `wait_applied`")]
    pub async fn folded(&self, index: u64) {
        self.wait_applied(index).await;
    }

    #[deprecated(note = "renamed to `apply_wait_latency`")]
    pub fn fold_waits(&self) -> Histogram {
        self.apply_wait_latency()
    }

    #[deprecated(note = "renamed to `apply_latency`")]
    pub fn folds(&self) -> Histogram {
        self.apply_latency()
    }

    #[deprecated(note = "renamed to `run_job`")]
    pub async fn run_duty(&self, job: MaintenanceJob) -> Result<JobResult, Busy> {
        self.run_job(job).await
    }

    #[deprecated(note = "renamed to `job_stats`")]
    pub fn tally(&self, job: MaintenanceJob) -> JobStats {
        self.job_stats(job)
    }

    #[deprecated(note = "renamed to `events_between`")]
    pub fn happened(&self, from: Time, to: Time) -> (Option<Time>, Vec<(Time, ClusterEvent)>) {
        self.events_between(from, to)
    }

    #[deprecated(note = "renamed to `scan_time_window`")]
    pub fn around(
        &self,
        scan: &mut TimeWindowScan,
        each: &mut dyn FnMut(&TaskHistory),
    ) -> Result<(), Busy> {
        self.scan_time_window(scan, each)
    }

    #[deprecated(note = "renamed to `transfer_leadership`")]
    pub async fn move_lead(&self, to: Option<NodeId>) -> Result<NodeId, String> {
        self.transfer_leadership(to).await
    }
}
