//! The openraft integration: type configuration, log storage, state machine, snapshots and network.

pub(crate) mod backpressure;
pub(crate) mod cluster_history;
pub(crate) mod divergence;
pub(crate) mod feature_level;
pub(crate) mod file_consistency;
pub(crate) mod log_storage;
pub(crate) mod network;
pub(crate) mod removed_nodes;
pub(crate) mod replica;
pub(crate) mod snapshot_receiver;
pub(crate) mod snapshot_store;
pub(crate) mod snapshot_transfers;
pub(crate) mod state_machine;
#[cfg(test)]
mod storage_tests;
pub(crate) mod types;
pub(crate) mod vote_hold;
pub(crate) mod wire;
