//! Saved forms of the state: checkpoints in the store, snapshots for other nodes, and backups.

pub mod backup;
pub mod checkpoint;
pub mod encoder;
pub mod error;
pub mod new_cluster;
pub mod restorer;
#[cfg(test)]
pub(super) mod tests;
