//! Commits leases for the tasks that the matching loop has selected, and sends them to the workers.
//!
//! An attempt has at most one holder, because:
//!
//! * The state machine leases an attempt once and records the proposing node. Only that node
//!   delivers the lease, and only after applying that entry.
//! * A process chooses no task before a read barrier, so it has applied every lease that an earlier
//!   process of this node delivered.
//! * Within a process, a chosen task stays in `PendingLeases` until its proposal has been applied.
//!
//! Concurrency limits hold because the owner counts both applied and pending leases, and delivers a
//! lease only if the queue's ownership epoch has not changed since it counted. A committed lease
//! that cannot be delivered is released, which costs the task no attempt.

use std::time::Duration;

use super::fetch::GrantedTask;
use super::poll::GRANT_TIMEOUT;
use super::poll::Poll;
use super::selection::{LEASE_AHEAD, SelectedTask};
use super::{AttemptId, Inner, RELEASE_CAUSE, RETRY_DELAY, sleep};
use crate::bugs::{self, Bug};
use crate::model::{Again, Lease, LogEvent, Outcome, Time};
use crate::raft::{Busy, Cluster, CommittedEvent, ProposalClass};
use crate::state::{State, StoreFault};

/// If this node takes longer than this to apply a committed worker lease, for example because its
/// disk is full, the task goes back to its queue.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the proposal of a worker lease is retried. If the lease is committed after that anyway,
/// no worker receives it and it simply expires.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The tasks chosen for one worker's poll.
pub(super) struct LeaseGrant {
    pub poll: Poll,
    pub chosen: Vec<SelectedTask>,
    pub chosen_at: Duration,
}

/// Builds the event that ends these worker leases and returns their tasks to the queue, without
/// using up one of their attempts.
pub fn release_event(attempts: Vec<AttemptId>) -> LogEvent {
    let cause = RELEASE_CAUSE.into();
    Again { attempts, cause }.into()
}

impl Inner {
    pub(super) async fn grant(&self, cluster: &Cluster, grants: Vec<LeaseGrant>) {
        let events = grants.iter().map(|grant| self.lease_event(grant)).collect();
        let results = cluster.propose(ProposalClass::Cancel, events).await;
        let grants = grants.into_iter().zip(results);
        futures::future::join_all(
            grants.map(|(grant, result)| self.finish(cluster, grant, result)),
        )
        .await;
    }

    fn lease_event(&self, grant: &LeaseGrant) -> LogEvent {
        LogEvent::from(Lease {
            node: self.node,
            worker: grant.poll.fetch.worker.clone(),
            attempts: grant.chosen.iter().map(SelectedTask::id).collect(),
        })
    }

    async fn finish(
        &self,
        cluster: &Cluster,
        grant: LeaseGrant,
        result: Result<CommittedEvent, Busy>,
    ) {
        let decided = match result {
            // The lease may or may not be committed. The event is idempotent, so proposing it again
            // resolves that.
            Err(Busy::Unknown) => self.commit(cluster, self.lease_event(&grant)).await,
            result => result.ok(),
        };
        let Some(decided) = decided else {
            sleep(RETRY_DELAY).await;
            return self.unreserve(&grant.chosen);
        };
        let applied = tokio::time::timeout(APPLY_TIMEOUT, cluster.wait_applied(decided.index));
        let leased_all = matches!(decided.outcome, Outcome::Counted { count, .. } if count as usize == grant.chosen.len());
        if applied.await.is_err() && leased_all {
            drop(grant.poll);
            self.release(cluster, grant.chosen.iter().map(SelectedTask::id).collect())
                .await;
            cluster.wait_applied(decided.index).await;
            return self.unreserve(&grant.chosen);
        }
        cluster.wait_applied(decided.index).await;
        self.unreserve(&grant.chosen);
        let due = grant.chosen.iter().map(|choice| choice.ready.at).max();
        self.wait_until(due.unwrap_or_default()).await;
        let undelivered = self.deliver(cluster, grant);
        self.release(cluster, undelivered).await;
    }

