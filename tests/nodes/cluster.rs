//! The life of a cluster as its users see it: three processes of the real binary under load, one
//! or all of them killed, stopped or paused, and what arrives at a receiver meanwhile.
//!
//! Each test prints its figures: `cargo test --test nodes cluster:: -- --nocapture`.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::explained::assert_explained;
use crate::support::http::Client;
use crate::support::receiver::Receiver;
use crate::support::work::{self, repeated, spread, submit_surely, task, wait_all_done};
use crate::support::{now_ms, pass, pass_until, seconds, wait_for};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// So many tasks, evenly due over a span that begins at an instant.
fn tasks(count: u64, from_ms: u64, span_ms: u64, url: &str) -> Vec<Value> {
    let due = |n: u64| from_ms + n * span_ms / count;
    (0..count)
        .map(|n| task(&format!("t-{n:05}"), due(n), url))
        .collect()
}

/// Second deliveries and tasks begun again, each with its reason.
#[track_caller]
fn explained(cluster: &Cluster, receiver: &Receiver) -> (usize, usize) {
    let explained = assert_explained(cluster, receiver);
    (explained.second, explained.again.len())
}

#[test]
fn the_leader_is_killed_in_the_middle_of_ten_thousand() {
    const COUNT: u64 = 10_000;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let from = now_ms() + 9_000;
    let tasks = tasks(COUNT, from, 20_000, &receiver.url);
    spread(cluster.clients(), &tasks);
    let left = from.saturating_sub(now_ms());
    println!("submitted {COUNT} through three nodes, {left} ms before the first is due");
    assert!(left > 0, "this machine is too slow for the test");

    pass_until(from + 10_000);
    let old = cluster.wait_ready();
    let killed = now_ms();
    cluster.node(old).kill();
    let seen = receiver.count();
    pass_until(killed + 5_000);
    cluster.node(old).start();
    let first = wait_for("the first delivery by the new leader", || {
        let arrivals = receiver.arrivals();
        let first = arrivals[seen..]
            .iter()
            .find(|a| a.at_us / 1_000 > killed + 500);
        first.map(|a| a.at_us / 1_000 - killed)
    });
    println!("first delivery {first} ms after the kill of node {old}, which led");
    assert!(first <= 8_000, "{first} ms");

    receiver.wait_tasks(COUNT as usize);
    cluster.wait_ready();
    wait_all_done(cluster.clients(), COUNT);
    receiver.assert_sound();
    let (second, open) = explained(&cluster, &receiver);
    let compared = assert_same_state(&cluster);
    let [p50, p99, max] = receiver.lateness_ms();
    println!(
        "delivered {COUNT}, second deliveries {second}, open at the kill {open}, lateness p50 \
         {p50} p99 {p99} max {max} ms, hashes equal at {compared} indexes"
    );
}

/// Submits single tasks through all nodes until told to stop; returns the acknowledged ones.
fn submit_load(cluster: &Cluster, stop: &AtomicBool, url: &str) -> BTreeSet<String> {
    let clients: Vec<Client> = (0..6).map(|n| cluster.client(n % 3 + 1)).collect();
    std::thread::scope(|scope| {
        let workers = clients.into_iter().enumerate().map(|(worker, mut client)| {
            scope.spawn(move || {
                let mut acknowledged = BTreeSet::new();
                for n in 0.. {
                    if stop.load(Ordering::SeqCst) {
                        break;
                    }
                    let id = format!("w{worker}-{n}");
                    let due = now_ms() + n * 37 % 3_000;
                    match work::submit(&mut client, &task(&id, due, url)) {
                        Ok(answer) if answer.is_ok() => drop(acknowledged.insert(id)),
                        // A node that is down is not worth a busy loop.
                        _ => pass(Duration::from_millis(20)),
                    }
                }
                acknowledged
            })
        });
        let workers: Vec<_> = workers.collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap())
            .collect()
    })
}

/// Asserts that every acknowledged task is in the log; returns how many tasks are.
#[track_caller]
fn assert_known(client: &mut Client, acknowledged: &BTreeSet<String>) -> usize {
    let known = work::list(client, "");
    let lost: Vec<_> = acknowledged
        .iter()
        .filter(|id| !known.contains_key(*id))
        .collect();
    assert!(lost.is_empty(), "I-1: acknowledged and lost: {lost:?}");
    known.len()
}

