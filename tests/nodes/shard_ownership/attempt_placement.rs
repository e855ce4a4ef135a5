//! Tests of a task's `placement` setting, which selects the node that delivers the task. That need
//! not be the node that owns the task's shard.

use super::*;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::{ANY_TASK, Arrival, Reply};
use crate::support::node_process::Node;
use crate::support::redelivery_checks::assert_redeliveries_explained;
use crate::support::replica_consistency::assert_same_state;
use crate::support::sleep_until;
use crate::support::task_helpers::{APP, submit_all, submit_spread, wait_all_done};
use serde_json::json;

/// The setting for a node's labels, used for placement by label.
const LABELS: &str = "HOROLOG_NODE_LABELS";

fn placed_task(id: &str, due_ms: u64, url: &str, placement: &Value) -> Value {
    let mut task = task(id, due_ms, url);
    task["placement"] = placement.clone();
    task["retry"] = json!({ "attempts": 3, "backoff": { "fixed": "100ms" } });
    task
}

/// Runs a batch of tasks with the given placement to completion and returns their deliveries.
#[track_caller]
fn run(cluster: &Cluster, receiver: &Receiver, name: &str, placement: &Value) -> Vec<Arrival> {
    const COUNT: usize = 24;
    let due = now_ms() + 300;
    let ids: Vec<String> = (0..COUNT).map(|n| format!("{name}-{n}")).collect();
    let tasks: Vec<Value> = ids
        .iter()
        .map(|id| placed_task(id, due, &receiver.url, placement))
        .collect();
    submit_all(&mut cluster.client(1), &tasks);
    wait_for(&format!("{COUNT} tasks of {name}"), || {
        let done = ids
            .iter()
            .all(|id| stage(&mut cluster.client(1), id) == "done");
        done.then_some(())
    });
    let mut arrivals = receiver.arrivals();
    arrivals.retain(|arrival| ids.contains(&arrival.id));
    arrivals
}

fn get(client: &mut Client, id: &str, suffix: &str) -> Value {
    client
        .query(&format!("/v1/tasks/{APP}/{id}{suffix}"))
        .json()
}

fn stage(client: &mut Client, id: &str) -> String {
    get(client, id, "")["stage"]
        .as_str()
        .unwrap_or("")
        .to_owned()
}

/// Counts the deliveries per node.
fn by_node(arrivals: &[Arrival]) -> BTreeMap<u64, usize> {
    let mut counts = BTreeMap::new();
    for arrival in arrivals {
        *counts.entry(arrival.node).or_default() += 1;
    }
    counts
}

/// Returns a task's first history event of `kind`.
fn event_of(client: &mut Client, id: &str, kind: &str) -> Value {
    let events = get(client, id, "/events")["events"].clone();
    let found = events
        .as_array()
        .unwrap()
        .iter()
        .find(|e| e["kind"] == kind);
    found
        .cloned()
        .unwrap_or_else(|| panic!("{id} has no {kind}: {events}"))
}

