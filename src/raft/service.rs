//! Handles RPCs from peers: checks that the caller is allowed, then routes by request kind.

use bincode::Encode;
use bytes::Bytes;
use std::sync::Arc;

use super::cluster::{Cluster, ClusterComponents};
use super::common::executor_hooks::ExecutorHooks;
use super::consensus::messages::AppendResponse;
use super::consensus::snapshot::receiver::SnapshotReceiver;
use super::consensus::{diverged, messages};
use super::membership::error::WipedNode;
use super::peers::authorization::CallerStatus;
use super::proposal::busy::to_wire;
use super::rpc_error::RpcError;
use crate::model::{decode, encode};
use crate::rpc::{Hello, NodeIdentity, PeerRejection, ResponseFuture, RpcHandler, kind};
use crate::state::ShardRelease;

/// The server side of the peer protocol.
pub(super) struct RpcService {
    pub(super) cluster: Cluster,
    pub(super) snapshot_receiver: Arc<SnapshotReceiver>,
    pub(super) executor: Arc<dyn ExecutorHooks>,
}

impl RpcHandler for RpcService {
    fn me(&self) -> NodeIdentity {
        self.cluster.0.members.me()
    }

    fn admit(&self, hello: &Hello) -> Result<(), PeerRejection> {
        let me = self.me();
        if hello.cluster != 0 && me.cluster != 0 && hello.cluster != me.cluster {
            let from = hello.from;
            let node = me.node;
            let reason = format!("node {from} belongs to another cluster than node {node}");
            return Err(reason.into());
        }
        match self.cluster.0.replica.incarnation_of(hello.from) {
            Ok(Some(incarnation)) if incarnation != hello.incarnation => Err(PeerRejection {
                reason: WipedNode(hello.from).to_string(),
                wiped: true,
            }),
            _ => Ok(()),
        }
    }

    fn handle(self: Arc<Self>, hello: Arc<Hello>, kind: u8, body: Bytes) -> ResponseFuture {
        Box::pin(async move {
            let stop = &self.cluster.0.replica.ctx.stop;
            let is_for_raft = matches!(
                kind,
                kind::APPEND | kind::VOTE | kind::PRE_VOTE | kind::READ_INDEX
            );
            let result = tokio::select! {
                biased;
                // Raft logs an error for each call that is pending when it stops.
                () = stop.cancelled(), if is_for_raft => Err(RpcError::Stopping),
                result = self.route(&hello, kind, &body) => result,
            };
            if let Err(e) = &result {
                tracing::debug!(from = hello.from, kind, "peer request failed: {e}");
            }
            Ok(Bytes::from(result?))
        })
    }
}

type RpcResult = Result<Vec<u8>, RpcError>;

fn encode_response(response: &impl Encode) -> RpcResult {
    Ok(encode(response))
}

/// Encodes a handler's result as a successful RPC response. A handler error travels inside that
/// response, as text, instead of failing the RPC.
fn encode_result(result: Result<impl Encode, impl std::error::Error>) -> RpcResult {
    encode_response(&result.map_err(|error| error.to_string()))
}

impl RpcService {
    async fn route(&self, hello: &Hello, kind: u8, body: &Bytes) -> RpcResult {
        let ClusterComponents { peers, members, .. } = &*self.cluster.0;
        let caller = peers.classify_caller(hello, self.me().cluster);
        match kind {
            kind::PING if caller == CallerStatus::NonMember => {
                let same_cluster = hello.cluster != 0 && hello.cluster == self.me().cluster;
                let notice = peers.removal_notice().filter(|_| same_cluster);
                encode_response(&notice.ok_or(RpcError::UnknownCaller)?)
            }
            _ if !caller.allows(kind) => Err(RpcError::NotMember(hello.from)),
            kind::STATUS => encode_response(&members.bootstrap_status()),
            kind::JOIN => encode_result(members.join(decode(body)?).await),
            kind::PING => encode_response(&peers.handle_heartbeat(hello.from, decode(body)?)),
            kind::TIMED_PING => {
                encode_response(&peers.handle_timed_heartbeat(hello.from, decode(body)?))
            }
            kind::HEALTH => encode_response(&peers.handle_health(hello.from, decode(body)?)),
            kind::PROBE => {
                peers.handle_probe(hello.from);
                Ok(Vec::new())
            }
            kind::HIGH_WATER_MARK => {
                peers.check_high_water_mark(hello.from, decode(body)?);
                Ok(Vec::new())
            }
            kind::APPEND | kind::VOTE | kind::PRE_VOTE | kind::TRANSFER | kind::SNAPSHOT
                if !peers.trusts(hello.from) =>
            {
                Err(RpcError::Unverified)
            }
            kind::ADDRESS_CHANGE => {
                encode_result(members.handle_address_change(hello, decode(body)?).await)
            }
            _ => self.route_with_raft(caller, kind, body).await,
        }
    }