#[test]
fn all_three_are_killed_at_once_under_load() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).fast().start();
    let stop = AtomicBool::new(false);
    let (acknowledged, done_before) = std::thread::scope(|scope| {
        let load = scope.spawn(|| submit_load(&cluster, &stop, &receiver.url));
        pass(seconds(4));
        let done_before = work::list(&mut cluster.client(1), "&stage=done");
        for node in &cluster.nodes {
            node.signal(rustix::process::Signal::KILL);
        }
        stop.store(true, Ordering::SeqCst);
        (load.join().unwrap(), done_before)
    });
    cluster.nodes.iter_mut().for_each(|node| node.reap());
    let killed = now_ms();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let leader = cluster.wait_ready();
    let back = now_ms() - killed;
    let known = assert_known(&mut cluster.client(leader), &acknowledged);

    receiver.wait_tasks(known);
    wait_all_done(cluster.clients(), known as u64);
    receiver.assert_sound();
    let times = receiver.times();
    let again: Vec<_> = done_before.keys().filter(|id| times[*id] != 1).collect();
    assert!(again.is_empty(), "done, and yet delivered again: {again:?}");
    assert!(
        done_before.len() > 50 && acknowledged.len() > 100,
        "there was load"
    );
    let (second, open) = explained(&cluster, &receiver);
    assert_same_state(&cluster);
    println!(
        "{} acknowledged, {known} found, {} done before the kill, serving {back} ms after it, \
         second deliveries {second}, open at the kill {open}",
        acknowledged.len(),
        done_before.len()
    );
}

#[test]
fn a_leader_that_is_told_to_stop_hands_over() {
    const COUNT: u64 = 3_000;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let from = now_ms() + 4_000;
    spread(
        cluster.clients(),
        &tasks(COUNT, from, 10_000, &receiver.url),
    );
    let old = cluster.wait_ready();
    pass_until(from + 2_000);
    let stop = AtomicBool::new(false);
    let (acknowledged, told, took) = std::thread::scope(|scope| {
        let load = scope.spawn(|| submit_load(&cluster, &stop, &receiver.url));
        pass_until(from + 4_000);
        let told = now_ms();
        let leader = cluster.nodes.iter().find(|node| node.id == old).unwrap();
        leader.signal(rustix::process::Signal::TERM);
        let took = wait_for("the end of the old leader", || {
            (!leader.is_alive()).then(|| now_ms() - told)
        });
        pass_until(from + 6_000);
        stop.store(true, Ordering::SeqCst);
        (load.join().unwrap(), told, took)
    });
    let status = cluster.node(old).exits();
    assert_eq!(status.code(), Some(0));
    let leader = cluster.wait_ready();
    let known = assert_known(&mut cluster.client(leader), &acknowledged);
    receiver.wait_tasks(known);
    let gap = receiver.longest_gap_ms(told, from + 9_900);
    cluster.node(old).start();
    cluster.wait_ready();
    wait_all_done(cluster.clients(), known as u64);
    receiver.assert_sound();
    let (second, open) = explained(&cluster, &receiver);
    assert_same_state(&cluster);
    println!(
        "stopped in {took} ms, {} acknowledged meanwhile, longest gap of dispatches {gap} ms, \
         second deliveries {second}, begun again {open}",
        acknowledged.len()
    );
    // What moves as planned comes once; a machine so busy that leases run out is another matter.
    let taken = assert_explained(&cluster, &receiver).again;
    let taken = taken.iter().filter(|task| task.was_taken()).count();
    assert!(second <= taken, "a graceful stop repeats nothing");
    assert!(
        gap < 2_500,
        "a hand-over is quicker than an election: {gap} ms"
    );
}

