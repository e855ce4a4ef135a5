//! The progress guarantee, checked while a fault lasts: if a majority of the nodes is healthy and
//! connected, every task that can run starts within 10 s, whatever is wrong with the others.
//!
//! `cases` lists the faults and `trial` runs one. `elections` and `stability` test the opposite
//! risk: a cluster that is only slow, distant or busy must keep working.

mod cases;
mod deadlines;
mod disk;
mod elections;
mod fault;
mod hung_loop;
mod log_pipe;
mod long_link;
mod network;
mod prometheus;
mod routes;
mod stability;
mod trial;
mod workload;

use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::node_process::TIMING;
use crate::support::{number_from_env, seconds, wait_for};

/// The node that a trial breaks.
const BROKEN: u64 = 1;
/// The majority that stays healthy.
const HEALTHY: [u64; 2] = [2, 3];

/// Configures three nodes with their version's default timing.
fn default_cluster() -> Cluster {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.env.retain(|(name, _)| name != TIMING);
    }
    cluster
}

/// Waits until the nodes own equal numbers of shards, give or take one.
fn wait_balanced(cluster: &Cluster) {
    wait_for("the shards to be spread evenly", || {
        let shards = cluster.view(cluster.agreed_leader()?)["shards"].take();
        let share = shards["total"].as_u64()? / cluster.nodes.len() as u64;
        let has_share = |id: u64| shards["owned"][id.to_string()].as_u64() >= Some(share);
        cluster
            .nodes
            .iter()
            .all(|node| has_share(node.id))
            .then_some(())
    });
}

/// Returns how long the full-size tests keep up their load under a fault.
fn fault_period() -> Duration {
    seconds(number_from_env("PROGRESS_SECONDS", 60))
}
