//! Growing a cluster whose state is mostly tasks on disk. New nodes receive them in a snapshot
//! while other tasks are submitted and delivered, and still have them after a restart.
//!
//! For the large run: `FAR_TASKS=1000000 FAR_RATE=1000 cargo test --release --test nodes
//! join_with_snapshot:: -- --ignored`.

use crate::support::background_load::StopOnDrop;
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::Node;
use crate::support::redelivery_checks::assert_redeliveries_explained;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{is_purged, submit_all, submit_until_acked, task, wait_stages};
use crate::support::{deadline, now_ms, sleep_until, wait_for};
use horolog::model::Time;
use serde_json::Value;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Number of far-future tasks per batch request.
const BATCH: u64 = 1_000;
/// Far-future tasks are spread over this many days, starting tomorrow.
const DAYS: u64 = 30;
const DAY_MS: u64 = 86_400_000;
/// Delay of the tasks that fire during the test.
const AHEAD_MS: u64 = 2_000;
const BATCHES_PER_SECOND: u64 = 5;

fn env_or(name: &str, default: u64) -> u64 {
    #[allow(clippy::disallowed_methods)] // The test size is configured through the environment.
    let value = std::env::var(name).ok();
    value.map_or(default, |n| {
        n.parse()
            .unwrap_or_else(|_| panic!("{name} must be a number"))
    })
}

fn far_due(n: u64, count: u64, from: u64) -> u64 {
    from + DAY_MS + n * (DAYS * DAY_MS / count)
}

/// Submits the far-future tasks `far-0`, `far-1`, … through all nodes.
fn load(cluster: &Cluster, count: u64, from: u64, url: &str) {
    let clients = cluster.clients();
    let nodes = clients.len() as u64;
    std::thread::scope(|scope| {
        for (k, mut client) in (0..).zip(clients) {
            scope.spawn(move || {
                for batch in (k..count.div_ceil(BATCH)).step_by(nodes as usize) {
                    let range = batch * BATCH..count.min((batch + 1) * BATCH);
                    let tasks: Vec<Value> = range
                        .map(|n| task(&format!("far-{n}"), far_due(n, count, from), url))
                        .collect();
                    submit_all(&mut client, &tasks);
                }
            });
        }
    });
}

/// Asserts that the node's local state has a sample of the far-future tasks with their original due
/// times.
#[track_caller]
fn assert_sample(client: &mut Client, count: u64, from: u64, sample: u64) {
    for k in 0..sample {
        let n = k * 7_919 % count;
        let response = client.get(&format!("/v1/tasks/test/far-{n}?read=local"));
        let response = response.unwrap();
        assert_eq!(response.status, 200, "far-{n}: {}", response.text());
        let task = response.json();
        assert_eq!(task["stage"], "scheduled", "{task}");
        let due = Time::parse(task["due_at"].as_str().unwrap()).unwrap();
        assert_eq!(due, Time(far_due(n, count, from)), "{task}");
    }
}

/// Returns the role of node `id` as seen by the client's node.
fn role(client: &mut Client, id: u64) -> Option<String> {
    let view = client.get("/v1/cluster").ok()?.json();
    let nodes = view["nodes"].as_array()?;
    let node = nodes.iter().find(|node| node["id"] == id)?;
    node["role"].as_str().map(str::to_owned)
}

/// Returns the partially installed snapshot files in a node's directory.
fn partial_snapshots(node: &Node) -> Vec<String> {
    let names = std::fs::read_dir(node.dir.join("state"))
        .into_iter()
        .flatten();
    let names = names.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter(|name| name.ends_with(".installing")).collect()
}

/// Submits short-delay tasks at `rate` per second until `stop` is set. Returns their number.
fn submit_steadily(
    mut client: Client,
    url: &str,
    rate: u64,
    stop: &AtomicBool,
    gate: &Mutex<()>,
) -> u64 {
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        drop(gate.lock());
        let next = now_ms() + 1_000 / BATCHES_PER_SECOND;
        let due = now_ms() + AHEAD_MS;
        let near: Vec<Value> = (n..n + rate / BATCHES_PER_SECOND)
            .map(|n| task(&format!("near-{n}"), due, url))
            .collect();
        submit_all(&mut client, &near);
        n += rate / BATCHES_PER_SECOND;
        sleep_until(next);
    }
    n
}

/// Starts a node that joins via node `through`, and pauses its process while it installs a
/// snapshot.
fn join_and_pause(cluster: &mut Cluster, id: u64, through: u64) {
    let mut node = Node::new(cluster.root(), id);
    let through = cluster.node(through).peer.to_string();
    node.args = vec!["--join".into(), through];
    node.env = cluster.nodes[0].env.clone();
    node.start();
    // Poll in a tight loop instead of using `wait_for`, which polls so rarely that it could miss
    // the installation of a small snapshot.
    let deadline_ms = now_ms() + deadline().as_millis() as u64;
    while partial_snapshots(&node).is_empty() {
        assert!(now_ms() < deadline_ms, "no partial snapshot on node {id}");
        sleep_until(now_ms() + 1);
    }
    node.pause();
    cluster.nodes.push(node);
}

