//! Routes for workers: deregister, and list active workers.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::fetch::check_worker;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::params::Path;
use crate::api::types::problem::{ApiResult, Problem};
use crate::model::{Outcome, Time};
use crate::queue::{self, OwnedQueueStatus, RecentWorker};
use crate::raft::ProposalClass;

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Farewell)]
pub struct WorkerDeregistration {
    /// The number of leased tasks that were released to other workers.
    pub released: u32,
}

/// Deregisters a worker. Its leases are released, and it receives no further tasks.
#[utoipa::path(delete, path = "/v1/workers/{worker}", operation_id = "end_worker", tag = "queues",
    responses((status = 200, description = "The worker was deregistered", body = WorkerDeregistration)))]
pub async fn deregister(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(worker): Path<String>,
) -> ApiResult {
    check_worker(&worker)?;
    let apps = api.allowed_apps(&by)?;
    let cluster = api.cluster()?;
    let worker: Arc<str> = worker.as_str().into();
    let mut attempts = Vec::new();
    for node in cluster.live_nodes().live {
        // Deregister the worker on each node, and collect the leases that the node granted to it.
        // Ignore errors, because the leases of an unreachable node expire on their own.
        let leases = queue::deregister(cluster, node.node, worker.clone(), apps.clone()).await;
        attempts.extend(leases.unwrap_or_default());
    }
    let mut released = 0;
    if !attempts.is_empty() {
        let release = queue::release_event(attempts);
        // Report the number of leases that the state machine actually released. It can be lower
        // than requested, because some attempts may have just finished.
        if let (_, Outcome::Counted { count, .. }) =
            api.propose(ProposalClass::Cancel, release).await?
        {
            released = count;
        }
    }
    Ok(json(&WorkerDeregistration { released }))
}

/// A worker that has recently polled for tasks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Worker)]
pub struct WorkerView {
    pub worker: String,
    pub queues: Vec<String>,
    /// When the worker was last seen.
    pub seen_at: Time,
    /// The number of tasks that the worker has leased.
    pub leased: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Workers {
    pub workers: Vec<WorkerView>,
}

/// Lists the workers that have polled for tasks within the last two minutes.
#[utoipa::path(get, path = "/v1/workers", operation_id = "list_workers", tag = "queues",
    responses((status = 200, description = "The workers, sorted by name", body = Workers)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope) -> ApiResult {
    let (seen, _) = api.query_queue_owners().await?;
    let mut workers: BTreeMap<Arc<str>, WorkerView> = BTreeMap::new();
    for RecentWorker {
        worker,
        queues,
        at,
        leased,
    } in seen
    {
        let view = workers.entry(worker.clone()).or_insert_with(|| WorkerView {
            worker: worker.to_string(),
            queues: Vec::new(),
            seen_at: at,
            leased: 0,
        });
        view.queues.extend(queues.iter().map(ToString::to_string));
        view.queues.sort_unstable();
        view.queues.dedup();
        view.seen_at = view.seen_at.max(at);
        view.leased += leased;
    }
    let is_visible = |view: &WorkerView| {
        let mut queues = view.queues.iter();
        !scope.is_isolated() || (queues.len() > 0 && queues.all(|queue| scope.has_queue(queue)))
    };
    let workers = workers.into_values().filter(is_visible).collect();
    Ok(json(&Workers { workers }))
}

impl ApiState {
    /// Collects worker and queue statistics from every reachable node that manages queues.
    pub(super) async fn query_queue_owners(
        &self,
    ) -> Result<(Vec<RecentWorker>, Vec<OwnedQueueStatus>), Problem> {
        let cluster = self.cluster()?;
        let nodes = cluster.live_nodes().live.into_iter().map(|node| node.node);
        let queries = nodes.map(|node| queue::owner_status(cluster, node));
        let responses = futures::future::join_all(queries).await;
        let (workers, queues): (Vec<_>, Vec<_>) = responses.into_iter().flatten().unzip();
        Ok((workers.concat(), queues.concat()))
    }
}
