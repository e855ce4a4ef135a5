//! Forwards proposals to the leader, and retries them when that is safe.

use bincode::{Decode, Encode};
use std::sync::Arc;
use std::time::Duration;

use super::reply_detail::{ReplyDetail, restore_specs};
use super::{Forwarder, MalformedRequest, encode_events};
use crate::bugs::{self, Bug};
use crate::model::{Handling, Level, LogBatch, LogEvent, NodeId, Outcome, Refusal, Repeat, Span};
use crate::raft::common::retry_timer::{OUTCOME_TIMEOUT, RetryTimer};
use crate::raft::proposal::busy::Busy;
use crate::raft::proposal::queue::ProposalClass;
use crate::raft::proposal::result::{CommittedEvent, ProposalResult};
use crate::rpc::kind;

/// How soon a client is told to retry when its submit was rejected only because the leader's disk
/// is full. It is short, because the leader is about to transfer leadership to a node that has
/// space.
const RETRY_AFTER_FULL_LEADER: Span = Span::seconds(1);

/// A proposal forwarded to the leader.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct ProposeRequest {
    /// The proposal class and the detail of the reply (see `reply_detail.rs`).
    pub(crate) class: u8,
    /// The events to propose, encoded as a `LogBatch` whose timestamps the leader ignores.
    pub(crate) events: Vec<u8>,
}

impl Forwarder {
    /// Proposes events and returns one result per event, in order. If an event cancels, changes or
    /// completes a task that is already dispatched, the shard's owner is first asked to withdraw
    /// the attempt, so that it cannot start.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        class: ProposalClass,
        events: Vec<LogEvent>,
    ) -> Vec<Result<CommittedEvent, Busy>> {
        let may_need_owner = events
            .iter()
            .any(|event| event.properties().handling == Handling::Withdraw);
        let originals = if may_need_owner {
            events.clone()
        } else {
            Vec::new()
        };
        let results = self.propose(class, events).await;
        let retry = RetryTimer::start();
        let mut replies = Vec::with_capacity(results.len());
        for (n, result) in results.into_iter().enumerate() {
            replies.push(self.to_client_result(match originals.get(n) {
                // Boxing the rare paths keeps the future of an ordinary submit small.
                Some(event) => {
                    Box::pin(self.withdraw_if_needed(class, event, result, &retry)).await
                }
                None => result,
            }));
        }
        replies
    }

    /// Like [`Forwarder::commit`] for submits, but returns `Outcome::Counted` instead of each task:
    /// 1 if the event created it, 0 if it already existed.
    pub(crate) async fn commit_submits(
        &self,
        events: Vec<LogEvent>,
    ) -> Vec<Result<CommittedEvent, Busy>> {
        let class = ProposalClass::Submit;
        let detail = ReplyDetail::Counts;
        let mut results = self.propose_with(class, detail, events).await;
        // Only a remote leader at `Level::SCALE` has done this already.
        detail.reduce(&mut results);
        let results = results.into_iter();
        results
            .map(|result| self.to_client_result(result))
            .collect()
    }

    /// Sends events to the leader and returns their full results.
    pub(super) fn propose(
        &self,
        class: ProposalClass,
        events: Vec<LogEvent>,
    ) -> impl Future<Output = Vec<ProposalResult>> {
        self.propose_with(class, ReplyDetail::WithoutNewSpecs, events)
    }

    /// Sends events to the leader. After a failure, retries only if the events were certainly not
    /// committed or are safe to commit twice.
    async fn propose_with(
        &self,
        class: ProposalClass,
        detail: ReplyDetail,
        mut events: Vec<LogEvent>,
    ) -> Vec<ProposalResult> {
        let sent_after = *self.replica.apply_ctx.applied.borrow();
        let count = events.len();
        let retry = RetryTimer::start();
        let idempotent = events.iter().all(is_idempotent);
        // After a lost response, a later rejection no longer proves that nothing was committed.
        let mut maybe_committed = false;
        loop {
            let (results, sent) = self.propose_once(class, detail, &events).await;
            let limit = match results.first() {
                Some(ProposalResult::NotLeader) if maybe_committed => OUTCOME_TIMEOUT,
                Some(ProposalResult::NotLeader) => self.replica.leader_timeout(),
                Some(ProposalResult::Unknown) if sent && idempotent => OUTCOME_TIMEOUT,
                _ => Duration::ZERO,
            };
            if !retry.wait_to_retry(limit).await {
                return if results.len() == count {
                    results
                        .into_iter()
                        .zip(&events)
                        .map(|(result, event)| final_result(result, event, maybe_committed))
                        .collect()
                } else {
                    vec![ProposalResult::Unknown; count]
                };
            }
            maybe_committed |= sent && matches!(results.first(), Some(ProposalResult::Unknown));
            if maybe_committed && self.replica.apply_ctx.levels.allows(Level::WORK_ITEMS) {
                events = Vec::from_iter(events.into_iter().map(|e| e.into_repeat(sent_after)));
            }
        }
    }

    /// Proposes the events once, without retrying. The returned flag tells whether they may have
    /// been sent to another node.
    async fn propose_once(
        &self,
        class: ProposalClass,
        detail: ReplyDetail,
        events: &[LogEvent],
    ) -> (Vec<ProposalResult>, bool) {
        let all = |result: ProposalResult| vec![result; events.len()];
        let Some(leader) = self.replica.leader() else {
            return (all(ProposalResult::NotLeader), false);
        };
        if leader == self.ctx.node {
            return (self.proposer.propose_checked(class, events).await, false);
        }
        let levels = &self.replica.apply_ctx.levels;
        let detail = if levels.allows(Level::SCALE) {
            detail
        } else {
            ReplyDetail::Full
        };
        Box::pin(self.propose_to(leader, class, detail, events)).await
    }

    /// Sends the events to a remote leader once, without retrying. Returns one result per event,
    /// and whether the leader may have acted on the request.
    async fn propose_to(
        &self,
        leader: NodeId,
        class: ProposalClass,
        detail: ReplyDetail,
        events: &[LogEvent],
    ) -> (Vec<ProposalResult>, bool) {
        let all = |result: ProposalResult| vec![result; events.len()];
        let propose = ProposeRequest {
            class: detail.encode_with(class),
            events: encode_events(events),
        };
        let response =
            self.replica
                .request_to_leader(leader, kind::PROPOSE, &propose, OUTCOME_TIMEOUT);
        match response.await {
            Ok(results) => (restore_specs(results, events), true),
            Err(e) if e.is_lost() => (all(ProposalResult::Unknown), true),
            Err(_) => (all(ProposalResult::NotLeader), false),
        }
    }

    /// Handles a forwarded proposal on the leader. An error occurs only before anything is
    /// proposed, so it implies no effect.
    pub(crate) async fn handle_propose(
        &self,
        request: ProposeRequest,
    ) -> Result<Vec<ProposalResult>, MalformedRequest> {
        let (detail, class) =
            ReplyDetail::decode(request.class).ok_or(MalformedRequest::UnknownClass)?;
        let batch = LogBatch::decode(&request.events)?;
        let mut results = self.proposer.propose_checked(class, &batch.events).await;
        detail.reduce(&mut results);
        Ok(results)
    }

    fn to_client_result(&self, result: ProposalResult) -> Result<CommittedEvent, Busy> {
        match result {
            ProposalResult::Committed { index, outcome } => Ok(CommittedEvent { index, outcome }),
            ProposalResult::NotLeader => Err(Busy::NoLeader),
            ProposalResult::RateLimited { retry_after_ms } => Err(Busy::RateLimited {
                retry_after: Span(retry_after_ms),
            }),
            ProposalResult::DiskFull { retry_after_ms } => Err(Busy::DiskFull {
                retry_after: if self.disk.majority_has_space() {
                    RETRY_AFTER_FULL_LEADER
                } else {
                    Span(retry_after_ms)
                },
                full: self.disk.describe_full_disks(),
            }),
            ProposalResult::Level { needs, reached } => Err(Busy::Level { needs, reached }),
            ProposalResult::Overloaded { retry_after_ms } => Err(Busy::Overloaded {
                retry_after: Span(retry_after_ms),
            }),
            ProposalResult::Unknown => Err(Busy::Unknown),
        }
    }
}