#[test]
fn each_placement_selects_expected_nodes() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3);
    cluster
        .node(2)
        .env
        .push((LABELS.into(), "gpu=yes,zone=a".into()));
    let cluster = cluster.start();
    wait_balanced(&cluster, 1, &[1, 2, 3]);
    wait_for("the labels of node 2", || {
        (cluster.view(3)["nodes"][1]["labels"] == json!({ "gpu": "yes", "zone": "a" }))
            .then_some(())
    });

    let round_robin = by_node(&run(&cluster, &receiver, "turns", &json!("round_robin")));
    println!("round_robin: {round_robin:?}");
    assert!(
        round_robin.len() == 3 && round_robin.values().all(|n| (4..=12).contains(n)),
        "{round_robin:?}"
    );
    let random = by_node(&run(&cluster, &receiver, "drawn", &json!("random")));
    println!("random: {random:?}");
    assert!(random.len() > 1, "{random:?}");

    // With `hash` placement, a task is always delivered by the same node, whether or not that node
    // owns its shard. The task's history names the node.
    let hashed = run(&cluster, &receiver, "hashed", &json!("hash"));
    assert_eq!(by_node(&hashed).len(), 3, "{:?}", by_node(&hashed));
    let mut client = cluster.client(1);
    let mut elsewhere = 0;
    for arrival in &hashed {
        let done = event_of(&mut client, &arrival.id, "done");
        assert_eq!(done["node"], arrival.node, "{done}");
        let attempts = get(&mut client, &arrival.id, "/attempts");
        assert_eq!(attempts["attempts"][0]["node"], arrival.node, "{attempts}");
        let owner = get(&mut client, &arrival.id, "")["owner"].as_u64().unwrap();
        elsewhere += u64::from(owner != arrival.node);
        let path = format!("/v1/tasks/{APP}/{}/run", arrival.id);
        assert_eq!(
            client
                .post(&path, &json!({ "again": true }))
                .unwrap()
                .status,
            200
        );
    }
    assert!(
        elsewhere > 0,
        "some attempts ran on a node other than their owner"
    );
    wait_for("the second deliveries", || {
        let twice = hashed
            .iter()
            .all(|a| receiver.delivery_counts()[&a.id] == 2);
        twice.then_some(())
    });
    for arrival in &hashed {
        let nodes = receiver
            .arrivals()
            .into_iter()
            .filter(|a| a.id == arrival.id);
        assert!(nodes.map(|a| a.node).all(|node| node == arrival.node));
    }

    let labelled = by_node(&run(
        &cluster,
        &receiver,
        "gpu",
        &json!({ "label": "gpu=yes" }),
    ));
    assert_eq!(labelled.into_keys().collect::<Vec<_>>(), [2]);

    // The `leader` placement sends tasks to the new leader after a leadership transfer.
    let leader = cluster.wait_ready();
    let before = by_node(&run(&cluster, &receiver, "lead-a", &json!("leader")));
    assert_eq!(before.into_keys().collect::<Vec<_>>(), [leader]);
    let next = leader % 3 + 1;
    cluster.operate(leader, &["lead", &next.to_string()]);
    assert_eq!(cluster.wait_ready(), next);
    let after = by_node(&run(&cluster, &receiver, "lead-b", &json!("leader")));
    assert_eq!(after.into_keys().collect::<Vec<_>>(), [next]);

    // With `broadcast` placement, every node delivers the task once. If one delivery fails, all
    // nodes deliver it again.
    let all = run(&cluster, &receiver, "all", &json!("broadcast"));
    assert_eq!(by_node(&all), BTreeMap::from([(1, 24), (2, 24), (3, 24)]));
    receiver.script("odd", [500, 200].map(Reply::Status).to_vec());
    submit_all(
        &mut client,
        &[placed_task(
            "odd",
            now_ms() + 500,
            &receiver.url,
            &json!("broadcast"),
        )],
    );
    wait_for("a broadcast that failed once", || {
        (stage(&mut client, "odd") == "done").then_some(())
    });
    assert_eq!(receiver.delivery_counts()["odd"], 6);
    let failed = event_of(&mut client, "odd", "retry");
    let error = failed["error"].as_str().unwrap();
    assert!(
        error.contains("HTTP 500") && error.contains("node "),
        "{error}"
    );

    // A task whose placement requires a node label that no node has must wait, and can still be
    // updated.
    let nowhere = placed_task(
        "nowhere",
        now_ms(),
        &receiver.url,
        &json!({ "label": "gpu=no" }),
    );
    submit_all(&mut client, &[nowhere]);
    wait_for("the task to be triggered", || {
        (stage(&mut client, "nowhere") == "triggered").then_some(())
    });
    let waited = now_ms() + 1_000;
    sleep_until(waited);
    assert_eq!(stage(&mut client, "nowhere"), "triggered");
    assert!(!receiver.delivery_counts().contains_key("nowhere"));
    let changed = client.send(
        "PATCH",
        &format!("/v1/tasks/{APP}/nowhere"),
        "application/json",
        json!({ "placement": { "label": "zone=a" } })
            .to_string()
            .as_bytes(),
    );
    assert_eq!(changed.unwrap().status, 200);
    wait_for("the updated task to finish", || {
        (stage(&mut client, "nowhere") == "done").then_some(())
    });
    assert_eq!(event_of(&mut client, "nowhere", "done")["node"], 2);
    receiver.assert_never_early();
    assert_same_state(&cluster);
}

/// Runs broadcasts on three nodes, and asserts that losing a follower fails none of their attempts.
/// The follower is lost once the receiver holds all requests, or else just before the submits.
fn assert_broadcasts_survive(lose: fn(&mut Node), during_delivery: bool) {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    wait_balanced(&cluster, leader, &[1, 2, 3]);
    let victim = leader % 3 + 1;
    let mut client = cluster.client(leader);
    let ids: Vec<String> = (0..12).map(|n| format!("all-{n}")).collect();
    let broadcast = |id: &String| {
        let mut task = placed_task(id, now_ms(), &receiver.url, &json!("broadcast"));
        task["target"]["http"]["timeout"] = json!("10m");
        task
    };
    let tasks: Vec<Value> = ids.iter().map(broadcast).collect();

    // The others take the node for live until it has missed their heartbeats for a while.
    if during_delivery {
        receiver.script(ANY_TASK, vec![Reply::Gate]);
        submit_all(&mut client, &tasks);
        wait_for("every node's requests", || {
            (receiver.arrivals().len() >= 3 * ids.len()).then_some(())
        });
        lose(cluster.node(victim));
        receiver.open("/");
    } else {
        lose(cluster.node(victim));
        submit_all(&mut client, &tasks);
    }
    for id in &ids {
        wait_for(&format!("{id} to finish"), || {
            (stage(&mut client, id) == "done").then_some(())
        });
        let events = get(&mut client, id, "/events").to_string();
        assert!(!events.contains(&format!("node {victim}:")), "{events}");
        assert!(receiver.delivery_counts().contains_key(id.as_str()));
    }
}

#[test]
fn broadcast_spends_no_retry_on_a_node_that_has_just_died() {
    assert_broadcasts_survive(Node::kill, false);
}

