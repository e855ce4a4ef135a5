//! The client side of requests to the node that owns a queue, made on behalf of workers connected
//! to this node.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::messages::{
    ExtensionRequest, OwnedQueueStatus, OwnerRequest, OwnerResponse, RecentWorker,
};
use super::{AttemptId, RETRY_DELAY, sleep};
use crate::model::{NodeId, Time};
use crate::raft::Cluster;

/// Timeout of a request, on top of the time that it asks the owner to wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to a queue's owner failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("node {node}, which owns the queue, is unavailable: {reason}")]
pub struct OwnerUnavailable {
    node: NodeId,
    reason: String,
}

impl OwnerUnavailable {
    fn unexpected(node: NodeId) -> OwnerUnavailable {
        let reason = "unexpected response".into();
        OwnerUnavailable { node, reason }
    }
}

/// Groups items by the owner of their queue, in order of first appearance.
pub(super) fn by_owner<T>(
    cluster: &Cluster,
    items: impl IntoIterator<Item = T>,
    queue_of: impl Fn(&T) -> &Arc<str>,
) -> Vec<(NodeId, Vec<T>)> {
    let mut groups: Vec<(NodeId, Vec<T>)> = Vec::new();
    cluster.state().read(|state| {
        for item in items {
            let owner = state.queue_owner_node(queue_of(&item));
            match groups.iter_mut().find(|(node, _)| *node == owner) {
                Some((_, group)) => group.push(item),
                None => groups.push((owner, vec![item])),
            }
        }
    });
    groups
}

/// Extends leases and returns their new deadlines, or `None` for a lease that has ended. Retries
/// briefly, in case a queue is changing owner.
///
/// # Errors
/// An owner is unavailable; some of the leases may have been extended.
pub async fn extend(
    cluster: &Cluster,
    worker: Arc<str>,
    leases: Vec<ExtensionRequest>,
) -> Result<Vec<Option<Time>>, OwnerUnavailable> {
    let started = Instant::now();
    loop {
        match try_extend(cluster, &worker, &leases).await {
            Err(_) if started.elapsed() < RESPONSE_TIMEOUT => sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}

async fn try_extend(
    cluster: &Cluster,
    worker: &Arc<str>,
    leases: &[ExtensionRequest],
) -> Result<Vec<Option<Time>>, OwnerUnavailable> {
    let mut deadlines = vec![None; leases.len()];
    let numbered = leases.iter().cloned().enumerate();
    for (node, group) in by_owner(cluster, numbered, |(_, lease)| &lease.queue) {
        let (positions, leases): (Vec<usize>, _) = group.into_iter().unzip();
        let worker = worker.clone();
        let request = OwnerRequest::Extend { worker, leases };
        let OwnerResponse::Extended(extended) =
            call_owner(cluster, node, request, Duration::ZERO).await?
        else {
            return Err(OwnerUnavailable::unexpected(node));
        };
        for (position, deadline) in positions.into_iter().zip(extended) {
            deadlines[position] = deadline;
        }
    }
    Ok(deadlines)
}

/// Asks the nodes that own the queues to store the buffered progress of these (queue, attempt)
/// pairs. Best effort: an unavailable owner must not keep a worker from reporting its outcome.
pub async fn save_progress(cluster: &Cluster, attempts: Vec<(Arc<str>, AttemptId)>) {
    let groups = by_owner(cluster, attempts, |(queue, _)| queue);
    let requests = groups.into_iter().map(|(node, group)| {
        let request = OwnerRequest::SaveProgress(group.into_iter().map(|(_, id)| id).collect());
        call_owner(cluster, node, request, Duration::ZERO)
    });
    futures::future::join_all(requests).await;
}

/// Deregisters a worker at one node and returns the leases that it holds there. Unless `apps` is
/// empty, only polls and leases of those applications are affected.
///
/// # Errors
/// The node is unavailable.
pub async fn deregister(
    cluster: &Cluster,
    node: NodeId,
    worker: Arc<str>,
    apps: Vec<Arc<str>>,
) -> Result<Vec<AttemptId>, OwnerUnavailable> {
    let request = if apps.is_empty() {
        OwnerRequest::Deregister(worker)
    } else {
        OwnerRequest::DeregisterScoped { worker, apps }
    };
    match call_owner(cluster, node, request, Duration::ZERO).await? {
        OwnerResponse::HeldLeases(leases) => Ok(leases),
        _ => Err(OwnerUnavailable::unexpected(node)),
    }
}

/// Returns the workers that a node has seen recently, and the status of the queues that it owns.
///
/// # Errors
/// The node is unavailable.
pub async fn owner_status(
    cluster: &Cluster,
    node: NodeId,
) -> Result<(Vec<RecentWorker>, Vec<OwnedQueueStatus>), OwnerUnavailable> {
    match call_owner(cluster, node, OwnerRequest::Status, Duration::ZERO).await? {
        OwnerResponse::Status(workers, queues) => Ok((workers, queues)),
        _ => Err(OwnerUnavailable::unexpected(node)),
    }
}

/// Sends one request to `node`, the owner of a queue. `wait` is how long that node may wait before
/// responding, and is added to the timeout.
pub(super) async fn call_owner(
    cluster: &Cluster,
    node: NodeId,
    request: OwnerRequest,
    wait: Duration,
) -> Result<OwnerResponse, OwnerUnavailable> {
    let request = crate::model::encode(&request);
    let response = cluster.query(node, request, wait + RESPONSE_TIMEOUT).await;
    let response = response.map_err(|reason| OwnerUnavailable { node, reason })?;
    crate::model::decode(&response).map_err(|_| OwnerUnavailable::unexpected(node))
}
