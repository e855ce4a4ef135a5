//! Routes about the cluster itself: status, health, membership, timing, maintenance and backups.

pub(crate) mod backup;
pub(crate) mod check;
pub(crate) mod health;
pub(crate) mod maintenance;
pub(crate) mod membership;
pub(crate) mod status;
pub(crate) mod store_size;
pub(crate) mod timing;
