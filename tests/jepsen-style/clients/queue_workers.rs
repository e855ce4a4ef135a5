//! Test clients for worker queues: a producer whose tasks share a few fairness keys, and workers
//! that lease those tasks.
//!
//! They record these events for the checkers. Names in backticks in the second column are fields of
//! the record.
//!
//! | record | meaning |
//! |---|---|
//! | `queue` | the `settings` of a queue, acknowledged before its first task was submitted |
//! | `grant` | a poll that was first sent at time `sent` returned the `task` |
//! | `extend` | a lease extension that was sent at time `sent` succeeded |
//! | `lost` | a lease extension reported the lease as lost |
//! | `settle` | the worker stopped working and is about to report the `outcome` |
//! | `settled` | the response to that report, with the task's `stage` |

use serde_json::{Value, json};

use super::{Env, Phase, Request, TIMEOUT_MS};

pub const APP: &str = "jobs";
pub const QUEUES: [&str; 3] = ["serial", "paired", "ordered"];
const KEYS: u64 = 3;
/// The shortest lease that a queue accepts.
const LEASE_MS: u64 = 5_000;
/// After this many failed requests a worker abandons its leases.
const SETTLE_TRIES: u32 = 20;

pub async fn produce(env: &mut impl Env) {
    let settings = [
        json!({ "lease": LEASE_MS, "per_key": { "concurrency": 1 } }),
        json!({ "lease": LEASE_MS, "concurrency": 4, "per_key": { "concurrency": 2 } }),
        json!({ "lease": LEASE_MS, "per_key": { "ordered": true } }),
    ];
    for (queue, settings) in QUEUES.into_iter().zip(settings) {
        let put = || Request::json("PUT", format!("/v1/queues/{queue}"), settings.clone());
        while env.call(put()).await.is_none() {
            if env.phase() != Phase::Load {
                return;
            }
        }
        env.record(json!({ "type": "queue", "queue": queue, "settings": settings }));
    }
    let mut count = 0;
    while env.phase() == Phase::Load {
        let queue = QUEUES[[0, 0, 1, 1, 2][env.below(5) as usize]];
        let key = format!("k-{}", env.choose_key(KEYS));
        let due_ms = env.now_us() / 1_000 + env.below(2) * env.below(1_000);
        for _ in 0..2 + env.below(3) {
            count += 1;
            env.submit(json!({
                "app": APP, "id": format!("q-{count}"), "due_at": due_ms,
                "target": { "queue": queue, "key": key },
                "retry": { "attempts": 3, "backoff": { "fixed": "300ms" } },
            }));
        }
        if env.below(8) == 0 {
            env.cancel(APP, &format!("q-{count}"));
        }
        env.sleep_between(200, 1_200).await;
    }
}

pub async fn work(env: &mut impl Env, name: &str) {
    let mut worker = Worker {
        env,
        name: name.to_owned(),
        abandoned: Vec::new(),
        polls: 0,
        tasks: Vec::new(),
    };
    worker.work_during(Phase::Load).await;
    worker.restart().await;
    worker.work_during(Phase::Drain).await;
}

struct Worker<'a, E> {
    env: &'a mut E,
    name: String,
    /// Leases that the worker stopped extending without reporting an outcome.
    abandoned: Vec<Value>,
    polls: u64,
    /// The result of the last poll.
    tasks: Vec<Value>,
}

