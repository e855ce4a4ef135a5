//! Building blocks of the replication layer: timing, shared node state, and the traits through
//! which the simulator replaces the disk, threads and randomness.

pub(crate) mod blocking_runner;
pub(crate) mod executor_hooks;
pub(crate) mod histogram;
pub(crate) mod local_status;
pub(crate) mod maintenance;
pub(crate) mod node_context;
pub(crate) mod retry;
pub(crate) mod rng;
pub(crate) mod storage_policy;
pub(crate) mod store_dir;
pub(crate) mod timing;
