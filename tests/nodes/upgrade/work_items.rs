//! A rolling upgrade across feature level 15, with successors, ordered backlogs and alerts in place.

use serde_json::{Value, json};

use super::{level_14_binary, wait_own_level};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{Arrival, Receiver, Reply};
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::submit_all;
use crate::support::wait_for;

/// The feature level that added notification rules.
const RULES_LEVEL: u64 = 14;
const KEYS: usize = 5;
const BACKLOG: usize = 500;

fn task(app: &str, id: &str, url: &str, body: &str) -> Value {
    json!({
        "app": app, "id": id, "replace": "always",
        "target": { "http": { "url": url, "body": body } },
        "retry": { "backoff": { "fixed": "1h" } },
    })
}

fn wait_stage(cluster: &Cluster, task: &str, stage: &str) {
    wait_for(&format!("{task} to be {stage}"), || {
        let task = cluster.nodes[0].get(&format!("/v1/tasks/{task}")).json();
        (task["stage"] == stage).then_some(())
    });
}

#[test]
#[ignore = "soak"]
fn soak_upgrade_keeps_successors_order_and_alerts() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.binary = Some(level_14_binary());
    }
    cluster = cluster.start();
    assert_eq!(wait_own_level(&cluster), RULES_LEVEL);
    let node = &cluster.nodes[0];
    let submit = |task: Value| assert!(node.post("/v1/tasks", &task).is_ok());

    let rule = json!({ "failures": 1, "url": receiver.url("/alerts") });
    node.send("PUT", "/v1/apps/pay/notification-rules/ops", &[], &rule)
        .expect(200);
    let pay = receiver.on("/pay", |n| Reply::Status(if n == 0 { 410 } else { 200 }));
    submit(task("pay", "a", &pay, ""));
    receiver.wait("/alerts", 1);

    let sync = receiver.on("/sync", |n| Reply::Status(if n < 2 { 202 } else { 200 }));
    for id in ["succeeds", "fails"] {
        submit(task("sync", id, &sync, "v1"));
        wait_stage(&cluster, &format!("sync/{id}"), "accepted");
        submit(task("sync", id, &sync, "v2"));
    }

    let ordered = receiver.on("/ordered", |n| {
        Reply::Status(if n < KEYS { 500 } else { 200 })
    });
    let endpoint = json!({ "url": ordered, "per_key": { "label": "key", "ordered": true } });
    node.send("PUT", "/v1/apps/ledger/endpoints/all", &[], &endpoint)
        .expect(200);
    let backlog = (0..BACKLOG).map(|n| {
        let mut task = task("ledger", &n.to_string(), &ordered, "");
        task["labels"] = json!({ "key": (n % KEYS).to_string() });
        task
    });
    submit_all(&mut cluster.client(1), &Vec::from_iter(backlog));
    (0..KEYS).for_each(|n| wait_stage(&cluster, &format!("ledger/{n}"), "retrying"));

    for id in 1..=3 {
        assert!(cluster.node(id).terminate().success());
        cluster.node(id).binary = None;
        cluster.node(id).start();
        cluster.wait_ready();
        assert_same_state(&cluster);
    }
    assert!(wait_own_level(&cluster) > RULES_LEVEL);
    assert_eq!(receiver.seen("/ordered").len(), KEYS);

    let post = |path: &str, body: Value| cluster.nodes[0].post(path, &body).expect(200);
    post("/v1/tasks/sync/succeeds/done", json!({ "ok": true }));
    post("/v1/tasks/sync/fails/done", json!({ "ok": false }));
    let arrivals = receiver.wait("/sync", 4);
    for successor in &arrivals[2..] {
        let is_new = |old: &Arrival| old.header("webhook-id") != successor.header("webhook-id");
        assert!(successor.body == b"v2" && arrivals[..2].iter().all(is_new));
    }

    for n in 0..KEYS {
        post(&format!("/v1/tasks/ledger/{n}/run"), json!({}));
    }
    let arrivals = receiver.wait("/ordered", KEYS + BACKLOG);
    for key in 0..KEYS {
        let numbers = arrivals.iter().map(|a| a.id.parse::<usize>().unwrap());
        assert!(numbers.filter(|n| n % KEYS == key).is_sorted());
        let retried = arrivals.iter().filter(|a| a.id == key.to_string());
        let ids = Vec::from_iter(retried.map(|a| a.header("webhook-id")));
        assert_eq!(ids[0], ids[1], "a retry keeps its id across the upgrade");
    }

    post("/v1/tasks/pay/a/retry", json!({}));
    let recovery: Value = serde_json::from_slice(&receiver.wait("/alerts", 2)[1].body).unwrap();
    assert_eq!(recovery["state"], "recovered");
    assert_same_state(&cluster);
}
