//! Cluster membership: wiped, foreign and shared data directories, joining nodes, catching up by
//! snapshot, address changes and rolling upgrades.

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, binary};
use crate::support::ports::{closed_url, free_address};
use crate::support::redelivery_checks::assert_redeliveries_explained;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{
    is_purged, submit_spread, submit_until_acked, task, wait_all_done,
};
use crate::support::{now_ms, wait_for};
use horolog::model::Level;
use serde_json::{Value, json};

/// Asserts that a task submitted through node `through` is delivered.
#[track_caller]
fn assert_works(cluster: &Cluster, through: u64, id: &str, receiver: &Receiver) {
    let mut client = cluster.client(through);
    submit_until_acked(&mut client, &task(id, now_ms() + 300, &receiver.url));
    wait_for("the delivery", || {
        receiver.delivery_counts().get(id).copied()
    });
}

#[test]
fn rejects_wiped_and_foreign_directories() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    assert_works(&cluster, 2, "before", &receiver);

    cluster.node(2).kill();
    cluster.node(2).wipe();
    cluster.node(2).start();
    let started = now_ms();
    let status = cluster.node(2).wait_exit();
    println!("the wiped node exited after {} ms", now_ms() - started);
    assert_eq!(status.code(), Some(1));
    let logs = cluster.node(2).logs();
    assert!(logs.contains("known with another data directory"), "{logs}");
    assert!(
        logs.contains("start with a new --id and --join"),
        "the error says how to recover: {logs}"
    );
    assert_works(&cluster, 1, "without-2", &receiver);
    assert_works(&cluster, 3, "without-2-either", &receiver);

    cluster.node(3).kill();
    let own = cluster.node(2).dir.clone();
    let foreign = cluster.node(3).dir.clone();
    cluster.node(2).dir = foreign;
    cluster.node(2).start();
    let status = cluster.node(2).wait_exit();
    assert_eq!(status.code(), Some(1));
    let logs = cluster.node(2).logs();
    assert!(logs.contains("belongs to node 3"), "{logs}");
    cluster.node(2).dir = own;

    cluster.node(3).start();
    cluster.wait_ready();
    assert_works(&cluster, 3, "after", &receiver);
    assert_same_state(&cluster);
}

#[test]
fn directory_is_locked_by_one_process() {
    let receiver = Receiver::start();
    let cluster = Cluster::new(1).start();
    let mut second = Node::new(cluster.root(), 1);
    second.start();
    assert_eq!(second.wait_exit().code(), Some(1));
    let logs = second.logs();
    assert!(
        logs.contains("another process uses this directory"),
        "{logs}"
    );
    assert_works(&cluster, 1, "still", &receiver);
}

