//! Maintenance jobs and backups run on demand. Leader-only jobs are forwarded to the leader.

use bincode::{Decode, Encode};
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::time::Instant;

use super::cluster::{Cluster, ClusterComponents};
use super::common::maintenance::{MaintenanceCounts, MaintenanceJob};
use super::common::retry_timer::{LEADER_TIMEOUT, RetryTimer};
use super::proposal::busy::{Busy, from_wire};
use crate::bugs::{self, Bug};
use crate::model::NodeId;
use crate::rpc::kind;
use crate::state::BackupEncoder;

/// How long to wait for a job. The job keeps running after the timeout.
const JOB_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of a maintenance job that was run on demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct JobResult {
    /// The node that ran the maintenance job.
    pub node: NodeId,
    /// The applied log index of the node that ran the job. For a checkpoint job, the checkpoint's
    /// index.
    pub index: u64,
    /// Number of tasks examined.
    pub examined: u64,
    /// Number of tasks prefetched, redispatched, purged or written to the store.
    pub processed: u64,
    pub took_us: u64,
}

impl Cluster {
    /// Runs a maintenance job now, on the leader if the job is leader-only.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] if there is no leader; [`Busy::Unknown`] if the job did not finish in
    /// time.
    pub async fn run_job(&self, job: MaintenanceJob) -> Result<JobResult, Busy> {
        let retry = RetryTimer::start();
        loop {
            let result = self.try_run_job(job).await;
            let should_retry = matches!(result, Err(Busy::NoLeader));
            if !should_retry || !retry.wait_to_retry(LEADER_TIMEOUT).await {
                return result;
            }
        }
    }

    /// Returns a backup that includes every write acknowledged so far. The backup streams from this
    /// node's disk, so read it on a thread that may block.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] if the read barrier fails; [`Busy::Unknown`] if the checkpoint times out.
    pub async fn backup(&self, version: &str) -> Result<BackupEncoder, Busy> {
        self.barrier().await?;
        if !(bugs::on(Bug::BackupStale) && self.read(|state| state.image())?.is_some()) {
            self.run_job(MaintenanceJob::Checkpoint).await?;
        }
        let cluster = format!("{:032x}", self.id());
        let backup = self.read(|state| match state.image()? {
            Some((image, ..)) => BackupEncoder::new(image, version, cluster),
            None => Ok(None),
        })?;
        backup.ok_or(Busy::Unknown)
    }

    async fn try_run_job(&self, job: MaintenanceJob) -> Result<JobResult, Busy> {
        let replica = &self.0.replica;
        let leader = replica.leader();
        if !job.is_leader_only() || leader == Some(self.node()) {
            return self.run_job_detached(job).await;
        }
        let leader = leader.ok_or(Busy::NoLeader)?;
        let response = replica.request(leader, kind::RUN_JOB, &job, JOB_TIMEOUT);
        from_wire(response.await)
    }

    /// Runs the job in its own task, so that it completes even if the caller is cancelled.
    pub(super) async fn run_job_detached(&self, job: MaintenanceJob) -> Result<JobResult, Busy> {
        let cluster = self.clone();
        let result = tokio::spawn(async move {
            tokio::select! {
                () = cluster.0.replica.ctx.stop.cancelled() => Err(Busy::Unknown),
                result = cluster.run_job_locally(job) => result,
            }
        });
        match tokio::time::timeout(JOB_TIMEOUT, self.unless_blocked(result)).await {
            Ok(Some(Ok(result))) => result,
            _ => Err(Busy::Unknown),
        }
    }

    async fn run_job_locally(&self, job: MaintenanceJob) -> Result<JobResult, Busy> {
        let ClusterComponents {
            replica,
            proposer,
            disk,
            scheduler,
            ..
        } = &*self.0;
        if job.is_leader_only() && !proposer.is_open() {
            return Err(Busy::NoLeader);
        }
        let started = Instant::now();
        let MaintenanceCounts {
            examined,
            processed,
        } = match job {
            MaintenanceJob::Load => disk.prefetch().await?,
            MaintenanceJob::Watchdog => scheduler.scan_cluster().await?,
            MaintenanceJob::Retire => scheduler.purge().await?,
            MaintenanceJob::Checkpoint => disk.checkpoint().await?,
        };
        let index = match job {
            MaintenanceJob::Checkpoint => replica.raft().and_then(|raft| {
                let snapshot = raft.metrics().borrow_watched().snapshot;
                snapshot.map(|id| id.index())
            }),
            _ => Some(replica.applied()),
        };
        Ok(JobResult {
            node: self.node(),
            index: index.unwrap_or_default(),
            examined,
            processed,
            took_us: started.elapsed().as_micros() as u64,
        })
    }
}
