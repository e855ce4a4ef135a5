//! Sending, receiving and installing snapshots.

pub(crate) mod receiver;
pub(crate) mod sender;
pub(crate) mod store;
pub(crate) mod transfers;
