//! Raft's timers: the leader's heartbeats, and a follower's pre-vote when the leader's lease ends.
//!
//! openraft's own timers cannot change while a node runs, and wait a whole election timeout beyond
//! the lease. They remain as a slower fallback, which also covers the first election, a removed
//! voter that must still campaign, and a node whose term has fallen behind.
//!
//! Nothing here affects safety: `vote_requests.rs` decides whether a node may vote.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Nodes;
use super::heartbeat::CONTROL_TIMEOUT;
use crate::model::NodeId;
use crate::raft::common::seedable_openraft_runtime::random_below;
use crate::raft::consensus::openraft_types::{Raft, Types, Vote};
use crate::raft::consensus::rpc_encoding;
use crate::raft::peer_rpc::{ConnectionClass, rpc_kind};

/// How long a pre-vote collects grants. Older ones say too little about the leader's health.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(1);

async fn sleep(duration: Duration) {
    #[allow(clippy::disallowed_methods)] // These are Raft's timers.
    tokio::time::sleep(duration).await;
}

impl Nodes {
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
        let left = self.earliest_election().saturating_sub(self.ctx.now());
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
        if self.wants_election() && self.wins_pre_vote(raft).await && self.wants_election() {
            tracing::info!("the leader's lease has ended; starting an election");
            self.record_election();
            // Skip openraft's pre-vote, which would wait for its own, longer lease. An error means
            // that Raft has stopped.
            let _ = raft.trigger().elect(false).await;
        }
    }

    fn may_campaign(&self) -> bool {
        let voters = self.replica.voters();
        // openraft elects a sole voter immediately.
        let needs_votes = voters.len() > 1 && voters.contains(&self.ctx.node);
        let is_able = self.is_electable() && !self.local.is_stopping() && !self.local.is_blocked();
        needs_votes && is_able && self.replica.leader_term().is_none()
    }

    fn wants_election(&self) -> bool {
        self.ctx.now() >= self.earliest_election() && self.may_campaign()
    }

    /// Asks the other voters whether they would elect this node, without changing any term.
    async fn wins_pre_vote(&self, raft: &Raft) -> bool {
        let me = self.ctx.node;
        let last_log = raft.data_metrics().borrow_watched().last_log;
        let request = VoteRequest::new(Vote::new(self.replica.term() + 1, me), last_log);
        let metrics = raft.server_metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let others = membership
            .nodes()
            .filter(|(id, _)| **id != me && membership.voter_ids().any(|voter| voter == **id));
        let mut responses: FuturesUnordered<_> = others
            .map(|(id, member)| self.request_pre_vote((*id, &member.peer), &request))
            .collect();
        let mut granted = BTreeSet::from([me]);
        let count = async {
            while let Some(Some(voter)) = responses.next().await {
                granted.insert(voter);
                if is_quorum(membership.get_joint_config(), &granted) {
                    return true;
                }
            }
            false
        };
        let won = tokio::time::timeout(PRE_VOTE_TIMEOUT, count).await;
        won.unwrap_or(false)
    }

    /// Asks one voter until it agrees, because its lease may end a little later than this node's.
    /// Returns its id, or `None` once the election is no longer needed.
    async fn request_pre_vote(
        &self,
        to: (NodeId, &str),
        request: &VoteRequest<Types>,
    ) -> Option<NodeId> {
        let (class, kind) = (ConnectionClass::Urgent, rpc_kind::PRE_VOTE);
        while self.wants_election() {
            let body = rpc_encoding::vote_request(request);
            let peers = &self.replica.peers;
            if let Ok(response) = peers.call(to, class, kind, body, CONTROL_TIMEOUT).await
                && rpc_encoding::read_vote_response(&response).is_ok_and(|vote| vote.vote_granted)
            {
                return Some(to.0);
            }
            sleep(self.heartbeat_interval() / 2).await;
        }
        None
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
