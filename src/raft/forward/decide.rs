//! Events on their way to the leader, wherever that is.

use bincode::{Decode, Encode};
use std::sync::Arc;
use std::time::Duration;

use super::{Forward, packed};
use crate::bugs::{self, Bug};
use crate::model::{Batch, Event, NodeId, Span};
use crate::raft::base::patience::{LEADER_WITHIN, OUTCOME_WITHIN, Patience};
use crate::raft::entry::result::{Busy, Decided, ProposalResult};
use crate::raft::entry::waiting::Class;
use crate::raft::peer::kinds;

/// If a majority has disk space, a leader without any is about to transfer leadership.
const RETRY_AFTER_FULL_LEADER: Span = Span::seconds(1);

/// Events on their way to the leader.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Propose {
    pub(crate) class: u8,
    /// An encoded `Batch`; its stamps are not used.
    pub(crate) events: Vec<u8>,
}

impl Forward {
    /// Proposes events; one answer each, in order. Has owners withdraw attempts where a cancel, a
    /// change or a completion needs it.
    pub(crate) async fn decide(
        self: &Arc<Self>,
        class: Class,
        events: Vec<Event>,
    ) -> Vec<Result<Decided, Busy>> {
        let keep = events
            .iter()
            .any(|e| matches!(e, Event::Cancel(_) | Event::Change(_) | Event::Complete(_)));
        let kept = if keep { events.clone() } else { Vec::new() };
        let results = self.propose(class, events).await;
        let patience = Patience::begin();
        let mut answers = Vec::with_capacity(results.len());
        for (n, result) in results.into_iter().enumerate() {
            answers.push(self.told(match kept.get(n) {
                // Boxed, as is the way to another leader: what every submit holds stays small.
                Some(event) => Box::pin(self.with_owner(class, event, result, &patience)).await,
                None => result,
            }));
        }
        answers
    }

    /// To the leader, again while that is surely without effect.
    pub(super) async fn propose(&self, class: Class, events: Vec<Event>) -> Vec<ProposalResult> {
        let count = events.len();
        let patience = Patience::begin();
        let may_repeat = events.iter().all(may_repeat);
        // Once an answer was lost, no later refusal says that nothing happened.
        let mut maybe = false;
        loop {
            let (results, sent) = self.propose_once(class, &events).await;
            let within = match results.first() {
                Some(ProposalResult::NotLeader) if maybe => OUTCOME_WITHIN,
                Some(ProposalResult::NotLeader) => LEADER_WITHIN,
                Some(ProposalResult::Unknown) if sent && may_repeat => OUTCOME_WITHIN,
                _ => Duration::ZERO,
            };
            if !patience.again(within).await {
                return match results.len() == count {
                    true => results.into_iter().map(|v| settle(v, maybe)).collect(),
                    false => vec![ProposalResult::Unknown; count],
                };
            }
            maybe |= sent && matches!(results.first(), Some(ProposalResult::Unknown));
        }
    }

    /// One try; also says whether the events left this node.
    async fn propose_once(&self, class: Class, events: &[Event]) -> (Vec<ProposalResult>, bool) {
        let all = |result: ProposalResult| vec![result; events.len()];
        let Some(leader) = self.replica.leader() else {
            return (all(ProposalResult::NotLeader), false);
        };
        if leader == self.here.node {
            return (self.proposer.admit(class, events.to_vec()).await, false);
        }
        Box::pin(self.propose_to(leader, class, events)).await
    }

    /// The same, to another node.
    async fn propose_to(
        &self,
        leader: NodeId,
        class: Class,
        events: &[Event],
    ) -> (Vec<ProposalResult>, bool) {
        let all = |result: ProposalResult| vec![result; events.len()];
        let propose = Propose {
            class: class as u8,
            events: packed(events.to_vec()),
        };
        let asked = self
            .replica
            .ask(leader, kinds::PROPOSE, &propose, OUTCOME_WITHIN);
        match asked.await {
            Ok(results) => (results, true),
            Err(e) if e.is_lost() => (all(ProposalResult::Unknown), true),
            Err(_) => (all(ProposalResult::NotLeader), false),
        }
    }

