//! A worker's long poll, on the node that the worker is connected to.
//!
//! A poll alternates between two requests to the queue's owner. A *claim* leases what is ready and
//! does not wait. A *watch* waits until something is ready and leases nothing. So no task is leased
//! to a poll that is abandoned while it waits, because the worker disconnected or this node died.
//!
//! Each owner caches its responses by idempotency key (`request`). If a retried poll covers queues
//! with different owners, it first asks all of them for a cached response. Otherwise it could
//! return new leases from one owner, and never recover those in the lost response from another.

use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use super::crowding::may_lack_room;
use super::fetch::{Fetch, GrantedTask};
use super::messages::{OwnerRequest, OwnerResponse};
use super::owner_client::{by_owner, call_owner};
use super::poll::GRANT_TIMEOUT;
use super::{RETRY_DELAY, sleep};
use crate::model::{Clock, NodeId, Span};
use crate::raft::{Cluster, WeakCluster};

/// How long a worker's poll waits for the node that owns the queue to lease tasks to it. Tasks that
/// are leased after that go back to the queue.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);
/// A long poll waits for ready tasks through repeated requests to the node that owns the queue.
/// Each request waits at most this long, which limits the time lost if that node no longer owns the
/// queue.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long each request waits for ready tasks when a worker polls queues that are owned by several
/// nodes. Shorter than with one owner, because once one owner responds, the requests to the others
/// keep running until they time out.
const MULTI_WATCH_TIMEOUT: Duration = Duration::from_secs(1);
/// A queue's owner may report ready tasks that the poll then fails to lease. After this many such
/// immediate reports in a row, the poll pauses before it tries again.
const FAST_RETRIES: u32 = 3;
/// A poll waits at least this long for a queue whose tasks are offered only once it is polled.
const DEMAND_WAIT: Duration = Duration::from_millis(250);
/// How often a waiting poll checks that its queues have not moved.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The error for a poll from a worker that has deregistered and may no longer receive tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkerDeregistered;

/// Leased tasks on their way to a worker. If this is dropped before they are delivered, they go
/// back to their queues without using up an attempt.
#[derive(Default)]
pub struct ClaimedTasks(Vec<Claim>);

impl ClaimedTasks {
    pub fn tasks(&self) -> impl Iterator<Item = &GrantedTask> {
        self.0.iter().flat_map(|claim| &claim.tasks)
    }

    /// Hands the leases to the worker. Call it once nothing can prevent the response any more.
    pub fn deliver(mut self) -> Vec<GrantedTask> {
        let tasks = self.0.iter_mut().flat_map(|claim| claim.tasks.drain(..));
        tasks.collect()
    }
}

/// The tasks leased from one queue owner.
struct Claim {
    cluster: WeakCluster,
    owner: NodeId,
    tasks: Vec<GrantedTask>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.tasks.is_empty()
            && let Some(cluster) = self.cluster.upgrade()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // Let the queue's owner decide whether to release these leases, because a retry of the
            // same request may have received them.
            let undelivered =
                OwnerRequest::Undelivered(self.tasks.iter().map(GrantedTask::id).collect());
            let owner = self.owner;
            runtime.spawn(
                async move { call_owner(&cluster, owner, undelivered, GRANT_TIMEOUT).await },
            );
        }
    }
}

/// Leases tasks for a worker, waiting for up to `fetch.wait` or until `stop`. Cancel safe.
///
/// # Errors
/// The worker has deregistered.
pub async fn fetch(
    cluster: &Cluster,
    clock: &dyn Clock,
    fetch: Fetch,
    stop: &CancellationToken,
) -> Result<ClaimedTasks, WorkerDeregistered> {
    let began = clock.steady();
    let mut deadline = began + fetch.wait.std();
    let replayed = replay(cluster, &fetch).await?;
    if replayed.tasks().next().is_some() {
        return Ok(replayed);
    }
    let mut fast_retries = 0;
    while !stop.is_cancelled() {
        let owners = by_owner(cluster, fetch.queues.iter().cloned(), |queue| queue);
        let claimed = tokio::select! {
            biased;
            claimed = claim_from(cluster, &owners, &fetch) => claimed?,
            () = owners_changed(cluster, &owners, &fetch) => continue,
        };
        let now = clock.steady();
        let is_empty = claimed.tasks().next().is_none();
        if is_empty && deadline < began + DEMAND_WAIT && lacks_room(cluster, &fetch) {
            deadline = began + DEMAND_WAIT;
        }
        if !is_empty || now >= deadline {
            return Ok(claimed);
        }
        if fast_retries >= FAST_RETRIES {
            sleep(RETRY_DELAY).await;
        }
        let started = clock.steady();
        let watch = watch(
            cluster,
            owners.clone(),
            &fetch,
            deadline.saturating_sub(started),
        );
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = watch => {}
            () = owners_changed(cluster, &owners, &fetch) => {}
        }
        let was_fast = clock.steady() < started + RETRY_DELAY;
        fast_retries = if was_fast { fast_retries + 1 } else { 0 };
    }
    Ok(ClaimedTasks::default())
}

