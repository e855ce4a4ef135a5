//! Linearizable reads: obtain a read index from the leader, then wait until the local state has
//! applied it.

use openraft::raft::ReadPolicy;

use super::Forwarder;
use crate::bugs::{self, Bug};
use crate::raft::common::retry_timer::{LEADER_TIMEOUT, RetryTimer};
use crate::raft::proposal::busy::Busy;
use crate::rpc::kind;

impl Forwarder {
    /// Waits until the local state includes every write acknowledged before this call, which makes
    /// the next read linearizable.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] if no leader with a quorum responds, or this node does not catch up, in
    /// time.
    pub(crate) async fn read_barrier(&self) -> Result<(), Busy> {
        if bugs::on(Bug::StaleRead) {
            return Ok(());
        }
        let retry = RetryTimer::start();
        loop {
            let index = self.fetch_read_index().await;
            if index > 0 {
                let mut applied = self.replica.apply_ctx.applied.subscribe();
                let caught_up = applied.wait_for(|at| *at >= index);
                return match tokio::time::timeout(LEADER_TIMEOUT, caught_up).await {
                    Ok(Ok(_)) => Ok(()),
                    _ => Err(Busy::NoLeader),
                };
            }
            if !retry.wait_to_retry(self.replica.leader_timeout()).await {
                return Err(Busy::NoLeader);
            }
        }
    }

    async fn fetch_read_index(&self) -> u64 {
        let Some(leader) = self.replica.leader() else {
            return 0;
        };
        if leader == self.ctx.node {
            return self.read_index().await;
        }
        let response = self
            .replica
            .request(leader, kind::READ_INDEX, &(), LEADER_TIMEOUT);
        response.await.unwrap_or(0)
    }

    /// Returns the index that a linearizable read must wait for, or 0 if this node cannot confirm
    /// that it is the leader. Uses the leader lease if it is valid, and a quorum round (ReadIndex)
    /// otherwise.
    ///
    /// openraft's lease uses a clock that stops while the machine is suspended, so a leader that
    /// wakes up could serve stale reads. A lease read therefore also requires our own lease, whose
    /// clock keeps running. `consensus/vote_hold.rs` shows that no other leader is elected
    /// during that lease.
    pub(crate) async fn read_index(&self) -> u64 {
        let Some(raft) = self.replica.raft().filter(|_| self.proposer.is_open()) else {
            return 0;
        };
        let leased = (self.peers.leases).is_valid(self.ctx.now(), self.ctx.timing.leases())
            && !self.peers.has_legacy_member();
        let by_lease = leased.then_some(ReadPolicy::LeaseRead);
        for policy in by_lease.into_iter().chain([ReadPolicy::ReadIndex]) {
            let response = raft.get_read_log_id(policy);
            if let Ok(Ok((read, _))) = tokio::time::timeout(LEADER_TIMEOUT, response).await {
                return read.index();
            }
        }
        0
    }
}
