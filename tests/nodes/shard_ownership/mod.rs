//! Shard ownership: each node runs its share of the shards, and a lost node's share moves to the
//! others and later returns.
//!
//! Each test prints its measurements: `tests/all --test nodes shard_ownership:: -- --nocapture`.

mod attempt_placement;
use crate::support::background_load::{FULL, Load, LoadSize, SMALL};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{ANY_TASK, Receiver, Reply};
use crate::support::task_helpers::{submit_all, task, wait_all_done, wait_stages};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Builds `count` tasks whose due times are spread evenly over `span_ms`, starting at `from_ms`.
fn tasks(name: &str, count: u64, from_ms: u64, span_ms: u64, url: &str) -> Vec<Value> {
    let due = |n: u64| from_ms + n * span_ms / count;
    (0..count)
        .map(|n| task(&format!("{name}-{n:05}"), due(n), url))
        .collect()
}

/// Returns the number of shards per node, as seen by `observer`.
fn owned(cluster: &Cluster, observer: u64) -> BTreeMap<u64, u64> {
    let view = cluster.view(observer);
    let owned = view["shards"]["owned"].as_object().cloned().unwrap();
    let number = |(node, n): (String, Value)| (node.parse().unwrap(), n.as_u64().unwrap());
    owned.into_iter().map(number).collect()
}

/// Waits until exactly `nodes` own shards, in nearly equal numbers.
#[track_caller]
pub fn wait_balanced(cluster: &Cluster, observer: u64, nodes: &[u64]) -> BTreeMap<u64, u64> {
    let description = format!("shards spread over {nodes:?}");
    let mut last = BTreeMap::new();
    wait_for(&description, || {
        let now = owned(cluster, observer);
        if now != last {
            last = now;
            eprintln!("    shards: {last:?}");
        }
        let mean = 64 / nodes.len() as u64;
        let even = last.values().all(|n| n.abs_diff(mean) <= 1);
        (even && last.keys().copied().eq(nodes.iter().copied())).then(|| last.clone())
    })
}

/// Waits until each of three nodes has made about a third of the deliveries from now on.
#[track_caller]
fn wait_even_deliveries(load: &Load, receiver: &Receiver) {
    let before = receiver.count();
    wait_for("an even share of deliveries", || {
        load.advance();
        let arrivals = receiver.arrivals().split_off(before);
        let percent = |id| arrivals.iter().filter(|a| a.node == id).count() * 100 / arrivals.len();
        (1..=3)
            .all(|id| (25..=42).contains(&percent(id)))
            .then_some(())
    });
}