impl<E: Env> Worker<'_, E> {
    /// Returns true with the given probability, but never after the faults have ended, so that the
    /// queues drain.
    fn with_probability(&mut self, percent: u64) -> bool {
        self.env.phase() == Phase::Load && self.env.below(100) < percent
    }

    fn record(&mut self, kind: &str, task: usize, mut record: Value) {
        record["type"] = json!(kind);
        record["worker"] = json!(self.name);
        record["lease"] = self.tasks[task]["lease"].clone();
        self.env.record(record);
    }

    /// Long-polls some of the test queues for tasks to lease. To exercise error paths, it abandons
    /// some polls, and repeats some failed ones with the same request id.
    async fn poll(&mut self) {
        self.polls += 1;
        let queues = [&QUEUES[..1], &QUEUES[1..], &QUEUES[..]][self.env.below(3) as usize];
        let wait_ms = if self.with_probability(70) {
            2_000
        } else {
            self.env.below(2) * 300
        };
        let body = json!({
            "worker": self.name, "queues": queues, "max": 1 + self.env.below(3), "wait": wait_ms,
            "request": self.polls.to_string(),
        });
        let request = |timeout_ms| Request {
            timeout_ms,
            ..Request::json("POST", "/v1/leases", body.clone())
        };
        let timeout_ms = if self.with_probability(10) {
            1 + self.env.below(300)
        } else {
            wait_ms + TIMEOUT_MS
        };
        let sent = self.env.now_us();
        let mut response = self.env.call(request(timeout_ms)).await;
        if response.is_none() && self.with_probability(50) {
            response = self.env.call(request(wait_ms + TIMEOUT_MS)).await;
        }
        let tasks = response.and_then(|body| body["tasks"].as_array().cloned());
        self.tasks = tasks.unwrap_or_default();
        for n in 0..self.tasks.len() {
            self.record("grant", n, json!({ "sent": sent, "task": self.tasks[n] }));
        }
    }

    async fn work_during(&mut self, phase: Phase) {
        while self.env.phase() == phase {
            self.poll().await;
            if !self.tasks.is_empty() {
                self.process().await;
            }
        }
    }

    /// Simulates a worker restart: reports outcomes for the abandoned leases, most of which have
    /// expired, and continues under a new name.
    async fn restart(&mut self) {
        self.tasks = std::mem::take(&mut self.abandoned);
        self.settle().await;
        let deregister = Request {
            method: "DELETE",
            ..Request::get(format!("/v1/workers/{}", self.name))
        };
        self.env.call(deregister).await;
        self.name.push_str("-restarted");
    }

    async fn process(&mut self) {
        if self.with_probability(2) {
            // Simulate a hung worker: keep the leases, but never extend them.
            return self.abandoned.append(&mut self.tasks);
        }
        if self.with_probability(15) {
            // Simulate an operator cancelling a leased task. The worker finds out when it next
            // extends the lease.
            let id = self.tasks[0]["id"].as_str().unwrap_or_default();
            self.env.cancel(APP, id);
            self.env.sleep_between(200, 800).await;
        }
        let duration_ms = if self.with_probability(4) {
            LEASE_MS + self.env.below(LEASE_MS)
        } else {
            self.env.below(300)
        };
        let end_us = self.env.now_us() + duration_ms * 1_000;
        while self.env.phase() == Phase::Load && self.env.now_us() < end_us {
            if self.with_probability(60) && !self.extend().await {
                break;
            }
            self.env.sleep(duration_ms.min(LEASE_MS / 8)).await;
        }
        self.settle().await;
    }

    /// Extends the worker's leases. Returns false if one was lost.
    async fn extend(&mut self) -> bool {
        let sent = self.env.now_us();
        let item = |task: &Value| json!({ "lease": task["lease"], "progress": sent });
        let leases: Vec<Value> = self.tasks.iter().map(item).collect();
        let body = json!({ "worker": self.name, "leases": leases });
        let request = Request::json("POST", "/v1/leases/extend", body);
        let response = self.env.call(request).await.unwrap_or_default();
        let mut holds_all = true;
        for n in 0..self.tasks.len() {
            let item = &response["leases"][n];
            if item["until"].is_string() {
                self.record("extend", n, json!({ "sent": sent }));
            } else if item["lost"].is_string() {
                self.record("lost", n, json!({ "reason": item["lost"] }));
                holds_all = false;
            }
        }
        holds_all
    }

    /// Reports a result for every task that the worker has leased. This includes tasks whose lease
    /// it has lost, for which the server must reject the report.
    async fn settle(&mut self) {
        let mut leases = Vec::new();
        for n in 0..self.tasks.len() {
            let (outcome, mut item) = match (self.with_probability(30), self.env.below(7)) {
                (false, _) => ("done", json!({})),
                (true, 0) => ("failed", json!({ "ok": false, "final": true })),
                (true, 1 | 2) => ("failed", json!({ "ok": false })),
                (true, 3 | 4) => ("snoozed", json!({ "snooze": "700ms" })),
                (true, _) => ("released", json!({ "release": true })),
            };
            item["lease"] = self.tasks[n]["lease"].clone();
            leases.push(item);
            self.record("settle", n, json!({ "outcome": outcome }));
        }
        for _ in 0..SETTLE_TRIES {
            let request = Request::json("POST", "/v1/leases/settle", json!({ "leases": leases }));
            if let Some(response) = self.env.call(request).await {
                for n in 0..self.tasks.len() {
                    let stage = &response["leases"][n]["stage"];
                    self.record("settled", n, json!({ "stage": stage }));
                }
                return;
            }
        }
        self.abandoned.append(&mut self.tasks);
    }
}
