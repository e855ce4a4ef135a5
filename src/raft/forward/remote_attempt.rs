//! Remote attempts: one node delivers an attempt on behalf of the shard's owner.
//!
//! The owner stays in control. It starts the attempt under its dispatch lease and fencing token,
//! and sends it to the remote executor. That node checks that the token is current and the lease is
//! valid, delivers the attempt and returns the outcome. Only the owner proposes the outcome.
//!
//! An attempt that a placement rule sends to another node has already passed the owner's queue, and
//! holds a concurrency permit on the owner. Only an attempt offloaded by an overloaded owner must
//! pass the remote executor's own limits.
//!
//! # Safety argument
//!
//! The remote executor must start delivery before the owner's lease ends at `E`, on the owner's
//! monotonic clock. Assume that the two clocks run at the same rate, up to the lease margin. The
//! executor's latest heartbeat response carried its own clock reading `s`, taken at owner time `t`
//! and received at `r ≥ t`. The owner sends the deadline `s + (E - r)`, which the executor's clock
//! reaches at owner time `t + (E - r) ≤ E`.
//!
//! Network delay can therefore only shorten the lease. An executor that was paused with the request
//! in its socket finds the deadline expired. One that has restarted rejects the request, because
//! its start counter (boot) differs.
//!
//! A rejected attempt has certainly not started. A lost one may have, so the owner redispatches it
//! once with an `Again` event whose cause is [`CAUSE`].

use bincode::{Decode, Encode};
use std::time::Duration;

use super::{Forwarder, decode_event, encode_events};
use crate::model::{Boot, Fence, NodeId, Seq, Span, Time};
use crate::raft::common::remote_attempt::{AttemptRejection, RemoteAttempt, RemoteOutcome};
use crate::raft::common::target_health::TargetHealth;
use crate::rpc::kind;

/// The cause recorded when an attempt is redispatched because the node delivering it for the owner
/// was lost. The value is stored in the log.
pub const CAUSE: &str = "performer";
/// Extra time allowed for the peer's response, beyond the delivery timeout.
const RESPONSE_GRACE: Duration = Duration::from_secs(2);

/// How a task attempt that was sent to another node for delivery ended, as seen by the shard's
/// owner that sent it.
#[derive(Debug)]
pub enum RemoteResult {
    Finished(RemoteOutcome),
    /// Delivery has certainly not started.
    Rejected(String),
    /// Delivery may have started, but no outcome will arrive.
    Lost(String),
}

/// The RPC request in which a shard's owner asks another node to deliver a task attempt.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct RemoteAttemptRequest {
    seq: Seq,
    fence: Fence,
    at: Time,
    /// The deadline for starting delivery: the end of the shard owner's dispatch lease, in
    /// microseconds on the delivering node's monotonic clock. It is invalid if that node has
    /// restarted since, which the `boot` field detects.
    lease_end_us: u64,
    boot: Boot,
    leader_only: bool,
    has_permit: bool,
    timeout: Span,
    /// The last log index that the shard's owner has applied. The delivering node must apply the
    /// log up to it before checking that the attempt's fencing token is current.
    index: u64,
}

/// The remote executor's response:
///
/// * `Ok(Some(_))`: the encoded outcome event and the target's health.
/// * `Ok(None)`: delivery may have started, but has no outcome.
/// * `Err(_)`: why delivery did not start.
type RemoteAttemptResponse = Result<Option<(Vec<u8>, TargetHealth)>, String>;

