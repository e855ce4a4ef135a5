//! Withdraws a triggered attempt from its owner, so that the task can be cancelled, changed or
//! completed.
//!
//! The state machine cannot know whether the owner has started the attempt, so it rejects the event
//! and names the owner. The owner withdraws the attempt with a test-and-set under the lock that
//! guards starting it, and then proposes the event with that attempt's fencing token. So no attempt
//! starts after a cancel is acknowledged.

use bincode::{Decode, Encode};
use std::sync::Arc;
use std::time::Duration;

use super::{Forwarder, MalformedRequest, decode_event, encode_events};
use crate::model::{
    Cancel, ChangeTask, Complete, Fence, LogEvent, NodeId, Outcome, Refusal, Seq, Stage,
};
use crate::raft::common::retry_timer::{LEADER_TIMEOUT, OUTCOME_TIMEOUT, RetryTimer};
use crate::raft::proposal::queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;
use crate::rpc::kind;

/// Delay between retries of a proposal.
const RETRY_DELAY: Duration = Duration::from_millis(60);
/// How long a request waits for an unreachable owner's shards to be reassigned. Longer than a
/// reassignment normally takes.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks a shard's owner to take back a dispatched attempt that has not started, and then to propose
/// `event` (such as a cancel) with that attempt's fencing token.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct WithdrawRequest {
    pub(crate) seq: Seq,
    pub(crate) fence: Fence,
    /// An encoded `LogBatch` of one event.
    pub(crate) event: Vec<u8>,
}

impl Forwarder {
    /// If `event` was rejected because its task is already dispatched, asks the shard's owner to
    /// withdraw the attempt and propose the event again. If the shard moves meanwhile, asks the new
    /// owner. All events of one client request share the `request` timer, so that they do not each
    /// wait the full time for a shard to be reassigned.
    pub(super) async fn withdraw_if_needed(
        self: &Arc<Self>,
        class: ProposalClass,
        event: &LogEvent,
        mut result: ProposalResult,
        request: &RetryTimer,
    ) -> ProposalResult {
        let retry = RetryTimer::start();
        while let Some(attempt) = blocking_attempt(&result) {
            result = self.withdraw(attempt, event.clone()).await;
            if retry.has_elapsed(LEADER_TIMEOUT) && request.has_elapsed(TAKEOVER_TIMEOUT) {
                break;
            }
            if has_moved(&result) || matches!(result, ProposalResult::NotLeader) {
                #[allow(clippy::disallowed_methods)] // Waits for the shard to be reassigned.
                tokio::time::sleep(RETRY_DELAY).await;
                let retried = self.propose(class, vec![event.clone()]).await.pop();
                result = retried.unwrap_or(ProposalResult::Unknown);
            }
        }
        result
    }

    /// Asks the owner, which may be this node, to withdraw the attempt and propose the event.
    async fn withdraw(
        self: &Arc<Self>,
        attempt: (Seq, Fence, NodeId),
        event: LogEvent,
    ) -> ProposalResult {
        let (seq, fence, owner) = attempt;
        if owner == self.ctx.node {
            return self.withdraw_locally(seq, fence, event).await;
        }
        let event = encode_events(vec![event]);
        let withdraw = WithdrawRequest { seq, fence, event };
        let response = (self.replica).request(owner, kind::WITHDRAW, &withdraw, OUTCOME_TIMEOUT);
        match response.await {
            Ok(result) => result,
            Err(e) if e.is_lost() => ProposalResult::Unknown,
            Err(_) => ProposalResult::NotLeader,
        }
    }

    /// Handles a peer's request to take back a dispatched attempt and propose an event for its
    /// task. An error means that nothing was withdrawn.
    pub(crate) async fn handle_withdraw(
        self: &Arc<Self>,
        request: WithdrawRequest,
    ) -> Result<ProposalResult, MalformedRequest> {
        let event = decode_event(&request.event).ok_or(MalformedRequest::NoEvent)?;
        Ok(self
            .withdraw_locally(request.seq, request.fence, event)
            .await)
    }

    /// Runs on the shard's owner: takes back the dispatched attempt so that it cannot start, then
    /// proposes `event` with the attempt's fencing token, retrying until the result is known.
    pub(crate) async fn withdraw_locally(
        self: &Arc<Self>,
        seq: Seq,
        fence: Fence,
        event: LogEvent,
    ) -> ProposalResult {
        if !self.replica.apply_ctx.is_from_this_boot(fence) {
            // This node may have started the attempt before it restarted. The caller retries until
            // the attempt has been redispatched.
            return ProposalResult::NotLeader;
        }
        let withdrawn = self.executor.withdraw(seq, fence);
        if !withdrawn && !matches!(event, LogEvent::Complete(_)) {
            let outcome = Outcome::Refused(Refusal::Stage {
                stage: Stage::Running,
            });
            let index = self.replica.applied();
            return ProposalResult::Committed { index, outcome };
        }
        let event = match event {
            LogEvent::Cancel(e) => LogEvent::Cancel(Cancel {
                withdrawn: Some(fence),
                ..e
            }),
            LogEvent::Change(e) => LogEvent::Change(ChangeTask {
                withdrawn: Some(fence),
                ..e
            }),
            LogEvent::Complete(e) => LogEvent::Complete(Complete {
                asked: Some(fence),
                ..e
            }),
            other => other,
        };
        // Spawned, so that the withdrawal is resolved even if the caller is cancelled.
        let forward = self.clone();
        let committed = tokio::spawn(async move {
            let (result, lost) = forward.propose_until_resolved(seq, fence, event).await;
            match &result {
                ProposalResult::Committed {
                    index,
                    outcome: Outcome::Refused(_),
                } => {
                    if withdrawn {
                        forward.restore(seq, fence, *index).await;
                    }
                    // If an earlier response was lost, this rejection proves nothing: the earlier
                    // try may have taken effect and caused the retry to be rejected.
                    if lost {
                        ProposalResult::Unknown
                    } else {
                        result
                    }
                }
                _ => result,
            }
        });
        committed.await.unwrap_or(ProposalResult::Unknown)
    }