#[test]
fn nodes_join_under_load() {
    const COUNT: u64 = 120;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let from = now_ms() + 1_500;
    let url = &receiver.url;
    let tasks: Vec<_> = (0..COUNT)
        .map(|n| task(&format!("t-{n}"), from + n * 40, url))
        .collect();
    submit_spread(cluster.clients(), &tasks);

    let mut fourth = Node::new(cluster.root(), 4);
    fourth.args = vec!["--join".into(), cluster.nodes[1].peer.to_string()];
    fourth.start();
    cluster.nodes.push(fourth);
    wait_for("node 4 as a voter", || {
        let output = binary()
            .args(["cluster", "status", "--json", "--server"])
            .arg(format!("http://{}", cluster.nodes[2].http))
            .output()
            .unwrap();
        let view: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
        let nodes = view["nodes"].as_array()?;
        let fourth = nodes.iter().find(|node| node["id"] == 4)?;
        (fourth["role"] == "follower" && fourth["alive"] == true).then_some(())
    });
    cluster.wait_ready();

    // Start node 5 with a peer list of the current members and itself. With such a list it waits
    // for an operator to add it.
    let mut fifth = Node::new(cluster.root(), 5);
    let mut list: Vec<String> = cluster
        .nodes
        .iter()
        .map(|n| format!("{}={}", n.id, n.peer))
        .collect();
    list.push(format!("5={}", fifth.peer));
    fifth.args = vec!["--cluster".into(), list.join(",")];
    fifth.start();
    let peer = fifth.peer.to_string();
    cluster.nodes.push(fifth);
    let body = serde_json::json!({ "id": 5, "peer": peer, "promote": false });
    let mut client = cluster.client(3);
    let view = wait_for("node 5 as a learner", || {
        let response = client.post("/v1/cluster/nodes", &body).ok()?;
        response.is_ok().then(|| response.json())
    });
    let roles: Vec<_> = view["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|n| n["role"].clone())
        .collect();
    assert_eq!(roles[4], "learner", "{view}");

    receiver.wait_tasks(COUNT as usize);
    cluster.wait_ready();
    assert_works(&cluster, 4, "through-4", &receiver);
    assert_works(&cluster, 5, "through-5", &receiver);
    wait_all_done(cluster.clients(), COUNT + 2);
    assert_redeliveries_explained(&cluster, &receiver).assert_graceful();
    receiver.assert_timely_and_ordered();
    assert_same_state(&cluster);

    // Four voters tolerate the loss of any one.
    let leader = cluster.wait_ready();
    cluster.node(leader).kill();
    let other = if leader == 4 { 1 } else { 4 };
    assert_works(&cluster, other, "after-a-loss", &receiver);
}

#[test]
fn lagging_node_catches_up_by_snapshot() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3)
        .set("HOROLOG_RAFT_SNAPSHOT_ENTRIES", 60)
        .set("HOROLOG_RAFT_KEPT_ENTRIES", 20)
        .start();
    let leader = cluster.wait_ready();
    let absent = leader % 3 + 1;
    cluster.node(absent).kill();
    let mut client = cluster.client(leader);
    let mut count = 0;
    let mut submit_more = |client: &mut crate::support::http_client::Client, tasks: usize| {
        for _ in 0..tasks {
            // Half of the tasks fire while the node is down, half later.
            let due = now_ms() + if count % 2 == 0 { 100 } else { 3_000 };
            submit_until_acked(client, &task(&format!("t-{count}"), due, &receiver.url));
            count += 1;
        }
        count
    };
    submit_more(&mut client, 15);
    wait_for("a purged log", || {
        submit_more(&mut client, 15);
        is_purged(&mut client).then_some(())
    });
    cluster.node(absent).start();
    let count = submit_more(&mut client, 15);
    cluster.wait_ready();
    let view = cluster.view(absent);
    println!("{count} tasks; node {absent} is back");
    receiver.wait_tasks(count);
    wait_all_done(cluster.clients(), count as u64);
    assert_same_state(&cluster);
    assert_redeliveries_explained(&cluster, &receiver).assert_graceful();
    let delivered = receiver.delivery_counts();
    let logs = cluster.node(absent).logs();
    assert!(logs.contains("installed a snapshot"), "{view}: {logs}");

    // Restart every node. Rebuilding from the snapshot and the log entries after it must give the
    // same state and repeat no delivery.
    for id in 1..=3 {
        cluster.node(id).kill();
    }
    for id in 1..=3 {
        cluster.node(id).start();
    }
    cluster.wait_ready();
    assert_works(&cluster, absent, "after", &receiver);
    wait_all_done(cluster.clients(), count as u64 + 1);
    let compared = assert_same_state(&cluster);
    println!("after a restart from snapshots: equal at {compared} indexes");
    let mut counts = receiver.delivery_counts();
    counts.remove("after");
    assert_eq!(counts, delivered, "no completed task is delivered again");
    receiver.assert_timely_and_ordered();
}

