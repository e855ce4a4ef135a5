//! Reports a failed call to a peer to openraft.

use openraft::errors::{NetworkError, RPCError};

use super::types::Types;

pub(super) type RaftRpcError = RPCError<Types>;

pub(super) fn failed(reason: impl ToString) -> RaftRpcError {
    NetworkError::new(&std::io::Error::other(reason.to_string())).into()
}
