//! Reads of the replicated state for handlers: linearizable by default, or local and possibly
//! stale.

use std::sync::Arc;

use super::ApiState;
use crate::api::types::bulk_bound::{BulkBound, BulkDigest};
use crate::api::types::problem::{Kind, Problem};
use crate::model::{Key, Refusal, Schedule, Task};
use crate::raft::{Busy, Cluster};

impl ApiState {
    /// Returns the cluster once this node has applied every previously acknowledged write (a read
    /// barrier). Returns immediately if `local` is set.
    pub(crate) async fn read_barrier(&self, local: bool) -> Result<&Cluster, Problem> {
        let cluster = self.cluster()?;
        if !local {
            cluster.barrier().await.map_err(|busy| match busy {
                _ if cluster.is_blocked() => stalled(cluster),
                // A read has no side effects, so report a retryable error instead of an unknown
                // outcome.
                Busy::Unknown => Problem::from(Busy::NoLeader),
                busy => Problem::from(busy),
            })?;
        }
        Ok(cluster)
    }

    /// Reads a task; linearizable unless `local` is set.
    pub(crate) async fn task(&self, key: &Key, local: bool) -> Result<Task, Problem> {
        let cluster = self.read_barrier(local).await?;
        let found = cluster.read(|state| state.task(key))?;
        found.ok_or_else(|| task_not_found(key))
    }

    /// Returns the bound that a bulk request has sent, or else that of a dry run that starts now.
    /// Call it after a read barrier.
    pub(crate) fn bulk_bound(
        &self,
        sent: Option<BulkBound>,
        request: BulkDigest,
    ) -> Result<BulkBound, Problem> {
        self.cluster()?.state().read(|state| match sent {
            Some(bound) => bound.check(state, request).map(|()| bound),
            None => Ok(BulkBound::begin(state, self.clock.wall(), request)),
        })
    }

    /// Reads a schedule; linearizable unless `local` is set.
    pub(crate) async fn schedule(&self, id: &str, local: bool) -> Result<Arc<Schedule>, Problem> {
        let found = self
            .read_barrier(local)
            .await?
            .read(|state| state.schedule(id))?;
        found.ok_or_else(|| Problem::new(Kind::UnknownSchedule, Refusal::NoSchedule.to_string()))
    }
}

/// Builds the error returned when this node cannot apply the log, and so cannot serve the request.
pub(crate) fn stalled(cluster: &Cluster) -> Problem {
    let reason = cluster.stall_of(cluster.node());
    let reason = reason.as_deref().unwrap_or("it is recovering");
    Problem {
        retry_after: Some(1),
        ..Problem::new(
            Kind::NotReady,
            format!("this node is stalled: {reason}; try another node"),
        )
    }
}

/// Builds the 404 for a missing task.
pub fn task_not_found(key: &Key) -> Problem {
    Problem::new(Kind::UnknownTask, Refusal::Unknown.to_string()).with_task(key)
}
