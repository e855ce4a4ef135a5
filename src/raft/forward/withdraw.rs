//! Attempts that their owner takes back, for a cancel, a change or a completion.
//!
//! The fold cannot know whether the owner of a triggered task has begun: it refuses, and names the
//! owner. That one tests and sets, under the lock under which it begins, and proposes the event with
//! the fence of what it holds back.

use bincode::{Decode, Encode};
use std::sync::Arc;
use std::time::Duration;

use super::{Forward, packed, unpacked};
use crate::model::{
    Cancel, ChangeTask, Complete, Event, Fence, NodeId, Outcome, Refusal, Seq, Stage,
};
use crate::raft::base::patience::{LEADER_WITHIN, OUTCOME_WITHIN, Patience};
use crate::raft::entry::result::ProposalResult;
use crate::raft::entry::waiting::Class;
use crate::raft::peer::kinds;

/// Between two proposals of what nobody decides.
const PAUSE: Duration = Duration::from_millis(60);
/// How long a request waits for the tasks of an unreachable owner to move. Longer than a takeover.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks an owner to take an attempt back and to propose the event with its fence.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Withdraw {
    pub(crate) seq: Seq,
    pub(crate) fence: Fence,
    /// An encoded `Batch` of one event.
    pub(crate) event: Vec<u8>,
}

impl Forward {
    /// Where the fold says that the owner must withdraw an attempt first, has it do so. The task may
    /// change hands meanwhile, and then it is the next owner's to do. The events of one request share
    /// `request`, so that each of them does not wait for a whole takeover.
    pub(super) async fn with_owner(
        self: &Arc<Self>,
        class: Class,
        event: &Event,
        mut result: ProposalResult,
        request: &Patience,
    ) -> ProposalResult {
        let patience = Patience::begin();
        while let Some(held) = owner_asked_for(&result) {
            result = self.withdraw(held, event.clone()).await;
            if patience.is_over(LEADER_WITHIN) && request.is_over(TAKEOVER_TIMEOUT) {
                break;
            }
            if has_moved(&result) || matches!(result, ProposalResult::NotLeader) {
                #[allow(clippy::disallowed_methods)] // Until another node owns it.
                tokio::time::sleep(PAUSE).await;
                let again = self.propose(class, vec![event.clone()]).await.pop();
                result = again.unwrap_or(ProposalResult::Unknown);
            }
        }
        result
    }

    /// Has the owner take its attempt back and propose the event with its fence.
    async fn withdraw(
        self: &Arc<Self>,
        held: (Seq, Fence, NodeId),
        event: Event,
    ) -> ProposalResult {
        let (seq, fence, owner) = held;
        if owner == self.here.node {
            return self.withdraw_here(seq, fence, event).await;
        }
        let event = packed(vec![event]);
        let withdraw = Withdraw { seq, fence, event };
        let asked = (self.replica).ask(owner, kinds::WITHDRAW, &withdraw, OUTCOME_WITHIN);
        match asked.await {
            Ok(result) => result,
            Err(e) if e.is_lost() => ProposalResult::Unknown,
            Err(_) => ProposalResult::NotLeader,
        }
    }

    /// Another node asks for it. Fails only before anything is withdrawn.
    pub(crate) async fn withdrawn(
        self: &Arc<Self>,
        asked: Withdraw,
    ) -> Result<ProposalResult, String> {
        let event = unpacked(&asked.event).ok_or("no event")?;
        Ok(self.withdraw_here(asked.seq, asked.fence, event).await)
    }

