//! Promotes a learner to voter once it has caught up.
//!
//! A lagging voter can stall the quorum, so the leader waits until the new node has actually
//! applied the log, however large the state is. The learner repeats its request until it is a
//! voter, so promotion survives leader changes.

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

use super::MembershipManager;
use super::bootstrap::{JoinRequest, JoinResponse};
use super::change::{change_members, is_retryable};
use super::error::MembershipError;
use crate::model::NodeId;
use crate::raft::common::retry_timer::POLL_INTERVAL;
use crate::raft::consensus::replica::acknowledged;
use crate::raft::consensus::types::Raft;
use crate::rpc::kind;

/// A learner counts as caught up if it applies everything in the leader's current log within this
/// time. That limits how long commits can be delayed by waiting for it once it is a voter.
const MAX_LAG: Duration = Duration::from_secs(1);
/// How often a learner asks the leader to make it a voter, and how often the leader reminds the
/// learner to ask.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// The nodes that are waiting to become voters.
#[derive(Default)]
pub(crate) struct PendingPromotions {
    /// Whether this node wants to become a voter.
    wanted: AtomicBool,
    /// On the leader, the learners that have a promotion task running.
    learners: Mutex<BTreeSet<NodeId>>,
}

impl PendingPromotions {
    fn learners(&self) -> std::sync::MutexGuard<'_, BTreeSet<NodeId>> {
        self.learners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MembershipManager {
    /// Marks this node as wanting to become a voter.
    pub(crate) fn want_promotion(&self) {
        self.promotions.wanted.store(true, Ordering::SeqCst);
    }

    /// Periodically asks the leader for promotion while this node is a learner that should vote.
    pub(crate) async fn request_promotion(self: Arc<Self>) {
        let wanted = &self.promotions.wanted;
        let node = self.ctx.node;
        let mut ticks = tokio::time::interval(REQUEST_INTERVAL);
        let stop = &self.ctx.stop;
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let member = self.replica.members().remove(&node);
            let Some(me) = member.filter(|_| wanted.load(Ordering::SeqCst)) else {
                continue;
            };
            if self.replica.voters().contains(&node) {
                wanted.store(false, Ordering::SeqCst);
                continue;
            }
            let join = JoinRequest {
                id: node,
                peer: me.peer,
                http: me.http,
                incarnation: me.incarnation,
                voter: true,
            };
            if let Err(error) = self.add_node(join).await {
                tracing::debug!("the request to become a voter failed: {error}");
            }
        }
    }

    /// Spawns a task that promotes a learner once it has caught up, provided that this node still
    /// leads.
    pub(super) fn promote(self: &Arc<Self>, join: JoinRequest) {
        if !self.promotions.learners().insert(join.id) {
            return;
        }
        let members = self.clone();
        tokio::spawn(async move {
            if let Err(error) = members.promote_when_caught_up(&join).await {
                tracing::warn!(node = join.id, "the node remains a learner: {error}");
            }
            members.promotions.learners().remove(&join.id);
        });
    }

    async fn promote_when_caught_up(&self, join: &JoinRequest) -> Result<(), MembershipError> {
        let replica = &self.replica;
        let id = join.id;
        let raft = replica.raft().ok_or(MembershipError::NotRunning)?;
        while replica.leader_term().is_some() && replica.members().contains_key(&id) {
            if replica.voters().contains(&id) {
                tracing::info!(node = id, "promoted a learner to voter");
                return Ok(());
            }
            // Tell the learner that it is meant to become a voter, so that it asks the next leader
            // for promotion if this one is deposed. Ignore errors: the learner may not be listening
            // yet, or may run a release that never asks for promotion.
            let to = (id, join.peer.as_str());
            let limit = POLL_INTERVAL * 10;
            let reminder = replica
                .client
                .request::<JoinResponse>(to, kind::JOIN, join, limit);
            drop(reminder.await);
            if self.has_caught_up(raft, id, REQUEST_INTERVAL).await {
                let change = ChangeMembers::AddVoterIds([id].into());
                match change_members(raft, change, true).await? {
                    // Raft allows only one membership change at a time.
                    Err(e) if is_retryable(&e) => wait().await,
                    Err(e) => return Err(Box::new(e).into()),
                    Ok(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Waits up to `limit` for a node to catch up with this leader's log. Returns whether it did.
    pub(super) async fn has_caught_up(&self, raft: &Raft, id: NodeId, limit: Duration) -> bool {
        let started = Instant::now();
        while started.elapsed() < limit {
            let round = Instant::now();
            let last = raft.metrics().borrow_watched().last_log_index;
            while round.elapsed() < MAX_LAG {
                if self.has_applied(raft, id, last) {
                    return true;
                }
                wait().await;
            }
        }
        false
    }

    /// Returns whether a node has both acknowledged and applied the log up to `last`.
    fn has_applied(&self, raft: &Raft, id: NodeId, last: Option<u64>) -> bool {
        let acknowledged = acknowledged(&raft.metrics().borrow_watched(), id);
        let applied = self
            .peers
            .registry
            .report(id)
            .map(|(report, _)| report.applied);
        acknowledged >= last && applied >= last
    }
}

async fn wait() {
    #[allow(clippy::disallowed_methods)]
    // Polls, because the applied index arrives with heartbeats.
    tokio::time::sleep(POLL_INTERVAL).await;
}
