//! The queue owner's RPC handlers, for requests from other nodes and from its own API.

use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::fetch::Fetch;
use super::lease_table::OWNERSHIP_GRACE;
use super::messages::{ExtensionRequest, OwnedQueueStatus, OwnerRequest, OwnerResponse};
use super::settings::settings_of;
use super::{AttemptId, Inner, OwnerState};
use crate::model::{Time, decode, encode};
use crate::raft::{Cluster, QueryHandler};

#[derive(Debug, thiserror::Error)]
enum Unavailable {
    #[error("it is shutting down")]
    Stopping,
    #[error("it cannot confirm that it still owns the queue")]
    NotOwner,
}

pub(super) struct OwnerRpcHandler(pub Arc<Inner>);

impl QueryHandler for OwnerRpcHandler {
    fn handle(&self, request: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        let inner = self.0.clone();
        Box::pin(async move {
            let request = decode(&request).map_err(|e| e.to_string())?;
            let response = inner.handle(request).await.map_err(|e| e.to_string())?;
            Ok(encode(&response))
        })
    }
}

impl Inner {
    async fn handle(&self, request: OwnerRequest) -> Result<OwnerResponse, Unavailable> {
        let cluster = &self.cluster.upgrade().ok_or(Unavailable::Stopping)?;
        Ok(match request {
            OwnerRequest::Fetch(fetch) => self.poll(cluster, fetch).await,
            OwnerRequest::Extend { worker, leases } => {
                OwnerResponse::Extended(self.extend(cluster, &worker, &leases).await?)
            }
            OwnerRequest::Deregister(worker) => self.deregister(cluster, &worker, &[]).await,
            OwnerRequest::DeregisterScoped { worker, apps } => {
                self.deregister(cluster, &worker, &apps).await
            }
            OwnerRequest::Status => self.status(cluster),
            OwnerRequest::Undelivered(attempts) => {
                let attempts = self.lock().leases.undelivered(attempts);
                self.grants
                    .track_future(self.release(cluster, attempts))
                    .await;
                OwnerResponse::Done
            }
            OwnerRequest::SaveProgress(attempts) => {
                self.save_progress(cluster, &attempts).await;
                OwnerResponse::Done
            }
        })
    }

    async fn poll(&self, cluster: &Cluster, fetch: Fetch) -> OwnerResponse {
        let response = {
            let now = (self.clock.wall(), self.clock.steady());
            let mut owner_state = self.lock();
            if owner_state.workers.is_deregistered(&fetch) {
                return OwnerResponse::WorkerDeregistered;
            }
            owner_state.workers.record_poll(&fetch, now);
            let replayed = cluster
                .state()
                .read(|state| owner_state.leases.replay(&fetch, state, now.0));
            if !replayed.is_empty() || fetch.is_replay_only() {
                return OwnerResponse::Tasks(replayed);
            }
            owner_state.waiting.add(fetch, now.1)
        };
        self.wake.notify_one();
        OwnerResponse::Tasks(response.await.unwrap_or_default())
    }

    async fn extend(
        &self,
        cluster: &Cluster,
        worker: &Arc<str>,
        leases: &[ExtensionRequest],
    ) -> Result<Vec<Option<Time>>, Unavailable> {
        // Reject lease extensions during shutdown, so that they go to the queue's next owner. An
        // extension can carry a progress report, which could miss this node's final flush of
        // buffered reports to the log.
        if self.grants.is_closed() {
            return Err(Unavailable::Stopping);
        }
        if let Some(deadlines) = self.extend_if_owner(cluster, worker, leases)
            && deadlines.iter().all(Option::is_some)
        {
            return Ok(deadlines);
        }
        // A lease appears to have ended, or this node appears not to own the queue, but the local
        // state may be stale. Catch up with the leader and check again, because a worker abandons
        // its task when told that the lease is lost.
        self.sync(cluster).await.ok_or(Unavailable::NotOwner)?;
        self.extend_if_owner(cluster, worker, leases)
            .ok_or(Unavailable::NotOwner)
    }

    fn extend_if_owner(
        &self,
        cluster: &Cluster,
        worker: &Arc<str>,
        leases: &[ExtensionRequest],
    ) -> Option<Vec<Option<Time>>> {
        let mut owner_state = self.lock();
        let now = (self.clock.wall(), self.clock.steady());
        owner_state
            .synced_at
            .filter(|at| now.1 <= *at + OWNERSHIP_GRACE)?;
        cluster.state().read(|state| {
            let owns = leases
                .iter()
                .all(|lease| state.queue_owner_node(&lease.queue) == self.node);
            let extend = |lease| owner_state.leases.extend(state, worker, lease, now);
            owns.then(|| leases.iter().map(extend).collect())
        })
    }

    async fn deregister(
        &self,
        cluster: &Cluster,
        worker: &Arc<str>,
        scope: &[Arc<str>],
    ) -> OwnerResponse {
        let attempts = {
            let now = (self.clock.wall(), self.clock.steady());
            let OwnerState {
                workers,
                waiting,
                leases,
                ..
            } = &mut *self.lock();
            workers.deregister(worker, scope, now.1);
            waiting.remove_deregistered(workers);
            cluster
                .state()
                .read(|state| leases.reconcile(state, self.node, now));
            leases.held_by(worker, scope)
        };
        self.save_progress(cluster, &attempts).await;
        OwnerResponse::HeldLeases(attempts)
    }

    async fn save_progress(&self, cluster: &Cluster, attempts: &[AttemptId]) {
        let reports = self.lock().leases.progress_of(attempts);
        self.store_progress(cluster, reports).await;
    }

    fn status(&self, cluster: &Cluster) -> OwnerResponse {
        let now = self.clock.steady();
        let mut owner_state = self.lock();
        let workers = owner_state
            .workers
            .list(&owner_state.leases.count_by_worker());
        let waiting = owner_state.waiting.by_queue();
        let queues = cluster.state().read(|state| {
            let names = state.queues().map(|(name, _)| name).chain(waiting.keys());
            let owned: BTreeSet<_> = names
                .filter(|name| state.queue_owner_node(name) == self.node)
                .collect();
            let view = |queue: &Arc<str>| {
                let rate = settings_of(state, queue).0.rate;
                let bucket = (queue.clone(), None);
                OwnedQueueStatus {
                    queue: queue.clone(),
                    waiting: waiting.get(queue).copied().unwrap_or(0),
                    rate_limited: rate.is_some_and(|rate| {
                        owner_state.rate_limiter.available(&bucket, rate, now).0 == 0
                    }),
                }
            };
            owned.into_iter().map(view).collect()
        });
        OwnerResponse::Status(workers, queues)
    }
}