    /// The owner's part: test-and-set, then the event with its fence until the log has decided.
    pub(crate) async fn withdraw_here(
        self: &Arc<Self>,
        seq: Seq,
        fence: Fence,
        event: Event,
    ) -> ProposalResult {
        if !self.replica.folded.is_of_this_run(fence) {
            // An earlier run of this node may have begun it, and this one knows nothing of that.
            // Whoever asked asks again, until the log has handed it out again.
            return ProposalResult::NotLeader;
        }
        let withdrawn = self.rim.withdraw(seq, fence);
        if !withdrawn && !matches!(event, Event::Complete(_)) {
            let outcome = Outcome::Refused(Refusal::Stage {
                stage: Stage::Running,
            });
            let index = self.replica.applied();
            return ProposalResult::Decided { index, outcome };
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
        // It stays withheld until the log tells, also when the one who asked has gone.
        let forward = self.clone();
        let decided = tokio::spawn(async move {
            let (result, lost) = forward.until_told(seq, fence, event).await;
            match &result {
                ProposalResult::Decided {
                    index,
                    outcome: Outcome::Refused(_),
                } => {
                    if withdrawn {
                        forward.restore(seq, fence, *index).await;
                    }
                    // Refused may be the repetition of what had taken effect.
                    if lost {
                        ProposalResult::Unknown
                    } else {
                        result
                    }
                }
                _ => result,
            }
        });
        decided.await.unwrap_or(ProposalResult::Unknown)
    }

    /// The last result, and whether an earlier one was lost.
    async fn until_told(&self, seq: Seq, fence: Fence, event: Event) -> (ProposalResult, bool) {
        let mut lost = false;
        loop {
            let mut results = self.propose(Class::Cancel, vec![event.clone()]).await;
            let stops = self.here.stop.is_cancelled();
            match results.pop() {
                Some(decided @ ProposalResult::Decided { .. }) => return (decided, lost),
                Some(ProposalResult::Unknown) | None => {
                    // The fold itself may have told meanwhile: another fence, another stage.
                    let over = self.replica.state.read(|state| state.is_over(seq, fence));
                    let over = self.here.whole(over);
                    if stops || over.unwrap_or(true) {
                        return (ProposalResult::Unknown, true);
                    }
                    lost = true;
                }
                Some(_) if stops => return (ProposalResult::Unknown, lost),
                Some(_) => {}
            }
            #[allow(clippy::disallowed_methods)] // Until a leader answers.
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The event was refused, so the attempt may go on: unless another event has moved the task, or
    /// this very one has, whose first answer was lost. What is folded here up to the refusal tells.
    async fn restore(&self, seq: Seq, fence: Fence, index: u64) {
        let mut applied = self.replica.folded.applied.subscribe();
        if applied.wait_for(|at| *at >= index).await.is_ok() {
            self.rim.restore(seq, fence);
        }
    }
}

/// The attempt that stands in the way of an event, and the node that may withdraw it.
fn owner_asked_for(result: &ProposalResult) -> Option<(Seq, Fence, NodeId)> {
    match result {
        ProposalResult::Decided {
            outcome: Outcome::Refused(Refusal::Withdraw { seq, fence, owner }),
            ..
        } => Some((*seq, *fence, *owner)),
        _ => None,
    }
}

/// What the owner was asked came too late to count: the event is tried anew without it.
fn has_moved(result: &ProposalResult) -> bool {
    let moved = |outcome: &Outcome| matches!(outcome, Outcome::Refused(Refusal::Moved));
    matches!(result, ProposalResult::Decided { outcome, .. } if moved(outcome))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Epoch;
    use crate::raft::Cadence;
    use crate::raft::alone::{Alone, never};

    /// Found by the simulator, seed 17 of 60 s: a cancel was acknowledged, and the task had been
    /// called by the run of the node before.
    #[tokio::test(flavor = "multi_thread")]
    async fn what_an_earlier_run_may_have_begun_is_not_withdrawn() {
        let (watch, retention) = never();
        let node = Alone::start(watch, retention, Cadence::default()).await;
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
        let refused = node
            .cluster
            .0
            .forward
            .withdraw_here(task.seq, earlier, cancel());
        assert!(matches!(refused.await, ProposalResult::NotLeader));
        // Its own it knows: the rim of this test has begun everything.
        let begun = node
            .cluster
            .0
            .forward
            .withdraw_here(task.seq, task.fence, cancel());
        let ProposalResult::Decided { outcome, .. } = begun.await else {
            panic!("it owns the task")
        };
        let stage = Stage::Running;
        assert_eq!(outcome, Outcome::Refused(Refusal::Stage { stage }));
        node.stop().await;
    }
}