/// A lagging follower must not stop the leader from purging its Raft log. What is purged depends
/// only on the last checkpoint and on `raft.kept_entries`.
#[test]
fn paused_follower_does_not_block_log_purge() {
    const KEPT: u64 = 20;
    const ROUND: u64 = 80;
    const ROUNDS: u64 = 2;
    let mut cluster = Cluster::new(3)
        .set("HOROLOG_RAFT_KEPT_ENTRIES", KEPT)
        .start();
    let leader = cluster.wait_ready();
    let absent = leader % 3 + 1;
    cluster.node(absent).pause();
    let mut client = cluster.client(leader);
    let entries = |client: &mut crate::support::http_client::Client| {
        let metrics = client.get("/metrics").ok()?.text();
        let line = metrics
            .lines()
            .find(|l| l.starts_with("horolog_log_entries "))?;
        line.rsplit_once(' ')?.1.parse::<u64>().ok()
    };
    let far = now_ms() + 3_600_000;
    for round in 0..ROUNDS {
        for n in 0..ROUND {
            let task = task(&format!("t-{round}-{n}"), far, closed_url());
            submit_until_acked(&mut client, &task);
        }
        let report = client.post("/v1/lifecycle/checkpoint", &serde_json::json!({}));
        let report = report.unwrap().json();
        let index = report["index"].as_u64().unwrap();
        assert!(index >= (round + 1) * ROUND, "{report}");
        // The log shrinks to at most twice `raft.kept_entries`, plus the entries after the
        // checkpoint.
        wait_for("a purge of the log", || {
            let entries = entries(&mut client)?;
            (entries <= 2 * KEPT + 20).then_some(())
        });
        println!(
            "{index} entries so far, {:?} in the log",
            entries(&mut client)
        );
    }
    cluster.node(absent).resume();
    cluster.wait_ready();
    let logs = wait_for("a snapshot", || {
        let logs = cluster.node(absent).logs();
        logs.contains("installed a snapshot").then_some(logs)
    });
    assert!(!logs.contains("panicked"), "{logs}");
    assert_same_state(&cluster);

    // Maintenance jobs that only the leader can run are forwarded to it. Other jobs run on the node
    // that gets the request.
    let leader = cluster.wait_ready();
    for id in 1..=3 {
        for (job, expected_node) in [("watchdog", leader), ("retire", leader), ("load", id)] {
            let path = format!("/v1/lifecycle/{job}");
            let report = cluster.client(id).post(&path, &serde_json::json!({}));
            let report = report.unwrap();
            assert!(report.is_ok(), "{}", report.text());
            assert_eq!(report.json()["node"], expected_node, "{job} on node {id}");
        }
    }
}

/// A node is identified by its data directory, not its address. A follower and then the leader
/// restart at new addresses, and the membership is updated.
#[test]
fn node_rejoins_at_new_address() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    for (round, id) in [leader % 3 + 1, leader].into_iter().enumerate() {
        cluster.node(id).terminate();
        let node = cluster.node(id);
        node.http = free_address();
        node.peer = free_address();
        // Drop `--cluster`, whose addresses are out of date.
        node.args.clear();
        node.start();
        let http = node.http.to_string();
        let peer = node.peer.to_string();
        for observer in 1..=3 {
            wait_for("every node to know the new address", || {
                let view = cluster.client(observer).get("/v1/cluster").ok()?.json();
                let nodes = view["nodes"].as_array()?.clone();
                let found = nodes.iter().find(|node| node["id"] == id)?;
                let has_moved = found["http"] == *http && found["peer"] == *peer;
                (has_moved && found["alive"] == true && nodes.len() == 3).then_some(())
            });
        }
        cluster.wait_ready();
        let tasks: Vec<Value> = (0..60)
            .map(|n| task(&format!("{round}-{n}"), now_ms() + 500, &receiver.url))
            .collect();
        submit_spread(cluster.clients(), &tasks);
        receiver.wait_tasks(60 * (round + 1));
    }
    assert_same_state(&cluster);
}

