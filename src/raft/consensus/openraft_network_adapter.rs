//! openraft's network traits, implemented over the peer RPC layer.

use futures::FutureExt;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::election_blackout::VoteHold;
use super::openraft_types::{LeaderId, Member, Types, Vote};
use super::pin_log_for_snapshots::SnapshotTransfers;
use super::rpc_encoding::{self, ChunkResponse, SnapshotChunk};
use super::stage_and_install_snapshots::SnapshotData;
use crate::model::{Clock, CodecError, NodeId, decode, encode};
use crate::raft::common::blocking_runner::{BlockingRunner, blocking};
use crate::raft::peer_rpc::{CallError, ConnectionClass, PeerClient, rpc_kind};
use crate::state::{SnapshotEncoder, SnapshotError};

/// Size of one snapshot chunk.
const CHUNK_BYTES: usize = 1 << 20;
/// Timeout for sending one snapshot chunk. A slow disk does not trigger it, because the receiver
/// responds in time even if the chunk is not yet written.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest snapshot install rate assumed, in bytes per second.
const MIN_INSTALL_RATE: u64 = 1 << 20;

/// Minimum timeout for an append that carries entries. The follower responds after fsync, which on
/// a slow disk takes longer than a heartbeat interval; a shorter timeout would resend forever and
/// the follower would never catch up. A completely silent connection is closed sooner.
const MIN_APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before retrying an unreachable follower.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Creates openraft's per-peer clients.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) peers: Arc<PeerClient>,
    pub(crate) snapshot_transfers: Arc<SnapshotTransfers>,
    pub(crate) runner: Arc<dyn BlockingRunner>,
    pub(crate) vote_hold: Arc<VoteHold>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl RaftNetworkFactory<Types> for NetworkFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> RaftClient {
        RaftClient {
            peers: self.peers.clone(),
            snapshot_transfers: self.snapshot_transfers.clone(),
            runner: self.runner.clone(),
            vote_hold: self.vote_hold.clone(),
            clock: self.clock.clone(),
            node: target,
            address: node.peer.clone(),
        }
    }
}

/// The client through which openraft calls one peer.
pub(crate) struct RaftClient {
    peers: Arc<PeerClient>,
    snapshot_transfers: Arc<SnapshotTransfers>,
    runner: Arc<dyn BlockingRunner>,
    vote_hold: Arc<VoteHold>,
    clock: Arc<dyn Clock>,
    node: NodeId,
    address: String,
}

type RaftRpcError = RPCError<Types>;

fn to_rpc_error(e: CallError) -> RaftRpcError {
    match e {
        // `Unreachable` makes openraft back off; an immediate retry would fail too.
        CallError::Unsent { .. } | CallError::Failed { .. } | CallError::Rejected { .. } => {
            Unreachable::new(&e).into()
        }
        CallError::Lost { .. } => NetworkError::new(&e).into(),
    }
}

fn malformed(e: CodecError) -> RaftRpcError {
    NetworkError::new(&e).into()
}

impl RaftClient {
    async fn call(
        &self,
        class: ConnectionClass,
        kind: u8,
        body: bytes::Bytes,
        timeout: Duration,
    ) -> Result<bytes::Bytes, RaftRpcError> {
        // openraft caches a member's address for as long as it is a member, so look up the current
        // one.
        let recorded = self.peers.recorded_address(self.node);
        let to = (self.node, recorded.as_deref().unwrap_or(&self.address));
        self.peers
            .call(to, class, kind, body, timeout)
            .await
            .map_err(to_rpc_error)
    }

