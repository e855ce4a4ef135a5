//! Real nodes: processes of the binary under test, alone or as a cluster, reached as users reach them.
//!
//! One binary, so that what all of them stand on is compiled once, and tests that mostly wait run beside
//! others. `cargo test --test nodes cluster::` runs one file.

#[path = "../support/mod.rs"]
mod support;

mod backup;
mod bench;
mod clocks;
mod cluster;
mod disk;
mod embedded;
mod endurance;
mod far;
mod feed;
mod files;
mod leases;
mod log_crash;
mod members;
mod mixed_timing;
mod operating;
mod peers;
mod races;
mod ready;
mod released;
mod schedules;
mod scrub;
mod spread;
mod stalled;
mod strain;
mod supervision;
mod tls;
mod upgrade;
mod workers;
