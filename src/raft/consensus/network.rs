//! openraft's network traits, implemented over the peer RPC layer.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

use super::append_pipeline::{AppendTransport, PendingResponse, pipeline};
use super::apply_context::ApplyContext;
use super::election_backoff::ElectionBackoff;
use super::member::Member;
use super::messages;
use super::messages::{AppendRange, Candidacy};
use super::rpc_error::{RaftRpcError, failed};
use super::snapshot::sender;
use super::snapshot::store::SnapshotData;
use super::snapshot::transfers::SnapshotTransfers;
use super::types::{Types, Vote};
use super::vote_hold::VoteHold;
use crate::bugs::{self, Bug};
use crate::model::{Clock, CodecError, Level, NodeId, decode, encode};
use crate::raft::common::runner::BlockingRunner;
use crate::rpc::{CallError, ConnectionClass, PeerClient, kind};
use crate::state::SnapshotEncoder;

/// Timeout for sending an append, and for its response once the earlier ones have arrived. The
/// follower responds after fsync, which on a slow disk takes longer than a heartbeat interval; a
/// shorter timeout would resend forever and the follower would never catch up.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a candidate waits for a voter to sync its vote. That can take far longer than
/// openraft's election timeout, which counts a late vote as long as the election lasts.
const VOTE_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay before retrying an unreachable follower.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Creates openraft's per-peer clients.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) client: Arc<PeerClient>,
    pub(crate) snapshot_transfers: Arc<SnapshotTransfers>,
    pub(crate) runner: Arc<dyn BlockingRunner>,
    pub(crate) vote_hold: Arc<VoteHold>,
    pub(crate) election: Arc<ElectionBackoff>,
    /// See `Replica::resigned_term`.
    pub(crate) resigned_term: Arc<AtomicU64>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) apply_ctx: Arc<ApplyContext>,
    /// The index of the last entry in this node's log.
    pub(crate) appended: watch::Receiver<u64>,
}

impl RaftNetworkFactory<Types> for NetworkFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> RaftClient {
        RaftClient {
            shared: self.clone(),
            node: target,
            address: node.peer.clone(),
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> RaftClient {
        RaftClient {
            is_for_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

/// The client through which openraft calls one peer.
pub(crate) struct RaftClient {
    shared: NetworkFactory,
    node: NodeId,
    address: String,
    /// Heartbeats are appends too, but must not queue behind entries.
    is_for_heartbeats: bool,
}

type AppendResults<'a> = BoxStream<'a, Result<AppendResult<Types>, RaftRpcError>>;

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
    /// Fails if this node has resigned from the term of `request`.
    fn check_not_resigned(
        &self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<(), RaftRpcError> {
        if request.vote.leader_id().term == self.shared.resigned_term.load(Ordering::SeqCst) {
            return Err(
                Unreachable::new(&std::io::Error::other("this node no longer leads")).into(),
            );
        }
        Ok(())
    }

    async fn call(
        &self,
        class: ConnectionClass,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RaftRpcError> {
        let to = (self.node, self.address.as_str());
        let response = self.shared.client.call(to, class, kind, body, timeout);
        response.await.map_err(to_rpc_error)
    }

    /// Requests a vote, unless this node must stay out of elections because a lease may still be
    /// valid (see `vote_hold.rs`). A candidate votes for itself, so that rule covers its
    /// requests too.
    async fn request_vote(
        &self,
        kind: u8,
        request: VoteRequest<Types>,
        timeout: Duration,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        let request = Candidacy::from(&request);
        if !request.is_transfer && self.shared.vote_hold.is_active(self.shared.clock.steady()) {
            return Err(failed("a lease of the previous leader may still be valid"));
        }
        let body = messages::vote_request(&request);
        let response = self
            .call(ConnectionClass::Urgent, kind, body, timeout)
            .await?;
        messages::read_vote_response(&response).map_err(malformed)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotData,
    ) -> Result<SnapshotResponse<Types>, RaftRpcError> {
        let SnapshotData::Local { image, index } = snapshot else {
            return Err(failed("a received snapshot cannot be forwarded"));
        };
        let call = |chunk, timeout| async move {
            let body = encode(&chunk).into();
            let response = self.call(ConnectionClass::Snapshot, kind::SNAPSHOT, body, timeout);
            decode(&response.await?).map_err(malformed)
        };
        let encoder = SnapshotEncoder::new(image);
        let runner = &*self.shared.runner;
        let transfers = &self.shared.snapshot_transfers;
        sender::send(runner, transfers, (vote, index), encoder, call).await
    }
}

impl AppendTransport for RaftClient {
    /// Earlier releases handle concurrent appends in any order, which would cause needless
    /// conflicts.
    fn is_ordered(&self) -> bool {
        self.shared.apply_ctx.levels.allows(Level::SCALE)
    }

    async fn send(
        &self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<PendingResponse, RaftRpcError> {
        self.check_not_resigned(request)?;
        let to = (self.node, self.address.as_str());
        let class = ConnectionClass::Append;
        let client = &self.shared.client;
        let body = messages::append_request(request);
        let sent = client.send(to, class, kind::APPEND, body, APPEND_TIMEOUT);
        let call = sent.await.map_err(to_rpc_error)?;
        let range = AppendRange::from(request);
        Ok(Box::pin(async move {
            let response = call.response(APPEND_TIMEOUT).await.map_err(to_rpc_error)?;
            messages::read_append_response(&response, range).map_err(malformed)
        }))
    }
}

impl RaftNetworkV2<Types> for RaftClient {
    type SnapshotData = SnapshotData;

    /// Sends a heartbeat. Entries go through `stream_append`.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RaftRpcError> {
        self.check_not_resigned(&request)?;
        let class = ConnectionClass::Urgent;
        let timeout = option.soft_ttl();
        let body = messages::append_request(&request);
        let response = self.call(class, kind::APPEND, body, timeout).await?;
        messages::read_append_response(&response, AppendRange::from(&request)).map_err(malformed)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RaftRpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            return stream_append_sequential(self, requests, option);
        }
        let results = pipeline(self, requests, self.shared.appended.clone()).boxed();
        std::future::ready(Ok(results)).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        let timeout = if bugs::on(Bug::ElectionOutrunsVote) {
            option.soft_ttl()
        } else {
            VOTE_TIMEOUT
        };
        self.request_vote(kind::VOTE, request, timeout).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        if self.shared.election.is_electing() {
            return Err(failed("an election is under way"));
        }
        self.request_vote(kind::PRE_VOTE, request, option.soft_ttl())
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = self.send_snapshot(vote, snapshot.snapshot).fuse();
        let sent = std::pin::pin!(sent);
        let cancel = std::pin::pin!(cancel);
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
        let body = messages::transfer_request(&request);
        self.call(
            ConnectionClass::Urgent,
            kind::TRANSFER,
            body,
            option.soft_ttl(),
        )
        .await?;
        Ok(Ok(()))
    }
}