#[track_caller]
fn assert_learner(client: &mut Client, id: u64) {
    assert_eq!(role(client, id).as_deref(), Some("learner"), "node {id}");
}

/// Waits until a joining node has installed a snapshot, and then until it is promoted to voter.
/// Submits are held back between the two, because on a slow machine the log would be purged faster
/// than the node can catch up.
fn wait_promoted(client: &mut Client, node: &Node, gate: &Mutex<()>) {
    let id = node.id;
    wait_for("an installed snapshot", || {
        node.logs().contains("installed a snapshot").then_some(())
    });
    let _paused = gate.lock();
    wait_for("a voter with the state", || {
        (role(client, id).as_deref() == Some("follower")).then_some(())
    });
}

/// Grows one node to three. A new node stays a learner until it has the state, so no quorum waits
/// for it.
#[test]
fn learner_is_promoted_only_after_catching_up() {
    grow_to_three(5_000, 20);
}

#[test]
#[ignore = "soak"]
fn soak_grow_to_three() {
    grow_to_three(env_or("FAR_TASKS", 10_000), env_or("FAR_RATE", 100));
}

fn grow_to_three(count: u64, rate: u64) {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1)
        .set("HOROLOG_RAFT_SNAPSHOT_ENTRIES", 50)
        .set("HOROLOG_RAFT_KEPT_ENTRIES", 10)
        .start();
    let from = now_ms();
    load(&cluster, count, from, &receiver.url);
    println!(
        "{count} far-future tasks submitted in {} ms",
        now_ms() - from
    );

    let gate = Mutex::new(());
    let stop = AtomicBool::new(false);
    let feeder = cluster.client(1);
    let url = receiver.url.clone();
    let near = std::thread::scope(|scope| {
        let submitter = scope.spawn(|| submit_steadily(feeder, &url, rate, &stop, &gate));
        let stop_guard = StopOnDrop(&stop);
        let mut first = cluster.client(1);
        wait_for("a purged log", || is_purged(&mut first).then_some(()));
        let started = now_ms();
        join_and_pause(&mut cluster, 2, 1);
        // Check that deliveries continue while the new node is stalled. Wait for more tasks than
        // could have been submitted before the stall.
        receiver.wait_tasks(receiver.count() + 3 * rate as usize);
        assert_learner(&mut first, 2);
        // After a crash the snapshot transfer starts over.
        cluster.node(2).kill();
        assert_eq!(partial_snapshots(cluster.node(2)).len(), 1);
        cluster.node(2).start();
        wait_promoted(&mut first, cluster.node(2), &gate);
        wait_for("no partial snapshot", || {
            partial_snapshots(cluster.node(2)).is_empty().then_some(())
        });
        println!("node 2 votes after {} ms", now_ms() - started);

        let started = now_ms();
        wait_for("a purged log", || {
            is_purged(&mut cluster.client(2)).then_some(())
        });
        join_and_pause(&mut cluster, 3, 2);
        assert_learner(&mut first, 3);
        // The learner is still promoted to voter if the leader changes in the meantime.
        let leader = cluster.client(2).get("/v1/cluster").unwrap().json()["leader"].as_u64();
        cluster.operate(1, &["lead", &(3 - leader.unwrap()).to_string()]);
        assert_learner(&mut first, 3);
        cluster.node(3).resume();
        wait_promoted(&mut first, cluster.node(3), &gate);
        println!("node 3 votes after {} ms", now_ms() - started);
        drop(stop_guard);
        submitter.join().unwrap()
    });
    receiver.wait_tasks(near as usize);
    let [p50, p99, worst] = receiver.lateness_ms();
    println!("of {near} near tasks, lateness p50 {p50}, p99 {p99}, max {worst} ms");

    receiver.assert_timely_and_ordered();
    assert_redeliveries_explained(&cluster, &receiver).assert_graceful();
    let mut third = cluster.client(3);
    let expected = [("done".to_owned(), near), ("scheduled".to_owned(), count)];
    wait_stages(&mut third, &expected.into());
    assert_same_state(&cluster);
    assert_sample(&mut third, count, from, 200);

    // Restart only node 3, to check that it has stored the tasks durably.
    cluster.node(3).kill();
    cluster.node(3).start();
    cluster.wait_ready();
    let again = submit_until_acked(
        &mut cluster.client(3),
        &task("far-0", far_due(0, count, from), &receiver.url),
    );
    assert_eq!(
        again.status,
        200,
        "the repeated submit is recognised on disk: {}",
        again.text()
    );
    assert_sample(&mut cluster.client(3), count, from, 100);
}
