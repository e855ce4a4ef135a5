//! Kills queue workers and nodes repeatedly. The workers' own records must show that no task
//! completed twice and that no key exceeded its concurrency limit.
//!
//! Short run: `tests/all --test nodes queue_worker_crashes::`. With 200,000 tasks and additional
//! Python workers:
//! `cargo test --release --test nodes queue_worker_crashes:: -- --ignored --nocapture`.

use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{APP, list, submit_spread, wait_all_done};
use crate::support::{now_ms, now_us, seconds, sleep_for, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const QUEUE: &str = "jobs";
/// Maximum number of tasks with the same fairness key that may be leased at once.
const KEY_CONCURRENCY: usize = 2;

/// A worker's record of one lease.
struct LeaseRecord {
    id: String,
    key: String,
    fence: u64,
    from_us: u64,
    to_us: u64,
    /// Whether the worker's outcome report for this lease completed the task.
    settled: bool,
}

struct Shared {
    /// A worker simulates a crash after this many iterations of its polling loop.
    rounds_per_life: u64,
    stop: AtomicBool,
    next_name: AtomicU64,
    records: Mutex<Vec<LeaseRecord>>,
}

/// Posts to each node in turn until one succeeds. Returns `None` once the test stops.
fn post_any(clients: &mut [Client], shared: &Shared, path: &str, body: &Value) -> Option<Value> {
    let mut turn = now_ms() as usize;
    while !shared.stop.load(Ordering::Relaxed) {
        turn += 1;
        let client = &mut clients[turn % 3];
        match client.post(path, body) {
            Ok(response) if response.is_ok() => return Some(response.json()),
            _ => sleep_for(Duration::from_millis(20)),
        }
    }
    None
}

/// Runs a worker that periodically abandons its leases, as in a crash, and continues under a new
/// name.
fn work(mut clients: Vec<Client>, shared: &Shared, max: u64) {
    let mut rounds = 0;
    let fresh = || format!("w-{}", shared.next_name.fetch_add(1, Ordering::Relaxed));
    let mut name = fresh();
    loop {
        rounds += 1;
        let request = json!({ "worker": name, "queues": [QUEUE], "max": max, "wait": "2s" });
        let Some(response) = post_any(&mut clients, shared, "/v1/leases", &request) else {
            return;
        };
        let from_us = now_us();
        let tasks = response["tasks"].as_array().unwrap().clone();
        if tasks.is_empty() {
            continue;
        }
        sleep_for(Duration::from_millis(1 + rounds % 9));
        let dies = rounds % shared.rounds_per_life == 0;
        let to_us = now_us();
        let ends: Vec<Value> = tasks
            .iter()
            .map(|task| json!({ "lease": task["lease"] }))
            .collect();
        let settled = if dies {
            None
        } else {
            post_any(
                &mut clients,
                shared,
                "/v1/leases/settle",
                &json!({ "leases": ends }),
            )
        };
        let held = tasks.iter().enumerate().map(|(n, task)| {
            let text = |field: &str| task[field].as_str().unwrap().to_owned();
            let final_stage = settled
                .as_ref()
                .map(|settled| &settled["leases"][n]["stage"]);
            LeaseRecord {
                id: text("id"),
                key: text("key"),
                fence: text("fence").parse().unwrap(),
                from_us,
                to_us,
                settled: final_stage.is_some_and(|stage| stage == "done"),
            }
        });
        shared.records.lock().unwrap().extend(held);
        if dies {
            name = fresh();
        }
    }
}

/// Starts a Python worker and collects the lease records that it prints. It may be killed at any
/// moment.
fn spawn_python_worker(cluster: &Cluster, shared: &Arc<Shared>) -> Process {
    let name = format!("p-{}", shared.next_name.fetch_add(1, Ordering::Relaxed));
    let nodes = cluster.nodes.iter().map(|node| node.http.to_string());
    let mut worker = Command::new("python3")
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/nodes/workers.py"
        ))
        .args([&name, QUEUE])
        .args(nodes)
        .stdout(Stdio::piped())
        .spawn_guarded()
        .unwrap();
    let stdout = BufReader::new(worker.stdout.take().unwrap());
    let shared = shared.clone();
    std::thread::spawn(move || {
        for line in stdout.lines().map_while(Result::ok) {
            // Stop at a line that cannot be parsed: killing the worker may truncate its last line.
            let Ok(record) =
                serde_json::from_str::<(String, String, String, u64, u64, bool)>(&line)
            else {
                return;
            };
            let (id, key, fence, from_us, to_us, settled) = record;
            shared.records.lock().unwrap().push(LeaseRecord {
                id,
                key,
                fence: fence.parse().unwrap(),
                from_us,
                to_us,
                settled,
            });
        }
    });
    worker
}

/// The parameters of a test run.
struct Scenario {
    tasks: u64,
    /// Number of distinct fairness keys. A crashed worker's leases block their keys until they
    /// expire.
    keys: u64,
    workers: u64,
    /// Number of additional Python workers.
    python_workers: usize,
    /// A worker simulates a crash after this many iterations of its polling loop.
    rounds_per_life: u64,
    /// Number of node kills.
    kills: u64,
}

