//! The error type of snapshots and backups.

use crate::state::store::StoreFault;

/// An error in creating or restoring a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("snapshot: {0}")]
    Io(#[from] std::io::Error),
    #[error("snapshot is corrupt: {0}")]
    Corrupt(String),
    #[error(transparent)]
    Store(#[from] StoreFault),
}