impl Forwarder {
    /// Asks `node` to deliver a task attempt on behalf of this node, which owns the task's shard
    /// and has already started the attempt.
    pub(crate) async fn remote_attempt(
        &self,
        node: NodeId,
        remote_attempt: RemoteAttempt,
    ) -> RemoteResult {
        let Some((boot, lease_end)) = self
            .peers
            .registry
            .to_peer_clock(node, remote_attempt.lease_end)
        else {
            return RemoteResult::Rejected(format!(
                "no heartbeat from node {node} within the lease"
            ));
        };
        let request = RemoteAttemptRequest {
            seq: remote_attempt.seq,
            fence: remote_attempt.fence,
            at: remote_attempt.at,
            lease_end_us: lease_end.as_micros() as u64,
            boot,
            leader_only: remote_attempt.leader_only,
            has_permit: remote_attempt.has_permit,
            timeout: remote_attempt.timeout,
            // The executor hears of an attempt before `Replica::applied` includes its entry.
            index: self.replica.state.read(|state| state.applied()),
        };
        let lease_left = remote_attempt.lease_end.saturating_sub(self.ctx.now());
        let timeout = lease_left + remote_attempt.timeout.std() + RESPONSE_GRACE;
        let response = tokio::select! {
            response = self.replica.request(node, kind::REMOTE_ATTEMPT, &request, timeout) => response,
            () = self.wait_until_unreachable(node) => {
                return RemoteResult::Lost(format!("node {node} stopped responding to heartbeats"));
            }
        };
        match response {
            Ok(response) => decode_response(response, node),
            Err(e) if e.is_lost() => RemoteResult::Lost(e.to_string()),
            Err(e) => RemoteResult::Rejected(e.to_string()),
        }
    }

    /// Waits until `node` has missed heartbeats for as long as it takes the leader to reassign a
    /// silent node's shards (`owner_timeout`), or the link to it is broken.
    async fn wait_until_unreachable(&self, node: NodeId) {
        let timing = self.ctx.timing.waits();
        let lost = |silent: Duration| silent >= timing.owner_timeout();
        loop {
            let silent = self.peers.registry.time_since_report(node, self.ctx.now());
            if silent.is_none_or(lost) || self.peers.is_link_broken(node) {
                return;
            }
            #[allow(clippy::disallowed_methods)]
            // Polls, because missed heartbeats raise no notification.
            tokio::time::sleep(timing.heartbeat()).await;
        }
    }

    /// Delivers a task attempt on behalf of the shard's owner, provided that the owner's dispatch
    /// lease has not expired and this node can take work.
    pub(crate) async fn handle_remote_attempt(
        &self,
        request: RemoteAttemptRequest,
    ) -> Result<Option<(Vec<u8>, TargetHealth)>, AttemptRejection> {
        if request.boot != self.ctx.boot {
            return Err(AttemptRejection::Restarted);
        }
        let lease_end = Duration::from_micros(request.lease_end_us);
        let left = lease_end.saturating_sub(self.ctx.now());
        let mut applied = self.replica.apply_ctx.applied.subscribe();
        let caught_up = applied.wait_for(|at| *at >= request.index);
        match tokio::time::timeout(left, caught_up).await {
            Ok(Ok(_)) => {}
            _ => return Err(AttemptRejection::Lagging),
        }
        if request.leader_only && !self.proposer.is_open() {
            return Err(AttemptRejection::NotLeader);
        }
        if self.local.declines_shards() || self.local.is_clock_skewed() {
            return Err(AttemptRejection::NotAcceptingWork);
        }
        let attempt = RemoteAttempt {
            seq: request.seq,
            fence: request.fence,
            at: request.at,
            lease_end,
            leader_only: request.leader_only,
            has_permit: request.has_permit,
            timeout: request.timeout,
        };
        let outcome = self.executor.remote_attempt(attempt).await?;
        Ok(outcome.map(|outcome| (encode_events(vec![outcome.event]), outcome.health)))
    }
}

fn decode_response(response: RemoteAttemptResponse, node: NodeId) -> RemoteResult {
    match response {
        Ok(Some((batch, health))) => match decode_event(&batch) {
            Some(event) => RemoteResult::Finished(RemoteOutcome { event, health }),
            None => RemoteResult::Lost(format!("cannot decode the response of node {node}")),
        },
        Ok(None) => RemoteResult::Lost(format!("node {node} has stopped")),
        Err(reason) => RemoteResult::Rejected(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_only_if_certainly_not_started() {
        let read = |response: RemoteAttemptResponse| decode_response(response, 2);
        assert!(matches!(
            read(Err("no room".into())),
            RemoteResult::Rejected(_)
        ));
        assert!(matches!(read(Ok(None)), RemoteResult::Lost(_)));
        let garbled = (vec![1, 2], TargetHealth::default());
        assert!(matches!(read(Ok(Some(garbled))), RemoteResult::Lost(_)));
    }
}
