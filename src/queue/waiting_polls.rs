//! The matching loop. Each round matches the waiting long polls with ready tasks, and its leases
//! share one proposal.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

use super::fetch::{Fetch, GrantedTask};
use super::grant::LeaseGrant;
use super::poll::{Poll, WAKEUP_TIMEOUT};
use super::selection::{NextRound, SelectionRound};
use super::workers::Workers;
use super::{Inner, RETRY_DELAY, sleep};
use crate::bugs::{self, Bug};
use crate::raft::{Cluster, LoopMonitor, ProposalClass};
use crate::state::{FairnessGroup, FlowClass};
use crate::supervisor::guarded;

/// The longest time between two rounds of matching polls with tasks. Changes of settings and
/// ownership take effect within it.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of waiting polls. Further ones get an empty response immediately.
const WAITING_MAX: usize = 10_000;

/// For each queue, how many waiting polls have been told that a task is ready but have not yet come
/// back to lease it, and since when. Used to avoid waking every idle worker for a single task.
#[derive(Default)]
pub(super) struct PollWakeups(BTreeMap<Arc<str>, (usize, Duration)>);

impl PollWakeups {
    pub fn unclaimed(&self, queue: &str, now: Duration) -> usize {
        let recent = self
            .0
            .get(queue)
            .filter(|(_, since)| now < *since + WAKEUP_TIMEOUT);
        recent.map_or(0, |(count, _)| *count)
    }

    pub fn add(&mut self, queue: &Arc<str>, now: Duration) {
        self.0.entry(queue.clone()).or_insert((0, now)).0 += 1;
    }

    pub fn claimed(&mut self, queue: &str) {
        if let Some((count, _)) = self.0.get_mut(queue) {
            *count = count.saturating_sub(1);
        }
    }

    fn sweep(&mut self, now: Duration) {
        self.0
            .retain(|_, (count, since)| *count > 0 && now < *since + WAKEUP_TIMEOUT);
    }
}

/// The waiting polls, in order of arrival.
#[derive(Default)]
pub(super) struct WaitingPolls {
    polls: VecDeque<Poll>,
    closed: bool,
    pub wakeups: PollWakeups,
    /// For each queue, the (application, fairness key) pair whose task was leased last. Round-robin
    /// selection continues after it.
    pub cursors: HashMap<Arc<str>, FairnessGroup>,
}

impl WaitingPolls {
    pub fn add(&mut self, fetch: Fetch, now: Duration) -> oneshot::Receiver<Vec<GrantedTask>> {
        let (response, receiver) = oneshot::channel();
        let deadline = now + fetch.wait.std();
        // Non-blocking requests are exempt from `WAITING_MAX`, because they finish in the next
        // matching round. They must not be rejected: a long poll that was woken up sends one to
        // lease its task.
        if deadline == now || self.polls.len() < WAITING_MAX {
            self.push(Poll {
                fetch,
                deadline,
                response,
            });
        }
        receiver
    }

    pub fn push(&mut self, poll: Poll) {
        if !self.closed {
            self.polls.push_back(poll);
        }
    }

    /// Completes all present and future polls with an empty response.
    pub fn close(&mut self) {
        self.closed = true;
        self.polls.clear();
    }

    pub fn remove_deregistered(&mut self, workers: &Workers) {
        self.polls
            .retain(|poll| !workers.is_deregistered(&poll.fetch));
    }

    pub fn by_queue(&self) -> BTreeMap<Arc<str>, u32> {
        let mut counts = BTreeMap::new();
        for queue in self.polls.iter().flat_map(|poll| &poll.fetch.queues) {
            *counts.entry(queue.clone()).or_default() += 1;
        }
        counts
    }
}

impl Inner {
    pub(super) async fn run_rounds(self: &Arc<Self>, monitor: LoopMonitor) {
        while let Some(cluster) = self.cluster.upgrade() {
            monitor.beat().await;

            // Lease nothing until this node has caught up with the log once. Before that, a
            // restarted node may see tasks as ready that it had already leased.
            let caught_up = self.lock().synced_at.is_some() || bugs::on(Bug::LeaseGrantedTwice);
            if !caught_up && self.sync(&cluster).await.is_none() {
                self.lock().waiting.polls.clear();
                sleep(RETRY_DELAY).await;
                continue;
            }
            let (grants, next) = self.choose(&cluster);
            if !grants.is_empty() {
                // Commit the leases in the background, so that the next round need not wait.
                let inner = self.clone();
                let cluster = cluster.clone();
                self.grants.spawn(guarded("a lease grant", async move {
                    let grant = inner.grant(&cluster, grants);
                    inner.abort.run_until_cancelled(grant).await
                }));
            }
            self.announce_demand(&cluster);
            tokio::select! {
                () = self.wake.notified() => {}
                () = cluster.fetchable() => {}
                () = sleep(next.or(ROUND_INTERVAL)) => {}
            }
        }
    }

    /// A proposal that fails is not retried, because the next polls are announced again.
    fn announce_demand(&self, cluster: &Cluster) {
        let events = self.lock().announced.take_events();
        if !events.is_empty() {
            let cluster = cluster.clone();
            let abort = self.abort.clone();
            self.grants
                .spawn(guarded("an announcement of polled queues", async move {
                    let proposal = cluster.propose(ProposalClass::Cancel, events);
                    abort.run_until_cancelled(proposal).await.map(drop)
                }));
        }
    }

    /// Picks tasks for the waiting polls, and returns when the next round is due.
    fn choose(&self, cluster: &Cluster) -> (Vec<LeaseGrant>, NextRound) {
        let now = (self.clock.wall(), self.clock.steady());
        let mut owner_state = self.lock();
        let polls = std::mem::take(&mut owner_state.waiting.polls).into_iter();
        let polls = polls.filter(|poll| !poll.is_abandoned(now.1));
        // Serve the requests that lease tasks before those that only wait to be told of ready
        // tasks, so that the latter are woken only if tasks remain.
        let (claims, watches): (Vec<_>, Vec<_>) = polls.partition(|poll| poll.fetch.max > 0);
        let mut grants = Vec::new();
        let next = cluster.state().read(|state| {
            if state.is_crowded(FlowClass::Queue) {
                for poll in claims.iter().chain(&watches) {
                    (owner_state.announced).add(&poll.fetch, state, self.node, now.1);
                }
            }
            let mut round = SelectionRound::new(state, &mut owner_state, now, self.node);
            for poll in claims.into_iter().chain(watches) {
                match round.serve(&poll.fetch) {
                    Some(chosen) if !chosen.is_empty() => {
                        let chosen_at = now.1;
                        grants.push(LeaseGrant {
                            poll,
                            chosen,
                            chosen_at,
                        });
                    }
                    Some(_) if now.1 < poll.deadline => {
                        round.next().within(poll.deadline - now.1);
                        round.owner_state.waiting.push(poll);
                    }
                    _ => {}
                }
            }
            *round.next()
        });
        owner_state.waiting.wakeups.sweep(now.1);
        (grants, next)
    }
}