    /// Requests a vote, unless this node must stay out of elections because a lease may still be
    /// valid (see `election_blackout.rs`). A candidate votes for itself, so that rule covers its
    /// requests too.
    async fn request_vote(
        &self,
        kind: u8,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        if !request.leadership_transfer && self.vote_hold.is_active(self.clock.steady()) {
            return Err(failed("a lease of the previous leader may still be valid"));
        }
        let body = rpc_encoding::vote_request(&request);
        let response = self
            .call(ConnectionClass::Urgent, kind, body, option.soft_ttl())
            .await?;
        rpc_encoding::read_vote_response(&response).map_err(malformed)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotData,
    ) -> Result<SnapshotResponse<Types>, RaftRpcError> {
        let SnapshotData::Local { image, index } = snapshot else {
            return Err(failed("a received snapshot cannot be forwarded"));
        };
        let transfer = self.snapshot_transfers.begin(index);
        let (mut outgoing, mut hasher) = (SnapshotEncoder::new(image), blake3::Hasher::new());
        let (mut offset, mut final_hash) = (0, None);
        loop {
            let mut bytes = Vec::new();
            let started = Instant::now();
            if final_hash.is_none() {
                (outgoing, bytes) = self.read_chunk(outgoing).await?;
                hasher.update(&bytes);
                final_hash = (bytes.len() < CHUNK_BYTES).then(|| *hasher.finalize().as_bytes());
            }
            // Before the next chunk, pause for as long as reading this one took. That leaves half
            // of the disk's bandwidth to the Raft log and other work.
            let resume_at = Instant::now() + started.elapsed();
            let length = bytes.len() as u64;
            let timeout = match final_hash {
                None => CHUNK_TIMEOUT,
                Some(_) => last_chunk_timeout(offset + length),
            };
            let chunk = SnapshotChunk {
                vote: (&vote).into(),
                index,
                offset,
                bytes,
                last: final_hash,
            };
            if offset > 0 {
                transfer.record_progress(offset, timeout);
            }
            offset += length;
            let body = encode(&chunk).into();
            let response = self.call(ConnectionClass::Snapshot, rpc_kind::SNAPSHOT, body, timeout);
            match decode(&response.await?).map_err(malformed)? {
                // After the last chunk, `Next` means that the install is still running.
                ChunkResponse::Next => tokio::time::sleep_until(resume_at).await,
                ChunkResponse::Installed(vote) => {
                    transfer.record_progress(offset, CHUNK_TIMEOUT);
                    return Ok(SnapshotResponse::new(vote.into()));
                }
                ChunkResponse::Restart => {
                    return Err(failed(
                        "the receiver asked to restart the snapshot transfer",
                    ));
                }
            }
        }
    }

    /// Reads the next snapshot chunk on a blocking thread.
    async fn read_chunk(
        &self,
        mut outgoing: SnapshotEncoder,
    ) -> Result<(SnapshotEncoder, Vec<u8>), RaftRpcError> {
        let read = move || {
            let chunk = outgoing.next_chunk(CHUNK_BYTES)?;
            Ok::<_, SnapshotError>((outgoing, chunk))
        };
        let read = blocking(&*self.runner, "reading a snapshot", read).await;
        read.map_err(failed)?.map_err(failed)
    }
}

fn failed(reason: impl ToString) -> RaftRpcError {
    NetworkError::new(&std::io::Error::other(reason.to_string())).into()
}

/// Returns the timeout for sending the last chunk of a snapshot of size `bytes`. It allows for
/// installing the whole snapshot, because nodes on older releases respond only after that.
fn last_chunk_timeout(bytes: u64) -> Duration {
    CHUNK_TIMEOUT + Duration::from_secs(bytes / MIN_INSTALL_RATE)
}

impl RaftNetworkV2<Types> for RaftClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RaftRpcError> {
        let (class, timeout) = match request.entries.is_empty() {
            true => (ConnectionClass::Urgent, option.soft_ttl()),
            false => (
                ConnectionClass::Append,
                option.soft_ttl().max(MIN_APPEND_TIMEOUT),
            ),
        };
        let body = rpc_encoding::append_request(&request);
        let response = self.call(class, rpc_kind::APPEND, body, timeout).await?;
        rpc_encoding::read_append_response(&response).map_err(malformed)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        self.request_vote(rpc_kind::VOTE, request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        self.request_vote(rpc_kind::PRE_VOTE, request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<LeaderId, NodeId, Member, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = self.send_snapshot(vote, snapshot.snapshot).fuse();
        let (sent, cancel) = (std::pin::pin!(sent), std::pin::pin!(cancel));
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sent => sent.map_err(|e| match e {
                RPCError::Unreachable(e) => e.into(),
                RPCError::Timeout(e) => e.into(),
                RPCError::Network(e) => e.into(),
                RPCError::RemoteError(e) => match e.source {},
            }),
        }
    }

    /// Retries at a constant interval, so that a returning follower is noticed quickly. A retry
    /// costs one small frame.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_INTERVAL)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RaftRpcError> {
        let body = rpc_encoding::transfer_request(&request);
        self.call(
            ConnectionClass::Urgent,
            rpc_kind::TRANSFER,
            body,
            option.soft_ttl(),
        )
        .await?;
        Ok(Ok(()))
    }
}
