//! Moving and replacing nodes as the manual describes it.

use crate::support::cluster::Cluster;
use crate::support::node_process::Node;
use crate::support::ports::{closed_url, free_address};
use crate::support::task_helpers::{submit_until_acked, task};
use crate::support::{now_ms, seconds, sleep_for, wait_for};

fn cluster_flag<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<String> {
    let entries = nodes
        .into_iter()
        .map(|node| format!("{}={}", node.id, node.peer));
    vec!["--cluster".into(), entries.collect::<Vec<_>>().join(",")]
}

/// Waits until every node knows all current addresses, and checks that each accepts a write.
fn assert_moved(cluster: &Cluster) {
    cluster.wait_ready();
    for observer in &cluster.nodes {
        wait_for("the new addresses", || {
            let view = cluster.view(observer.id);
            let mut members = view["nodes"].as_array()?.iter().zip(&cluster.nodes);
            members
                .all(|(member, node)| member["peer"] == node.peer.to_string().as_str())
                .then_some(())
        });
        let task = task(
            &format!("t-{}", observer.id),
            now_ms() + 3_600_000,
            closed_url(),
        );
        submit_until_acked(&mut observer.client(), &task);
    }
}

#[test]
fn node_moves_with_its_old_cluster_list() {
    let mut cluster = Cluster::new(3).start();
    let node = cluster.node(3);
    node.terminate();
    node.peer = free_address();
    node.http = free_address();
    node.start();
    assert_moved(&cluster);
}

#[test]
fn nodes_swap_addresses() {
    let mut cluster = Cluster::new(3).start();
    let mut peers: Vec<_> = cluster.nodes.iter().map(|node| node.peer).collect();
    peers.rotate_left(1);
    for (node, peer) in cluster.nodes.iter_mut().zip(peers) {
        node.kill();
        node.peer = peer;
    }
    let flag = cluster_flag(&cluster.nodes);
    for node in &mut cluster.nodes {
        node.args = flag.clone();
        node.start();
    }
    assert_moved(&cluster);
}

#[test]
fn replace_waits_for_the_new_node_to_listen() {
    let cluster = Cluster::new(3).start();
    let mut new = Node::new(cluster.root(), 4);
    new.args = cluster_flag(cluster.nodes.iter().chain([&new]));
    let peer = new.peer.to_string();
    let replace = || cluster.nodes[0].cli(&["cluster", "replace", "3", "4", &peer]);
    assert_eq!(replace().code, Some(1), "the wait has a deadline");
    std::thread::scope(|scope| {
        let command = scope.spawn(replace);
        sleep_for(seconds(1));
        new.start();
        let output = command.join().unwrap();
        assert_eq!(output.code, Some(0), "{output:?}");
    });
}
