//! Linearizable reads: obtain a read index from the leader, then wait until the local state has
//! applied it.

use openraft::raft::ReadPolicy;
use std::sync::Arc;

use super::Forwarder;
use crate::bugs::{self, Bug};
use crate::raft::common::retry_timer::{LEADER_TIMEOUT, RetryTimer};
use crate::raft::proposal::busy::Busy;
use crate::rpc::kind;

/// How one try of a barrier has ended.
#[derive(Clone, Copy)]
pub(super) enum BarrierEnd {
    CaughtUp,
    /// No leader gave a read index. A later try may succeed.
    NoIndex,
    /// This node did not apply the read index in time, or is stopping.
    Behind,
}

impl Forwarder {
    /// Waits until the local state includes every write acknowledged before this call, which makes
    /// the next read linearizable. Concurrent calls share the work.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] if no leader with a quorum responds, or this node does not catch up, in
    /// time.
    pub(crate) async fn read_barrier(self: &Arc<Self>) -> Result<(), Busy> {
        if bugs::on(Bug::StaleRead) {
            return Ok(());
        }
        let retry = RetryTimer::start();
        loop {
            let start = || drop(tokio::spawn(self.clone().serve_barrier()));
            match self.barriers.join(start).await {
                Ok(BarrierEnd::CaughtUp) => return Ok(()),
                Ok(BarrierEnd::Behind) | Err(_) => return Err(Busy::NoLeader),
                Ok(BarrierEnd::NoIndex) => {}
            }
            if !retry.wait_to_retry(self.replica.leader_timeout()).await {
                return Err(Busy::NoLeader);
            }
        }
    }

    /// Runs one try for all who wait. Each step has a deadline, and ends at shutdown.
    async fn serve_barrier(self: Arc<Self>) {
        let index = self.ctx.stop.run_until_cancelled(self.fetch_read_index());
        let index = async { index.await.unwrap_or(0) };
        let catch_up = |index| self.catch_up(index);
        self.barriers.serve(index, catch_up).await;
    }

    async fn catch_up(&self, index: u64) -> BarrierEnd {
        if index == 0 {
            return BarrierEnd::NoIndex;
        }
        let mut applied = self.replica.apply_ctx.applied.subscribe();
        let caught_up = tokio::time::timeout(LEADER_TIMEOUT, applied.wait_for(|at| *at >= index));
        match self.ctx.stop.run_until_cancelled(caught_up).await {
            Some(Ok(Ok(_))) => BarrierEnd::CaughtUp,
            _ => BarrierEnd::Behind,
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