fn run(scenario: &Scenario) {
    let Scenario {
        tasks: count,
        keys,
        workers,
        python_workers,
        rounds_per_life,
        kills,
    } = *scenario;
    let mut cluster = Cluster::new(3).fast().start();
    let limits = json!({ "lease": "5s", "per_key": { "concurrency": KEY_CONCURRENCY } });
    let set = || {
        let body = limits.to_string();
        let path = format!("/v1/queues/{QUEUE}");
        let response = cluster
            .client(1)
            .send("PUT", &path, "application/json", body.as_bytes());
        response.ok().filter(|response| response.is_ok())
    };
    wait_for("the limits to be set", set);
    let task = |n: u64| {
        json!({ "app": APP, "id": format!("t-{n}"), "retry": { "attempts": 50, "backoff": { "fixed": "10ms" } },
            "target": { "queue": QUEUE, "key": format!("k{}", n % keys) } })
    };
    let tasks: Vec<Value> = (0..count).map(task).collect();
    let shared = Arc::new(Shared {
        rounds_per_life,
        stop: AtomicBool::new(false),
        next_name: AtomicU64::new(0),
        records: Mutex::default(),
    });
    let started = now_ms();
    let threads: Vec<_> = (0..workers)
        .map(|n| {
            let clients = cluster.clients();
            let shared = shared.clone();
            let max = 1 + n * 3;
            std::thread::spawn(move || work(clients, &shared, max))
        })
        .collect();
    for piece in tasks.chunks(6_000) {
        submit_spread(cluster.clients(), piece);
    }
    let mut python_workers: Vec<_> = (0..python_workers)
        .map(|_| spawn_python_worker(&cluster, &shared))
        .collect();
    for kill in 0..kills {
        sleep_for(seconds(1));
        if let Some(turn) = (kill as usize).checked_rem(python_workers.len()) {
            python_workers[turn].kill().unwrap();
            python_workers[turn].wait().unwrap();
            python_workers[turn] = spawn_python_worker(&cluster, &shared);
        }
        let node = 1 + kill % 3;
        cluster.node(node).kill();
        sleep_for(seconds(1));
        cluster.node(node).start();
        cluster.wait_ready();
    }
    wait_all_done(cluster.clients(), count);
    let took = now_ms() - started;
    shared.stop.store(true, Ordering::Relaxed);
    threads
        .into_iter()
        .for_each(|worker| worker.join().unwrap());
    for mut worker in python_workers {
        worker.kill().unwrap();
        worker.wait().unwrap();
    }
    assert_same_state(&cluster);

    let records = std::mem::take(&mut *shared.records.lock().unwrap());
    let mut by_task: BTreeMap<&str, Vec<&LeaseRecord>> = BTreeMap::new();
    records
        .iter()
        .for_each(|held| by_task.entry(&held.id).or_default().push(held));
    for (id, held) in &by_task {
        let mut fences: Vec<u64> = held.iter().map(|held| held.fence).collect();
        fences.sort_unstable();
        fences.dedup();
        assert_eq!(
            fences.len(),
            held.len(),
            "{id}: two workers leased the same attempt"
        );
        let settled = held.iter().filter(|held| held.settled).count();
        assert!(settled <= 1, "{id} completed {settled} times");
    }
    let mut peak = 0;
    for key in (0..keys).map(|n| format!("k{n}")) {
        let of_key = records.iter().filter(|held| held.key == key);
        let mut steps: Vec<(u64, i64)> = of_key
            .flat_map(|h| [(h.from_us, 1), (h.to_us, -1)])
            .collect();
        steps.sort_unstable();
        let mut now = 0;
        for (at, step) in steps {
            now += step;
            peak = peak.max(now);
            assert!(
                now <= KEY_CONCURRENCY as i64,
                "{key} had {now} workers at {at}"
            );
        }
    }
    let repeated = list(&mut cluster.client(1), "").into_values();
    let repeated = repeated
        .filter(|task| task["attempt"].as_u64() > Some(1))
        .count();
    println!(
        "{count} tasks in {took} ms, {} leases, {repeated} tasks more than once, at most {peak} workers a key, \
         {} workers in all",
        records.len(),
        shared.next_name.load(Ordering::Relaxed)
    );
    assert!(
        peak == KEY_CONCURRENCY as i64,
        "the limit was never reached: this proves nothing"
    );
}

#[test]
fn limits_hold_while_workers_and_nodes_crash() {
    run(&Scenario {
        tasks: 400,
        keys: 7,
        workers: 6,
        python_workers: 0,
        rounds_per_life: 20,
        kills: 3,
    });
}

#[test]
#[ignore = "soak"]
fn soak_workers_and_nodes_crash() {
    run(&Scenario {
        tasks: 200_000,
        keys: 60,
        workers: 10,
        python_workers: 10,
        rounds_per_life: 2_000,
        kills: 60,
    });
}
