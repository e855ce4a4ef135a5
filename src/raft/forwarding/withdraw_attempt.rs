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
    Cancel, ChangeTask, Complete, Event, Fence, NodeId, Outcome, Refusal, Seq, Stage,
};
use crate::raft::common::retry::{LEADER_TIMEOUT, OUTCOME_TIMEOUT, RetryTimer};
use crate::raft::peer_rpc::rpc_kind;
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;

/// Delay between retries of a proposal.
const RETRY_DELAY: Duration = Duration::from_millis(60);
/// How long a request waits for an unreachable owner's shards to be reassigned. Longer than a
/// reassignment normally takes.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks an owner to withdraw an attempt and then propose `event` with its fencing token.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct WithdrawRequest {
    pub(crate) seq: Seq,
    pub(crate) fence: Fence,
    /// An encoded `Batch` of one event.
    pub(crate) event: Vec<u8>,
}

impl Forwarder {
    /// If `result` says that an attempt must be withdrawn first, asks its owner, and follows the
    /// task if its shard moves. All events of one request share the `request` timer, so that they
    /// do not each wait for a whole takeover.
    pub(super) async fn withdraw_if_needed(
        self: &Arc<Self>,
        class: ProposalClass,
        event: &Event,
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
        event: Event,
    ) -> ProposalResult {
        let (seq, fence, owner) = attempt;
        if owner == self.ctx.node {
            return self.withdraw_locally(seq, fence, event).await;
        }
        let event = encode_events(vec![event]);
        let withdraw = WithdrawRequest { seq, fence, event };
        let response =
            (self.replica).request(owner, rpc_kind::WITHDRAW, &withdraw, OUTCOME_TIMEOUT);
        match response.await {
            Ok(result) => result,
            Err(e) if e.is_lost() => ProposalResult::Unknown,
            Err(_) => ProposalResult::NotLeader,
        }
    }

    /// Handles a peer's withdraw request. An error occurs only before anything is withdrawn.
    pub(crate) async fn handle_withdraw(
        self: &Arc<Self>,
        request: WithdrawRequest,
    ) -> Result<ProposalResult, MalformedRequest> {
        let event = decode_event(&request.event).ok_or(MalformedRequest::NoEvent)?;
        Ok(self
            .withdraw_locally(request.seq, request.fence, event)
            .await)
    }

    /// Withdraws the attempt on its owner, then proposes the event with the fencing token until the
    /// outcome is known.
    pub(crate) async fn withdraw_locally(
        self: &Arc<Self>,
        seq: Seq,
        fence: Fence,
        event: Event,
    ) -> ProposalResult {
        if !self.replica.apply_ctx.is_from_this_boot(fence) {
            // This node may have started the attempt before it restarted. The caller retries until
            // the attempt has been redispatched.
            return ProposalResult::NotLeader;
        }
        let withdrawn = self.executor.withdraw(seq, fence);
        if !withdrawn && !matches!(event, Event::Complete(_)) {
            let outcome = Outcome::Refused(Refusal::Stage {
                stage: Stage::Running,
            });
            let index = self.replica.applied();
            return ProposalResult::Committed { index, outcome };
        }
        let event = match event {
            Event::Cancel(e) => Event::Cancel(Cancel {
                withdrawn: Some(fence),
                ..e
            }),
            Event::Change(e) => Event::Change(ChangeTask {
                withdrawn: Some(fence),
                ..e
            }),
            Event::Complete(e) => Event::Complete(Complete {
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
                    // After a lost response, the rejected event may be a repeat of one that took
                    // effect.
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
        event: Event,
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
                    // The local state may already show a new fencing token or stage.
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

    /// Lets a withdrawn attempt proceed after its event was rejected. First applies the log up to
    /// the rejection, because another event, or an earlier try of this one, may have closed the
    /// attempt.
    async fn restore(&self, seq: Seq, fence: Fence, index: u64) {
        let mut applied = self.replica.apply_ctx.applied.subscribe();
        if applied.wait_for(|at| *at >= index).await.is_ok() {
            self.executor.restore(seq, fence);
        }
    }
}

/// Returns the attempt that must be withdrawn before the event can apply, and its owner.
fn blocking_attempt(result: &ProposalResult) -> Option<(Seq, Fence, NodeId)> {
    match result {
        ProposalResult::Committed {
            outcome: Outcome::Refused(Refusal::Withdraw { seq, fence, owner }),
            ..
        } => Some((*seq, *fence, *owner)),
        _ => None,
    }
}

/// Returns whether the task's attempt or stage changed during the withdrawal, so that the event
/// must be proposed afresh.
fn has_moved(result: &ProposalResult) -> bool {
    let moved = |outcome: &Outcome| matches!(outcome, Outcome::Refused(Refusal::Moved));
    matches!(result, ProposalResult::Committed { outcome, .. } if moved(outcome))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Epoch;
    use crate::raft::Cadence;
    use crate::raft::single_node_fixture::{TestNode, manual_only};

    /// Regression test: a cancel was acknowledged although the node had already delivered the task
    /// before a restart.
    #[tokio::test(flavor = "multi_thread")]
    async fn does_not_withdraw_attempt_of_earlier_boot() {
        let (watchdog, retention) = manual_only();
        let node = TestNode::start(watchdog, retention, Cadence::default()).await;
        let task = node.submit("a").await;
        let cancel = || {
            Event::from(Cancel {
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
        // For an attempt dispatched since the restart, the executor is asked, and the fake executor
        // reports it as started.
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