    fn unreserve(&self, chosen: &[SelectedTask]) {
        let mut owner_state = self.lock();
        chosen
            .iter()
            .for_each(|choice| owner_state.pending.remove(choice));
        self.wake.notify_one();
    }

    /// Waits until `due`, so that a task that was leased slightly early does not reach its worker
    /// before it is due. Gives up if the wall clock is set back.
    async fn wait_until(&self, due: Time) {
        let deadline = self.clock.steady() + LEASE_AHEAD.std() * 2;
        while self.clock.steady() <= deadline {
            match due
                .0
                .saturating_mul(1_000)
                .saturating_sub(self.clock.wall_us())
            {
                0 => return,
                early => sleep(Duration::from_micros(early).min(LEASE_AHEAD.std())).await,
            }
        }
    }

    /// Sends the newly leased tasks to the waiting worker. Returns the leases that were committed
    /// but could not be sent, which the caller must release.
    fn deliver(&self, cluster: &Cluster, grant: LeaseGrant) -> Vec<AttemptId> {
        let LeaseGrant {
            poll,
            chosen,
            chosen_at,
        } = grant;
        let mut owner_state = self.lock();
        let now = (self.clock.wall(), self.clock.steady());
        let deliverable = now.1 <= chosen_at + GRANT_TIMEOUT
            && !poll.is_abandoned(now.1)
            && !owner_state.workers.is_deregistered(&poll.fetch);
        let mut tasks = Vec::new();
        let mut undelivered = Vec::new();
        // A store error can be ignored here, because it stops the node.
        let _ = cluster.read(|state| {
            // If the worker retried this request and the other try has received tasks meanwhile,
            // return those same tasks instead of new ones.
            if deliverable {
                tasks = owner_state.leases.replay(&poll.fetch, state, now.0);
            }
            let deliverable = deliverable && tasks.is_empty();
            for choice in &chosen {
                let same_owner = state.queue_owner(&choice.queue).epoch == choice.epoch
                    || bugs::on(Bug::LeaseGrantedTwice);
                match self.leased_here(state, choice, now.0)? {
                    Some(task) if deliverable && same_owner && task.at <= now.0 => {
                        owner_state.leases.grant(
                            &poll.fetch,
                            &task,
                            (&choice.queue, choice.epoch),
                            now,
                        );
                        tasks.push(task);
                    }
                    Some(_) => undelivered.push(choice.id()),
                    // The task was cancelled before the worker received it, so free its concurrency
                    // slot.
                    None if same_owner
                        && state
                            .revoked_lease_app(choice.ready.seq, choice.ready.fence)
                            .is_some() =>
                    {
                        undelivered.push(choice.id());
                    }
                    None => {}
                }
            }
            Ok(())
        });
        if tasks.is_empty() && deliverable {
            owner_state.waiting.push(poll);
            self.wake.notify_one();
        } else if let Err(tasks) = poll.response.send(tasks) {
            undelivered.extend(
                owner_state
                    .leases
                    .undelivered(tasks.iter().map(GrantedTask::id).collect()),
            );
        }
        undelivered
    }

    /// Returns the selected task, ready to send to its worker, if the replicated state shows that
    /// it is leased and that this node proposed the lease.
    fn leased_here(
        &self,
        state: &State,
        chosen: &SelectedTask,
        now: Time,
    ) -> Result<Option<GrantedTask>, StoreFault> {
        let (seq, fence) = chosen.id();
        let lease = state.lease_of(&chosen.queue, seq, fence);
        if lease.is_none_or(|lease| lease.node != self.node) {
            return Ok(None);
        }
        Ok(state.task_by_seq(seq)?.map(|task| GrantedTask {
            key: task.key,
            seq,
            fence,
            spec: task.spec,
            due: task.due,
            at: chosen.ready.at,
            started: now,
            expires_at: now.plus(chosen.first_lease),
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
    async fn commit(&self, cluster: &Cluster, event: LogEvent) -> Option<CommittedEvent> {
        let deadline = self.clock.steady() + PROPOSAL_TIMEOUT;
        loop {
            match cluster
                .propose(ProposalClass::Cancel, vec![event.clone()])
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