    /// The leader's part. Fails only before anything is proposed: the caller may take that for "no
    /// effect".
    pub(crate) async fn proposed(&self, asked: Propose) -> Result<Vec<ProposalResult>, String> {
        let class = Class::from_number(asked.class).ok_or("unknown class of work")?;
        let batch = Batch::decode(&asked.events).map_err(|e| e.to_string())?;
        Ok(self.proposer.admit(class, batch.events).await)
    }

    fn told(&self, result: ProposalResult) -> Result<Decided, Busy> {
        match result {
            ProposalResult::Decided { index, outcome } => Ok(Decided { index, outcome }),
            ProposalResult::NotLeader => Err(Busy::NoLeader),
            ProposalResult::TooFast { retry_after_ms } => Err(Busy::TooFast {
                retry_after: Span(retry_after_ms),
            }),
            ProposalResult::NoRoom { retry_after_ms } => Err(Busy::NoRoom {
                retry_after: match self.disk.has_majority() {
                    true => RETRY_AFTER_FULL_LEADER,
                    false => Span(retry_after_ms),
                },
                full: self.disk.full_disks(),
            }),
            ProposalResult::Level { needs, reached } => Err(Busy::Level { needs, reached }),
            ProposalResult::Overloaded { retry_after_ms } => Err(Busy::Overloaded {
                retry_after: Span(retry_after_ms),
            }),
            ProposalResult::Unknown => Err(Busy::Unknown),
        }
    }
}

/// Whether an event that may have been decided may be proposed again. A repeated submit is the same
/// submit, and a repeated report is stale. But a failure told from outside would count twice: it
/// ends the attempt, and told again the task, because one that waits for its retry keeps its fence;
/// and a success that names no attempt would end the next one, should the task be run again.
fn may_repeat(event: &Event) -> bool {
    match event {
        _ if bugs::on(Bug::BlindRepeat) => true,
        Event::Cancel(_) | Event::Change(_) | Event::Run(_) | Event::Replace(_) => false,
        // The second would hand out what nobody gets, or what somebody has.
        Event::PopShard(_) | Event::FillSets(_) => false,
        // Somebody else may have said the opposite in between.
        Event::Pause(_) | Event::Resume(_) => false,
        Event::DeleteSchedule(_) | Event::PauseSchedule(_) => false,
        Event::PutSchedule(put) => put.create,
        Event::Complete(complete) => complete.ok && complete.fence.is_some(),
        _ => true,
    }
}

/// The last result of an event of which an earlier proposal may have been decided, or not.
fn settle(result: ProposalResult, maybe: bool) -> ProposalResult {
    match result {
        ProposalResult::NotLeader
        | ProposalResult::Overloaded { .. }
        | ProposalResult::TooFast { .. }
        | ProposalResult::NoRoom { .. }
        | ProposalResult::Level { .. }
            if maybe =>
        {
            ProposalResult::Unknown
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{By, Complete, Key, PauseSchedule};

    #[test]
    fn what_would_be_done_twice_is_not_repeated() {
        let complete = |ok, fence| {
            Event::from(Complete {
                key: Key::new("a", "b").unwrap(),
                fence,
                asked: None,
                ok,
                error: None,
                result: None,
                mark: false,
                by: By::from("test"),
            })
        };
        assert!(may_repeat(&complete(true, Some(7))));
        for (ok, fence) in [(true, None), (false, Some(7)), (false, None)] {
            assert!(!may_repeat(&complete(ok, fence)), "{ok} {fence:?}");
        }
        let paused = PauseSchedule {
            id: "a.b".into(),
            paused: true,
            reason: None,
            by: By::from("test"),
        };
        assert!(!may_repeat(&paused.into()));
    }

    /// Found by the fault harness, seed 21: a batch that was answered 503, and took effect.
    #[test]
    fn a_refusal_after_a_lost_answer_does_not_say_that_nothing_happened() {
        let busy = ProposalResult::Overloaded { retry_after_ms: 1 };
        for result in [ProposalResult::NotLeader, busy] {
            assert!(matches!(
                settle(result.clone(), true),
                ProposalResult::Unknown
            ));
            assert!(!matches!(settle(result, false), ProposalResult::Unknown));
        }
    }
}
