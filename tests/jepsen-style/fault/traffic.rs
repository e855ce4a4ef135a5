//! Connection faults injected by the TCP proxies: delayed, discarded, truncated or corrupted data.

use serde_json::json;

use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::tcp_proxy::{CLIENTS, LinkMode};
use crate::test_cluster::TestCluster;

/// Makes the TCP proxies disturb the traffic on `links` as `mode` specifies. Ending the fault
/// returns an error if no traffic was affected, because it then tested nothing.
fn inject(
    cluster: &mut TestCluster,
    nodes: Vec<u64>,
    links: Vec<(u64, u64)>,
    mode: LinkMode,
) -> Result<ActiveFault, FaultError> {
    let detail = json!({ "leader": cluster.leader(), "mood": mode.to_json(), "ways": links });
    cluster.proxies.set(links, mode);
    Ok(ActiveFault::new(nodes, detail, |cluster| {
        // Wait until the proxies have disturbed some data. A fault that hits only a small share of
        // the traffic may take a while to do so.
        cluster.wait(|cluster| cluster.proxies.has_hit().then_some(()));
        match cluster.proxies.clear() {
            0 => Err("the fault affected no data".into()),
            hits => Ok(json!({ "chunks": hits })),
        }
    }))
}

/// Applies `mode` to all links between one node and its peers.
fn on_one_node(
    cluster: &mut TestCluster,
    rng: &mut Rng,
    mode: LinkMode,
) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    let links = super::network_partition::isolating_links(cluster, victim);
    inject(cluster, vec![victim], links, mode)
}

fn on_all_nodes(cluster: &mut TestCluster, mode: LinkMode) -> Result<ActiveFault, FaultError> {
    let ids = cluster.ids();
    let pairs = ids.iter().flat_map(|a| ids.iter().map(move |b| (*a, *b)));
    let links = pairs.filter(|(a, b)| a != b).collect();
    inject(cluster, ids.clone(), links, mode)
}

pub fn delay(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let ms = rng.between(20, 400);
    if rng.percent(50) {
        on_all_nodes(cluster, LinkMode::Late(ms / 4))
    } else {
        on_one_node(cluster, rng, LinkMode::Late(ms))
    }
}

pub fn half_open(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    on_one_node(cluster, rng, LinkMode::Silent)
}

pub fn truncate(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let percent = rng.between(3, 15);
    on_all_nodes(cluster, LinkMode::Truncate(percent))
}

pub fn corrupt(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let percent = rng.between(3, 15);
    on_all_nodes(cluster, LinkMode::Corrupt(percent))
}

/// Applies `mode` to the links between the clients and some nodes. Corruption is never used here:
/// plain HTTP has no checksum, so a changed id would look like a valid request.
fn on_client_links(
    cluster: &mut TestCluster,
    rng: &mut Rng,
    mode: LinkMode,
) -> Result<ActiveFault, FaultError> {
    let mut nodes = cluster.ids();
    rng.shuffle(&mut nodes);
    nodes.truncate(rng.between(1, 2) as usize);
    let responses_only = rng.percent(30);
    let links = nodes.iter().flat_map(|id| {
        if responses_only {
            // Requests arrive intact, and only the responses are affected.
            vec![(*id, CLIENTS)]
        } else {
            vec![(*id, CLIENTS), (CLIENTS, *id)]
        }
    });
    let links = links.collect();
    inject(cluster, nodes, links, mode)
}

pub fn client_cut(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    on_client_links(cluster, rng, LinkMode::Cut)
}

pub fn client_delay(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let ms = rng.between(50, 600);
    on_client_links(cluster, rng, LinkMode::Late(ms))
}

pub fn client_truncate(
    cluster: &mut TestCluster,
    rng: &mut Rng,
) -> Result<ActiveFault, FaultError> {
    let percent = rng.between(20, 50);
    on_client_links(cluster, rng, LinkMode::Truncate(percent))
}
