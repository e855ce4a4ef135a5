//! Commits the leases that a round has chosen, and sends them to the workers.
//!
//! An attempt has at most one holder:
//!
//! * The state machine leases an attempt once and records the proposing node. Only that node delivers it, and
//!   only after applying that entry.
//! * A process chooses nothing before a read barrier, so it has applied every lease that an earlier process of
//!   this node delivered.
//! * Within a process, a chosen task stays in `Pending` until its proposal has been applied.
//!
//! Concurrency limits hold because the owner counts applied and pending leases, and delivers a lease only if
//! the queue has had no other owner since it counted. A committed lease that cannot be delivered is released,
//! which costs the task no attempt.

use std::time::Duration;

use super::leases::OWNERSHIP_GRACE;
use super::questions::Given;
use super::rounds::Poll;
use super::turns::{AHEAD, Chosen};
use super::{AttemptId, GIVEN_BACK, Inner, RETRY_DELAY, sleep};
use crate::bugs::{self, Bug};
use crate::model::{Again, Event, Lease, Outcome, Time};
use crate::raft::{Busy, Class, Cluster, Decided};
use crate::state::{State, StoreFault};

/// A lease that takes longer than this to commit is released instead of delivered.
pub(super) const GRANT_TIMEOUT: Duration = OWNERSHIP_GRACE;
/// A node that takes longer than this to apply its own lease, as with a full disk, releases it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a proposal is retried. After that, a lease that it leaves behind expires.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The tasks chosen for one poll.
pub(super) struct Grant {
    pub poll: Poll,
    pub chosen: Vec<Chosen>,
    pub chosen_at: Duration,
}

/// The event that ends leases without counting an attempt.
pub fn release_event(attempts: Vec<AttemptId>) -> Event {
    let cause = GIVEN_BACK.into();
    Again { attempts, cause }.into()
}

impl Inner {
    pub(super) async fn grant(&self, cluster: &Cluster, grants: Vec<Grant>) {
        let events = grants.iter().map(|grant| self.lease_event(grant)).collect();
        let results = cluster.decide(Class::Cancel, events).await;
        let grants = grants.into_iter().zip(results);
        futures::future::join_all(
            grants.map(|(grant, result)| self.finish(cluster, grant, result)),
        )
        .await;
    }

    fn lease_event(&self, grant: &Grant) -> Event {
        Event::from(Lease {
            node: self.node,
            worker: grant.poll.fetch.worker.clone(),
            attempts: grant.chosen.iter().map(Chosen::id).collect(),
        })
    }

    async fn finish(&self, cluster: &Cluster, grant: Grant, result: Result<Decided, Busy>) {
        let decided = match result {
            // The lease may be in the log. The event is idempotent, so repeating it settles that.
            Err(Busy::Unknown) => self.commit(cluster, self.lease_event(&grant)).await,
            result => result.ok(),
        };
        let Some(decided) = decided else {
            sleep(RETRY_DELAY).await;
            return self.unreserve(&grant.chosen);
        };
        let applied = tokio::time::timeout(APPLY_TIMEOUT, cluster.folded(decided.index));
        let leased_all = matches!(decided.outcome, Outcome::Counted { count, .. } if count as usize == grant.chosen.len());
        if applied.await.is_err() && leased_all {
            drop(grant.poll);
            self.release(cluster, grant.chosen.iter().map(Chosen::id).collect())
                .await;
            cluster.folded(decided.index).await;
            return self.unreserve(&grant.chosen);
        }
        cluster.folded(decided.index).await;
        self.unreserve(&grant.chosen);
        let due = grant.chosen.iter().map(|one| one.ready.at).max();
        self.wait_until(due.unwrap_or_default()).await;
        let undelivered = self.deliver(cluster, grant);
        self.release(cluster, undelivered).await;
    }

    fn unreserve(&self, chosen: &[Chosen]) {
        let mut known = self.lock();
        chosen.iter().for_each(|one| known.pending.remove(one));
        self.wake.notify_one();
    }

