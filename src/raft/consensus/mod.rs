//! The openraft integration: type configuration, log storage, state machine, snapshots and network.

mod append_pipeline;
pub(crate) mod apply_context;
pub(crate) mod checkpoint_metadata;
pub(crate) mod data_dir;
pub(crate) mod dirty_state;
pub(crate) mod diverged;
pub(crate) mod election_backoff;
pub(crate) mod export;
pub(crate) mod feature_levels;
pub(crate) mod history;
pub(crate) mod log_storage;
pub(crate) mod member;
pub(crate) mod messages;
pub(crate) mod network;
pub(crate) mod preloader;
pub(crate) mod published_memos;
pub(crate) mod removed_nodes;
pub(crate) mod replica;
pub(crate) mod rpc_error;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
pub(crate) mod state_summary;
#[cfg(test)]
mod tests;
pub(crate) mod types;
pub(crate) mod vote_hold;
