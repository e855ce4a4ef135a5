//! Readiness and startup checks: a node is ready only with a quorum, and refuses to start on a
//! stale or unexpectedly empty directory.

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::Node;
use crate::support::task_helpers::{metric, submit_all, submit_until_acked, task, wait_all_done};
use crate::support::{http_client, now_ms, wait_for};
use std::fs;
use std::io::Write;
use std::path::Path;

/// Returns the reason why a node is not ready, or `None` if it is ready or not listening yet.
fn unready_reason(node: &Node) -> Option<String> {
    let response = node.client().get("/readyz").ok()?;
    (response.status == 503).then(|| response.text())
}

fn is_ready(node: &Node) -> bool {
    let response = node.client().get("/readyz");
    response.is_ok_and(|response| response.status == 200)
}

/// Asserts that neither the node's cluster status nor its metrics report a leader.
#[track_caller]
fn assert_no_leader(cluster: &Cluster, id: u64) {
    let view = cluster.view(id);
    assert!(view["leader"].is_null(), "{view}");
    let nodes = view["nodes"].as_array().unwrap();
    assert!(nodes.iter().all(|node| node["role"] != "leader"), "{view}");
    assert_eq!(metric(&mut cluster.client(id), "horolog_has_leader"), 0);
}

#[test]
fn not_ready_and_leaderless_without_quorum() {
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let second = leader % 3 + 1;
    let third = (leader + 1) % 3 + 1;
    assert_eq!(metric(&mut cluster.client(second), "horolog_has_leader"), 1);

    // A leader without followers is not ready.
    cluster.node(second).kill();
    cluster.node(third).kill();
    let killed = now_ms();
    let reason = wait_for("the isolated leader to become unready", || {
        unready_reason(cluster.node(leader))
            .filter(|reason| reason.contains("cannot reach a majority"))
    });
    println!("after {} ms: {reason}", now_ms() - killed);
    assert_no_leader(&cluster, leader);

    cluster.node(second).start();
    let started = now_ms();
    wait_for("both to be ready", || {
        (is_ready(cluster.node(leader)) && is_ready(cluster.node(second))).then_some(())
    });
    println!("ready again after {} ms", now_ms() - started);
    let pair = [leader, second];
    let leader = cluster.wait_ready();
    let follower = pair.into_iter().find(|id| *id != leader).unwrap();

    // A follower without a leader is not ready.
    cluster.node(leader).kill();
    wait_for("the isolated follower to become unready", || {
        unready_reason(cluster.node(follower))
            .filter(|reason| reason.contains("no leader is reachable"))
    });
    assert_no_leader(&cluster, follower);

    // A node that is started alone remembers the last leader but never becomes ready.
    cluster.node(follower).kill();
    cluster.node(leader).start();
    wait_for("its API", || unready_reason(cluster.node(leader)));
    let since = now_ms();
    wait_for("five seconds of a node alone", || {
        assert!(!is_ready(cluster.node(leader)));
        (now_ms() > since + 5_000).then_some(())
    });
    assert_no_leader(&cluster, leader);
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
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to)
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Starts the node and asserts that it exits with status 1 and logs `expected`.
#[track_caller]
fn assert_start_fails(node: &mut Node, expected: &str) {
    let before = node.logs().len();
    node.start();
    assert_eq!(node.wait_exit().code(), Some(1));
    let logs = node.logs()[before..].to_owned();
    assert!(logs.contains(expected), "{logs}");
}

#[test]
fn rejects_stale_copy_of_directory() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let id = leader % 3 + 1;
    let (dir, old, newest) = {
        let node = cluster.node(id);
        node.kill();
        let old = node.dir.with_extension("old");
        let newest = node.dir.with_extension("new");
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
    // Start the node several times, as a process supervisor would. It must refuse every time.
    for _ in 0..3 {
        assert_start_fails(cluster.node(id), "is an older copy");
    }
    let logs = cluster.node(id).logs();
    assert!(logs.contains("Restore the newest directory"), "{logs}");
    assert!(logs.contains("an empty directory and --join"), "{logs}");

    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&newest, &dir).unwrap();
    cluster.node(id).start();
    cluster.wait_ready();

    // The Raft log records how many times each node has started. A node started from an outdated
    // copy of its data directory is therefore detected even after all its peers have restarted.
    for _ in 0..2 {
        cluster.node(id).kill();
        cluster.node(id).start();
        cluster.wait_ready();
        let after = task(&format!("after-{}", now_ms()), now_ms(), &receiver.url);
        submit_until_acked(&mut cluster.client(id), &after);
    }
    wait_for("the node to own shards", || {
        let owned = cluster.view(id)["shards"]["owned"][id.to_string()].as_u64();
        owned.filter(|owned| *owned > 0)
    });
    let last = task("last", now_ms(), &receiver.url);
    submit_until_acked(&mut cluster.client(id), &last);
    for victim in [id % 3 + 1, (id + 1) % 3 + 1, id] {
        cluster.node(victim).kill();
    }
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&old, &dir).unwrap();
    for other in (1..=3).filter(|other| *other != id) {
        cluster.node(other).start();
    }
    assert_start_fails(cluster.node(id), "is an older copy");
    cluster.wait_ready();
}