/// Returns whether an event may safely be proposed again after its outcome was unknown.
fn is_idempotent(event: &LogEvent) -> bool {
    bugs::on(Bug::BlindRepeat) || event.properties().repeat == Repeat::Safe
}

/// Turns a rejection into `Unknown` if an earlier try may have been committed.
fn final_result(result: ProposalResult, event: &LogEvent, maybe_committed: bool) -> ProposalResult {
    match result {
        ProposalResult::Committed {
            outcome: Outcome::Refused(Refusal::Changed),
            ..
        } if maybe_committed && matches!(event, LogEvent::SubmitIf(_)) => ProposalResult::Unknown,
        ProposalResult::NotLeader
        | ProposalResult::Overloaded { .. }
        | ProposalResult::RateLimited { .. }
        | ProposalResult::DiskFull { .. }
        | ProposalResult::Level { .. }
            if maybe_committed =>
        {
            ProposalResult::Unknown
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{
        By, Complete, Key, PauseSchedule, RequestId, Submit, Upsert, UpsertMode, When,
    };

    #[test]
    fn non_idempotent_events_are_not_retried() {
        let complete = |ok, fence| {
            LogEvent::from(Complete {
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
        assert!(is_idempotent(&complete(true, Some(7))));
        for (ok, fence) in [(true, None), (false, Some(7)), (false, None)] {
            assert!(!is_idempotent(&complete(ok, fence)), "{ok} {fence:?}");
        }
        let paused = PauseSchedule {
            id: "a.b".into(),
            paused: true,
            reason: None,
            by: By::from("test"),
        };
        assert!(!is_idempotent(&paused.into()));
        for request in [None, Some(RequestId(1))] {
            let submit = Submit {
                key: Key::new("a", "b").unwrap(),
                when: When::Now,
                spec: [].into(),
                digest: [0; 16],
                by: By::from("test"),
            };
            let mode = UpsertMode::Always { max_delay: None };
            let upsert = Upsert {
                submit,
                mode,
                request,
            };
            assert_eq!(is_idempotent(&upsert.into()), request.is_some());
        }
    }

    /// Regression test: a batch was reported as rejected (503) although it had taken effect.
    #[test]
    fn rejection_after_lost_response_is_unknown() {
        let busy = ProposalResult::Overloaded { retry_after_ms: 1 };
        let submit = Submit {
            key: Key::new("a", "b").unwrap(),
            when: When::Now,
            spec: [].into(),
            digest: [0; 16],
            by: By::from("test"),
        };
        let repeat = LogEvent::from(submit).into_repeat(7);
        let unsafe_repeat = ProposalResult::Committed {
            index: 9,
            outcome: Outcome::Refused(Refusal::Changed),
        };
        for result in [ProposalResult::NotLeader, busy, unsafe_repeat] {
            assert!(matches!(
                final_result(result.clone(), &repeat, true),
                ProposalResult::Unknown
            ));
            assert!(!matches!(
                final_result(result, &repeat, false),
                ProposalResult::Unknown
            ));
        }
    }
}
