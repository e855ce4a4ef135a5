//! Checks that all replicas hold the same state.

use std::collections::BTreeMap;

use super::cluster::Cluster;
use super::node_process::Node;
use super::wait_for;

/// Waits until all running nodes report the same last index, and asserts that their state hashes
/// match at every shared index (invariant I-27 in docs/internals/testing.md). Returns the number of
/// indexes compared on all nodes.
#[track_caller]
pub fn assert_same_state(cluster: &Cluster) -> usize {
    compare_states(cluster, |last| last)
}

/// Like [`assert_same_state`], for nodes that may never be seen at the same last index. Waits until all
/// have a hash that covers the writes so far.
#[track_caller]
pub fn assert_same_state_under_load(cluster: &Cluster) -> usize {
    let mut first = None;
    compare_states(cluster, |last| *first.get_or_insert(last))
}

/// `required` maps the highest index of any node to the one that the comparison must reach.
#[track_caller]
fn compare_states(cluster: &Cluster, mut required: impl FnMut(u64) -> u64) -> usize {
    let running: Vec<&Node> = cluster
        .nodes
        .iter()
        .filter(|node| node.is_started())
        .collect();
    let mut common = 0;
    wait_for("the same index on every node", || {
        let views = running.iter().map(|node| state_hashes(node));
        let views: Vec<BTreeMap<u64, String>> = views.collect::<Option<_>>()?;
        let mut seen: BTreeMap<u64, Vec<(u64, String)>> = BTreeMap::new();
        for (node, hashes) in running.iter().zip(&views) {
            for (index, hash) in hashes {
                let others = seen.entry(*index).or_default();
                others.push((node.id, hash.clone()));
            }
        }
        for (index, hashes) in &seen {
            let same = hashes.iter().all(|(_, hash)| *hash == hashes[0].1);
            assert!(same, "I-27: states differ at index {index}: {hashes:?}");
        }
        let on_all = |hashes: &&Vec<(u64, String)>| hashes.len() == running.len();
        common = seen.values().filter(on_all).count();
        let from = required(*seen.keys().next_back()?);
        seen.range(from..)
            .any(|(_, hashes)| on_all(&hashes))
            .then_some(())
    });
    common
}

/// Returns the state hashes that a node reports for itself, by log index.
fn state_hashes(node: &Node) -> Option<BTreeMap<u64, String>> {
    let view = node.client().get("/v1/cluster").ok()?.json();
    let nodes = view["nodes"].as_array()?;
    let own = nodes.iter().find(|n| n["id"].as_u64() == Some(node.id))?;
    let hashes = own["state_hashes"].as_array()?.iter();
    hashes
        .map(|h| Some((h["index"].as_u64()?, h["hash"].as_str()?.to_owned())))
        .collect()
}
