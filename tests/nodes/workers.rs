//! Workers and the nodes that give them tasks, both killed at random: each task ends once, and no key ever
//! has more workers than it may have, by the workers' own records.
//!
//! `cargo test --test nodes workers::`: a short run. `cargo test --release --test nodes workers:: -- --ignored --nocapture`:
//! 200,000 tasks, and workers in Python beside those here.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::http::Client;
use crate::support::process::{Process, SpawnGuarded};
use crate::support::work::{APP, list, spread, wait_all_done};
use crate::support::{now_ms, now_us, pass, seconds, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const QUEUE: &str = "jobs";
/// Workers that may have tasks for one key at once.
const LIMIT: usize = 2;

/// That a worker had a task.
struct Held {
    id: String,
    key: String,
    fence: u64,
    from_us: u64,
    to_us: u64,
    /// It was told that this was the end of it.
    settled: bool,
}

struct Shared {
    /// A worker dies after so many rounds.
    life: u64,
    stop: AtomicBool,
    names: AtomicU64,
    records: Mutex<Vec<Held>>,
}

/// Asks any node until one answers; nothing once all is over.
fn ask(clients: &mut [Client], shared: &Shared, path: &str, body: &Value) -> Option<Value> {
    let mut turn = now_ms() as usize;
    while !shared.stop.load(Ordering::Relaxed) {
        turn += 1;
        let client = &mut clients[turn % 3];
        match client.post(path, body) {
            Ok(answer) if answer.is_ok() => return Some(answer.json()),
            _ => pass(Duration::from_millis(20)),
        }
    }
    None
}

/// A worker; now and then it dies with all that it has, and another one comes.
fn work(mut clients: Vec<Client>, shared: &Shared, max: u64) {
    let mut rounds = 0;
    let fresh = || format!("w-{}", shared.names.fetch_add(1, Ordering::Relaxed));
    let mut name = fresh();
    loop {
        rounds += 1;
        let request = json!({ "worker": name, "queues": [QUEUE], "max": max, "wait": "2s" });
        let Some(answer) = ask(&mut clients, shared, "/v1/leases", &request) else {
            return;
        };
        let from_us = now_us();
        let tasks = answer["tasks"].as_array().unwrap().clone();
        if tasks.is_empty() {
            continue;
        }
        pass(Duration::from_millis(1 + rounds % 9));
        let dies = rounds % shared.life == 0;
        let to_us = now_us();
        let ends: Vec<Value> = tasks
            .iter()
            .map(|task| json!({ "lease": task["lease"] }))
            .collect();
        let settled = match dies {
            true => None,
            false => ask(
                &mut clients,
                shared,
                "/v1/leases/settle",
                &json!({ "leases": ends }),
            ),
        };
        let held = tasks.iter().enumerate().map(|(n, task)| {
            let text = |member: &str| task[member].as_str().unwrap().to_owned();
            let told = settled
                .as_ref()
                .map(|settled| &settled["leases"][n]["stage"]);
            Held {
                id: text("id"),
                key: text("key"),
                fence: text("fence").parse().unwrap(),
                from_us,
                to_us,
                settled: told.is_some_and(|stage| stage == "done"),
            }
        });
        shared.records.lock().unwrap().extend(held);
        if dies {
            name = fresh();
        }
    }
}

/// A worker in Python. It is killed at any moment; what it has said until then is kept.
fn foreign(cluster: &Cluster, shared: &Arc<Shared>) -> Process {
    let name = format!("p-{}", shared.names.fetch_add(1, Ordering::Relaxed));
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
    let said = BufReader::new(worker.stdout.take().unwrap());
    let shared = shared.clone();
    std::thread::spawn(move || {
        for line in said.lines().map_while(Result::ok) {
            // The last one may be cut off.
            let Ok(told) = serde_json::from_str::<(String, String, String, u64, u64, bool)>(&line)
            else {
                return;
            };
            let (id, key, fence, from_us, to_us, settled) = told;
            shared.records.lock().unwrap().push(Held {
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

/// What a run is made of.
struct Plan {
    tasks: u64,
    /// Whom they are for. What a dead worker had blocks its keys until the lease ends.
    keys: u64,
    workers: u64,
    /// In Python.
    foreigners: usize,
    /// Rounds.
    life: u64,
    /// How often a node is killed.
    kills: u64,
}

fn run(plan: &Plan) {
    let Plan {
        tasks: count,
        keys,
        workers,
        foreigners,
        life,
        kills,
    } = *plan;
    let mut cluster = Cluster::new(3).fast().start();
    let limits = json!({ "lease": "5s", "per_key": { "concurrency": LIMIT } });
    let set = || {
        let body = limits.to_string();
        let path = format!("/v1/queues/{QUEUE}");
        let answer = cluster
            .client(1)
            .send("PUT", &path, "application/json", body.as_bytes());
        answer.ok().filter(|answer| answer.is_ok())
    };
    wait_for("the limits to be set", set);
    let task = |n: u64| {
        json!({ "app": APP, "id": format!("t-{n}"), "retry": { "attempts": 50, "backoff": { "fixed": "10ms" } },
            "target": { "queue": QUEUE, "key": format!("k{}", n % keys) } })
    };
    let tasks: Vec<Value> = (0..count).map(task).collect();
    let shared = Arc::new(Shared {
        life,
        stop: AtomicBool::new(false),
        names: AtomicU64::new(0),
        records: Mutex::default(),
    });
    let begun = now_ms();
    let crew: Vec<_> = (0..workers)
        .map(|n| {
            let (clients, shared) = (cluster.clients(), shared.clone());
            let max = 1 + n * 3;
            std::thread::spawn(move || work(clients, &shared, max))
        })
        .collect();
    for piece in tasks.chunks(6_000) {
        spread(cluster.clients(), piece);
    }
    let mut foreigners: Vec<_> = (0..foreigners)
        .map(|_| foreign(&cluster, &shared))
        .collect();
    for kill in 0..kills {
        pass(seconds(1));
        if let Some(turn) = (kill as usize).checked_rem(foreigners.len()) {
            foreigners[turn].kill().unwrap();
            foreigners[turn].wait().unwrap();
            foreigners[turn] = foreign(&cluster, &shared);
        }
        let node = 1 + kill % 3;
        cluster.node(node).kill();
        pass(seconds(1));
        cluster.node(node).start();
        cluster.wait_ready();
    }
    wait_all_done(cluster.clients(), count);
    let took = now_ms() - begun;
    shared.stop.store(true, Ordering::Relaxed);
    crew.into_iter().for_each(|worker| worker.join().unwrap());
    for mut worker in foreigners {
        worker.kill().unwrap();
        worker.wait().unwrap();
    }
    assert_same_state(&cluster);

    let records = std::mem::take(&mut *shared.records.lock().unwrap());
    let mut by_task: BTreeMap<&str, Vec<&Held>> = BTreeMap::new();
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
            "{id}: two workers had one attempt"
        );
        let settled = held.iter().filter(|held| held.settled).count();
        assert!(settled <= 1, "{id} ended {settled} times");
    }
    let mut worst = 0;
    for key in (0..keys).map(|n| format!("k{n}")) {
        let its = records.iter().filter(|held| held.key == key);
        let mut steps: Vec<(u64, i64)> =
            its.flat_map(|h| [(h.from_us, 1), (h.to_us, -1)]).collect();
        steps.sort_unstable();
        let mut now = 0;
        for (at, step) in steps {
            now += step;
            worst = worst.max(now);
            assert!(now <= LIMIT as i64, "{key} had {now} workers at {at}");
        }
    }
    let again = list(&mut cluster.client(1), "").into_values();
    let again = again
        .filter(|task| task["attempt"].as_u64() > Some(1))
        .count();
    println!(
        "{count} tasks in {took} ms, {} leases, {again} tasks more than once, at most {worst} workers a key, \
         {} workers in all",
        records.len(),
        shared.names.load(Ordering::Relaxed)
    );
    assert!(
        worst == LIMIT as i64,
        "the limit was never reached: this proves nothing"
    );
}

#[test]
fn workers_and_nodes_come_and_go() {
    run(&Plan {
        tasks: 400,
        keys: 7,
        workers: 6,
        foreigners: 0,
        life: 20,
        kills: 3,
    });
}

#[test]
#[ignore = "soak"]
fn soak_workers_and_nodes_come_and_go_for_long() {
    run(&Plan {
        tasks: 200_000,
        keys: 60,
        workers: 10,
        foreigners: 10,
        life: 2_000,
        kills: 60,
    });
}