fn lacks_room(cluster: &Cluster, fetch: &Fetch) -> bool {
    let lacks_room = |queue: &Arc<str>| cluster.read(|state| may_lack_room(state, queue));
    (fetch.queues.iter()).any(|queue| lacks_room(queue).unwrap_or(false))
}

type OwnedQueues = (NodeId, Vec<Arc<str>>);

/// Waits until one of the queues has another owner. The previous one may never respond.
async fn owners_changed(cluster: &Cluster, owners: &[OwnedQueues], fetch: &Fetch) {
    loop {
        sleep(OWNER_CHECK_INTERVAL).await;
        if by_owner(cluster, fetch.queues.iter().cloned(), |queue| queue) != owners {
            return;
        }
    }
}

/// If `fetch` is a retry, asks every owner of its queues for the tasks that the earlier try
/// received. Needed only if there are several owners: a sole owner returns those tasks in response
/// to the ordinary request.
async fn replay(cluster: &Cluster, fetch: &Fetch) -> Result<ClaimedTasks, WorkerDeregistered> {
    if fetch.request.is_none() || fetch.queues.len() < 2 {
        return Ok(ClaimedTasks::default());
    }
    let owners = by_owner(cluster, fetch.queues.iter().cloned(), |queue| queue);
    if owners.len() < 2 {
        return Ok(ClaimedTasks::default());
    }
    let requests = owners.into_iter().map(|(owner, queues)| {
        let fetch = Fetch {
            queues,
            max: 0,
            wait: Span::ZERO,
            ..fetch.clone()
        };
        let claim = tokio::spawn(claim(cluster.clone(), owner, fetch));
        tokio::time::timeout(MULTI_WATCH_TIMEOUT, claim)
    });
    let responses = futures::future::join_all(requests).await;
    let claims = responses.into_iter().flatten().flatten();
    claims.collect::<Result<_, _>>().map(ClaimedTasks)
}

async fn claim_from(
    cluster: &Cluster,
    owners: &[OwnedQueues],
    fetch: &Fetch,
) -> Result<ClaimedTasks, WorkerDeregistered> {
    let mut claimed = ClaimedTasks::default();
    for (owner, queues) in owners {
        let max = fetch.max.saturating_sub(claimed.tasks().count() as u32);
        if max == 0 {
            break;
        }
        let fetch = Fetch {
            queues: queues.clone(),
            max,
            wait: Span::ZERO,
            ..fetch.clone()
        };
        // Spawned so that the response is still received, and its tasks released, if this future is
        // dropped.
        let claim = tokio::spawn(claim(cluster.clone(), *owner, fetch));
        // Use a shorter timeout once tasks have been leased from another owner, so that their
        // leases do not run out while this poll waits for an unresponsive node.
        let timeout = match claimed.tasks().next() {
            Some(_) => MULTI_WATCH_TIMEOUT,
            None => CLAIM_TIMEOUT,
        };
        if let Ok(Ok(claim)) = tokio::time::timeout(timeout, claim).await {
            claimed.0.push(claim?);
        }
    }
    Ok(claimed)
}

async fn claim(cluster: Cluster, owner: NodeId, fetch: Fetch) -> Result<Claim, WorkerDeregistered> {
    let tasks = match call_owner(&cluster, owner, OwnerRequest::Fetch(fetch), GRANT_TIMEOUT).await {
        Ok(OwnerResponse::Tasks(tasks)) => tasks,
        Ok(OwnerResponse::WorkerDeregistered) => return Err(WorkerDeregistered),
        _ => Vec::new(),
    };
    Ok(Claim {
        cluster: cluster.downgrade(),
        owner,
        tasks,
    })
}

/// Waits until an owner reports that tasks may be ready, or for `remaining` at most.
async fn watch(cluster: &Cluster, owners: Vec<OwnedQueues>, fetch: &Fetch, remaining: Duration) {
    let wait = remaining.min(match owners.len() {
        1 => WATCH_TIMEOUT,
        _ => MULTI_WATCH_TIMEOUT,
    });
    let watches = owners.into_iter().map(|(owner, queues)| {
        let fetch = Fetch {
            queues,
            max: 0,
            // Add a millisecond to round up, so that the final wait does not end just before the
            // poll's deadline.
            wait: (wait + Duration::from_millis(1)).into(),
            request: None,
            ..fetch.clone()
        };
        Box::pin(call_owner(cluster, owner, OwnerRequest::Fetch(fetch), wait))
    });
    let _ = futures::future::select_all(watches).await;
}
