//! What a handler reads: the cluster, a task or a schedule, as they are now or as this node knows them.

use std::sync::Arc;

use super::Api;
use crate::api::base::problem::{Kind, Problem};
use crate::model::{Key, Refusal, Schedule, Task};
use crate::raft::{Busy, Cluster};

impl Api {
    /// The cluster, once this node shows every write acknowledged before; at once if `local`.
    pub(crate) async fn reading(&self, local: bool) -> Result<&Cluster, Problem> {
        let cluster = self.cluster()?;
        if !local {
            cluster.barrier().await.map_err(|busy| match busy {
                _ if cluster.is_blocked() => stalled(cluster),
                // A read has no outcome that could be unknown: it may simply be asked again.
                Busy::Unknown => Problem::from(Busy::NoLeader),
                busy => Problem::from(busy),
            })?;
        }
        Ok(cluster)
    }

    /// The task as it is now, or as this node knows it.
    pub(crate) async fn task(&self, key: &Key, local: bool) -> Result<Task, Problem> {
        let cluster = self.reading(local).await?;
        let found = cluster.read(|state| state.task(key))?;
        found.ok_or_else(|| unknown(key))
    }

    /// The schedule as it is now, or as this node knows it.
    pub(crate) async fn schedule(&self, id: &str, local: bool) -> Result<Arc<Schedule>, Problem> {
        let found = self
            .reading(local)
            .await?
            .state()
            .read(|state| state.schedule(id));
        found.ok_or_else(|| Problem::new(Kind::UnknownSchedule, Refusal::NoSchedule.to_string()))
    }
}

/// The response to a request that needs this node to apply the log while it cannot.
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

/// There is no such task.
pub fn unknown(key: &Key) -> Problem {
    Problem::new(Kind::UnknownTask, Refusal::Unknown.to_string()).about(key)
}
