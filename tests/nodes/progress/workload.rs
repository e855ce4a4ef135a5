//! A light, steady load that uses only the healthy nodes, and a record of when each task started.
//!
//! A task's id says what it is, as in `live2-large-17`: who submitted it, its kind and its number.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use super::HEALTHY;
use crate::support::background_load::StopOnDrop;
use crate::support::cluster::Cluster;
use crate::support::http_client::{Client, HttpResponse};
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::schedule_helpers::definition;
use crate::support::task_helpers::{submit_all, task};
use crate::support::{now_ms, seconds, sleep_for, sleep_until, wait_for};

/// Time for submitting the tasks that wait for the period.
const LEAD_MS: u64 = 2_000;
const WAITING_INTERVAL_MS: usize = 200;
const LIVE_INTERVAL_MS: usize = 500;
const SCHEDULE_INTERVAL_MS: usize = 1_000;
const SCHEDULE_PATH: &str = "/schedule";
/// Enough queues for every node to own some.
const QUEUES: usize = 9;
const LARGE_BYTES: usize = 4_096;
const CLIENT_TIMEOUT: Duration = seconds(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct Workload<'a> {
    /// When the tasks are due, in Unix milliseconds.
    pub period: Range<u64>,
    /// How long clients wait before they repeat a request.
    pub client_timeout: Duration,
    receiver: &'a Receiver,
    /// Tasks that were submitted before the period.
    waiting: Vec<Value>,
    /// Per healthy node, tasks that are submitted at their due time. Their lateness includes the
    /// time during which submits fail.
    live: Vec<(SocketAddr, Vec<Value>)>,
    /// When a worker first got each queue task.
    leased_ms: Mutex<BTreeMap<String, u64>>,
    stop: AtomicBool,
}

/// What has become of the tasks so far.
#[derive(Default)]
pub struct Tally {
    pub started: usize,
    /// The numbers of the tasks that have not started, by submitter and kind.
    pub missing: BTreeMap<String, Vec<String>>,
    pub max_lateness_ms: u64,
    latest: String,
}

