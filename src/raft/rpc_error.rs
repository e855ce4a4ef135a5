//! Why this node declined a peer's request. The message is sent to the peer.

use openraft::errors::{Fatal, RaftError};
use openraft::raft::TransferLeaderError;

use super::consensus::diverged::Diverged;
use super::consensus::types::Types;
use super::forward::MalformedRequest;
use super::peers::votes::NoVote;
use crate::model::{CodecError, NodeId};
use crate::rpc::UNKNOWN_KIND;

/// A failed RPC. openraft's errors are boxed, because they are large.
#[derive(Debug, thiserror::Error)]
pub(super) enum RpcError {
    #[error("this node is stopping")]
    Stopping,
    #[error("Raft is not running yet")]
    NotRunning,
    /// A heartbeat came from a non-member, and this node has no removal notice for it.
    #[error("the caller is not a member of this cluster")]
    UnknownCaller,
    #[error("node {0} is not a member of this cluster, as far as this peer knows yet")]
    NotMember(NodeId),
    #[error("this node has just started and is waiting for its peers to verify its data directory")]
    Unverified,
    #[error("request kind {0} {UNKNOWN_KIND}")]
    UnknownKind(u8),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Malformed(#[from] MalformedRequest),
    #[error(transparent)]
    Diverged(#[from] Diverged),
    #[error(transparent)]
    Append(#[from] Box<RaftError<Types>>),
    #[error(transparent)]
    Vote(#[from] Box<NoVote>),
    #[error(transparent)]
    Transfer(#[from] Box<TransferLeaderError<Types>>),
    #[error(transparent)]
    Fatal(#[from] Box<Fatal<Types>>),
}
