//! The openraft integration: type configuration, log storage, state machine, snapshots and network.

pub(crate) mod backpressure;
pub(crate) mod data_dir_consistency;
pub(crate) mod election_blackout;
pub(crate) mod feature_level;
pub(crate) mod log_divergence;
pub(crate) mod log_storage;
pub(crate) mod network;
pub(crate) mod openraft_types;
pub(crate) mod outgoing_snapshots;
pub(crate) mod recent_cluster_events;
pub(crate) mod removed_nodes;
pub(crate) mod replica;
pub(crate) mod rpc_encoding;
pub(crate) mod snapshot_receiver;
pub(crate) mod snapshot_store;
pub(crate) mod state_machine;
#[cfg(test)]
mod storage_tests;