impl<'a> Workload<'a> {
    /// Creates the schedule, and submits the tasks that wait for a period that starts shortly.
    pub fn prepare(cluster: &Cluster, receiver: &'a Receiver, length: Duration) -> Workload<'a> {
        let client = &mut cluster.client(HEALTHY[0]);
        let start = now_ms() + LEAD_MS;
        let period = start..start + length.as_millis() as u64;
        let series = |submitter: &str, interval_ms| -> Vec<Value> {
            let times = period.clone().step_by(interval_ms).enumerate();
            times
                .map(|(n, due_ms)| mixed_task(submitter, n, due_ms, &receiver.url))
                .collect()
        };
        let waiting = series("waiting", WAITING_INTERVAL_MS);
        submit_all(client, &waiting);
        let every = format!("{SCHEDULE_INTERVAL_MS}ms");
        let options = json!({ "overlap": "allow", "start": start });
        let schedule = definition("jobs.tick", &every, &receiver.url(SCHEDULE_PATH), options);
        let created = wait_for("the schedule", || {
            client
                .post("/v1/schedules", &schedule)
                .ok()
                .filter(HttpResponse::is_definite)
        });
        assert!(created.is_ok(), "{}", created.text());
        let healthy = cluster
            .nodes
            .iter()
            .filter(|node| HEALTHY.contains(&node.id));
        let live = healthy
            .map(|node| {
                (
                    node.http,
                    series(&format!("live{}", node.id), LIVE_INTERVAL_MS),
                )
            })
            .collect();
        Workload {
            period,
            client_timeout: CLIENT_TIMEOUT,
            receiver,
            waiting,
            live,
            leased_ms: Mutex::default(),
            stop: AtomicBool::new(false),
        }
    }

    /// Runs the clients until the period is over and every task has started, but for at most
    /// `patience` after the period. Calls `observe` once a second.
    pub fn run(&self, patience: Duration, mut observe: impl FnMut()) -> Tally {
        let deadline_ms = self.period.end + patience.as_millis() as u64;
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&self.stop);
            for (node, tasks) in &self.live {
                scope.spawn(|| self.submit(*node, tasks));
            }
            for (n, (node, _)) in self.live.iter().cycle().take(QUEUES).enumerate() {
                scope.spawn(move || self.work(*node, &queue(n)));
            }
            loop {
                sleep_for(seconds(1));
                observe();
                if now_ms() < self.period.end {
                    continue;
                }
                let tally = self.tally();
                if tally.missing.is_empty() || now_ms() > deadline_ms {
                    return tally;
                }
            }
        })
    }

    /// Submits each task from a thread of its own, so that a slow request delays no other.
    fn submit(&self, node: SocketAddr, tasks: &[Value]) {
        std::thread::scope(|scope| {
            for task in tasks.iter().take_while(|_| !self.stop.load(SeqCst)) {
                sleep_until(task["due_at"].as_u64().unwrap());
                scope.spawn(move || self.post(node, "/v1/tasks", task));
            }
        });
    }

    /// Leases and completes the tasks of one queue. A worker for all queues would serve them in
    /// turn, and its own backlog would count as lateness.
    fn work(&self, node: SocketAddr, queue: &str) {
        let mut settle = Vec::new();
        for request in 0_u64.. {
            let poll = json!({
                "worker": queue, "queues": [queue], "max": 100, "wait": "2s",
                "request": request.to_string(), "settle": settle,
            });
            let Some(response) = self.post(node, "/v1/leases", &poll) else {
                return;
            };
            settle.clear();
            for task in response["tasks"].as_array().unwrap() {
                let id = task["id"].as_str().unwrap().to_owned();
                self.leased_ms
                    .lock()
                    .unwrap()
                    .entry(id)
                    .or_insert_with(now_ms);
                settle.push(json!({ "lease": task["lease"] }));
            }
        }
    }

    /// Repeats a request until it succeeds or the workload stops.
    fn post(&self, node: SocketAddr, path: &str, body: &Value) -> Option<Value> {
        let mut client = Client::with_timeout(node, self.client_timeout);
        while !self.stop.load(SeqCst) {
            if let Ok(response) = client.post(path, body)
                && response.is_definite()
                && response.status != 429
            {
                assert!(response.is_ok(), "{path}: {}", response.text());
                return Some(response.json());
            }
            sleep_for(RETRY_PAUSE);
        }
        None
    }

    fn tally(&self) -> Tally {
        let mut started_ms = self.leased_ms.lock().unwrap().clone();
        for arrival in self.receiver.arrivals() {
            started_ms.entry(arrival.id).or_insert(arrival.at_ms);
        }
        let mut tally = Tally::default();
        let live = self.live.iter().flat_map(|(_, tasks)| tasks);
        for task in self.waiting.iter().chain(live) {
            let id = task["id"].as_str().unwrap();
            tally.add(
                id,
                task["due_at"].as_u64().unwrap(),
                started_ms.get(id).copied(),
            );
        }
        // Catch-up may merge occurrences, so any run that is due at or after one stands for it.
        let runs = self.receiver.seen(SCHEDULE_PATH);
        for (n, due_ms) in self
            .period
            .clone()
            .step_by(SCHEDULE_INTERVAL_MS)
            .enumerate()
        {
            let run = runs.iter().find(|run| run.due_ms >= due_ms);
            tally.add(&format!("schedule-{n}"), due_ms, run.map(|run| run.at_ms));
        }
        tally
    }
}

impl Tally {
    fn add(&mut self, id: &str, due_ms: u64, started_ms: Option<u64>) {
        let Some(started_ms) = started_ms else {
            let (kind, number) = id.rsplit_once('-').unwrap();
            self.missing
                .entry(kind.into())
                .or_default()
                .push(number.into());
            return;
        };
        assert!(started_ms >= due_ms, "I-7: {id} started early");
        self.started += 1;
        if started_ms - due_ms >= self.max_lateness_ms {
            self.max_lateness_ms = started_ms - due_ms;
            self.latest = id.into();
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing: usize = self.missing.values().map(Vec::len).sum();
        write!(f, "{missing} of {} missing, ", missing + self.started)?;
        write!(
            f,
            "max lateness {} ms ({})",
            self.max_lateness_ms, self.latest
        )
    }
}

fn queue(n: usize) -> String {
    format!("queue-{}", n % QUEUES)
}

/// Builds, in turn, a large webhook, one without retries, a queue task and a plain webhook.
fn mixed_task(submitter: &str, n: usize, due_ms: u64, url: &str) -> Value {
    let kind = ["large", "once", "queue", "plain"][n % 4];
    let id = format!("{submitter}-{kind}-{n}");
    let mut task = task(&id, due_ms, url);
    match kind {
        "large" => task["target"]["http"]["body"] = json!({ "data": incompressible(&id) }),
        "once" => task["retry"] = json!({ "attempts": 1 }),
        "queue" => task["target"] = json!({ "queue": queue(n) }),
        _ => {}
    }
    task
}

/// Returns text that needs several packets even if it is compressed.
pub fn incompressible(seed: &str) -> String {
    let mut text = seed.to_owned();
    while text.len() < LARGE_BYTES {
        text += &blake3::hash(text.as_bytes()).to_hex();
    }
    text
}