#[test]
fn a_leader_pauses_for_eight_seconds() {
    const COUNT: u64 = 4_000;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let from = now_ms() + 4_000;
    spread(
        cluster.clients(),
        &tasks(COUNT, from, 14_000, &receiver.url),
    );
    let old = cluster.wait_ready();
    pass_until(from + 3_000);
    let paused = now_ms();
    cluster.node(old).pause();
    pass_until(paused + 8_000);
    cluster.node(old).resume();
    receiver.wait_tasks(COUNT as usize);
    cluster.wait_ready();
    wait_all_done(cluster.clients(), COUNT);
    receiver.assert_never_early();
    // A call may be on its way out when the pause begins, and come after its successor: that is
    // what the fence is for. Nothing is begun after the pause.
    let stale = receiver.stale();
    for arrival in &stale {
        let (due, at) = (arrival.due_ms, arrival.at_us / 1_000);
        assert!(
            due <= paused && at <= paused + 10_000,
            "I-15: begun without a lease: {arrival:?}"
        );
    }
    let gap = receiver.longest_gap_ms(paused, from + 14_000);
    let (second, open) = explained(&cluster, &receiver);
    assert_same_state(&cluster);
    println!(
        "longest gap {gap} ms, second deliveries {second}, open at the pause {open}, \
         late ones that the fence tells {}",
        stale.len()
    );
    assert!(gap < 8_000, "another node took over: {gap} ms");
}

#[test]
fn a_single_node_is_killed_under_load() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1).fast().start();
    let mut acknowledged = BTreeSet::new();
    let mut killed = Vec::new();
    for round in 0..3 {
        let mut client = cluster.client(1);
        let until = now_ms() + 1_500;
        for n in 0u64.. {
            if now_ms() >= until {
                break;
            }
            let id = format!("r{round}-{n}");
            let due = now_ms() + n * 31 % 2_000;
            submit_surely(&mut client, &task(&id, due, &receiver.url));
            acknowledged.insert(id);
        }
        cluster.node(1).kill();
        killed.push(now_ms());
        cluster.node(1).start();
        cluster.wait_ready();
    }
    let count = acknowledged.len();
    receiver.wait_tasks(count);
    wait_all_done(cluster.clients(), count as u64);
    receiver.assert_sound();
    assert_eq!(
        receiver.times().into_keys().collect::<BTreeSet<_>>(),
        acknowledged
    );
    let again = repeated(&mut cluster.client(1));
    for (id, n) in receiver.times() {
        let open = again
            .get(&id)
            .is_some_and(|kinds| kinds.iter().any(|k| k == "redispatched"));
        assert!(n == 1 || open, "I-17: {id} came {n} times");
    }
    let second = receiver.count() - count;
    println!("{count} tasks over three kills, second deliveries {second}");
}

/// What a node may use of a core when nothing happens. A build that is not optimized needs several times as
/// much, and twice that on a slow machine; whatever looks again without a pause needs far more.
const IDLE_SHARE_MAX: f64 = if cfg!(debug_assertions) { 0.15 } else { 0.02 };

/// Watches an idle cluster; returns the highest share of a core that a node used.
fn idle(span: Duration) -> f64 {
    let cluster = Cluster::new(3).start();
    let index = |cluster: &Cluster| -> BTreeMap<u64, u64> {
        let nodes = cluster.view(1)["nodes"].as_array().cloned().unwrap();
        let at = |n: &Value| {
            (
                n["id"].as_u64().unwrap(),
                n["last_applied"].as_u64().unwrap(),
            )
        };
        nodes.iter().map(at).collect()
    };
    // What follows the forming of a cluster is not idleness yet.
    assert_same_state(&cluster);
    pass(seconds(2));
    let before = index(&cluster);
    let used: Vec<_> = cluster.nodes.iter().map(|node| node.cpu()).collect();
    pass(span);
    let used = cluster
        .nodes
        .iter()
        .zip(used)
        .map(|(node, before)| node.cpu() - before);
    let shares: Vec<f64> = used
        .map(|cpu| cpu.as_secs_f64() / span.as_secs_f64())
        .collect();
    assert_eq!(index(&cluster), before, "an idle cluster writes nothing");
    println!("shares of a core: {shares:.4?}");
    shares.into_iter().fold(0.0, f64::max)
}

#[test]
fn idle_nodes_do_nothing() {
    assert!(idle(seconds(20)) < IDLE_SHARE_MAX);
}

/// The same, longer: `cargo test --test nodes idle_for_a_minute -- --ignored`.
#[test]
#[ignore = "takes a minute"]
fn idle_for_a_minute() {
    assert!(idle(seconds(60)) < IDLE_SHARE_MAX);
}
