//! Raft's timers: the leader's heartbeats, and a follower's pre-vote when the leader's lease ends.
//!
//! openraft's own timers cannot change while a node runs, and wait a whole election timeout beyond
//! the lease. They remain as a slower fallback, which also covers the first election, a removed
//! voter that must still campaign, and a node whose term has fallen behind.
//!
//! Nothing here affects safety: `votes.rs` decides whether a node may vote.

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use super::Peers;
use super::heartbeat::CONTROL_TIMEOUT;
use crate::bugs::{self, Bug};
use crate::model::NodeId;
use crate::raft::common::runtime::random_below;
use crate::raft::consensus::messages::{self, Candidacy};
use crate::raft::consensus::types::{Raft, Vote};
use crate::rpc::{ConnectionClass, kind};

/// How long a pre-vote collects grants. Older ones say too little about the leader's health.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a stalled node lets the others campaign first. They may be unable to reach each other.
const HEALTHY_HEAD_START: Duration = Duration::from_secs(5);

async fn sleep(duration: Duration) {
    #[allow(clippy::disallowed_methods)] // These are Raft's timers.
    tokio::time::sleep(duration).await;
}

impl Peers {
    /// Sends Raft heartbeats while this node leads and watches the leader otherwise, until shutdown.
    pub(crate) async fn run_election_timer(self: Arc<Self>, raft: Raft) {
        let timers = async {
            loop {
                if self.replica.leader_term().is_some() {
                    // An error means that Raft has stopped, which the checkpoint loop reports.
                    let _ = raft.trigger().heartbeat().await;
                    sleep(self.ctx.timing.leases().heartbeat()).await;
                } else {
                    self.watch_leader(&raft).await;
                }
            }
        };
        self.ctx.stop.run_until_cancelled(timers).await;
    }

    /// Waits for at most a few heartbeat intervals, and campaigns if the leader's lease has ended.
    async fn watch_leader(&self, raft: &Raft) {
        let interval = self.heartbeat_interval();
        let left = self
            .replica
            .vote_hold
            .election_lease_end()
            .saturating_sub(self.ctx.now());
        // Look again after each interval: this node may become the leader, or the leader may promise
        // a shorter lease.
        if left > interval || !self.may_campaign() {
            return sleep(interval).await;
        }
        // The jitter makes it unlikely that two followers campaign at once.
        let jitter = random_below(interval.as_millis() as usize);
        let pause = left + Duration::from_millis(1 + jitter as u64);
        let expected = self.ctx.now() + pause;
        sleep(pause).await;
        // If this process did not run for a while, heartbeats may be waiting unread, and a leader on
        // the same machine has had no chance to send any.
        if self.ctx.now() > expected + interval {
            sleep(interval * 2).await;
        }
        if self.wants_election() {
            self.campaign(raft).await;
        }
    }

    /// Starts an election if a quorum grants a pre-vote.
    async fn campaign(&self, raft: &Raft) {
        let request = Candidacy {
            vote: Vote::new(self.replica.term() + 1, self.ctx.node),
            last_log: raft.data_metrics().borrow_watched().last_log,
            is_transfer: false,
        };
        let pre_vote = timeout(PRE_VOTE_TIMEOUT, self.collect_pre_votes(raft, &request)).await;
        if pre_vote != Ok(true) || !self.wants_election() {
            return;
        }
        tracing::info!("the leader's lease has ended; starting an election");
        self.record_election();
        // Skip openraft's pre-vote, which would wait for its own, longer lease. An error means that
        // Raft has stopped.
        let _ = raft.trigger().elect(false).await;
    }

    /// Returns whether this node is stopping, or is unwell and still expects a healthy node to win.
    pub(super) fn leaves_election_to_others(&self) -> bool {
        let is_unwell = self.local.stall().is_some() || self.local.is_on_probation();
        let deadline = self.replica.vote_hold.election_lease_end() + HEALTHY_HEAD_START;
        self.local.is_stopping()
            || (is_unwell
                && self.ctx.now() < deadline
                && self.can_be_replaced()
                && !bugs::on(Bug::HeadStartSkipped))
    }

    fn may_campaign(&self) -> bool {
        let voters = self.replica.voters();
        // openraft elects a sole voter immediately.
        let needs_votes = voters.len() > 1 && voters.contains(&self.ctx.node);
        let is_able = self.is_electable() && !self.local.is_blocked();
        needs_votes
            && is_able
            && !self.replica.election.is_electing()
            && self.replica.leader_term().is_none()
    }

    fn wants_election(&self) -> bool {
        self.ctx.now() >= self.replica.vote_hold.election_lease_end() && self.may_campaign()
    }

    /// Asks all other voters at once, and returns whether a quorum agrees.
    async fn collect_pre_votes(&self, raft: &Raft, request: &Candidacy) -> bool {
        let me = self.ctx.node;
        let membership = raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let mut responses = FuturesUnordered::new();
        for (&id, member) in membership.nodes() {
            if id != me && membership.voter_ids().any(|voter| voter == id) {
                let agrees = self.request_pre_vote((id, &member.peer), request);
                responses.push(agrees.map(move |agrees| agrees.then_some(id)));
            }
        }
        let mut granted = BTreeSet::from([me]);
        while !is_quorum(membership.get_joint_config(), &granted) {
            let Some(Some(id)) = responses.next().await else {
                return false;
            };
            granted.insert(id);
        }
        true
    }

    /// Asks one voter until it agrees, because its lease may end a little later than this node's. Gives
    /// up once the election is no longer needed.
    async fn request_pre_vote(&self, to: (NodeId, &str), request: &Candidacy) -> bool {
        let client = &self.replica.client;
        while self.wants_election() {
            let body = messages::vote_request(request);
            let call = client.call(
                to,
                ConnectionClass::Urgent,
                kind::PRE_VOTE,
                body,
                CONTROL_TIMEOUT,
            );
            if let Ok(body) = call.await
                && messages::read_vote_response(&body).is_ok_and(|vote| vote.vote_granted)
            {
                return true;
            }
            sleep(self.heartbeat_interval() / 2).await;
        }
        false
    }
}

/// Returns whether `granted` has a majority of each set of voters. There are two sets during a
/// membership change.
fn is_quorum(voter_sets: &[BTreeSet<NodeId>], granted: &BTreeSet<NodeId>) -> bool {
    let has_majority = |set: &BTreeSet<NodeId>| set.intersection(granted).count() * 2 > set.len();
    voter_sets.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_membership_needs_both_majorities() {
        let joint = [[1, 2, 3].into(), [1, 2, 4, 5].into()];
        assert!(is_quorum(&joint[..1], &[1, 3].into()));
        assert!(!is_quorum(&joint, &[1, 2, 3].into()));
        assert!(!is_quorum(&joint, &[1, 4, 5].into()));
        assert!(is_quorum(&joint, &[1, 2, 4].into()));
    }
}
