//! Black-box tests of real node processes, alone or in a cluster, through their public interfaces.
//!
//! They form one test binary, so that tests that mostly wait run in parallel with others.
//! `tests/all --test nodes failover::` runs one file.

use horolog_test_support as support;

mod admin_operations;
mod backup;
mod bench_command;
mod blocked_output;
mod change_feed;
mod clock_skew;
mod cluster_timing;
mod concurrent_clients;
mod corruption_detection;
mod credentials;
mod data_dir_damage;
mod delivery_problems;
mod disk_full;
mod disk_stall;
mod embedded;
mod endurance;
mod essential_task_panic;
mod failover;
mod health_reports;
mod join_with_snapshot;
mod joining;
mod leases;
mod local_client;
mod log_crash;
mod lost_quorum;
mod mixed_raft_timing;
mod moves;
mod notifications;
mod overload;
mod peer_tls;
mod peers;
mod progress;
mod queue_worker_crashes;
mod released;
mod schedules;
mod shard_ownership;
mod shared_receivers;
mod startup;
mod store_rewrite;
mod store_size;
mod upgrade;
