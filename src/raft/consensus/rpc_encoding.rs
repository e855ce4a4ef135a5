//! The wire encoding of openraft's RPC messages.

use bincode::{Decode, Encode};
use bytes::{Buf, BufMut, Bytes};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};

use super::openraft_types::{
    PositionBytes, Types, VoteBytes, from_log, from_position_bytes, position_bytes, to_log,
};
use crate::log;
use crate::model::{CodecError, NodeId, decode, decode_first, encode};

/// The start of an append request. Each entry follows as its length (`u64`) and its log encoding.
#[derive(Encode, Decode)]
struct AppendHeader {
    vote: VoteBytes,
    prev: Option<PositionBytes>,
    commit: Option<PositionBytes>,
    entries: u64,
}

pub(crate) fn append_request(request: &AppendEntriesRequest<Types>) -> Bytes {
    let entries: Vec<_> = request.entries.iter().map(to_log).collect();
    let mut out = encode(&AppendHeader {
        vote: (&request.vote).into(),
        prev: request.prev_log_id.as_ref().map(position_bytes),
        commit: request.leader_commit.as_ref().map(position_bytes),
        entries: entries.len() as u64,
    });
    let lengths = entries.iter().map(|e| size_of::<u64>() + e.encoded_len());
    out.reserve_exact(lengths.sum());
    for entry in &entries {
        out.put_u64_le(entry.encoded_len() as u64);
        out.extend_from_slice(&entry.header());
        out.extend_from_slice(&entry.payload);
    }
    out.into()
}

/// Decodes an append request. The entries share memory with `body`.
pub(crate) fn read_append_request(body: &Bytes) -> Result<AppendEntriesRequest<Types>, CodecError> {
    let malformed = |reason: &str| CodecError::Malformed(reason.into());
    let (header, used) = decode_first::<AppendHeader>(body)?;
    let (mut rest, mut entries) = (body.slice(used..), Vec::new());
    for _ in 0..header.entries {
        let length = rest.try_get_u64_le().ok();
        let length = length.filter(|length| *length <= rest.len() as u64);
        let length = length.ok_or_else(|| malformed("the append request is truncated"))?;
        let entry = log::Entry::decode(&rest.split_to(length as usize));
        entries.push(from_log(entry.map_err(|e| malformed(&e.to_string()))?)?);
    }
    if !rest.is_empty() {
        return Err(malformed("the append request has trailing bytes"));
    }
    Ok(AppendEntriesRequest {
        vote: header.vote.into(),
        prev_log_id: header.prev.map(from_position_bytes),
        leader_commit: header.commit.map(from_position_bytes),
        entries,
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

#[cfg(test)]
mod tests {
    use super::super::openraft_types::{Entry, Payload, Vote};
    use super::*;

    /// The released versions encode the entries as a `Vec<Vec<u8>>`.
    #[test]
    fn append_request_keeps_the_released_encoding() {
        let entry = |index, payload| Entry {
            log_id: from_position_bytes((3, 1, index)),
            payload,
        };
        let batch = openraft::EntryPayload::Normal(Payload("events".into()));
        let request = AppendEntriesRequest::<Types> {
            vote: Vote::new_committed(3, 1),
            prev_log_id: Some(from_position_bytes((2, 2, 6))),
            leader_commit: None,
            entries: vec![entry(7, openraft::EntryPayload::Blank), entry(8, batch)],
        };
        let entries = request.entries.iter().map(|e| to_log(e).encode().to_vec());
        let released = Bytes::from(encode(&(
            VoteBytes::from(&request.vote),
            Some((2_u64, 2_u64, 6_u64)),
            None::<PositionBytes>,
            entries.collect::<Vec<_>>(),
        )));
        assert_eq!(append_request(&request), released);
        assert_eq!(
            append_request(&read_append_request(&released).unwrap()),
            released
        );
        for length in 0..released.len() {
            assert!(read_append_request(&released.slice(..length)).is_err());
        }
        assert!(read_append_request(&[&released[..], &[0]].concat().into()).is_err());
    }
}
