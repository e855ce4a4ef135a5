//! Tasks that wait far from now lie on disk: they are there after a restart, and new nodes are given
//! them while others are submitted and fire.
//!
//! `FAR_TASKS=1000000 FAR_RATE=1000 cargo test --release --test nodes far:: -- --ignored` is the large
//! run.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::explained::assert_explained;
use crate::support::http::Client;
use crate::support::load::StopOnDrop;
use crate::support::node::Node;
use crate::support::receiver::Receiver;
use crate::support::work::{is_purged, submit_all, submit_surely, task, wait_stages};
use crate::support::{deadline, now_ms, pass_until, wait_for};
use horolog::model::Time;
use serde_json::Value;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Lines of one batch of far tasks.
const BATCH: u64 = 1_000;
/// Far tasks are due over so many days, beginning tomorrow.
const DAYS: u64 = 30;
const DAY_MS: u64 = 86_400_000;
/// Near tasks are submitted so long before they are due.
const AHEAD_MS: u64 = 2_000;
/// Near tasks are submitted in so many batches a second.
const BEATS: u64 = 5;

fn asked(name: &str, usual: u64) -> u64 {
    #[allow(clippy::disallowed_methods)] // a test asks its caller
    let asked = std::env::var(name).ok();
    asked.map_or(usual, |n| {
        n.parse().unwrap_or_else(|_| panic!("{name} is a number"))
    })
}

fn far_due(n: u64, count: u64, from: u64) -> u64 {
    from + DAY_MS + n * (DAYS * DAY_MS / count)
}

/// Submits far tasks `far-0`… through every node.
fn load(cluster: &Cluster, count: u64, from: u64, url: &str) {
    let clients = cluster.clients();
    let nodes = clients.len() as u64;
    std::thread::scope(|scope| {
        for (k, mut client) in (0..).zip(clients) {
            scope.spawn(move || {
                for batch in (k..count.div_ceil(BATCH)).step_by(nodes as usize) {
                    let of = batch * BATCH..count.min((batch + 1) * BATCH);
                    let tasks: Vec<Value> = of
                        .map(|n| task(&format!("far-{n}"), far_due(n, count, from), url))
                        .collect();
                    submit_all(&mut client, &tasks);
                }
            });
        }
    });
}

/// Asserts that a node, asked for itself alone, has a sample of the far tasks as they were given.
#[track_caller]
fn assert_sample(client: &mut Client, count: u64, from: u64, sample: u64) {
    for k in 0..sample {
        let n = k * 7_919 % count;
        let answer = client.get(&format!("/v1/tasks/test/far-{n}?read=local"));
        let answer = answer.unwrap();
        assert_eq!(answer.status, 200, "far-{n}: {}", answer.text());
        let task = answer.json();
        assert_eq!(task["stage"], "scheduled", "{task}");
        let due = Time::parse(task["due_at"].as_str().unwrap()).unwrap();
        assert_eq!(due, Time(far_due(n, count, from)), "{task}");
    }
}

/// A node's role, as another one sees it.
fn role(client: &mut Client, id: u64) -> Option<String> {
    let view = client.get("/v1/cluster").ok()?.json();
    let nodes = view["nodes"].as_array()?;
    let node = nodes.iter().find(|node| node["id"] == id)?;
    node["role"].as_str().map(str::to_owned)
}

/// What of a snapshot lies in a node's directory and is not whole.
fn unfinished(node: &Node) -> Vec<String> {
    let names = std::fs::read_dir(node.dir.join("state"))
        .into_iter()
        .flatten();
    let names = names.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter(|name| name.ends_with(".installing")).collect()
}

/// Submits near tasks at a steady rate until it is told to stop; returns how many.
fn feed(mut client: Client, url: &str, rate: u64, stop: &AtomicBool, gate: &Mutex<()>) -> u64 {
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        drop(gate.lock());
        let next = now_ms() + 1_000 / BEATS;
        let due = now_ms() + AHEAD_MS;
        let near: Vec<Value> = (n..n + rate / BEATS)
            .map(|n| task(&format!("near-{n}"), due, url))
            .collect();
        submit_all(&mut client, &near);
        n += rate / BEATS;
        pass_until(next);
    }
    n
}

/// Starts a node that joins through another, and stops its process while it takes in the state.
fn join_and_pause(cluster: &mut Cluster, id: u64, through: u64) {
    let mut node = Node::new(cluster.root(), id);
    let through = cluster.node(through).peer.to_string();
    node.args = vec!["--join".into(), through];
    node.env = cluster.nodes[0].env.clone();
    node.start();
    // A small snapshot can be installed between two polls of `wait_for`.
    let deadline_ms = now_ms() + deadline().as_millis() as u64;
    while unfinished(&node).is_empty() {
        assert!(now_ms() < deadline_ms, "no partial snapshot on node {id}");
        pass_until(now_ms() + 1);
    }
    node.pause();
    cluster.nodes.push(node);
}

