//! The replicated timing: its initial value, changing it, and what it survives.

use crate::support::cluster::Cluster;
use crate::support::node_process::{Node, TIMING, cli};
use crate::support::task_helpers::submit_until_acked;
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};

const LEVEL: &str = "HOROLOG_CLUSTER_FEATURE_LEVEL";
const ROUTE: &str = "/v1/cluster/timing";

fn unset(mut cluster: Cluster, variable: &str) -> Cluster {
    for node in &mut cluster.nodes {
        node.env.retain(|(name, _)| name != variable);
    }
    cluster
}

/// Configures a cluster with this `raft.timing`, or with none.
fn configured(nodes: u64, setting: Option<&str>) -> Cluster {
    match setting {
        Some(timing) => Cluster::new(nodes).set(TIMING, timing),
        None => unset(Cluster::new(nodes), TIMING),
    }
}

#[track_caller]
fn wait_for_timing(cluster: &Cluster, node: u64, timing: &str) {
    wait_for(&format!("node {node} to report {timing} timing"), || {
        let status = cluster.client(node).get("/v1/cluster").ok()?;
        (status.json()["timing"] == timing).then_some(())
    });
}

#[test]
fn new_cluster_is_balanced_unless_configured() {
    for setting in [None, Some("fast"), Some("balanced"), Some("steady")] {
        let mut cluster = configured(1, setting).start();
        let timing = setting.unwrap_or("balanced");
        wait_for_timing(&cluster, 1, timing);
        let node = cluster.node(1);
        assert_eq!(node.cli(&["cluster", "timing"]).stdout.trim(), timing);
        let status = node.cli(&["cluster", "status"]).stdout;
        assert!(status.contains(&format!("{timing} timing")), "{status}");
        assert!(!node.logs().contains("raft.timing"));
    }
}

#[test]
fn upgraded_cluster_keeps_its_timing() {
    for (setting, timing) in [(None, "steady"), (Some("fast"), "fast")] {
        let mut cluster = configured(1, setting).set(LEVEL, 7).start();
        let status = cluster.view(1);
        assert_eq!(status["timing"], Value::Null);
        assert_eq!(status["nodes"][0]["timing"], timing);
        let refused = cluster.node(1).cli(&["cluster", "timing", "balanced"]);
        assert!(refused.stderr.contains("feature level 9"), "{refused:?}");
        assert!(cluster.node(1).terminate().success());
        wait_for_timing(&unset(cluster, LEVEL).start(), 1, timing);
    }
}

#[test]
fn status_shows_which_node_holds_the_feature_level() {
    let mut cluster = Cluster::new(3).set(LEVEL, 7).start();
    let status = |cluster: &mut Cluster| cluster.node(2).cli(&["cluster", "status"]).stdout;
    wait_for("level 7", || {
        status(&mut cluster)
            .contains("\nfeature level 7\n")
            .then_some(())
    });
    assert!(cluster.node(3).terminate().success());
    cluster.node(3).env.push((LEVEL.into(), "8".into()));
    cluster.node(3).start();
    let expected = "feature level 7; node 1 allows 7, node 2 allows 7, node 3 allows 8\n";
    wait_for("each node's level", || {
        status(&mut cluster).contains(expected).then_some(())
    });
}

#[test]
fn unknown_timing_is_rejected() {
    let node = Node::single(&[]);
    for body in [
        json!({ "timing": "slow" }),
        json!({ "timing": 1 }),
        json!({}),
    ] {
        let response = node
            .client()
            .send(
                "PUT",
                ROUTE,
                "application/json",
                body.to_string().as_bytes(),
            )
            .unwrap();
        assert_eq!(response.status, 422, "{}", response.text());
    }
    let refused = node.cli(&["cluster", "timing", "slow"]);
    assert!(refused.stderr.contains("balanced"), "{refused:?}");
    assert_eq!(node.get("/v1/cluster").json()["timing"], "steady");
}

#[test]
fn changed_timing_survives_restart_snapshot_and_restore() {
    let mut cluster = configured(3, Some("steady"))
        .set("HOROLOG_RAFT_KEPT_ENTRIES", 1)
        .set("HOROLOG_RAFT_SNAPSHOT_ENTRIES", 10)
        .start();
    // A change needs only a quorum. Node 3 will learn of it from a snapshot.
    assert!(cluster.node(3).terminate().success());
    let changed = cluster.operate(1, &["timing", "balanced"]);
    assert_eq!(changed["timing"], "balanced");
    for n in 0..50 {
        let task = json!({ "app": "shop", "id": n.to_string(), "delay": "1h", "target": { "queue": "q" } });
        submit_until_acked(&mut cluster.client(1), &task);
    }
    for node in [1, 2] {
        cluster.operate(node, &["run", "checkpoint"]);
    }
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let mut cluster = cluster.start();
    for node in 1..=3 {
        wait_for_timing(&cluster, node, "balanced");
        let warning = "raft.timing is steady, but this node follows the cluster's timing, balanced";
        wait_for("a warning about the setting", || {
            cluster.node(node).logs().contains(warning).then_some(())
        });
    }
    let logs = cluster.node(3).logs();
    assert!(logs.contains("installed a snapshot"), "{logs}");

    let file = cluster.root().join("cluster.backup");
    let file = file.to_str().unwrap().to_owned();
    wait_for("a backup", || {
        (cluster.node(1).cli(&["backup", "save", &file]).code == Some(0)).then_some(())
    });
    let mut restored = configured(1, Some("fast"));
    let dir = restored.node(1).dir.to_str().unwrap().to_owned();
    let output = cli(&["backup", "restore", &file, "--dir", &dir], &[]);
    assert_eq!(output.code, Some(0), "{output:?}");
    wait_for_timing(&restored.start(), 1, "balanced");
}

#[test]
fn submit_waits_for_the_next_leader() {
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let mut client = cluster.client(leader % 3 + 1);
    cluster.node(leader).kill();
    let killed_ms = now_ms();
    let task = json!({ "app": "shop", "delay": "1h", "target": { "queue": "q" } });
    let response = client.post("/v1/tasks", &task).unwrap();
    // On a slow machine the election may outlast the wait, but the request must not give up sooner.
    let waited_ms = now_ms() - killed_ms;
    assert!(
        response.is_ok() || waited_ms >= 3_000,
        "{} after {waited_ms} ms",
        response.text()
    );
    submit_until_acked(&mut client, &task);
}
