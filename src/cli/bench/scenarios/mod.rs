//! Benchmark scenarios: typical workloads and failures.

pub mod backlog;
pub mod batch;
pub mod crash_recovery;
pub mod failover;
pub mod fairness;
pub mod lateness;
pub mod load_distribution;
pub mod queue;
pub mod resource_cost;
pub mod scale_out;
pub mod steady_state;
pub mod submit;
mod submit_probe;
pub mod thundering_herd;
