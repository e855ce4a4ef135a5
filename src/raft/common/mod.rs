//! Building blocks of the replication layer: timing, shared node state, and the traits through
//! which the simulator replaces the disk, threads and randomness.

pub(crate) mod buckets;
pub(crate) mod cadence;
pub(crate) mod context;
pub(crate) mod control_loop;
pub(crate) mod executor_hooks;
pub(crate) mod local_status;
pub(crate) mod maintenance;
pub(crate) mod node_timing;
pub(crate) mod remote_attempt;
pub(crate) mod retention;
pub(crate) mod retry_timer;
pub(crate) mod runner;
pub(crate) mod runtime;
pub(crate) mod stall;
pub(crate) mod store_dir;
pub(crate) mod target_health;
pub(crate) mod timing;
pub(crate) mod watch;