#[test]
fn broadcast_spends_no_retry_on_a_suspended_node() {
    assert_broadcasts_survive(|node| node.freeze(), false);
}

#[test]
fn broadcast_spends_no_retry_on_a_node_that_dies_while_delivering() {
    assert_broadcasts_survive(Node::kill, true);
}

#[test]
fn dead_broadcast_is_found_by_the_receivers_message() {
    let receiver = Receiver::start();
    let body = br#"{"error":"ledger closed"}"#.to_vec();
    receiver.script("all", vec![Reply::Body(410, body)]);
    let node = Node::single(&[]);
    let mut client = node.client();
    let task = placed_task("all", now_ms(), &receiver.url, &json!("broadcast"));
    submit_all(&mut client, &[task]);
    wait_for("the task to fail", || {
        (stage(&mut client, "all") == "dead").then_some(())
    });
    let found = node.get("/v1/tasks?stage=dead&search=ledger").json();
    assert_eq!(found["tasks"][0]["id"], "all", "{found}");
}

#[test]
fn overloaded_node_offloads_and_lost_executor_costs_one_redispatch() {
    const COUNT: u64 = 36;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3);
    // The node to overload. It is limited to two concurrent deliveries.
    let full = 1;
    cluster
        .node(full)
        .env
        .push(("HOROLOG_CALLBACKS_TOTAL".into(), "2".into()));
    cluster.node(3).env.push((LABELS.into(), "gpu=yes".into()));
    let mut cluster = cluster.start();
    wait_balanced(&cluster, full, &[1, 2, 3]);
    // Hold back every response until all deliveries have started. The node that allows only two
    // concurrent deliveries must then pass its other tasks to other nodes.
    receiver.script(ANY_TASK, vec![Reply::Gate]);
    let mut held = tasks("load", COUNT, now_ms(), 1, &receiver.url);
    for task in &mut held {
        task["target"]["http"]["timeout"] = json!("10m");
    }
    submit_spread(cluster.clients(), &held);
    receiver.wait_tasks(COUNT as usize);
    receiver.open("/");
    wait_all_done(cluster.clients(), COUNT);
    let mut client = cluster.client(full);
    let mut own = 0;
    let mut offloaded = 0;
    for arrival in receiver.arrivals() {
        let owner = get(&mut client, &arrival.id, "")["owner"].as_u64().unwrap();
        match (owner == full, arrival.node == full) {
            (true, true) => own += 1,
            (true, false) => offloaded += 1,
            (false, at_full) => assert!(!at_full, "no node offloads to a full node"),
        }
        let done = event_of(&mut client, &arrival.id, "done");
        assert_eq!(done["node"], arrival.node, "{done}");
    }
    println!(
        "node {full}, limit of two: {own} local, {offloaded} offloaded; lateness {:?} ms",
        receiver.lateness_ms()
    );
    assert!(
        offloaded > own && own > 0,
        "{own} local, {offloaded} offloaded"
    );
    receiver.assert_timely_and_ordered();

    // Kill the node that delivers on behalf of the shard's owner, while its attempts are in flight.
    let hang = Reply::Hang;
    let ids: Vec<String> = (0..12).map(|n| format!("gone-{n}")).collect();
    let due = now_ms() + 1_000;
    let mut gone: Vec<Value> = Vec::new();
    for id in &ids {
        receiver.script(id, vec![hang.clone(), Reply::Status(200)]);
        let mut task = placed_task(id, due, &receiver.url, &json!({ "label": "gpu=yes" }));
        task["target"]["http"]["timeout"] = json!("10m");
        gone.push(task);
    }
    submit_all(&mut client, &gone);
    receiver.wait_tasks((COUNT + 12) as usize);
    let owners: BTreeMap<String, u64> = ids
        .iter()
        .map(|id| {
            (
                id.clone(),
                get(&mut client, id, "")["owner"].as_u64().unwrap(),
            )
        })
        .collect();
    cluster.node(3).kill();
    cluster.node(3).start();
    wait_for("the interrupted tasks to finish", || {
        let done = ids.iter().all(|id| stage(&mut client, id) == "done");
        done.then_some(())
    });
    let mut lost = 0;
    for id in &ids {
        let events = get(&mut client, id, "/events")["events"].clone();
        let events = events.as_array().unwrap();
        let redispatches = |cause: &str| {
            let matches = |e: &&Value| e["kind"] == "redispatched" && e["by"] == cause;
            events.iter().filter(matches).count()
        };
        assert_eq!(receiver.delivery_counts()[id], 2, "{events:?}");
        if owners[id] != 3 {
            assert_eq!(redispatches("performer"), 1, "{events:?}");
            lost += 1;
        }
        assert_eq!(event_of(&mut client, id, "done")["node"], 3);
    }
    println!("{lost} of 12 were on the remote executor when it was killed, one redispatch each");
    assert!(lost > 0, "{owners:?}");
    receiver.assert_never_early();
    assert_redeliveries_explained(&cluster, &receiver);
    cluster.wait_ready();
    assert_same_state(&cluster);
}
