//! Building blocks of the replication layer: timing, shared node state, and the traits through
//! which the simulator replaces the disk, threads and randomness.

pub(crate) mod blocking_runner;
pub(crate) mod checkpoint_settings;
pub(crate) mod control_loops;
pub(crate) mod executor_hooks;
pub(crate) mod job_settings;
pub(crate) mod maintenance_jobs;
pub(crate) mod node_context;
pub(crate) mod node_health;
pub(crate) mod replication_latency_buckets;
pub(crate) mod retry_until_deadline;
pub(crate) mod seedable_openraft_runtime;
pub(crate) mod store_directory_trait;
pub(crate) mod timing_profiles;
pub(crate) mod timing_switch;
