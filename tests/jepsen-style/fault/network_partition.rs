//! Network partitions: their topologies, and their injection through the TCP proxies.

use serde_json::json;

use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::tcp_proxy::LinkMode;
use crate::test_cluster::TestCluster;

type Links = Vec<(u64, u64)>;

/// Blocks the given network links between nodes. Ending the fault returns an error if no traffic
/// was blocked, because it then tested nothing.
fn cut(cluster: &mut TestCluster, (nodes, links): Topology) -> Result<ActiveFault, FaultError> {
    if cluster.proxies.unidentified_peers() > 0 {
        return Err(FaultError::Failed(
            "the proxies could not identify the source of some peer connections".into(),
        ));
    }
    let detail = json!({ "leader": cluster.leader(), "cut": links });
    cluster.proxies.set(links, LinkMode::Cut);
    Ok(ActiveFault::new(nodes, detail, |cluster| {
        cluster.wait(|cluster| cluster.proxies.has_hit().then_some(()));
        match cluster.proxies.clear() {
            0 => Err("the partition blocked no traffic".into()),
            blocked => Ok(json!({ "held": blocked })),
        }
    }))
}

/// Returns the links between two groups, in both directions.
fn links_between(left: &[u64], right: &[u64]) -> Links {
    let pairs = left
        .iter()
        .flat_map(|a| right.iter().map(move |b| (*a, *b)));
    pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}

fn shuffled(cluster: &TestCluster, rng: &mut Rng) -> Vec<u64> {
    let mut nodes = cluster.ids();
    rng.shuffle(&mut nodes);
    nodes
}

/// A network partition: the nodes that it targets (such as an isolated node, or one half of the
/// cluster), and the directed links to cut.
pub type Topology = (Vec<u64>, Links);

pub fn halves(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = halves_topology(cluster, rng);
    cut(cluster, topology)
}

pub fn halves_topology(cluster: &TestCluster, rng: &mut Rng) -> Topology {
    let nodes = shuffled(cluster, rng);
    let (left, right) = nodes.split_at(nodes.len() / 2);
    (left.to_vec(), links_between(left, right))
}

pub fn ring(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = ring_topology(cluster, rng);
    cut(cluster, topology)
}

/// Each node can reach only its two neighbours in a ring. With three nodes, only its successor.
pub fn ring_topology(cluster: &TestCluster, rng: &mut Rng) -> Topology {
    let nodes = shuffled(cluster, rng);
    let count = nodes.len();
    let mut links = Links::new();
    for from in 0..count {
        for to in (0..count).filter(|to| *to != from) {
            let ahead = (to + count - from) % count;
            let is_connected = ahead == 1 || (count > 3 && ahead == count - 1);
            if !is_connected {
                links.push((nodes[from], nodes[to]));
            }
        }
    }
    (nodes, links)
}

pub fn one_way(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = one_way_topology(cluster, rng);
    cut(cluster, topology)
}

/// Cuts either all outgoing or all incoming links of one node, usually the leader.
pub fn one_way_topology(cluster: &TestCluster, rng: &mut Rng) -> Topology {
    let victim = cluster.choose_target(rng);
    let cut_outgoing = rng.percent(50);
    let others = cluster.ids().into_iter().filter(|id| *id != victim);
    let link = |other| {
        if cut_outgoing {
            (victim, other)
        } else {
            (other, victim)
        }
    };
    (vec![victim], others.map(link).collect())
}

pub fn leader(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = leader_topology(cluster, rng);
    cut(cluster, topology)
}

/// Isolates the leader.
pub fn leader_topology(cluster: &TestCluster, rng: &mut Rng) -> Topology {
    let victim = match cluster.leader() {
        Some(leader) => leader,
        None => cluster.choose_target(rng),
    };
    (vec![victim], isolating_links(cluster, victim))
}

/// Returns the links to cut in order to isolate `node`.
pub fn isolating_links(cluster: &TestCluster, node: u64) -> Links {
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != node).collect();
    links_between(&[node], &others)
}

pub fn bridge(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let topology = bridge_topology(cluster, rng);
    cut(cluster, topology)
}

/// Splits the cluster into two groups that only one node connects.
pub fn bridge_topology(cluster: &TestCluster, rng: &mut Rng) -> Topology {
    let nodes = shuffled(cluster, rng);
    let (left, right) = nodes[1..].split_at((nodes.len() - 1) / 2);
    (vec![nodes[0]], links_between(left, right))
}