    /// Retries the event until it is committed, the attempt ends or the node stops. Returns the
    /// last result and whether an earlier response was lost.
    async fn propose_until_resolved(
        &self,
        seq: Seq,
        fence: Fence,
        event: LogEvent,
    ) -> (ProposalResult, bool) {
        let mut lost = false;
        loop {
            let mut results = self
                .propose(ProposalClass::Cancel, vec![event.clone()])
                .await;
            let stopping = self.ctx.stop.is_cancelled();
            match results.pop() {
                Some(committed @ ProposalResult::Committed { .. }) => return (committed, lost),
                Some(ProposalResult::Unknown) | None => {
                    // Stop retrying if the local state shows that the attempt has ended, that is,
                    // the task has a new fencing token or stage.
                    let ended = self
                        .replica
                        .state
                        .read(|state| state.is_attempt_finished(seq, fence));
                    let ended = self.ctx.ok_or_fail(ended);
                    if stopping || ended.unwrap_or(true) {
                        return (ProposalResult::Unknown, true);
                    }
                    lost = true;
                }
                Some(_) if stopping => return (ProposalResult::Unknown, lost),
                Some(_) => {}
            }
            #[allow(clippy::disallowed_methods)] // Retries until a leader responds.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Lets a withdrawn attempt start after all, because the event for which it was withdrawn (such
    /// as a cancel) was rejected at log index `index`. First waits until that index is applied,
    /// because another event, or an earlier try of this one, may have ended the attempt.
    async fn restore(&self, seq: Seq, fence: Fence, index: u64) {
        let mut applied = self.replica.apply_ctx.applied.subscribe();
        if applied.wait_for(|at| *at >= index).await.is_ok() {
            self.executor.restore(seq, fence);
        }
    }
}

/// If the proposal was rejected because its task is already dispatched, returns the attempt that
/// must be withdrawn first: the task, the fencing token and the node that owns it.
fn blocking_attempt(result: &ProposalResult) -> Option<(Seq, Fence, NodeId)> {
    match result {
        ProposalResult::Committed {
            outcome: Outcome::Refused(Refusal::Withdraw { seq, fence, owner }),
            ..
        } => Some((*seq, *fence, *owner)),
        _ => None,
    }
}

/// Returns whether the event was rejected because the task's attempt or stage changed while the
/// attempt was being withdrawn. The event must then be proposed again.
fn has_moved(result: &ProposalResult) -> bool {
    let moved = |outcome: &Outcome| matches!(outcome, Outcome::Refused(Refusal::Moved));
    matches!(result, ProposalResult::Committed { outcome, .. } if moved(outcome))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Epoch;
    use crate::raft::Cadence;
    use crate::test_node::{TestNode, manual_only};

    /// Regression test: a cancel was acknowledged although the node had already delivered the task
    /// before a restart.
    #[tokio::test(flavor = "multi_thread")]
    async fn does_not_withdraw_attempt_of_earlier_boot() {
        let (watchdog, retention) = manual_only();
        let node = TestNode::start(watchdog, retention, Cadence::default()).await;
        let task = node.submit("a").await;
        let cancel = || {
            LogEvent::from(Cancel {
                key: task.key.clone(),
                if_match: None,
                withdrawn: None,
                by: "test".into(),
            })
        };
        let earlier = Fence {
            epoch: Epoch(0),
            ..task.fence
        };
        let rejected = node
            .cluster
            .0
            .forward
            .withdraw_locally(task.seq, earlier, cancel());
        assert!(matches!(rejected.await, ProposalResult::NotLeader));
        // An attempt dispatched since the restart is checked with the executor. The fake executor
        // reports it as started, so the cancel is refused.
        let started = node
            .cluster
            .0
            .forward
            .withdraw_locally(task.seq, task.fence, cancel());
        let ProposalResult::Committed { outcome, .. } = started.await else {
            panic!("it owns the task")
        };
        let stage = Stage::Running;
        assert_eq!(outcome, Outcome::Refused(Refusal::Stage { stage }));
        node.stop().await;
    }
}
