//! Nodes restart while workers poll.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::{QUEUES, configure, extend, request, settle};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::{sleep_for, wait_for_count};

/// Workers that poll through every node, and keep each lease that they get.
#[derive(Default)]
struct Workers {
    stop: Arc<AtomicBool>,
    leases: Arc<Mutex<Vec<Value>>>,
}

impl Workers {
    fn start(cluster: &Cluster, queues: &[&str]) -> Workers {
        let workers = Workers::default();
        for queue in queues {
            configure(&cluster.nodes[0], queue, "1h");
            for mut client in cluster.clients() {
                let stop = workers.stop.clone();
                let leases = workers.leases.clone();
                let poll = json!({ "worker": "w", "queues": [queue], "wait": "20s" });
                std::thread::spawn(move || {
                    while !stop.load(Ordering::Relaxed) {
                        match Workers::poll(&mut client, &poll) {
                            Some(task) => leases.lock().unwrap().push(task),
                            None => sleep_for(Duration::from_millis(10)),
                        }
                    }
                });
            }
        }
        workers
    }

    fn poll(client: &mut Client, poll: &Value) -> Option<Value> {
        client.post("/v1/leases", poll).ok()?.json()["tasks"]
            .get(0)
            .cloned()
    }

    /// Waits until `count` tasks are leased, and checks that none was leased twice.
    fn wait_for_leases(&self, count: usize) -> Vec<Value> {
        wait_for_count("leases", count as u64, || {
            self.leases.lock().unwrap().len() as u64
        });
        let leases = self.leases.lock().unwrap().clone();
        let mut ids = BTreeSet::new();
        for task in &leases {
            assert!(ids.insert(task["id"].to_string()), "leased twice: {task}");
        }
        leases
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn task(queue: &str, id: usize, delay_ms: usize) -> Value {
    json!({ "app": "shop", "id": format!("{queue}-{id}"), "delay": format!("{delay_ms}ms"),
        "target": { "queue": queue }, "retry": { "attempts": 1 } })
}

/// Restarts nodes right after a lease is granted, alternating between SIGKILL and SIGTERM, and
/// between all nodes and one.
fn restart_after_leases(nodes: u64, restarts: usize) {
    let mut cluster = Cluster::new(nodes).start();
    let queues = &QUEUES[..3];
    let workers = Workers::start(&cluster, queues);
    for round in 0..restarts {
        request(
            cluster.node(1),
            "POST",
            "/v1/tasks",
            &task(queues[round % 3], round, 0),
        );
        workers.wait_for_leases(round + 1);
        let one = round / 4 % cluster.nodes.len();
        let victims = match round % 4 {
            0 | 1 => &mut cluster.nodes[..],
            _ => &mut cluster.nodes[one..=one],
        };
        for node in &mut *victims {
            match round % 2 {
                0 => node.kill(),
                _ => assert!(node.terminate().success()),
            }
        }
        victims.iter_mut().for_each(|node| node.start());
        cluster.wait_ready();
    }
    for task in workers.wait_for_leases(restarts) {
        assert!(
            extend(cluster.node(1), "w", &task, 0)["until"].is_string(),
            "{task}"
        );
        assert_eq!(settle(cluster.node(1), &task, json!({}))["stage"], "done");
    }
    assert_eq!(workers.wait_for_leases(restarts).len(), restarts);
}

/// Restarts the nodes in turn while workers lease tasks. Each task allows one attempt and its
/// worker lease lasts an hour, so a lease that never reaches a worker is not retried and fails the
/// test.
fn rolling_restart(restarts: usize) {
    const TASKS_PER_RESTART: usize = 40;
    let mut cluster = Cluster::new(3).start();
    let queues = &QUEUES[..4];
    let workers = Workers::start(&cluster, queues);
    for round in 0..restarts {
        let node = &mut cluster.nodes[round % 3];
        for n in 0..TASKS_PER_RESTART {
            let id = round * TASKS_PER_RESTART + n;
            request(node, "POST", "/v1/tasks", &task(queues[n % 4], id, n * 20));
        }
        assert!(node.terminate().success());
        node.start();
        cluster.wait_ready();
    }
    for task in workers.wait_for_leases(restarts * TASKS_PER_RESTART) {
        assert_eq!(settle(cluster.node(1), &task, json!({}))["stage"], "done");
    }
}

#[test]
fn single_node_never_leases_an_attempt_twice() {
    restart_after_leases(1, 4);
}

#[test]
fn cluster_never_leases_an_attempt_twice() {
    restart_after_leases(3, 2);
}

#[test]
fn rolling_restart_costs_no_attempt() {
    rolling_restart(3);
}

#[test]
#[ignore = "soak"]
fn soak_100_restarts_of_a_single_node() {
    restart_after_leases(1, 100);
}

#[test]
#[ignore = "soak"]
fn soak_100_restarts_of_a_cluster() {
    restart_after_leases(3, 100);
}

#[test]
#[ignore = "soak"]
fn soak_rolling_restarts() {
    rolling_restart(60);
}
