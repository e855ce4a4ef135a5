//! openraft's calls to peers, over our lanes.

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

use super::sending::Sending;
use super::snapshots::SnapshotData;
use super::types::{LeaderId, Member, Types, Vote};
use super::vote_hold::VoteHold;
use super::wire::{self, Chunk, Chunked};
use crate::model::{Clock, CodecError, NodeId, decode, encode};
use crate::raft::base::runner::{Runner, blocking};
use crate::raft::peer::{CallError, Lane, Peers, kinds};
use crate::state::{Outgoing, SnapshotError};

/// How much of a snapshot goes in one call.
const CHUNK_BYTES: usize = 1 << 20;
/// One piece must be answered by then. The receiver answers sooner, however long its disk takes.
pub(crate) const CHUNK_WITHIN: Duration = Duration::from_secs(30);
/// Bytes a second that any machine installs.
const INSTALLED_LEAST: u64 = 1 << 20;

/// Entries are answered once they are synced, and a slow disk needs more for that than a heartbeat
/// has: given up sooner, they are sent again for ever, and a follower never catches up. A connection
/// on which nothing is heard ends earlier than this.
const APPEND_WITHIN: Duration = Duration::from_secs(2);

/// A follower that could not be reached is tried again after this.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Makes connections to peers for openraft.
#[derive(Clone)]
pub(crate) struct Factory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) sending: Arc<Sending>,
    pub(crate) runner: Arc<dyn Runner>,
    pub(crate) vote_hold: Arc<VoteHold>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl RaftNetworkFactory<Types> for Factory {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Peer {
        Peer {
            peers: self.peers.clone(),
            sending: self.sending.clone(),
            runner: self.runner.clone(),
            vote_hold: self.vote_hold.clone(),
            clock: self.clock.clone(),
            node: target,
            address: node.peer.clone(),
        }
    }
}

/// One peer, as openraft calls it.
pub(crate) struct Peer {
    peers: Arc<Peers>,
    sending: Arc<Sending>,
    runner: Arc<dyn Runner>,
    vote_hold: Arc<VoteHold>,
    clock: Arc<dyn Clock>,
    node: NodeId,
    address: String,
}

type Failure = RPCError<Types>;

fn failure(e: CallError) -> Failure {
    match e {
        // Back off: it will not be there a moment later either.
        CallError::Unsent { .. } | CallError::Failed { .. } | CallError::Refused { .. } => {
            Unreachable::new(&e).into()
        }
        CallError::Lost { .. } => NetworkError::new(&e).into(),
    }
}

fn malformed(e: CodecError) -> Failure {
    NetworkError::new(&e).into()
}

impl Peer {
    async fn call(
        &self,
        lane: Lane,
        kind: u8,
        body: bytes::Bytes,
        within: Duration,
    ) -> Result<bytes::Bytes, Failure> {
        // openraft keeps a connection's address for as long as its target is a member.
        let home = self.peers.home(self.node);
        let to = (self.node, home.as_deref().unwrap_or(&self.address));
        self.peers
            .call(to, lane, kind, body, within)
            .await
            .map_err(failure)
    }

    /// A candidate votes for itself, so the vote hold applies to its requests too.
    async fn request_vote(
        &self,
        kind: u8,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, Failure> {
        if !request.leadership_transfer && self.vote_hold.is_active(self.clock.steady()) {
            return Err(failed("a lease of the previous leader may still be valid"));
        }
        let body = wire::vote_request(&request);
        let response = self
            .call(Lane::Urgent, kind, body, option.soft_ttl())
            .await?;
        wire::read_vote_response(&response).map_err(malformed)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotData,
    ) -> Result<SnapshotResponse<Types>, Failure> {
        let SnapshotData::Own { image, index } = snapshot else {
            return Err(failed("a received snapshot is installed, not sent on"));
        };
        let transfer = self.sending.begin(index);
        let (mut outgoing, mut hasher) = (Outgoing::new(image), blake3::Hasher::new());
        let (mut offset, mut whole) = (0, None);
        loop {
            let mut bytes = Vec::new();
            let began = Instant::now();
            if whole.is_none() {
                (outgoing, bytes) = self.read(outgoing).await?;
                hasher.update(&bytes);
                whole = (bytes.len() < CHUNK_BYTES).then(|| *hasher.finalize().as_bytes());
            }
            // Half of the disk is for others, the log among them.
            let rested = Instant::now() + began.elapsed();
            let length = bytes.len() as u64;
            let within = match whole {
                None => CHUNK_WITHIN,
                Some(_) => last_within(offset + length),
            };
            let chunk = Chunk {
                vote: (&vote).into(),
                index,
                offset,
                bytes,
                last: whole,
            };
            if offset > 0 {
                transfer.reaches(offset, within);
            }
            offset += length;
            let body = encode(&chunk).into();
            let answer = self.call(Lane::Snapshot, kinds::SNAPSHOT, body, within);
            match decode(&answer.await?).map_err(malformed)? {
                // Behind the last piece: it is not installed yet.
                Chunked::Next => tokio::time::sleep_until(rested).await,
                Chunked::Installed(vote) => {
                    transfer.reaches(offset, CHUNK_WITHIN);
                    return Ok(SnapshotResponse::new(vote.into()));
                }
                Chunked::Restart => {
                    return Err(failed("the receiver wants the snapshot from its start"));
                }
            }
        }
    }

    /// Reads the next piece, off the runtime's threads.
    async fn read(&self, mut outgoing: Outgoing) -> Result<(Outgoing, Vec<u8>), Failure> {
        let read = move || {
            let piece = outgoing.piece(CHUNK_BYTES)?;
            Ok::<_, SnapshotError>((outgoing, piece))
        };
        let read = blocking(&*self.runner, "reading a snapshot", read).await;
        read.map_err(failed)?.map_err(failed)
    }
}

fn failed(why: impl ToString) -> Failure {
    NetworkError::new(&std::io::Error::other(why.to_string())).into()
}

/// The answer to the last piece. An older receiver gives none before it has installed the whole.
fn last_within(bytes: u64) -> Duration {
    CHUNK_WITHIN + Duration::from_secs(bytes / INSTALLED_LEAST)
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, Failure> {
        let (lane, within) = match request.entries.is_empty() {
            true => (Lane::Urgent, option.soft_ttl()),
            false => (Lane::Append, option.soft_ttl().max(APPEND_WITHIN)),
        };
        let body = wire::append_request(&request);
        let answer = self.call(lane, kinds::APPEND, body, within).await?;
        wire::read_append_response(&answer).map_err(malformed)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, Failure> {
        self.request_vote(kinds::VOTE, request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, Failure> {
        self.request_vote(kinds::PRE_VOTE, request, option).await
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

    /// A follower that comes back is not kept waiting: a try costs one small frame.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_AFTER)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, Failure> {
        let body = wire::transfer_request(&request);
        self.call(Lane::Urgent, kinds::TRANSFER, body, option.soft_ttl())
            .await?;
        Ok(Ok(()))
    }
}
