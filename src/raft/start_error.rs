//! The errors that prevent the replication layer from starting.

use super::membership::error::BootstrapError;
use crate::log::{LogFault, RECOVERY_ADVICE};

/// An error that prevents the node from starting.
#[derive(Debug, thiserror::Error)]
pub enum RaftStartError {
    #[error(transparent)]
    Log(#[from] LogFault),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Membership(#[from] BootstrapError),
    #[error(
        "the checkpoint ends at log index {applied}, but the log was purged up to {purged}: \
         files in the data directory are missing or older than the others; {RECOVERY_ADVICE}"
    )]
    Store { purged: u64, applied: u64 },
    #[error("Raft: {0}")]
    Raft(String),
}
