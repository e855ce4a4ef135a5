//! Process faults: SIGKILL followed by a restart, and SIGSTOP followed by SIGCONT.

use rustix::process::Signal;
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::support::deadline;
use crate::test_cluster::TestCluster;

/// Kills `nodes` with SIGKILL, and restarts them when the fault ends.
pub fn kill(cluster: &mut TestCluster, nodes: Vec<u64>) -> ActiveFault {
    let leader = cluster.leader();
    for id in &nodes {
        cluster.node(*id).kill();
    }
    let to_restart = nodes.clone();
    ActiveFault::new(nodes, json!({ "leader": leader }), move |cluster| {
        to_restart.iter().for_each(|id| cluster.node(*id).start());
        Ok(json!("restarted"))
    })
}

pub fn kill_one(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    Ok(kill(cluster, vec![victim]))
}

/// Kills the largest minority, including the leader.
pub fn kill_minority(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let mut nodes = cluster.running();
    rng.shuffle(&mut nodes);
    let leader = cluster.leader();
    nodes.sort_by_key(|id| Some(*id) != leader);
    nodes.truncate((cluster.nodes.len() - 1) / 2);
    Ok(kill(cluster, nodes))
}

pub fn kill_all(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    let nodes = cluster.running();
    Ok(kill(cluster, nodes))
}

/// Kills all nodes as soon as a worker receives a lease. That leaves the lease in the tail of the
/// log, which a restarted node has not applied yet.
pub fn kill_after_lease(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    let workload = cluster.workload.upgrade().expect("the workload is running");
    let grants = || workload.grants.load(Ordering::Relaxed);
    let before = grants();
    let start = Instant::now();
    while grants() == before {
        if start.elapsed() > deadline() {
            return Err(FaultError::Failed("no worker receives a lease".into()));
        }
        std::thread::sleep(Duration::from_micros(200));
    }
    let nodes = cluster.running();
    for id in &nodes {
        cluster.node(*id).signal(Signal::KILL);
    }
    Ok(kill(cluster, nodes))
}

fn pause(cluster: &mut TestCluster, victim: u64) -> ActiveFault {
    let leader = cluster.leader();
    cluster.node(victim).pause();
    ActiveFault::new(vec![victim], json!({ "leader": leader }), move |cluster| {
        cluster.node(victim).resume();
        Ok(json!("resumed"))
    })
}

pub fn pause_leader(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = match cluster.leader() {
        Some(leader) => leader,
        None => cluster.choose_target(rng),
    };
    Ok(pause(cluster, victim))
}

pub fn pause_any(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = *rng.pick(&cluster.running());
    Ok(pause(cluster, victim))
}
