//! A handle for proposing events during one term of this node's leadership.

use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;

use super::proposer::Proposer;
use super::queue::ProposalClass;
use super::result::ProposalResult;
use crate::model::LogEvent;
use crate::raft::common::control_loop::ControlLoop;
use crate::raft::consensus::replica::Replica;

/// Delay before the leader's background work retries a failed proposal or checks again for a
/// condition that raises no notification.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A term in which this node is, or was, the leader.
pub(crate) struct LeaderTerm {
    pub(crate) number: u64,
    pub(in crate::raft) replica: Arc<Replica>,
    pub(in crate::raft) proposer: Arc<Proposer>,
}

impl LeaderTerm {
    /// Returns the current term if this node is the leader.
    pub(crate) fn current(replica: &Arc<Replica>, proposer: &Arc<Proposer>) -> Option<LeaderTerm> {
        Some(LeaderTerm {
            number: replica.leader_term()?,
            replica: replica.clone(),
            proposer: proposer.clone(),
        })
    }

    /// Returns whether this node still leads this term.
    pub(crate) fn is_current(&self) -> bool {
        self.replica.leader_term() == Some(self.number)
    }

    /// Returns whether this node has applied an entry of this term, and hence all earlier ones.
    pub(crate) fn has_applied_entry(&self) -> bool {
        let applied = self
            .replica
            .raft()
            .and_then(|raft| raft.metrics().borrow_watched().last_applied);
        applied.is_some_and(|id| id.committed_leader_id().term == self.number)
    }

    /// Waits until this node no longer leads this term.
    pub(crate) async fn ended(&self) {
        let Some(raft) = self.replica.raft() else {
            return;
        };
        let mut metrics = raft.server_metrics();
        while self.is_current() {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Retries an event until it is committed or the term ends. Returns whether it was committed.
    pub(crate) async fn commit(&self, event: LogEvent) -> bool {
        self.commit_all(vec![event]).await
    }

    /// Like [`LeaderTerm::commit`], for a few events that must share a log entry.
    pub(crate) async fn commit_all(&self, events: Vec<LogEvent>) -> bool {
        while self.is_current() {
            self.replica.ctx.loops.record_step(ControlLoop::Leader);
            let events = events.clone();
            let results = self.proposer.propose(ProposalClass::Trigger, events).await;
            if matches!(results.first(), Some(ProposalResult::Committed { .. })) {
                return true;
            }
            #[allow(clippy::disallowed_methods)] // This sleep is the delay between retries.
            tokio::time::sleep(RETRY_DELAY).await;
        }
        false
    }
}