#[test]
fn shards_of_killed_node_move_and_return() {
    kill_owner(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_kill_owner() {
    kill_owner(FULL);
}

fn kill_owner(size: LoadSize) {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    wait_balanced(&cluster, 1, &[1, 2, 3]);
    let load = Load::start(&cluster, &receiver, size);
    wait_even_deliveries(&load, &receiver);

    let leader = cluster.wait_ready();
    let follower = leader % 3 + 1;
    cluster.node(follower).kill();
    let others: Vec<u64> = (1..=3).filter(|id| *id != follower).collect();
    wait_balanced(&cluster, leader, &others);
    load.advance();

    cluster.node(follower).start();
    wait_balanced(&cluster, leader, &[1, 2, 3]);
    wait_even_deliveries(&load, &receiver);
    load.finish(&cluster);
}

#[test]
fn paused_owner_loses_and_regains_shards() {
    pause_owner(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_pause_owner() {
    pause_owner(FULL);
}

fn pause_owner(size: LoadSize) {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    wait_balanced(&cluster, 1, &[1, 2, 3]);
    let load = Load::start(&cluster, &receiver, size);
    let leader = cluster.wait_ready();
    let follower = leader % 3 + 1;
    cluster.node(follower).freeze();
    let frozen = now_ms();
    load.advance();
    cluster.node(follower).resume();
    wait_balanced(&cluster, leader, &[1, 2, 3]);
    load.advance();
    load.finish(&cluster);
    receiver.assert_fenced(follower, frozen);
}

#[test]
fn graceful_shutdown_moves_shards_first() {
    stop_owner(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_stop_owner() {
    stop_owner(FULL);
}

fn stop_owner(size: LoadSize) {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    wait_balanced(&cluster, 1, &[1, 2, 3]);
    let load = Load::start(&cluster, &receiver, size);
    let leader = cluster.wait_ready();
    let follower = leader % 3 + 1;
    assert_eq!(cluster.node(follower).terminate().code(), Some(0));
    // The node exits only after the move of its shards has committed; a linearizable read makes the
    // move visible.
    cluster.client(leader).query("/v1/stats");
    let owners = owned(&cluster, leader);
    assert!(!owners.contains_key(&follower), "{owners:?}");
    load.advance();
    load.finish(&cluster).assert_graceful();
}

/// The drained node owns no shard, so only the node itself knows that it has restarted.
#[test]
fn cluster_restart_repeats_the_attempts_of_a_drained_node() {
    const TASKS: u64 = 24;
    let receiver = Receiver::start();
    receiver.script(ANY_TASK, vec![Reply::Hang]);
    let mut cluster = Cluster::new(3).start();
    wait_balanced(&cluster, 1, &[1, 2, 3]);
    let mut tasks = tasks("stray", TASKS, now_ms(), 0, &receiver.url);
    for task in &mut tasks {
        task["retry"] = json!({ "attempts": 1 });
        task["target"]["http"]["timeout"] = json!("10m");
    }
    submit_all(&mut cluster.client(1), &tasks);
    let running = [("running".into(), TASKS)].into();
    wait_stages(&mut cluster.client(1), &running);
    let leader = cluster.wait_ready();
    let drained = leader % 3 + 1;
    let next = (leader + 1) % 3 + 1;
    cluster.operate(leader, &["drain", &drained.to_string()]);

    // A new leader alone repeats nothing.
    cluster.operate(leader, &["lead", &next.to_string()]);
    cluster.operate(next, &["drain", &drained.to_string(), "--undo"]);
    wait_balanced(&cluster, next, &[1, 2, 3]);
    cluster.operate(next, &["drain", &drained.to_string()]);
    assert_eq!(receiver.count() as u64, TASKS);

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    receiver.script(ANY_TASK, vec![Reply::Status(200)]);
    let cluster = cluster.start();
    wait_all_done(cluster.clients(), TASKS);
}

#[test]
fn drains_node_and_transfers_leadership() {
    drain_and_transfer(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_drain_and_transfer() {
    drain_and_transfer(FULL);
}

fn drain_and_transfer(size: LoadSize) {
    let receiver = Receiver::slow();
    let cluster = Cluster::new(3).start();
    wait_balanced(&cluster, 1, &[1, 2, 3]);
    let load = Load::start(&cluster, &receiver, size);
    let leader = cluster.wait_ready();
    let drained = leader % 3 + 1;
    let next = (leader + 1) % 3 + 1;

    // Drain a node. The command can be sent to any node, which responds when the drained node owns
    // no more shards.
    let view = cluster.operate(next, &["drain", &drained.to_string()]);
    let owned = view["shards"]["owned"].as_object().unwrap();
    assert!(!owned.contains_key(&drained.to_string()), "{owned:?}");
    assert_eq!(
        view["nodes"][drained as usize - 1]["resigns"],
        true,
        "{view}"
    );
    for ineligible in [drained, 9] {
        let rejected = cluster.client(leader).post(
            "/v1/cluster/lead",
            &serde_json::json!({ "node": ineligible }),
        );
        assert_eq!(rejected.unwrap().status, 409, "node {ineligible}");
    }
    load.advance();

    cluster.operate(leader, &["drain", &drained.to_string(), "--undo"]);
    wait_balanced(&cluster, leader, &[1, 2, 3]);
    let view = cluster.operate(drained, &["lead", &next.to_string()]);
    assert_eq!(view["leader"], next, "{view}");
    load.advance();
    load.finish(&cluster).assert_graceful();
}
