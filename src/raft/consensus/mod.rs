//! openraft, which nothing outside of replication sees: its types and messages, the log, the fold,
//! snapshots.

pub(crate) mod chronicle;
pub(crate) mod consistency;
pub(crate) mod divergence;
pub(crate) mod gathered;
pub(crate) mod levels;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod receive;
pub(crate) mod removed;
pub(crate) mod replica;
pub(crate) mod sending;
pub(crate) mod snapshots;
pub(crate) mod storage;
#[cfg(test)]
mod suite;
pub(crate) mod types;
pub(crate) mod vote_hold;
pub(crate) mod wire;
