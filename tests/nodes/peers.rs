//! Nodes among themselves: all at other addresses at once, strangers at the door, and nodes of two
//! versions.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, without_settings};
use crate::support::ports::free_address;
use crate::support::receiver::Receiver;
use crate::support::work::{spread, task, wait_all_done};
use crate::support::{now_ms, wait_for};
use horolog::model::Level;
use serde_json::json;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

const SECRET: &str = "HOROLOG_CLUSTER_SECRET";

/// Stops all nodes and starts them at other addresses, each with the arguments that it is given.
fn move_all(cluster: &mut Cluster, args: impl Fn(u64, &[SocketAddr]) -> Vec<String>) {
    for node in &mut cluster.nodes {
        node.kill();
        (node.http, node.peer) = (free_address(), free_address());
    }
    let peers: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.peer).collect();
    for node in &mut cluster.nodes {
        node.args = args(node.id, &peers);
        node.start();
    }
    cluster.wait_ready();
    for asked in 1..=peers.len() as u64 {
        wait_for("the new addresses, everywhere", || {
            let view = cluster.client(asked).get("/v1/cluster").ok()?.json();
            let nodes = view["nodes"].as_array()?.clone();
            let is_there = |(node, peer): (&serde_json::Value, &SocketAddr)| {
                node["peer"] == peer.to_string() && node["alive"] == true
            };
            let there = nodes.len() == peers.len() && nodes.iter().zip(&peers).all(is_there);
            there.then_some(())
        });
    }
}

/// Containers that were made anew over their volumes: nobody is where the membership says.
#[test]
fn all_nodes_come_back_elsewhere_at_once() {
    const COUNT: u64 = 30;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).set(SECRET, "s").start();
    let later = now_ms() + 3_600_000;
    let tasks: Vec<_> = (0..COUNT)
        .map(|n| task(&format!("t-{n}"), later, &receiver.url))
        .collect();
    spread(cluster.clients(), &tasks);

    move_all(&mut cluster, |_, peers| {
        let listed = (1..).zip(peers).map(|(id, peer)| format!("{id}={peer}"));
        vec!["--cluster".into(), listed.collect::<Vec<_>>().join(",")]
    });
    let said: String = cluster.nodes.iter().map(Node::said).collect();
    assert!(said.contains("was found where it is now"), "{said}");

    // Each knows one other: 2 and 3 know 1, and it knows 2.
    move_all(&mut cluster, |id, peers| {
        let other = if id == 1 { peers[1] } else { peers[0] };
        vec!["--join".into(), other.to_string()]
    });
    for n in 0..COUNT {
        let path = format!("/v1/tasks/test/t-{n}/run");
        let mut client = cluster.client(n % 3 + 1);
        let ran = client.post(&path, &json!({})).unwrap();
        assert!(ran.is_ok(), "{path}: {}", ran.text());
    }
    receiver.wait_tasks(COUNT as usize);
    wait_all_done(cluster.clients(), COUNT);
    assert_same_state(&cluster);
}

/// Whoever connects and says nothing takes nobody's place.
#[test]
fn silent_connections_keep_no_node_out() {
    let mut cluster = Cluster::new(3).set(SECRET, "s").start();
    let door = cluster.nodes[0].peer;
    let crowd = || -> Vec<TcpStream> {
        let silent = (0..600).map(|_| TcpStream::connect(door).unwrap());
        silent.collect()
    };
    let before = crowd();
    cluster.node(2).kill();
    cluster.node(3).kill();
    drop(before);
    let _silent = crowd();
    cluster.node(2).start();
    // These two need each other.
    wait_for("a leader of two", || {
        let ready = |id| {
            cluster
                .client(id)
                .get("/readyz")
                .is_ok_and(|a| a.status == 200)
        };
        (ready(1) && ready(2)).then_some(())
    });
}

/// A binary of feature level 2, which does not sign.
const OLD: &str = "OLD_BINARY";

fn old(node: &Node) -> Command {
    let program = std::env::var_os(OLD).expect("OLD_BINARY names a binary");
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
#[ignore = "needs a binary of feature level 2 in OLD_BINARY"]
fn nodes_that_do_not_sign_are_members_until_the_last_one_does() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).set(SECRET, "s");
    for node in &mut cluster.nodes {
        node.embedded = Some(old);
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
        // Under a leader of either version everybody takes tasks and calls them.
        for leader in [id, id % 3 + 1] {
            let moved = cluster
                .client(id)
                .post("/v1/cluster/lead", &json!({ "node": leader }));
            assert!(moved.unwrap().is_ok(), "the lead to {leader}");
            let tasks: Vec<_> = (0..30)
                .map(|n| task(&format!("{id}-{leader}-{n}"), now_ms() + 300, &receiver.url))
                .collect();
            spread(cluster.clients(), &tasks);
            count += 30;
            receiver.wait_tasks(count);
        }
        assert_same_state(&cluster);
    }
    for id in 1..=3 {
        wait_for("the level", || {
            (level(&cluster, id) == Some(Level::NEWEST.0.into())).then_some(())
        });
    }

    // There is no way back for a member, and none in for a node that does not sign.
    cluster.node(3).terminate();
    cluster.node(3).embedded = Some(old);
    cluster.node(3).start();
    assert_eq!(cluster.node(3).exits().code(), Some(1));
    let said = cluster.node(3).said();
    let why = format!("is at feature level {}", Level::NEWEST);
    assert!(said.contains(&why), "{said}");
    let mut fourth = Node::new(cluster.root(), 4);
    fourth.args = vec!["--join".into(), cluster.nodes[0].peer.to_string()];
    fourth.env = vec![(SECRET.into(), "s".into())];
    fourth.embedded = Some(old);
    fourth.start();
    assert_eq!(fourth.exits().code(), Some(1));
    let said = fourth.said();
    assert!(said.contains("it needs a newer version"), "{said}");
}
