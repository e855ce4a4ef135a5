//! The life of a cluster as its users see it: three processes of the real binary under load, one
//! or all of them killed, stopped or paused, and what arrives at a receiver meanwhile.
//!
//! Each test prints its figures: `cargo test --test nodes cluster:: -- --nocapture`.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::explained::assert_explained;
use crate::support::http::Client;
use crate::support::load::{FULL, Load, SMALL, Size, StopOnDrop};
use crate::support::receiver::Receiver;
use crate::support::work::{self, repeated, submit_surely, task, wait_all_done};
use crate::support::{now_ms, pass, seconds, wait_for, wait_for_count};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Second deliveries and tasks begun again, each with its reason.
#[track_caller]
fn explained(cluster: &Cluster, receiver: &Receiver) -> (usize, usize) {
    let explained = assert_explained(cluster, receiver);
    (explained.second, explained.again.len())
}

#[test]
fn the_leader_is_killed_under_load() {
    kill_leader(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_kill_leader() {
    kill_leader(FULL);
}

fn kill_leader(size: Size) {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    let load = Load::start(&cluster, &receiver, size);
    let old = cluster.wait_ready();
    cluster.node(old).kill();
    load.advance();
    cluster.node(old).start();
    cluster.wait_ready();
    load.advance();
    load.finish(&cluster);
    receiver.assert_sound();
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
    let mut cluster = Cluster::new(3).start();
    let stop = AtomicBool::new(false);
    let (acknowledged, done_before) = std::thread::scope(|scope| {
        let load = scope.spawn(|| submit_load(&cluster, &stop, &receiver.url));
        let guard = StopOnDrop(&stop);
        wait_for_count("completed tasks", 100, || {
            work::stages(&mut cluster.client(1))
                .get("done")
                .copied()
                .unwrap_or(0)
        });
        let done_before = work::list(&mut cluster.client(1), "&stage=done");
        for node in &cluster.nodes {
            node.signal(rustix::process::Signal::KILL);
        }
        drop(guard);
        (load.join().unwrap(), done_before)
    });
    cluster.nodes.iter_mut().for_each(|node| node.reap());
    let times_before = receiver.times();
    let killed = now_ms();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let leader = cluster.wait_ready();
    let back = now_ms() - killed;
    let known = assert_known(&mut cluster.client(leader), &acknowledged);

    receiver.wait_tasks(known);
    wait_all_done(cluster.clients(), known as u64);
    receiver.assert_sound();
    let times = receiver.times();
    let again: Vec<_> = done_before
        .keys()
        .filter(|id| times[*id] != times_before[*id])
        .collect();
    assert!(again.is_empty(), "done, and yet delivered again: {again:?}");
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
    stop_leader(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_stop_leader() {
    stop_leader(FULL);
}

fn stop_leader(size: Size) {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    let load = Load::start(&cluster, &receiver, size);
    let old = cluster.wait_ready();
    assert_eq!(cluster.node(old).terminate().code(), Some(0));
    load.advance();
    cluster.node(old).start();
    cluster.wait_ready();
    load.finish(&cluster).assert_graceful();
    receiver.assert_sound();
}

#[test]
fn a_paused_leader_is_replaced() {
    pause_leader(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_pause_leader() {
    pause_leader(FULL);
}

fn pause_leader(size: Size) {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    let load = Load::start(&cluster, &receiver, size);
    let old = cluster.wait_ready();
    cluster.node(old).freeze();
    let frozen = now_ms();
    load.advance();
    cluster.node(old).resume();
    cluster.wait_ready();
    load.advance();
    load.finish(&cluster);
    receiver.assert_fenced(old, frozen);
}

#[test]
fn a_single_node_is_killed_under_load() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1).start();
    let mut acknowledged = BTreeSet::new();
    for round in 0..3 {
        let mut client = cluster.client(1);
        for n in 0..40 {
            let id = format!("r{round}-{n}");
            let due = now_ms() + n * 31 % 500;
            submit_surely(&mut client, &task(&id, due, &receiver.url));
            acknowledged.insert(id);
        }
        cluster.node(1).kill();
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

/// Waits for a `span` in which no node applies an entry.
fn wait_idle(cluster: &Cluster, span: Duration) {
    let applied =
        || [1, 2, 3].map(|id| work::metric(&mut cluster.client(id), "horolog_apply_index"));
    wait_for("an idle cluster to stop writing", || {
        let before = applied();
        pass(span);
        (applied() == before).then_some(())
    });
}

#[test]
fn idle_nodes_write_nothing() {
    wait_idle(&Cluster::new(3).start(), seconds(6));
}

#[test]
#[ignore = "soak"]
fn soak_idle_nodes_use_little_cpu() {
    let cluster = Cluster::new(3).start();
    wait_idle(&cluster, seconds(6));
    let before: Vec<_> = cluster.nodes.iter().map(|node| node.cpu()).collect();
    wait_idle(&cluster, seconds(60));
    for (node, before) in cluster.nodes.iter().zip(before) {
        let share = (node.cpu() - before).div_duration_f64(seconds(60));
        assert!(share < IDLE_SHARE_MAX, "node {}: {share}", node.id);
    }
}