#[test]
fn empty_directory_bootstraps_only_when_intended() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].id = 9;
    assert_start_fails(&mut cluster.nodes[0], "check that its volume is mounted");
    let logs = cluster.nodes[0].logs();
    let peer = cluster.nodes[0].peer;
    assert!(logs.contains(&format!("--cluster 9={peer}")), "{logs}");
    assert!(!logs.contains("A NEW CLUSTER"), "{logs}");

    // Start the node as the error message advises. The extra flag is needed only for the first
    // start, while the data directory is empty.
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
    wait_for("the bootstrap warning", || {
        first
            .logs()
            .contains("A NEW CLUSTER is being created with node 1 as its only member")
            .then_some(())
    });
}

#[test]
fn fatal_error_bypasses_log_filter() {
    let mut cluster = Cluster::new(3).set("HOROLOG_TELEMETRY_FILTER", "off");
    cluster = cluster.start();
    let leader = cluster.wait_ready();
    let gone = leader % 3 + 1;
    let path = format!("/v1/cluster/nodes/{gone}");
    let removed = cluster.client(leader).delete(&path).unwrap();
    assert_eq!(removed.status, 200, "{}", removed.text());
    assert_eq!(cluster.node(gone).wait_exit().code(), Some(1));
    let logs = cluster.node(gone).logs();
    assert!(logs.starts_with("this node cannot go on: "), "{logs}");

    let mut node = Node::new(cluster.root(), 1);
    node.dir = cluster.root().join("another");
    node.env = vec![("HOROLOG_TELEMETRY_FILTER".into(), "warning".into())];
    assert_start_fails(&mut node, "\"warning\" is not a log level");
}

#[cfg(target_os = "linux")]
#[test]
fn node_avoids_huge_pages_unless_allowed() {
    let huge_pages = |pid: u32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let mut lines = status.lines();
        lines.find_map(|line| Some(line.strip_prefix("THP_enabled:")?.trim() == "1"))
    };
    let inherited = huge_pages(std::process::id());
    let default = Node::single(&[]);
    assert_eq!(huge_pages(default.pid()), inherited.map(|_| false));
    let allowed = Node::single(&[("MIMALLOC_ALLOW_THP", "1")]);
    assert_eq!(huge_pages(allowed.pid()), inherited);
}

#[test]
fn tasks_submitted_during_the_first_election_get_the_current_defaults() {
    let mut cluster = Cluster::new(3);
    let clients = Vec::from_iter(cluster.nodes.iter().map(Node::client));

    std::thread::scope(|scope| {
        for (index, mut client) in clients.into_iter().enumerate() {
            scope.spawn(move || {
                let id = format!("early-{index}");
                let task = task(&id, now_ms() + 3_600_000, "http://127.0.0.1:1/");

                let stored = submit_until_acked(&mut client, &task).json();
                assert_eq!(stored["retry"]["attempts"], 10, "{stored}");
            });
        }
        cluster.nodes.iter_mut().for_each(Node::start);
    });
}

/// The node may join before the body arrives, and would not know the cluster's defaults yet.
#[test]
fn write_that_begins_before_the_node_has_joined_is_refused() {
    let mut cluster = Cluster::new(1);
    let mut second = Node::new(cluster.root(), 2);
    second.args = vec!["--join".into(), cluster.nodes[0].peer.to_string()];
    second.start();
    wait_for("the second node to listen", || unready_reason(&second));

    let body = task("early", now_ms() + 3_600_000, "http://127.0.0.1:1/").to_string();
    let head = format!(
        "POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let mut stream = http_client::connect(second.http);
    stream.write_all(head.as_bytes()).unwrap();

    cluster.nodes[0].start();
    second.wait_ready();

    stream.write_all(body.as_bytes()).unwrap();
    let response = http_client::read(&mut stream).expect("a response");
    let detail = response.problem(503);
    assert!(detail.contains("has not joined"), "{detail}");
}