/// During a rolling upgrade, new features are rejected until the last node supports them, while
/// everything else works. Afterwards no node can be downgraded.
#[test]
fn feature_level_rises_after_last_node_upgrades() {
    const LEVEL: &str = "HOROLOG_CLUSTER_FEATURE_LEVEL";
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).set(LEVEL, 1).start();
    let nightly = serde_json::json!({
        "id": "shop.nightly", "crons": ["0 0 2 * * ?"], "target": { "http": { "url": receiver.url } },
    });
    let level = |cluster: &Cluster, id: u64| cluster.view(id)["feature_level"].as_u64();
    for id in 1..=3 {
        let rejected = cluster.client(id).post("/v1/schedules", &nightly).unwrap();
        assert_eq!(rejected.status, 503, "{}", rejected.text());
        let problem = rejected.json();
        assert_eq!(problem["type"], "/problems/feature-level", "{problem}");
        let detail = problem["detail"].as_str().unwrap();
        assert!(
            detail.contains("level 2, and the cluster is at 1"),
            "{detail}"
        );
        assert_eq!(level(&cluster, id), Some(1));

        // Upgrade this node.
        cluster.node(id).terminate();
        cluster.node(id).env.retain(|(name, _)| name != LEVEL);
        cluster.node(id).start();
        cluster.wait_ready();
        assert_works(&cluster, id, &format!("after-{id}"), &receiver);
    }
    for id in 1..=3 {
        wait_for("the feature level to be raised", || {
            (level(&cluster, id) == Some(Level::NEWEST.0.into())).then_some(())
        });
    }
    let created = cluster.client(2).post("/v1/schedules", &nightly).unwrap();
    assert_eq!(created.status, 201, "{}", created.text());

    cluster.node(3).terminate();
    cluster.node(3).env.push((LEVEL.into(), "1".into()));
    cluster.node(3).start();
    assert_eq!(cluster.node(3).wait_exit().code(), Some(1));
    let logs = cluster.node(3).logs();
    let newest = Level::NEWEST;
    let expected =
        format!("its cluster is at feature level {newest}, but this node supports only level 1");
    assert!(logs.contains(&expected), "{logs}");
    assert!(!logs.contains("panicked"), "{logs}");
    cluster.node(3).env.retain(|(name, _)| name != LEVEL);
    cluster.node(3).start();
    cluster.wait_ready();
    assert_works(&cluster, 3, "back", &receiver);
    assert_same_state(&cluster);
}

#[test]
fn node_that_is_behind_rejects_no_valid_token() {
    let mut cluster = Cluster::new(3).start();
    cluster.node(3).kill();
    let mut client = cluster.client(cluster.wait_ready());
    let request = json!({ "name": "shop", "role": "manage" });
    let created = client.post("/v1/tokens", &request).unwrap().expect(201);
    let token = created.json()["token"].as_str().unwrap().to_owned();
    client.token = Some(token.clone());
    let session = client.post("/v1/sessions", &json!({})).unwrap().json();
    let credentials = [&token, session["session"].as_str().unwrap()];
    cluster.node(1).kill();
    cluster.node(2).kill();

    let mut cluster = cluster.set("HOROLOG_API_TOKEN", "operator");
    cluster.node(3).start();
    let mut client = cluster.client(3);
    let mut status = |credential: &str| {
        client.token = Some(credential.into());
        wait_for("a response", || client.get("/v1/tasks").ok()).status
    };
    assert_eq!(credentials.map(&mut status), [503, 503]);
    assert_eq!(status("not-a-created-token"), 401);

    cluster.node(1).start();
    let mut verdict = |credential: &str| {
        wait_for("a leader", || {
            Some(status(credential)).filter(|s| *s != 503)
        })
    };
    assert_eq!(credentials.map(&mut verdict), [200, 200]);
    assert_eq!(verdict("horolog_unknown"), 401);
}
