//! Requests to the owners of queues.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::questions::{Answer, Extended, Kept, Question, Seen};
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
            let owner = state.keeper(queue_of(&item));
            match groups.iter_mut().find(|(node, _)| *node == owner) {
                Some((_, group)) => group.push(item),
                None => groups.push((owner, vec![item])),
            }
        }
    });
    groups
}

/// Extends leases and returns their new deadlines, or `None` for a lease that has ended. Retries briefly, in
/// case a queue is changing owner.
///
/// # Errors
/// An owner is unavailable; some of the leases may have been extended.
pub async fn extend(
    cluster: &Cluster,
    worker: Arc<str>,
    leases: Vec<Extended>,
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
    leases: &[Extended],
) -> Result<Vec<Option<Time>>, OwnerUnavailable> {
    let mut deadlines = vec![None; leases.len()];
    let numbered = leases.iter().cloned().enumerate();
    for (node, group) in by_owner(cluster, numbered, |(_, lease)| &lease.queue) {
        let (positions, leases): (Vec<usize>, _) = group.into_iter().unzip();
        let worker = worker.clone();
        let question = Question::Extend { worker, leases };
        let Answer::Extended(extended) = ask(cluster, node, question, Duration::ZERO).await? else {
            return Err(OwnerUnavailable::unexpected(node));
        };
        for (position, deadline) in positions.into_iter().zip(extended) {
            deadlines[position] = deadline;
        }
    }
    Ok(deadlines)
}

/// Has the owners store the progress that they have buffered for these attempts, each given with its queue.
/// Best effort: an unavailable owner must not keep a worker from settling.
pub async fn save_progress(cluster: &Cluster, attempts: Vec<(Arc<str>, AttemptId)>) {
    let groups = by_owner(cluster, attempts, |(queue, _)| queue);
    let requests = groups.into_iter().map(|(node, group)| {
        let question = Question::SaveProgress(group.into_iter().map(|(_, id)| id).collect());
        ask(cluster, node, question, Duration::ZERO)
    });
    futures::future::join_all(requests).await;
}

/// Deregisters a worker at one node and returns the leases that it holds there. Unless `apps` is empty, only
/// polls and leases of those applications are affected.
///
/// # Errors
/// The node is unavailable.
pub async fn leave(
    cluster: &Cluster,
    node: NodeId,
    worker: Arc<str>,
    apps: Vec<Arc<str>>,
) -> Result<Vec<AttemptId>, OwnerUnavailable> {
    let question = match apps.is_empty() {
        true => Question::Leave(worker),
        false => Question::LeaveScoped { worker, apps },
    };
    match ask(cluster, node, question, Duration::ZERO).await? {
        Answer::Left(leases) => Ok(leases),
        _ => Err(OwnerUnavailable::unexpected(node)),
    }
}

/// The workers that a node has seen recently, and the status of the queues that it owns.
///
/// # Errors
/// The node is unavailable.
pub async fn look(
    cluster: &Cluster,
    node: NodeId,
) -> Result<(Vec<Seen>, Vec<Kept>), OwnerUnavailable> {
    match ask(cluster, node, Question::Look, Duration::ZERO).await? {
        Answer::Seen(workers, queues) => Ok((workers, queues)),
        _ => Err(OwnerUnavailable::unexpected(node)),
    }
}

/// Sends one request, which the node may hold for `wait`.
pub(super) async fn ask(
    cluster: &Cluster,
    node: NodeId,
    question: Question,
    wait: Duration,
) -> Result<Answer, OwnerUnavailable> {
    let question = crate::model::encode(&question);
    let answer = cluster.ask(node, question, wait + RESPONSE_TIMEOUT).await;
    let answer = answer.map_err(|reason| OwnerUnavailable { node, reason })?;
    crate::model::decode(&answer).map_err(|_| OwnerUnavailable::unexpected(node))
}
