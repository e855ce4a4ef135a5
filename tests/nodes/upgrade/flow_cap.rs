//! A cluster whose ordered keys have deadlocked at the cap on flows drains after a rolling upgrade.

use horolog::model::limits::{FETCH_MAX, FLOWS_MAX, GROUP_ACTIVE_FLOWS_MAX};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{level_14_binary, wait_own_level};
use crate::support::cluster::Cluster;
use crate::support::http_client::{Client, HttpResponse};
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{metric, stages_of, submit_all};
use crate::support::{now_ms, wait_for, wait_for_count};

/// The feature levels at which the number of flows is capped.
const CAPPED_LEVELS: Range<u64> = 10..15;
/// The name of the ordered queue and of its application.
const LEDGER: &str = "ledger";
/// The ordered keys that get a flow.
const ADMITTED_KEYS: Range<usize> = 0..400;
/// Those that arrive when the table is full.
const OVERFLOW_KEYS: Range<usize> = 400..500;
const TASKS_PER_KEY: u64 = 3;
const LEDGER_TASKS: u64 = OVERFLOW_KEYS.end as u64 * TASKS_PER_KEY;
const BATCH_TASKS: usize = 2_000;

/// Sends a request that is safe to repeat, until it succeeds.
#[track_caller]
fn post(client: &mut Client, path: &str, body: &Value) {
    wait_for(path, || {
        client.post(path, body).ok().filter(HttpResponse::is_ok)
    });
}

/// Submits the tasks `KEY-STEP`, whose steps are due a second apart from `due_ms` on.
fn submit_ordered(client: &mut Client, keys: Range<usize>, due_ms: u64) {
    let tasks = keys.flat_map(|key| {
        (0..TASKS_PER_KEY).map(move |step| {
            json!({
                "app": LEDGER, "id": format!("{key}-{step}"), "due_at": due_ms + step * 1_000,
                "target": { "queue": LEDGER, "key": key.to_string() },
            })
        })
    });
    submit_all(client, &Vec::from_iter(tasks));
}

/// Takes up `count` flows with one task each. Their application stays paused, so they cost only a
/// submit.
fn fill_flows(client: &mut Client, count: usize) {
    post(client, "/v1/apps/filler/pause", &json!({}));
    let queues = count.div_ceil(GROUP_ACTIVE_FLOWS_MAX);
    let task = |n: usize| {
        let target = json!({ "queue": format!("filler-{}", n % queues), "key": n.to_string() });
        json!({ "app": "filler", "id": n.to_string(), "target": target })
    };
    for first in (0..count).step_by(BATCH_TASKS) {
        let batch = first..count.min(first + BATCH_TASKS);
        submit_all(client, &Vec::from_iter(batch.map(task)));
    }
}

/// Makes every ordered flow wait for an earlier task in the overflow flow, which in turn waits for
/// one of them to empty.
fn cause_deadlock(cluster: &Cluster) {
    let ordered = json!({ "per_key": { "ordered": true } });
    cluster.nodes[0]
        .send("PUT", &format!("/v1/queues/{LEDGER}"), &[], &ordered)
        .expect(200);
    let client = &mut cluster.client(cluster.wait_ready());
    post(client, &format!("/v1/apps/{LEDGER}/pause"), &json!({}));
    let due_ms = now_ms() - 60_000;
    submit_ordered(client, ADMITTED_KEYS, due_ms);
    fill_flows(client, FLOWS_MAX - ADMITTED_KEYS.len());
    submit_ordered(client, OVERFLOW_KEYS, due_ms - 1);
    post(client, &format!("/v1/apps/{LEDGER}/resume"), &json!({}));
    wait_for("a full table and an overflow flow", || {
        (metric(client, "horolog_flows") == FLOWS_MAX as u64 + 1).then_some(())
    });
}

/// Returns the leased tasks, or none if the request failed because of an election.
fn poll(client: &mut Client) -> Vec<Value> {
    let request = json!({ "worker": "w", "queues": [LEDGER], "max": FETCH_MAX, "wait": "2s" });
    let response = client.post("/v1/leases", &request).ok();
    let Some(response) = response.filter(HttpResponse::is_definite) else {
        return Vec::new();
    };
    let response = response.expect(200).json();
    response["tasks"].as_array().unwrap().clone()
}

#[track_caller]
fn assert_deadlocked(cluster: &Cluster) {
    let client = &mut cluster.client(cluster.wait_ready());
    assert!(poll(client).is_empty(), "a worker got tasks");
    let queue = client.query(&format!("/v1/queues/{LEDGER}")).json();
    assert_eq!(queue["ready"], LEDGER_TASKS, "{queue}");
    assert_eq!(queue["leased"], 0, "{queue}");
}

/// Works off the ordered queue, and returns the steps of each key in the order of their leases.
fn drain(client: &mut Client) -> BTreeMap<String, Vec<u64>> {
    let mut steps: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    wait_for_count("ordered tasks to be done", LEDGER_TASKS, || {
        let mut keys = BTreeSet::new();
        let mut leases = Vec::new();
        for task in poll(client) {
            let (key, step) = task["id"].as_str().unwrap().split_once('-').unwrap();
            assert!(keys.insert(key.to_owned()), "two leases for key {key}");
            let of_key = steps.entry(key.to_owned()).or_default();
            of_key.push(step.parse().unwrap());
            leases.push(json!({ "lease": task["lease"], "ok": true }));
        }
        if !leases.is_empty() {
            post(client, "/v1/leases/settle", &json!({ "leases": leases }));
        }
        stages_of(client, LEDGER).get("done").copied().unwrap_or(0)
    });
    steps
}

#[test]
#[ignore = "soak"]
fn soak_upgrade_ends_the_deadlock_of_ordered_keys() {
    let earlier = level_14_binary();
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.binary = Some(earlier.clone());
    }
    cluster = cluster.start();
    assert!(CAPPED_LEVELS.contains(&wait_own_level(&cluster)));
    cause_deadlock(&cluster);

    for id in 1..=3 {
        // The old rules hold until the last node is upgraded.
        assert_deadlocked(&cluster);
        assert!(cluster.node(id).terminate().success());
        cluster.node(id).binary = None;
        cluster.node(id).start();
        cluster.wait_ready();
        assert_same_state(&cluster);
    }
    assert!(wait_own_level(&cluster) >= CAPPED_LEVELS.end);

    let steps = drain(&mut cluster.client(cluster.wait_ready()));
    assert_eq!(steps.len(), OVERFLOW_KEYS.end);
    for (key, mut steps) in steps {
        // A lease that expires repeats its step.
        steps.dedup();
        assert_eq!(steps, Vec::from_iter(0..TASKS_PER_KEY), "key {key}");
    }
    assert_same_state(&cluster);
}
