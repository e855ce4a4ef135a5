//! Peer connections: all nodes changing address together, idle connections to the peer port, and
//! mixed protocol versions.

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, without_settings};
use crate::support::ports::free_address;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{submit_spread, task, wait_all_done};
use crate::support::{now_ms, wait_for};
use crate::upgrade::binary_from_env;
use horolog::model::Level;
use serde_json::json;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

const SECRET: &str = "HOROLOG_CLUSTER_SECRET";

/// Kills all nodes and restarts them at new addresses, with the arguments that `args` returns for
/// each.
fn move_all(cluster: &mut Cluster, args: impl Fn(u64, &[SocketAddr]) -> Vec<String>) {
    for node in &mut cluster.nodes {
        node.kill();
        node.http = free_address();
        node.peer = free_address();
    }
    let peers: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.peer).collect();
    for node in &mut cluster.nodes {
        node.args = args(node.id, &peers);
        node.start();
    }
    cluster.wait_ready();
    for observer in 1..=peers.len() as u64 {
        wait_for("every node to know the new addresses", || {
            let view = cluster.client(observer).get("/v1/cluster").ok()?.json();
            let nodes = view["nodes"].as_array()?.clone();
            let has_moved = |(node, peer): (&serde_json::Value, &SocketAddr)| {
                node["peer"] == peer.to_string() && node["alive"] == true
            };
            let all_moved = nodes.len() == peers.len() && nodes.iter().zip(&peers).all(has_moved);
            all_moved.then_some(())
        });
    }
}

/// Models containers that are recreated on their old volumes: no node is at its recorded address.
#[test]
fn all_nodes_change_address_together() {
    const COUNT: u64 = 30;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).set(SECRET, "s").start();
    let later = now_ms() + 3_600_000;
    let tasks: Vec<_> = (0..COUNT)
        .map(|n| task(&format!("t-{n}"), later, &receiver.url))
        .collect();
    submit_spread(cluster.clients(), &tasks);

    move_all(&mut cluster, |_, peers| {
        let listed = (1..).zip(peers).map(|(id, peer)| format!("{id}={peer}"));
        vec!["--cluster".into(), listed.collect::<Vec<_>>().join(",")]
    });
    let logs: String = cluster.nodes.iter().map(Node::logs).collect();
    assert!(logs.contains("found a member at a new address"), "{logs}");

    // Each node knows one peer: nodes 2 and 3 know node 1, which knows node 2.
    move_all(&mut cluster, |id, peers| {
        let other = if id == 1 { peers[1] } else { peers[0] };
        vec!["--join".into(), other.to_string()]
    });
    for n in 0..COUNT {
        let path = format!("/v1/tasks/test/t-{n}/run");
        let mut client = cluster.client(n % 3 + 1);
        let response = client.post(&path, &json!({})).unwrap();
        assert!(response.is_ok(), "{path}: {}", response.text());
    }
    receiver.wait_tasks(COUNT as usize);
    wait_all_done(cluster.clients(), COUNT);
    assert_same_state(&cluster);
}

/// Connections that never send a handshake must not use up the slots of real peers.
#[test]
fn idle_connections_do_not_lock_out_peers() {
    let mut cluster = Cluster::new(3).set(SECRET, "s").start();
    let peer_address = cluster.nodes[0].peer;
    let open_idle = || -> Vec<TcpStream> {
        let silent = (0..600).map(|_| TcpStream::connect(peer_address).unwrap());
        silent.collect()
    };
    let before = open_idle();
    cluster.node(2).kill();
    cluster.node(3).kill();
    drop(before);
    let _silent = open_idle();
    cluster.node(2).start();
    // Nodes 1 and 2 must connect to each other for a quorum.
    wait_for("the two nodes to be ready", || {
        let ready = |id| {
            cluster
                .client(id)
                .get("/readyz")
                .is_ok_and(|a| a.status == 200)
        };
        (ready(1) && ready(2)).then_some(())
    });
}

/// Environment variable with the path of an old horolog binary (feature level 2), which does not
/// sign its messages to other nodes.
const OLD_BINARY_VAR: &str = "OLD_BINARY";

fn old_binary(node: &Node) -> Command {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    let program = PROGRAM.get_or_init(|| binary_from_env(OLD_BINARY_VAR, "7edfc26"));
    let mut command = without_settings(Command::new(program));
    command
        .args(["serve", "--id", &node.id.to_string()])
        .arg("--dir")
        .arg(&node.dir)
        .args(["--http", &node.http.to_string()])
        .args(["--peer", &node.peer.to_string()])
        .args(&node.args);
    command
}

#[test]
#[ignore = "builds the first release; see `just upgrade-unsigned`"]
fn unsigned_peers_work_until_all_are_upgraded() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).set(SECRET, "s");
    for node in &mut cluster.nodes {
        node.embedded = Some(old_binary);
    }
    let mut cluster = cluster.start();
    let level = |cluster: &Cluster, id| cluster.view(id)["feature_level"].as_u64();
    let mut count = 0;
    for id in 1..=3 {
        assert_eq!(level(&cluster, id), Some(2));
        cluster.node(id).terminate();
        cluster.node(id).embedded = None;
        cluster.node(id).start();
        cluster.wait_ready();
        // Submits and deliveries work on every node under a leader of either version.
        for leader in [id, id % 3 + 1] {
            let moved = cluster
                .client(id)
                .post("/v1/cluster/lead", &json!({ "node": leader }));
            assert!(moved.unwrap().is_ok(), "leadership transfer to {leader}");
            let tasks: Vec<_> = (0..30)
                .map(|n| task(&format!("{id}-{leader}-{n}"), now_ms() + 300, &receiver.url))
                .collect();
            submit_spread(cluster.clients(), &tasks);
            count += 30;
            receiver.wait_tasks(count);
        }
        assert_same_state(&cluster);
    }
    for id in 1..=3 {
        wait_for("the feature level to be raised", || {
            (level(&cluster, id) == Some(Level::NEWEST.0.into())).then_some(())
        });
    }

    // Once the whole cluster is upgraded, an old binary that does not sign its peer messages can
    // neither restart as a member nor join.
    cluster.node(3).terminate();
    cluster.node(3).embedded = Some(old_binary);
    cluster.node(3).start();
    assert_eq!(cluster.node(3).wait_exit().code(), Some(1));
    let logs = cluster.node(3).logs();
    let expected = format!("is at feature level {}", Level::NEWEST);
    assert!(logs.contains(&expected), "{logs}");
    let mut fourth = Node::new(cluster.root(), 4);
    fourth.args = vec!["--join".into(), cluster.nodes[0].peer.to_string()];
    fourth.env = vec![(SECRET.into(), "s".into())];
    fourth.embedded = Some(old_binary);
    fourth.start();
    assert_eq!(fourth.wait_exit().code(), Some(1));
    let logs = fourth.logs();
    assert!(logs.contains("it needs a newer version"), "{logs}");
}
