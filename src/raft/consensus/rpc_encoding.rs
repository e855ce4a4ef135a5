//! The wire encoding of openraft's RPC messages.

use bincode::{Decode, Encode};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};

use super::openraft_types::{
    PositionBytes, Types, VoteBytes, from_log, from_position_bytes, position_bytes, to_log,
};
use crate::log;
use crate::model::{CodecError, NodeId, decode, encode};

#[derive(Encode, Decode)]
struct AppendBytes {
    vote: VoteBytes,
    prev: Option<PositionBytes>,
    commit: Option<PositionBytes>,
    entries: Vec<Vec<u8>>,
}

pub(crate) fn append_request(request: &AppendEntriesRequest<Types>) -> Bytes {
    let bytes = AppendBytes {
        vote: (&request.vote).into(),
        prev: request.prev_log_id.as_ref().map(position_bytes),
        commit: request.leader_commit.as_ref().map(position_bytes),
        entries: request
            .entries
            .iter()
            .map(|e| to_log(e).encode().to_vec())
            .collect(),
    };
    encode(&bytes).into()
}

pub(crate) fn read_append_request(body: &[u8]) -> Result<AppendEntriesRequest<Types>, CodecError> {
    let bytes: AppendBytes = decode(body)?;
    let entries = bytes.entries.into_iter().map(|frame| {
        let entry = log::Entry::decode(&Bytes::from(frame))
            .map_err(|e| CodecError::Malformed(e.to_string()))?;
        from_log(entry)
    });
    Ok(AppendEntriesRequest {
        vote: bytes.vote.into(),
        prev_log_id: bytes.prev.map(from_position_bytes),
        leader_commit: bytes.commit.map(from_position_bytes),
        entries: entries.collect::<Result<_, _>>()?,
    })
}

#[derive(Encode, Decode)]
enum AppendResponseBytes {
    Success,
    Partial(Option<PositionBytes>),
    Conflict,
    HigherVote(VoteBytes),
}

pub(crate) fn append_response(response: &AppendEntriesResponse<Types>) -> Bytes {
    let bytes = match response {
        AppendEntriesResponse::Success => AppendResponseBytes::Success,
        AppendEntriesResponse::PartialSuccess(upto) => {
            AppendResponseBytes::Partial(upto.as_ref().map(position_bytes))
        }
        AppendEntriesResponse::Conflict => AppendResponseBytes::Conflict,
        AppendEntriesResponse::HigherVote(vote) => AppendResponseBytes::HigherVote(vote.into()),
    };
    encode(&bytes).into()
}

pub(crate) fn read_append_response(
    body: &[u8],
) -> Result<AppendEntriesResponse<Types>, CodecError> {
    Ok(match decode(body)? {
        AppendResponseBytes::Success => AppendEntriesResponse::Success,
        AppendResponseBytes::Partial(upto) => {
            AppendEntriesResponse::PartialSuccess(upto.map(from_position_bytes))
        }
        AppendResponseBytes::Conflict => AppendEntriesResponse::Conflict,
        AppendResponseBytes::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote.into()),
    })
}

type VoteRequestBytes = (VoteBytes, Option<PositionBytes>, bool);

pub(crate) fn vote_request(request: &VoteRequest<Types>) -> Bytes {
    let last = request.last_log_id.as_ref().map(position_bytes);
    encode(&(
        VoteBytes::from(&request.vote),
        last,
        request.leadership_transfer,
    ))
    .into()
}

pub(crate) fn read_vote_request(body: &[u8]) -> Result<VoteRequest<Types>, CodecError> {
    let (vote, last, leadership_transfer): VoteRequestBytes = decode(body)?;
    let mut request = VoteRequest::new(vote.into(), last.map(from_position_bytes));
    request.leadership_transfer = leadership_transfer;
    Ok(request)
}

pub(crate) fn vote_response(response: &VoteResponse<Types>) -> Bytes {
    let last = response.last_log_id.as_ref().map(position_bytes);
    encode(&(VoteBytes::from(&response.vote), last, response.vote_granted)).into()
}

pub(crate) fn read_vote_response(body: &[u8]) -> Result<VoteResponse<Types>, CodecError> {
    let (vote, last, granted): VoteRequestBytes = decode(body)?;
    let vote: super::openraft_types::Vote = vote.into();
    Ok(VoteResponse::new(
        vote,
        last.map(from_position_bytes),
        granted,
    ))
}

type TransferBytes = (VoteBytes, NodeId, Option<PositionBytes>);

pub(crate) fn transfer_request(request: &TransferLeaderRequest<Types>) -> Bytes {
    let last = request.last_log_id().map(position_bytes);
    encode(&(
        VoteBytes::from(request.from_leader()),
        *request.to_node_id(),
        last,
    ))
    .into()
}

pub(crate) fn read_transfer_request(
    body: &[u8],
) -> Result<TransferLeaderRequest<Types>, CodecError> {
    let (from, to, last): TransferBytes = decode(body)?;
    Ok(TransferLeaderRequest::new(
        from.into(),
        to,
        last.map(from_position_bytes),
    ))
}

/// One chunk of a snapshot transfer.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: VoteBytes,
    /// The snapshot's log index, which keeps chunks of different snapshots apart.
    pub(crate) index: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
    /// The hash of the whole snapshot, set on the last chunk only.
    pub(crate) last: Option<[u8; 32]>,
}

/// The response to a [`SnapshotChunk`].
///
/// * `Next`: send the next chunk. After the last chunk, it means that the install is still running.
///   The sender then polls with empty chunks that carry the snapshot's hash.
/// * `Restart`: restart the transfer.
/// * `Installed`: the snapshot is installed. Holds the receiver's Raft vote.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum ChunkResponse {
    Next,
    Restart,
    Installed(VoteBytes),
}