    async fn route_with_raft(&self, caller: CallerStatus, kind: u8, body: &Bytes) -> RpcResult {
        let ClusterComponents {
            replica,
            peers,
            forward,
            members,
            ..
        } = &*self.cluster.0;
        let raft = replica.raft().ok_or(RpcError::NotRunning)?;
        match kind {
            // Log entries or a heartbeat from the leader. Nothing may be awaited before the request
            // is passed to Raft, or pipelined appends could overtake each other.
            kind::APPEND => {
                let request = messages::read_append_request(body)?;
                if let Err(diverged) = diverged::check(&replica.log, &request) {
                    replica.ctx.fail(&diverged);
                    return Err(diverged.into());
                }
                replica.record_append(&request.vote);
                let result = raft.append_entries(request).await.map_err(Box::new)?;
                let response = AppendResponse::from(&result);
                let accepted_leader = !matches!(response, AppendResponse::HigherVote(_));
                if accepted_leader && caller == CallerStatus::Member {
                    peers.record_leader_contact();
                }
                encode_response(&response)
            }
            kind::VOTE => {
                let request = messages::read_vote_request(body)?;
                let response = peers.handle_vote(raft, request).await;
                Ok(messages::vote_response(&response.map_err(Box::new)?).to_vec())
            }
            kind::PRE_VOTE => {
                let request = messages::read_vote_request(body)?;
                let response = peers.handle_pre_vote(raft, request).await;
                Ok(messages::vote_response(&response.map_err(Box::new)?).to_vec())
            }
            kind::TRANSFER => {
                let request = messages::read_transfer_request(body)?;
                peers.hold_votes();
                let result = raft.handle_transfer_leader(request).await;
                result.map_err(Box::new)?.map_err(Box::new)?;
                Ok(Vec::new())
            }
            kind::SNAPSHOT => {
                encode_response(&self.snapshot_receiver.receive_chunk(decode(body)?).await)
            }
            kind::REPORT => encode_response(&peers.full_report()),
            kind::PROFILE => encode_response(&peers.own_profile()),
            kind::OWNERS => encode_response(&peers.applied_owners()),
            kind::PROPOSE => {
                let result = forward.handle_propose(decode(body)?).await;
                encode_response(&result?)
            }
            kind::READ_INDEX => encode_response(&forward.read_index().await),
            kind::WITHDRAW => {
                let result = forward.handle_withdraw(decode(body)?).await;
                encode_response(&result?)
            }
            kind::REMOTE_ATTEMPT => {
                encode_result(forward.handle_remote_attempt(decode(body)?).await)
            }
            kind::RELEASE => {
                encode_response(&self.executor.release(&decode::<ShardRelease>(body)?))
            }
            kind::QUERY => encode_result(forward.handle_query(decode(body)?).await),
            kind::DELIVERY_PROBLEMS => {
                encode_response(&forward.local_delivery_problems(&decode(body)?))
            }
            kind::DELIVERY_HOLDS => encode_response(&forward.local_delivery_holds(&decode(body)?)),
            kind::ANNOUNCEMENT => {
                let message: Vec<u8> = decode(body)?;
                encode_response(&self.executor.on_announcement(&message)?)
            }
            kind::FEED => encode_response(&forward.read_local_feed(decode(body)?).await),
            kind::ADMIN_COMMAND => encode_result(members.execute(decode(body)?).await),
            kind::DRAIN => encode_result(members.drain_local(decode(body)?).await),
            kind::RUN_JOB => {
                encode_response(&to_wire(self.cluster.run_job_detached(decode(body)?).await))
            }
            kind::WATCHDOG_SCAN => {
                let counts = self.cluster.0.scheduler.scan_local().await;
                encode_response(&to_wire(counts.map(|h| (h.examined, h.processed))))
            }
            _ => Err(RpcError::UnknownKind(kind)),
        }
    }
}

/// Fuzz target: decodes `bytes` as every peer message type, and checks that accepted Raft messages
/// re-encode to the same bytes.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_decoders(bytes: &[u8]) {
    use super::{forward, membership, peers, proposal};
    if let Ok(request) = messages::read_append_request(&Bytes::copy_from_slice(bytes)) {
        assert_eq!(messages::append_request(&request), bytes);
    }
    if let Ok(response) = decode::<AppendResponse>(bytes) {
        assert_eq!(encode(&response), bytes);
    }
    if let Ok(request) = messages::read_vote_request(bytes) {
        assert_eq!(messages::vote_request(&request), bytes);
    }
    if let Ok(response) = messages::read_vote_response(bytes) {
        assert_eq!(messages::vote_response(&response), bytes);
    }
    if let Ok(request) = messages::read_transfer_request(bytes) {
        assert_eq!(messages::transfer_request(&request), bytes);
    }
    let _ = decode::<messages::SnapshotChunk>(bytes);
    let _ = decode::<messages::ChunkResponse>(bytes);
    let _ = decode::<peers::heartbeat::Heartbeat>(bytes);
    let _ = decode::<peers::heartbeat::TimedHeartbeat>(bytes);
    let _ = decode::<forward::proposals::ProposeRequest>(bytes);
    let _ = decode::<proposal::result::ProposalResult>(bytes);
    let _ = decode::<forward::withdraw::WithdrawRequest>(bytes);
    let _ = decode::<forward::remote_attempt::RemoteAttemptRequest>(bytes);
    let _ = decode::<peers::profiles::NodeProfile>(bytes);
    let _ = decode::<ShardRelease>(bytes);
    let _ = decode::<peers::health::HealthReport>(bytes);
    let _ = decode::<forward::feed::FeedResponse>(bytes);
    let _ = decode::<membership::bootstrap::JoinRequest>(bytes);
    let _ = decode::<peers::stale_check::StaleCheckMark>(bytes);
}
