//! The owner's handlers for requests from other nodes and from its own API.

use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::leases::OWNERSHIP_GRACE;
use super::questions::{Answer, Extended, Fetch, Kept, Question};
use super::settings::settings_of;
use super::{AttemptId, Inner, Known};
use crate::model::{Time, decode, encode};
use crate::raft::{Cluster, Desk};

#[derive(Debug, thiserror::Error)]
enum Unavailable {
    #[error("it is shutting down")]
    Stopping,
    #[error("it cannot confirm that it still owns the queue")]
    NotOwner,
}

pub(super) struct Handler(pub Arc<Inner>);

impl Desk for Handler {
    fn answer(&self, question: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        let inner = self.0.clone();
        Box::pin(async move {
            let question = decode(&question).map_err(|e| e.to_string())?;
            let answer = inner.handle(question).await.map_err(|e| e.to_string())?;
            Ok(encode(&answer))
        })
    }
}

impl Inner {
    async fn handle(&self, question: Question) -> Result<Answer, Unavailable> {
        let cluster = &self.cluster.upgrade().ok_or(Unavailable::Stopping)?;
        Ok(match question {
            Question::Fetch(fetch) => self.poll(cluster, fetch).await,
            Question::Extend { worker, leases } => {
                Answer::Extended(self.extend(cluster, &worker, &leases).await?)
            }
            Question::Leave(worker) => self.deregister(cluster, &worker, &[]).await,
            Question::LeaveScoped { worker, apps } => {
                self.deregister(cluster, &worker, &apps).await
            }
            Question::Look => self.status(cluster),
            Question::Undelivered(attempts) => {
                let attempts = self.lock().leases.undelivered(attempts);
                self.grants
                    .track_future(self.release(cluster, attempts))
                    .await;
                Answer::Done
            }
            Question::SaveProgress(attempts) => {
                self.save_progress(cluster, &attempts).await;
                Answer::Done
            }
        })
    }

    async fn poll(&self, cluster: &Cluster, fetch: Fetch) -> Answer {
        let response = {
            let now = (self.clock.wall(), self.clock.steady());
            let mut known = self.lock();
            if known.workers.is_deregistered(&fetch) {
                return Answer::Gone;
            }
            known.workers.record_poll(&fetch, now);
            let replayed = cluster
                .state()
                .read(|state| known.leases.replay(&fetch, state, now.0));
            if !replayed.is_empty() || fetch.is_replay_only() {
                return Answer::Given(replayed);
            }
            known.waiting.add(fetch, now.1)
        };
        self.wake.notify_one();
        Answer::Given(response.await.unwrap_or_default())
    }

    async fn extend(
        &self,
        cluster: &Cluster,
        worker: &Arc<str>,
        leases: &[Extended],
    ) -> Result<Vec<Option<Time>>, Unavailable> {
        // After the last progress has been stored, workers must turn to the next owner.
        if self.grants.is_closed() {
            return Err(Unavailable::Stopping);
        }
        if let Some(deadlines) = self.extend_if_owner(cluster, worker, leases)
            && deadlines.iter().all(Option::is_some)
        {
            return Ok(deadlines);
        }
        // A worker gives up a lease that is reported lost, so that must not come from stale state.
        self.sync(cluster).await.ok_or(Unavailable::NotOwner)?;
        self.extend_if_owner(cluster, worker, leases)
            .ok_or(Unavailable::NotOwner)
    }

    fn extend_if_owner(
        &self,
        cluster: &Cluster,
        worker: &Arc<str>,
        leases: &[Extended],
    ) -> Option<Vec<Option<Time>>> {
        let mut known = self.lock();
        let now = (self.clock.wall(), self.clock.steady());
        known
            .synced_at
            .filter(|at| now.1 <= *at + OWNERSHIP_GRACE)?;
        cluster.state().read(|state| {
            let owns = leases
                .iter()
                .all(|lease| state.keeper(&lease.queue) == self.node);
            let extend = |lease| known.leases.extend(state, worker, lease, now);
            owns.then(|| leases.iter().map(extend).collect())
        })
    }

    async fn deregister(&self, cluster: &Cluster, worker: &Arc<str>, scope: &[Arc<str>]) -> Answer {
        let attempts = {
            let now = (self.clock.wall(), self.clock.steady());
            let Known {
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
        Answer::Left(attempts)
    }

    async fn save_progress(&self, cluster: &Cluster, attempts: &[AttemptId]) {
        let reports = self.lock().leases.progress_of(attempts);
        self.store_progress(cluster, reports).await;
    }

    fn status(&self, cluster: &Cluster) -> Answer {
        let now = self.clock.steady();
        let mut known = self.lock();
        let workers = known.workers.list(&known.leases.count_by_worker());
        let waiting = known.waiting.by_queue();
        let queues = cluster.state().read(|state| {
            let names = state.queues().map(|(name, _)| name).chain(waiting.keys());
            let owned: BTreeSet<_> = names
                .filter(|name| state.keeper(name) == self.node)
                .collect();
            let view = |queue: &Arc<str>| {
                let (rate, bucket) = (settings_of(state, queue).0.rate, (queue.clone(), None));
                Kept {
                    queue: queue.clone(),
                    waiting: waiting.get(queue).copied().unwrap_or(0),
                    by_rate: rate.is_some_and(|rate| known.rates.left(&bucket, rate, now).0 == 0),
                }
            };
            owned.into_iter().map(view).collect()
        });
        Answer::Seen(workers, queues)
    }
}
