//! Faults of a real network: packet loss, a disconnected link, and limited bandwidth. See
//! `network_namespaces.rs`.

use serde_json::json;

use super::network_partition::{self, Topology};
use super::{ActiveFault, FaultError};
use crate::network_namespaces::NetnsNetwork;
use crate::rng::Rng;
use crate::test_cluster::TestCluster;

fn network(cluster: &mut TestCluster) -> Result<&mut NetnsNetwork, FaultError> {
    cluster.net.as_mut().map_err(|error| error.clone())
}

fn heal(cluster: &mut TestCluster) -> Result<(), String> {
    cluster.net.as_mut().map_or(Ok(()), NetnsNetwork::heal)
}

/// Drops all packets on the given links. `NetnsNetwork::cut` itself verifies that this took effect.
fn cut(cluster: &mut TestCluster, (nodes, links): Topology) -> Result<ActiveFault, FaultError> {
    let detail = json!({ "leader": cluster.leader(), "cut": links });
    network(cluster)?.cut(&links).map_err(FaultError::Failed)?;
    Ok(ActiveFault::new(nodes, detail, |cluster| {
        heal(cluster).map(|()| json!("healed"))
    }))
}

pub fn halves(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = network_partition::halves_topology(cluster, rng);
    cut(cluster, topology)
}

pub fn ring(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = network_partition::ring_topology(cluster, rng);
    cut(cluster, topology)
}

pub fn one_way(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = network_partition::one_way_topology(cluster, rng);
    cut(cluster, topology)
}

pub fn leader(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = network_partition::leader_topology(cluster, rng);
    cut(cluster, topology)
}

pub fn bridge(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = network_partition::bridge_topology(cluster, rng);
    cut(cluster, topology)
}

/// Takes a node's link down, cutting it off from peers, clients and receivers.
pub fn unplugged(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    let detail = json!({ "leader": cluster.leader() });
    network(cluster)?
        .set_link_up(victim, false)
        .map_err(FaultError::Failed)?;
    Ok(ActiveFault::new(vec![victim], detail, move |cluster| {
        let net = cluster.net.as_ref().map_err(|_| "there is no network")?;
        net.set_link_up(victim, true).map(|()| json!("plugged in"))
    }))
}

/// Limits a node's bandwidth so much that most packets are delayed or dropped.
pub fn narrow(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    let kbit = rng.between(16, 200);
    let detail = json!({ "leader": cluster.leader(), "kbit": kbit });
    network(cluster)?
        .limit_bandwidth(victim, Some(kbit))
        .map_err(FaultError::Failed)?;
    Ok(ActiveFault::new(vec![victim], detail, move |cluster| {
        let net = cluster.net.as_ref().map_err(|_| "there is no network")?;
        let throttled = net.throttled_packets(victim)?;
        net.limit_bandwidth(victim, None)?;
        match throttled {
            0 => Err("the bandwidth limit was never reached".into()),
            throttled => Ok(json!({ "held": throttled })),
        }
    }))
}
