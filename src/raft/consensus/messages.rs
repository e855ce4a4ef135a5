//! The wire encoding of openraft's RPC messages.

use bincode::{Decode, Encode};
use bytes::{Buf, BufMut, Bytes};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use super::types::{
    LogId, PositionBytes, Types, Vote, VoteBytes, from_log, from_position_bytes, position_bytes,
    to_log,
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
    let mut rest = body.slice(used..);
    let mut entries = Vec::new();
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

/// The log ids between which the entries of an append request lie.
#[derive(Clone, Copy)]
pub(crate) struct AppendRange {
    pub(crate) prev: Option<LogId>,
    /// The id of the request's last entry, or `prev` if it has none.
    pub(crate) last: Option<LogId>,
}

impl From<&AppendEntriesRequest<Types>> for AppendRange {
    fn from(request: &AppendEntriesRequest<Types>) -> AppendRange {
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        AppendRange { prev, last }
    }
}

/// The response to an append. It omits the log ids that the leader knows from its request, and has
/// no room for openraft's optional conflict hint.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) enum AppendResponse {
    Success,
    /// Part of the protocol, but never sent: a follower accepts a whole request or none of it.
    Partial(Option<PositionBytes>),
    Conflict,
    HigherVote(VoteBytes),
}

impl From<&AppendResult<Types>> for AppendResponse {
    fn from(result: &AppendResult<Types>) -> AppendResponse {
        match result {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote.into()),
        }
    }
}

/// Decodes the response to the append of `sent`.
pub(crate) fn read_append_response(
    body: &[u8],
    sent: AppendRange,
) -> Result<AppendResult<Types>, CodecError> {
    let impossible = || CodecError::Malformed("the response does not fit the append".into());
    Ok(match decode(body)? {
        AppendResponse::Success => Ok(sent.last),
        AppendResponse::Partial(_) => return Err(impossible()),
        AppendResponse::Conflict => Err(AppendError::Conflict {
            log_id: sent.prev.ok_or_else(impossible)?,
            hint: None,
        }),
        AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
    })
}

/// A request for a vote or a pre-vote.
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    pub(crate) last_log: Option<LogId>,
    /// Whether a leader has asked the candidate to take over. The protocol does not say which one.
    pub(crate) is_transfer: bool,
}

impl From<&VoteRequest<Types>> for Candidacy {
    fn from(request: &VoteRequest<Types>) -> Candidacy {
        Candidacy {
            vote: request.vote,
            last_log: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

type VoteRequestBytes = (VoteBytes, Option<PositionBytes>, bool);

pub(crate) fn vote_request(request: &Candidacy) -> Bytes {
    let last = request.last_log.as_ref().map(position_bytes);
    encode(&(VoteBytes::from(&request.vote), last, request.is_transfer)).into()
}

pub(crate) fn read_vote_request(body: &[u8]) -> Result<Candidacy, CodecError> {
    let (vote, last, is_transfer): VoteRequestBytes = decode(body)?;
    Ok(Candidacy {
        vote: vote.into(),
        last_log: last.map(from_position_bytes),
        is_transfer,
    })
}

pub(crate) fn vote_response(response: &VoteResponse<Types>) -> Bytes {
    let last = response.last_log_id.as_ref().map(position_bytes);
    encode(&(VoteBytes::from(&response.vote), last, response.vote_granted)).into()
}

pub(crate) fn read_vote_response(body: &[u8]) -> Result<VoteResponse<Types>, CodecError> {
    let (vote, last, granted): VoteRequestBytes = decode(body)?;
    let vote: Vote = vote.into();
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
    use super::*;
    use crate::raft::consensus::types::{Entry, Payload};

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

    fn id(index: u64) -> LogId {
        from_position_bytes((3, 1, index))
    }

    #[test]
    fn append_response_keeps_the_released_encoding() {
        let sent = AppendRange {
            prev: Some(id(6)),
            last: Some(id(8)),
        };
        let conflict = AppendError::Conflict {
            log_id: id(6),
            hint: None,
        };
        let higher_vote = AppendError::HigherVote(Vote::new_committed(4, 2));
        for (result, released) in [
            (Ok(sent.last), encode(&0_u32)),
            (Err(conflict), encode(&2_u32)),
            (Err(higher_vote), encode(&(3_u32, 4_u64, 2_u64, true))),
        ] {
            assert_eq!(encode(&AppendResponse::from(&result)), released);
            assert_eq!(read_append_response(&released, sent).unwrap(), result);
        }
    }

    #[test]
    fn append_from_the_start_of_the_log_cannot_conflict() {
        let sent = AppendRange {
            prev: None,
            last: Some(id(0)),
        };
        assert!(read_append_response(&encode(&AppendResponse::Conflict), sent).is_err());
    }

    #[test]
    fn vote_request_keeps_the_released_encoding() {
        for from in [None, Some(Vote::new_committed(3, 1))] {
            let request = VoteRequest::<Types> {
                leadership_transfer_from: from,
                ..VoteRequest::new(Vote::new(4, 2), Some(id(8)))
            };
            let last_log = Some((3_u64, 1_u64, 8_u64));
            let released = encode(&((4_u64, 2_u64, false), last_log, from.is_some()));
            assert_eq!(vote_request(&Candidacy::from(&request)), released);
            assert_eq!(
                vote_request(&read_vote_request(&released).unwrap()),
                released
            );
        }
    }
}
