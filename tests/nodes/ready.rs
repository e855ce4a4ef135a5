//! What a node says of itself: that it is ready only when it can serve, and that its directory is not
//! the one that it should be.

use crate::support::cluster::Cluster;
use crate::support::node::Node;
use crate::support::receiver::Receiver;
use crate::support::work::{metric, submit_all, submit_surely, task, wait_all_done};
use crate::support::{now_ms, wait_for};
use std::fs;
use std::path::Path;

/// Why a node is not ready; `None` if it is, or does not answer yet.
fn unready(node: &Node) -> Option<String> {
    let answer = node.client().get("/readyz").ok()?;
    (answer.status == 503).then(|| answer.text())
}

fn is_ready(node: &Node) -> bool {
    let answer = node.client().get("/readyz");
    answer.is_ok_and(|answer| answer.status == 200)
}

/// Asserts that nothing of what a node says names a leader.
#[track_caller]
fn assert_names_nobody(cluster: &Cluster, id: u64) {
    let view = cluster.view(id);
    assert!(view["leader"].is_null(), "{view}");
    let nodes = view["nodes"].as_array().unwrap();
    assert!(nodes.iter().all(|node| node["role"] != "leader"), "{view}");
    assert_eq!(metric(&mut cluster.client(id), "horolog_has_leader"), 0);
}

#[test]
fn without_a_majority_nobody_is_ready_and_no_leader_is_named() {
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let (second, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    assert_eq!(metric(&mut cluster.client(second), "horolog_has_leader"), 1);

    // A leader without followers.
    cluster.node(second).kill();
    cluster.node(third).kill();
    let killed = now_ms();
    let why = wait_for("a leader alone to say so", || {
        unready(cluster.node(leader)).filter(|why| why.contains("does not hear a majority"))
    });
    println!("after {} ms: {why}", now_ms() - killed);
    assert_names_nobody(&cluster, leader);

    cluster.node(second).start();
    let started = now_ms();
    wait_for("both to be ready", || {
        (is_ready(cluster.node(leader)) && is_ready(cluster.node(second))).then_some(())
    });
    println!("ready again after {} ms", now_ms() - started);
    let pair = [leader, second];
    let leader = cluster.wait_ready();
    let follower = pair.into_iter().find(|id| *id != leader).unwrap();

    // A follower without a leader.
    cluster.node(leader).kill();
    wait_for("a follower alone to say so", || {
        unready(cluster.node(follower)).filter(|why| why.contains("no leader is heard"))
    });
    assert_names_nobody(&cluster, follower);

    // A node that is started alone: it remembers who led last, and is never ready.
    cluster.node(follower).kill();
    cluster.node(leader).start();
    wait_for("its API", || unready(cluster.node(leader)));
    let began = now_ms();
    wait_for("five seconds of a node alone", || {
        assert!(!is_ready(cluster.node(leader)));
        (now_ms() > began + 5_000).then_some(())
    });
    assert_names_nobody(&cluster, leader);
    cluster.node(follower).start();
    wait_for("both to be ready", || {
        (is_ready(cluster.node(leader)) && is_ready(cluster.node(follower))).then_some(())
    });
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).unwrap()),
        }
    }
}

/// Exits with status 1 and these words.
#[track_caller]
fn assert_refused(node: &mut Node, words: &str) {
    let before = node.said().len();
    node.start();
    assert_eq!(node.exits().code(), Some(1));
    let said = node.said()[before..].to_owned();
    assert!(said.contains(words), "{said}");
}