#[track_caller]
fn assert_learner(client: &mut Client, id: u64) {
    assert_eq!(role(client, id).as_deref(), Some("learner"), "node {id}");
}

/// Waits for a node to install a snapshot under load, and then to vote. The load pauses in
/// between: on a slow machine the short log is purged faster than a snapshot is installed.
fn wait_votes(client: &mut Client, node: &Node, gate: &Mutex<()>) {
    let id = node.id;
    wait_for("an installed snapshot", || {
        node.said().contains("took in a snapshot").then_some(())
    });
    let _paused = gate.lock();
    wait_for("a voter with the state", || {
        (role(client, id).as_deref() == Some("follower")).then_some(())
    });
}

/// One node becomes three. What a new node lacks takes its time; until it has it, nobody waits for it.
#[test]
fn a_node_votes_when_it_has_the_state_and_not_before() {
    grow_to_three(5_000, 20);
}

#[test]
#[ignore = "soak"]
fn soak_grow_to_three() {
    grow_to_three(asked("FAR_TASKS", 10_000), asked("FAR_RATE", 100));
}

fn grow_to_three(count: u64, rate: u64) {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1)
        .set("HOROLOG_RAFT_SNAPSHOT_ENTRIES", 50)
        .set("HOROLOG_RAFT_KEPT_ENTRIES", 10)
        .start();
    let from = now_ms();
    load(&cluster, count, from, &receiver.url);
    println!("{count} far tasks were taken in {} ms", now_ms() - from);

    let gate = Mutex::new(());
    let stop = AtomicBool::new(false);
    let (feeder, url) = (cluster.client(1), receiver.url.clone());
    let near = std::thread::scope(|scope| {
        let fed = scope.spawn(|| feed(feeder, &url, rate, &stop, &gate));
        let ends = StopOnDrop(&stop);
        let mut first = cluster.client(1);
        wait_for("a purged log", || is_purged(&mut first).then_some(()));
        let began = now_ms();
        join_and_pause(&mut cluster, 2, 1);
        // More tasks than can be pending are delivered while the new node is stalled.
        receiver.wait_tasks(receiver.count() + 3 * rate as usize);
        assert_learner(&mut first, 2);
        // It begins anew.
        cluster.node(2).kill();
        assert_eq!(unfinished(cluster.node(2)).len(), 1);
        cluster.node(2).start();
        wait_votes(&mut first, cluster.node(2), &gate);
        wait_for("no partial snapshot", || {
            unfinished(cluster.node(2)).is_empty().then_some(())
        });
        println!("node 2 votes after {} ms", now_ms() - began);

        let began = now_ms();
        wait_for("a purged log", || {
            is_purged(&mut cluster.client(2)).then_some(())
        });
        join_and_pause(&mut cluster, 3, 2);
        assert_learner(&mut first, 3);
        // Whoever leads next knows that it is to vote.
        let leader = cluster.client(2).get("/v1/cluster").unwrap().json()["leader"].as_u64();
        cluster.operate(1, &["lead", &(3 - leader.unwrap()).to_string()]);
        assert_learner(&mut first, 3);
        cluster.node(3).resume();
        wait_votes(&mut first, cluster.node(3), &gate);
        println!("node 3 votes after {} ms", now_ms() - began);
        drop(ends);
        fed.join().unwrap()
    });
    receiver.wait_tasks(near as usize);
    let [p50, p99, worst] = receiver.lateness_ms();
    println!("of {near} near tasks, lateness p50 {p50}, p99 {p99}, max {worst} ms");

    receiver.assert_sound();
    assert_explained(&cluster, &receiver).assert_graceful();
    let mut third = cluster.client(3);
    let expected = [("done".to_owned(), near), ("scheduled".to_owned(), count)];
    wait_stages(&mut third, &expected.into());
    assert_same_state(&cluster);
    assert_sample(&mut third, count, from, 200);

    // And it has them on disk: alone of all it is stopped and started.
    cluster.node(3).kill();
    cluster.node(3).start();
    cluster.wait_ready();
    let again = submit_surely(
        &mut cluster.client(3),
        &task("far-0", far_due(0, count, from), &receiver.url),
    );
    assert_eq!(again.status, 200, "known from disk: {}", again.text());
    assert_sample(&mut cluster.client(3), count, from, 100);
}
