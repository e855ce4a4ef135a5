//! Benchmark scenarios: typical workloads and failures.

mod background_traffic;
mod backlog_cluster;
pub mod backlog_growth;
pub mod backlog_isolation;
pub mod batch;
pub mod cancelled;
pub mod cost;
pub mod drain;
pub mod failover;
pub mod fairness;
pub mod herd;
pub mod keys;
pub mod lateness;
pub mod limits;
mod lookups;
pub mod plateau;
pub mod queue;
pub mod recover;
pub mod scale_out;
pub mod scatter;
mod schedule_load;
pub mod schedules;
pub mod spread;
pub mod submit;
