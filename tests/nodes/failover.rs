//! Failover under load: one or all nodes of a cluster are killed, stopped or paused, and the
//! deliveries are checked.
//!
//! Each test prints its measurements: `tests/all --test nodes failover:: -- --nocapture`.

use crate::support::background_load::{FULL, Load, LoadSize, SMALL, StopOnDrop};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, cli};
use crate::support::redelivery_checks::assert_redeliveries_explained;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{self, repeated, submit_until_acked, task, wait_all_done};
use crate::support::{now_ms, seconds, sleep_for, wait_for, wait_for_count};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Asserts that the log explains every redelivery. Returns the number of duplicate deliveries and
/// of tasks with several attempts.
#[track_caller]
fn count_redeliveries(cluster: &Cluster, receiver: &Receiver) -> (usize, usize) {
    let redeliveries = assert_redeliveries_explained(cluster, receiver);
    (redeliveries.duplicates, redeliveries.repeated.len())
}

#[test]
fn survives_leader_kill_under_load() {
    kill_leader(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_kill_leader() {
    kill_leader(FULL);
}

fn kill_leader(size: LoadSize) {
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
    receiver.assert_timely_and_ordered();
}

/// Submits single tasks through all nodes until `stop` is set. Returns the ids of the acknowledged
/// ones.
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
                    match task_helpers::submit(&mut client, &task(&id, due, url)) {
                        Ok(response) if response.is_ok() => drop(acknowledged.insert(id)),
                        // Avoid a busy loop while the node is down.
                        _ => sleep_for(Duration::from_millis(20)),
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

/// Asserts that every acknowledged task exists. Returns the total number of tasks.
#[track_caller]
fn assert_none_lost(client: &mut Client, acknowledged: &BTreeSet<String>) -> usize {
    let found = task_helpers::list(client, "");
    let lost: Vec<_> = acknowledged
        .iter()
        .filter(|id| !found.contains_key(*id))
        .collect();
    assert!(lost.is_empty(), "I-1: acknowledged and lost: {lost:?}");
    found.len()
}

#[test]
fn survives_kill_of_all_nodes_under_load() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let stop = AtomicBool::new(false);
    let (acknowledged, done_before) = std::thread::scope(|scope| {
        let load = scope.spawn(|| submit_load(&cluster, &stop, &receiver.url));
        let guard = StopOnDrop(&stop);
        wait_for_count("completed tasks", 100, || {
            task_helpers::stages(&mut cluster.client(1))
                .get("done")
                .copied()
                .unwrap_or(0)
        });
        let done_before = task_helpers::list(&mut cluster.client(1), "&stage=done");
        for node in &cluster.nodes {
            node.signal(rustix::process::Signal::KILL);
        }
        drop(guard);
        (load.join().unwrap(), done_before)
    });
    cluster.nodes.iter_mut().for_each(|node| node.reap());
    let counts_before = receiver.delivery_counts();
    let killed = now_ms();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let leader = cluster.wait_ready();
    let recovery_ms = now_ms() - killed;
    let found = assert_none_lost(&mut cluster.client(leader), &acknowledged);

    receiver.wait_tasks(found);
    wait_all_done(cluster.clients(), found as u64);
    receiver.assert_timely_and_ordered();
    let counts = receiver.delivery_counts();
    let again: Vec<_> = done_before
        .keys()
        .filter(|id| counts[*id] != counts_before[*id])
        .collect();
    assert!(
        again.is_empty(),
        "completed tasks were delivered again: {again:?}"
    );
    let (duplicates, open) = count_redeliveries(&cluster, &receiver);
    assert_same_state(&cluster);
    println!(
        "{} acknowledged, {found} found, {} done before the kill, serving {recovery_ms} ms after \
         it, {duplicates} duplicate deliveries, {open} in flight at the kill",
        acknowledged.len(),
        done_before.len()
    );
}

#[test]
fn graceful_shutdown_transfers_leadership() {
    stop_leader(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_stop_leader() {
    stop_leader(FULL);
}

fn stop_leader(size: LoadSize) {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    let load = Load::start(&cluster, &receiver, size);
    let old = cluster.wait_ready();
    assert_eq!(cluster.node(old).terminate().code(), Some(0));
    load.advance();
    cluster.node(old).start();
    cluster.wait_ready();
    load.finish(&cluster).assert_graceful();
    receiver.assert_timely_and_ordered();
}

#[test]
fn paused_leader_is_replaced() {
    pause_leader(SMALL);
}

#[test]
#[ignore = "soak"]
fn soak_pause_leader() {
    pause_leader(FULL);
}

fn pause_leader(size: LoadSize) {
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
fn single_node_survives_kills_under_load() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1).start();
    let mut acknowledged = BTreeSet::new();
    for round in 0..3 {
        let mut client = cluster.client(1);
        for n in 0..40 {
            let id = format!("r{round}-{n}");
            let due = now_ms() + n * 31 % 500;
            submit_until_acked(&mut client, &task(&id, due, &receiver.url));
            acknowledged.insert(id);
        }
        cluster.node(1).kill();
        cluster.node(1).start();
        cluster.wait_ready();
    }
    let count = acknowledged.len();
    receiver.wait_tasks(count);
    wait_all_done(cluster.clients(), count as u64);
    receiver.assert_timely_and_ordered();
    assert_eq!(
        receiver
            .delivery_counts()
            .into_keys()
            .collect::<BTreeSet<_>>(),
        acknowledged
    );
    let again = repeated(&mut cluster.client(1));
    for (id, n) in receiver.delivery_counts() {
        let open = again
            .get(&id)
            .is_some_and(|kinds| kinds.iter().any(|k| k == "redispatched"));
        assert!(n == 1 || open, "I-17: {id} was delivered {n} times");
    }
    let duplicates = receiver.count() - count;
    println!("{count} tasks over three kills, {duplicates} duplicate deliveries");
}

/// Maximum share of one core that an idle node may use. A debug build needs several times as much
/// as a release build, and twice that on a slow machine. A busy loop needs far more.
const IDLE_SHARE_MAX: f64 = if cfg!(debug_assertions) { 0.15 } else { 0.02 };

/// Waits until no node has applied a Raft log entry for the duration `span`.
fn wait_idle(cluster: &Cluster, span: Duration) {
    let applied =
        || [1, 2, 3].map(|id| task_helpers::metric(&mut cluster.client(id), "horolog_apply_index"));
    wait_for("an idle cluster to stop writing", || {
        let before = applied();
        sleep_for(span);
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
    let before: Vec<_> = cluster.nodes.iter().map(|node| node.cpu_time()).collect();
    wait_idle(&cluster, seconds(60));
    for (node, before) in cluster.nodes.iter().zip(before) {
        let share = (node.cpu_time() - before).div_duration_f64(seconds(60));
        assert!(share < IDLE_SHARE_MAX, "node {}: {share}", node.id);
    }
}

#[test]
fn cli_skips_a_frozen_node() {
    let [frozen, healthy] = [Node::single(&[]), Node::single(&[])];
    frozen.freeze();
    let servers = format!("{},{}", frozen.url(), healthy.url());
    let output = cli(&["app", "pause", "shop"], &[("HOROLOG_SERVER", &servers)]);
    frozen.resume();
    assert_eq!(output.code, Some(0), "{output:?}");
    let is_paused = |node: Node| node.get("/v1/apps").text().contains("shop");
    assert_eq!([frozen, healthy].map(is_paused), [false, true]);
}