#[test]
fn an_older_copy_of_a_directory_is_refused_and_the_newest_is_taken() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let id = leader % 3 + 1;
    let (dir, old, newest) = {
        let node = cluster.node(id);
        node.kill();
        let (old, newest) = (
            node.dir.with_extension("old"),
            node.dir.with_extension("new"),
        );
        copy(&node.dir, &old);
        node.start();
        (node.dir.clone(), old, newest)
    };
    cluster.wait_ready();
    let tasks: Vec<_> = (0..50)
        .map(|n| task(&format!("t-{n}"), now_ms(), &receiver.url))
        .collect();
    submit_all(&mut cluster.client(id), &tasks);
    wait_all_done(cluster.clients(), 50);

    cluster.node(id).kill();
    fs::rename(&dir, &newest).unwrap();
    copy(&old, &dir);
    // A supervisor starts it again and again.
    for _ in 0..3 {
        assert_refused(cluster.node(id), "is an older copy");
    }
    let said = cluster.node(id).said();
    assert!(said.contains("Put the newest directory back"), "{said}");
    assert!(said.contains("an empty directory and --join"), "{said}");

    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&newest, &dir).unwrap();
    cluster.node(id).start();
    cluster.wait_ready();

    // Started more often than the copy: the log knows that, though all others have forgotten it.
    for _ in 0..2 {
        cluster.node(id).kill();
        cluster.node(id).start();
        cluster.wait_ready();
        let after = task(&format!("after-{}", now_ms()), now_ms(), &receiver.url);
        submit_surely(&mut cluster.client(id), &after);
    }
    wait_for("shards of its own", || {
        let owned = cluster.view(id)["shards"]["owned"][id.to_string()].as_u64();
        owned.filter(|owned| *owned > 0)
    });
    let last = task("last", now_ms(), &receiver.url);
    submit_surely(&mut cluster.client(id), &last);
    for away in [id % 3 + 1, (id + 1) % 3 + 1, id] {
        cluster.node(away).kill();
    }
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&old, &dir).unwrap();
    for other in (1..=3).filter(|other| *other != id) {
        cluster.node(other).start();
    }
    assert_refused(cluster.node(id), "is an older copy");
    cluster.wait_ready();
}

#[test]
fn an_empty_directory_founds_a_cluster_only_where_that_is_meant() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].id = 9;
    assert_refused(&mut cluster.nodes[0], "its volume is not mounted");
    let said = cluster.nodes[0].said();
    let peer = cluster.nodes[0].peer;
    assert!(said.contains(&format!("--cluster 9={peer}")), "{said}");
    assert!(!said.contains("A NEW CLUSTER"), "{said}");

    // As it says; and over its data the node needs no such word any more.
    cluster.nodes[0].args = vec!["--cluster".into(), format!("9={peer}")];
    cluster.nodes[0].start();
    assert_eq!(cluster.wait_ready(), 9);
    cluster.nodes[0].kill();
    cluster.nodes[0].args.clear();
    cluster.nodes[0].start();
    assert_eq!(cluster.wait_ready(), 9);

    let mut first = Node::new(cluster.root(), 1);
    first.dir = cluster.root().join("first");
    first.start();
    wait_for("the first node to be ready", || {
        is_ready(&first).then_some(())
    });
    wait_for("its warning", || {
        first
            .said()
            .contains("A NEW CLUSTER of node 1 alone")
            .then_some(())
    });
}

#[test]
fn last_words_are_printed_whatever_is_logged() {
    let mut cluster = Cluster::new(3).set("HOROLOG_TELEMETRY_FILTER", "off");
    cluster = cluster.start();
    let leader = cluster.wait_ready();
    let gone = leader % 3 + 1;
    let path = format!("/v1/cluster/nodes/{gone}");
    let removed = cluster.client(leader).delete(&path).unwrap();
    assert_eq!(removed.status, 200, "{}", removed.text());
    assert_eq!(cluster.node(gone).exits().code(), Some(1));
    let said = cluster.node(gone).said();
    assert!(said.starts_with("this node cannot go on: "), "{said}");

    let mut node = Node::new(cluster.root(), 1);
    node.dir = cluster.root().join("another");
    node.env = vec![("HOROLOG_TELEMETRY_FILTER".into(), "warning".into())];
    assert_refused(&mut node, "\"warning\" is no level");
}
