//! The error of a request to a peer.

use super::rejection::PeerRejection;

/// The suffix of the error that every released version returns for an RPC kind that it does not
/// implement. Must not change.
pub(crate) const UNKNOWN_KIND: &str = "is unknown here";

/// Why a peer request failed, and whether it may have taken effect.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The request was not sent and had no effect.
    #[error("cannot reach {address}: {reason}")]
    Unsent { address: String, reason: String },
    /// The request may have been sent, so its outcome is unknown.
    #[error("no response from {address}: {reason}")]
    Lost { address: String, reason: String },
    /// The peer declined to start the request, so it had no effect.
    #[error("{address} cannot handle the request: {reason}")]
    Failed { address: String, reason: String },
    /// The peer rejected this node's connection.
    #[error("rejected by {address}: {reason}")]
    Rejected {
        address: String,
        reason: String,
        /// The rejection is permanent: the cluster knows this node's id with a different data
        /// directory.
        wiped: bool,
    },
}

impl CallError {
    /// Returns whether the request may have taken effect.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self, CallError::Lost { .. })
    }

    /// Returns whether the peer runs a release that does not implement the request's kind.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self, CallError::Failed { reason, .. } if reason.ends_with(UNKNOWN_KIND))
    }

    pub(super) fn rejected(address: &str, rejection: PeerRejection) -> CallError {
        CallError::Rejected {
            address: address.into(),
            reason: rejection.reason,
            wiped: rejection.wiped,
        }
    }
}
