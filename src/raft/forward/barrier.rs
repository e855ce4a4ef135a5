//! Reads that show every write acknowledged before them.

use openraft::raft::ReadPolicy;

use super::Forward;
use crate::bugs::{self, Bug};
use crate::raft::base::patience::{LEADER_WITHIN, Patience};
use crate::raft::entry::result::Busy;
use crate::raft::peer::kinds;

impl Forward {
    /// After this returns, the state here shows every write acknowledged before the call.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] when no leader with a quorum can be asked in time.
    pub(crate) async fn barrier(&self) -> Result<(), Busy> {
        if bugs::on(Bug::StaleRead) {
            return Ok(());
        }
        let patience = Patience::begin();
        loop {
            let index = self.ask_read_index().await;
            if index > 0 {
                let mut applied = self.replica.folded.applied.subscribe();
                let caught_up = applied.wait_for(|at| *at >= index);
                return match tokio::time::timeout(LEADER_WITHIN, caught_up).await {
                    Ok(Ok(_)) => Ok(()),
                    _ => Err(Busy::NoLeader),
                };
            }
            if !patience.again(LEADER_WITHIN).await {
                return Err(Busy::NoLeader);
            }
        }
    }

    async fn ask_read_index(&self) -> u64 {
        let Some(leader) = self.replica.leader() else {
            return 0;
        };
        if leader == self.here.node {
            return self.read_index().await;
        }
        let asked = self.replica.ask(leader, kinds::BARRIER, &(), LEADER_WITHIN);
        asked.await.unwrap_or(0)
    }

    /// The leader's part: the index up to which a read must have been folded, by its lease while that
    /// holds, else by asking a quorum. 0: this node cannot say.
    ///
    /// openraft's own lease is by a clock that stands still in suspension: a leader that wakes would
    /// answer by a lease that ended while it slept. So ours must hold as well.
    pub(crate) async fn read_index(&self) -> u64 {
        let Some(raft) = self.replica.raft().filter(|_| self.proposer.is_open()) else {
            return 0;
        };
        let leased = (self.nodes.leases).holds(self.here.now(), self.here.timing)
            && !self.nodes.has_legacy_member();
        let by_lease = leased.then_some(ReadPolicy::LeaseRead);
        for policy in by_lease.into_iter().chain([ReadPolicy::ReadIndex]) {
            let asked = raft.get_read_log_id(policy);
            if let Ok(Ok((read, _))) = tokio::time::timeout(LEADER_WITHIN, asked).await {
                return read.index();
            }
        }
        0
    }
}