    /// Waits for a task that was leased ahead of its due time. Gives up if the wall clock is set back.
    async fn wait_until(&self, due: Time) {
        let deadline = self.clock.steady() + AHEAD.std() * 2;
        while self.clock.steady() <= deadline {
            match due
                .0
                .saturating_mul(1_000)
                .saturating_sub(self.clock.wall_us())
            {
                0 => return,
                early => sleep(Duration::from_micros(early).min(AHEAD.std())).await,
            }
        }
    }

    /// Responds to the poll. Returns the committed leases that the worker does not get.
    fn deliver(&self, cluster: &Cluster, grant: Grant) -> Vec<AttemptId> {
        let Grant {
            poll,
            chosen,
            chosen_at,
        } = grant;
        let mut known = self.lock();
        let now = (self.clock.wall(), self.clock.steady());
        let wanted = now.1 <= chosen_at + GRANT_TIMEOUT
            && !poll.is_abandoned(now.1)
            && !known.workers.is_deregistered(&poll.fetch);
        let (mut tasks, mut undelivered) = (Vec::new(), Vec::new());
        // A store that cannot be read stops the node.
        let _ = cluster.read(|state| {
            // An overlapping try of the same request may have received leases meanwhile.
            if wanted {
                tasks = known.leases.replay(&poll.fetch, state, now.0);
            }
            let wanted = wanted && tasks.is_empty();
            for one in &chosen {
                let same_owner = state.queue_owner(&one.queue).epoch == one.epoch
                    || bugs::on(Bug::LeaseGrantedTwice);
                match self.leased_here(state, one, now.0)? {
                    Some(task) if wanted && same_owner && task.at <= now.0 => {
                        known
                            .leases
                            .grant(&poll.fetch, &task, (&one.queue, one.epoch), now);
                        tasks.push(task);
                    }
                    Some(_) => undelivered.push(one.id()),
                    // Cancelled before delivery: no worker needs the slot.
                    None if same_owner
                        && state
                            .revoked_lease_app(one.ready.seq, one.ready.fence)
                            .is_some() =>
                    {
                        undelivered.push(one.id());
                    }
                    None => {}
                }
            }
            Ok(())
        });
        if tasks.is_empty() && wanted {
            known.waiting.push(poll);
            self.wake.notify_one();
        } else if let Err(tasks) = poll.response.send(tasks) {
            undelivered.extend(
                known
                    .leases
                    .undelivered(tasks.iter().map(Given::id).collect()),
            );
        }
        undelivered
    }

    /// The task, if the log has leased the chosen attempt through this node.
    fn leased_here(
        &self,
        state: &State,
        chosen: &Chosen,
        now: Time,
    ) -> Result<Option<Given>, StoreFault> {
        let (seq, fence) = chosen.id();
        let lease = state.lease_of(&chosen.queue, seq, fence);
        if lease.is_none_or(|lease| lease.node != self.node) {
            return Ok(None);
        }
        Ok(state.task_by_seq(seq)?.map(|task| Given {
            key: task.key,
            seq,
            fence,
            spec: task.spec,
            due: task.due,
            at: chosen.ready.at,
            started: now,
            until: now.plus(chosen.first_lease),
            group: task.group,
        }))
    }

    /// Ends leases that no worker has received.
    pub(super) async fn release(&self, cluster: &Cluster, attempts: Vec<AttemptId>) {
        if !attempts.is_empty() {
            self.commit(cluster, release_event(attempts)).await;
        }
    }

    /// Proposes an idempotent event until it is committed.
    async fn commit(&self, cluster: &Cluster, event: Event) -> Option<Decided> {
        let deadline = self.clock.steady() + PROPOSAL_TIMEOUT;
        loop {
            match cluster
                .decide(Class::Cancel, vec![event.clone()])
                .await
                .pop()?
            {
                Ok(decided) => return Some(decided),
                Err(_) if self.clock.steady() > deadline || self.abort.is_cancelled() => {
                    return None;
                }
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }
}
