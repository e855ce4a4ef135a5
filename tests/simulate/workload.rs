//! The simulator's workload generator: every kind of operation, often racing with the due time,
//! with other operations, and with faults.

use std::collections::BTreeMap;

use horolog::rng::SplitMix64;
use serde_json::{Value, json};

use crate::schedule_workload::{self, ScheduleRequest};

/// A client operation: its entry in the history, and its HTTP request.
#[derive(Clone, Debug)]
pub struct Operation {
    pub f: &'static str,
    pub app: Option<String>,
    pub id: Option<String>,
    pub invocation: Value,
    pub method: &'static str,
    pub path: String,
    pub body: Option<Value>,
}

/// Maximum number of operations on one contended task, which keeps the linearizability check
/// tractable.
const HOT_OPERATIONS_MAX: u64 = 9;

/// Generates random operations deterministically from a seed.
pub struct Workload {
    rng: SplitMix64,
    next: u64,
    /// Future operations, ordered by send time and then by creation order.
    pending: BTreeMap<(u64, u64), Operation>,
    /// The time at which the next group of operations is generated.
    next_us: u64,
    /// Mean interval between two groups of operations.
    pace_us: u64,
    /// Whether the initial schedules have been created.
    schedules_created: bool,
}

/// Values for a task's `placement`, which selects the node that delivers it. One is chosen from the
/// task's id, and half of the tasks get none. `broadcast` is left out, because the checkers expect
/// one delivery per attempt.
const PLACEMENTS: [&str; 5] = ["owner", "round_robin", "random", "hash", "leader"];

fn task(app: &str, id: &str, due_ms: u64, script: &str) -> Value {
    let sum: usize = id.bytes().map(usize::from).sum();
    // Two thirds of the URLs end in the id of a tenant, so that they reach the buckets of their path class.
    let path = match sum % 3 {
        0 => script.to_owned(),
        _ => format!("{script}/{}", 10_000 + sum % 7),
    };

    let mut task = basic_task(app, id, due_ms, &path);
    if let Some(placement) = PLACEMENTS.get(sum % (2 * PLACEMENTS.len())) {
        task["placement"] = json!(placement);
    }
    task
}

fn basic_task(app: &str, id: &str, due_ms: u64, script: &str) -> Value {
    json!({
        "app": app, "id": id, "due_at": due_ms,
        "target": { "http": { "url": format!("http://{app}.example/{script}"), "timeout": "1500ms" } },
        "retry": { "attempts": 4, "backoff": { "fixed": "300ms" }, "jitter": 0.1 },
        "accept_timeout": "1500ms",
    })
}

/// Builds a task that is submitted well before it is due and whose delivery succeeds.
pub fn healthy_task(due_ms: u64) -> Value {
    basic_task("calm", &due_ms.to_string(), due_ms, "ok")
}

/// Builds a task that must be delivered while a disk is full.
pub fn probe(due_ms: u64) -> Value {
    basic_task(
        crate::check::full_disk::APP,
        &due_ms.to_string(),
        due_ms,
        "ok",
    )
}

/// Builds large submits that make a follower with a blocked disk stop applying the log.
///
/// Such a follower can still apply one replication message from memory, so together the submits are
/// larger than one message. All but the first are rejected as conflicts, so they enlarge the log
/// but not the state.
pub fn ballast() -> [Operation; 4] {
    [0, 400_000, 400_000, 400_000].map(|bytes| {
        let mut task = basic_task("ballast", "ballast", crate::machine::EPOCH_US / 1_000, "ok");
        task["target"]["http"]["body"] = json!("x".repeat(bytes));
        Operation::submit(task)
    })
}

/// Returns the target URL for schedule runs.
fn receiver_url(script: &str) -> String {
    format!("http://{}.example/{script}", schedule_workload::GROUP)
}

fn path(app: &str, id: &str, rest: &str) -> String {
    format!("/v1/tasks/{app}/{id}{rest}")
}

impl Operation {
    pub fn on_task(f: &'static str, app: &str, id: &str, invocation: Value) -> Operation {
        let (method, rest, body) = match f {
            "cancel" => ("DELETE", "", None),
            "change" => ("PATCH", "", Some(invocation.clone())),
            "run" => ("POST", "/run", Some(invocation.clone())),
            "retry" => ("POST", "/retry", Some(invocation.clone())),
            "purge" => ("POST", "/purge", None),
            "complete" => ("POST", "/done", Some(invocation.clone())),
            "read" if invocation["read"] == "local" => ("GET", "?read=local", None),
            _ => ("GET", "", None),
        };
        Operation {
            f,
            app: Some(app.into()),
            id: Some(id.into()),
            invocation,
            method,
            path: path(app, id, rest),
            body,
        }
    }

    pub fn submit(body: Value) -> Operation {
        let name = |field: &str| body[field].as_str().map(str::to_owned);
        Operation {
            f: "submit",
            app: name("app"),
            id: name("id"),
            invocation: body.clone(),
            method: "POST",
            path: "/v1/tasks".into(),
            body: Some(body),
        }
    }

    /// Builds a pause or resume of `app`; `f` says which.
    fn pause_or_resume(f: &'static str, app: &str) -> Operation {
        Operation {
            f,
            app: Some(app.into()),
            id: None,
            invocation: json!({}),
            method: "POST",
            path: format!("/v1/apps/{app}/{f}"),
            body: None,
        }
    }

    pub fn resume(app: &str) -> Operation {
        Operation::pause_or_resume("resume", app)
    }

    /// Builds an operation on a schedule.
    pub fn schedule(request: ScheduleRequest) -> Operation {
        Operation {
            f: "schedule",
            app: None,
            id: None,
            invocation: request.operation,
            method: request.method,
            path: request.path,
            body: request.body,
        }
    }

    pub fn list(app: &str, limit: u64) -> Operation {
        Operation {
            f: "list",
            app: Some(app.into()),
            id: None,
            invocation: json!({ "app": app, "limit": limit }),
            method: "GET",
            path: format!("/v1/tasks?app={app}&limit={limit}"),
            body: None,
        }
    }
}

impl Workload {
    pub fn new(mut rng: SplitMix64, light: bool) -> Workload {
        let pace_us = if light {
            200_000
        } else {
            30_000 + rng.below(120_000)
        };
        Workload {
            rng,
            next: 0,
            pending: BTreeMap::new(),
            next_us: 2_000_000,
            pace_us,
            schedules_created: false,
        }
    }

    /// Returns the operations to send at `now_us`. `wall_ms` is the true wall-clock time.
    pub fn due_operations(&mut self, now_us: u64, wall_ms: u64) -> Vec<Operation> {
        while self.next_us <= now_us {
            self.next_us += self.rng.below(self.pace_us * 2) + 1;
            self.generate(now_us, wall_ms);
        }
        let pending = self.pending.split_off(&(now_us + 1, 0));
        std::mem::replace(&mut self.pending, pending)
            .into_values()
            .collect()
    }

    /// Discards all pending operations.
    pub fn clear(&mut self) {
        self.pending.clear();
    }

    /// Builds a submit of a task that is due immediately, to test whether the cluster accepts and
    /// delivers tasks. Returns the task's id and the operation.
    pub fn probe_task(&mut self, wall_ms: u64) -> (String, Operation) {
        let id = self.id("f");
        let operation = Operation::submit(task("fresh", &id, wall_ms, "ok"));
        (id, operation)
    }

    fn id(&mut self, kind: &str) -> String {
        self.next += 1;
        format!("{kind}-{}", self.next)
    }

    fn add(&mut self, at_us: u64, operation: Operation) {
        self.next += 1;
        self.pending.insert((at_us, self.next), operation);
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn generate(&mut self, now_us: u64, wall_ms: u64) {
        if !self.schedules_created {
            self.schedules_created = true;
            self.create_schedules(now_us, wall_ms);
        }
        match self.rng.below(100) {
            0..38 => self.add_plain_task(now_us, wall_ms),
            38..40 => {
                let request = schedule_workload::random_request(
                    &mut |n| self.rng.below(n),
                    &receiver_url,
                    wall_ms,
                );
                self.add(now_us, Operation::schedule(request));
            }
            40..62 => self.add_contended_task(now_us, wall_ms),
            62..71 => self.add_failing_task(now_us, wall_ms),
            71..74 => self.add_dead_letter(now_us, wall_ms),
            74..76 => self.add_purged_task(now_us, wall_ms),
            76..88 => self.add_async_task(now_us, wall_ms),
            88..90 => self.add_burst(now_us, wall_ms),
            90..92 => self.add_pause(now_us),
            92..97 => {
                let app = self.pick(&["plain", "hot", "outside", "herd", "retry", "cron"]);
                let limit = [50, 200, 1_000][self.rng.below(3) as usize];
                self.add(now_us, Operation::list(app, limit));
            }
            _ => self.add_bulk_group(now_us, wall_ms),
        }
    }

    fn create_schedules(&mut self, now_us: u64, wall_ms: u64) {
        let request = schedule_workload::freeze(&mut |n| self.rng.below(n), wall_ms);
        self.add(now_us, Operation::schedule(request));
        for id in schedule_workload::ids() {
            let request =
                schedule_workload::create(&mut |n| self.rng.below(n), &id, &receiver_url, wall_ms);
            let later = self.rng.below(700_000);
            self.add(now_us + later, Operation::schedule(request));
        }
    }

    fn add_plain_task(&mut self, now_us: u64, wall_ms: u64) {
        let id = self.id("p");
        let due = match self.rng.below(20) {
            0 => wall_ms + 3_600_000,
            1 | 2 => wall_ms - self.rng.below(2_000),
            3..6 => wall_ms + self.rng.below(25_000),
            _ => wall_ms + self.rng.below(4_000),
        };
        let script = self.pick(&["ok", "ok", "ok", "slow/200", "slow/1200", "break", "hang"]);
        let mut body = task("plain", &id, due, script);
        if self.rng.below(5) == 0 {
            body.as_object_mut().expect("an object").remove("due_at");
            body["delay"] = json!(self.rng.below(3_000));
        }
        self.add(now_us, Operation::submit(body.clone()));
        // Repeat the submit, as a client would after an unknown outcome.
        if self.rng.below(4) == 0 {
            let later = self.rng.below(4_000_000);
            self.add(now_us + later, Operation::submit(body.clone()));
        }
        if self.rng.below(20) == 0 {
            body["labels"] = json!({ "other": "yes" });
            let later = self.rng.below(2_000_000);
            self.add(now_us + later, Operation::submit(body));
        }
    }

    fn add_contended_task(&mut self, now_us: u64, wall_ms: u64) {
        let id = self.id("h");
        let until = 200 + self.rng.below(2_300);
        let script = self.pick(&["ok", "ok", "slow/150", "fail/1", "later"]);
        let body = task("hot", &id, wall_ms + until, script);
        self.add(now_us, Operation::submit(body.clone()));
        for n in 0..self.rng.below(HOT_OPERATIONS_MAX) {
            // Usually send the operation close to the due time.
            let at_ms = match self.rng.below(3) {
                0 => self.rng.below(until + 1_500),
                _ => (until + self.rng.below(120)).saturating_sub(60),
            };
            let operation = match self.rng.below(17) {
                0 => Operation::submit(body.clone()),
                1..6 => Operation::on_task("cancel", "hot", &id, json!({})),
                6..9 => {
                    let due = wall_ms + at_ms + self.rng.below(900);
                    let mut patch = json!({ "due_at": due });
                    // A new spec makes the replicas compute the task's deferred digest.
                    if n % 2 == 0 {
                        patch["labels"] = json!({ "changed": "yes" });
                    }
                    Operation::on_task("change", "hot", &id, patch)
                }
                9 => Operation::on_task("run", "hot", &id, json!({})),
                10 => Operation::on_task("run", "hot", &id, json!({ "again": true })),
                11 => Operation::on_task("complete", "hot", &id, json!({})),
                12 => {
                    let completion = json!({ "ok": false, "error": "given up" });
                    Operation::on_task("complete", "hot", &id, completion)
                }
                13 => Operation::on_task("read", "hot", &id, json!({ "read": "local" })),
                _ => Operation::on_task("read", "hot", &id, json!({})),
            };
            self.add(now_us + at_ms * 1_000 + n, operation);
        }
    }

    fn add_failing_task(&mut self, now_us: u64, wall_ms: u64) {
        let id = self.id("r");
        let script = self.pick(&["fail/1", "fail/2", "fail/3", "fail/99", "gone"]);
        let due = wall_ms + self.rng.below(600);
        self.add(now_us, Operation::submit(task("retry", &id, due, script)));
        if self.rng.below(3) == 0 {
            let at_us = now_us + 300_000 + self.rng.below(2_200_000);
            let f = self.pick(&["run", "cancel", "read"]);
            self.add(at_us, Operation::on_task(f, "retry", &id, json!({})));
        }
    }

    /// Submits a task whose only attempt fails, and retries it around the time that it dies.
    fn add_dead_letter(&mut self, now_us: u64, wall_ms: u64) {
        let id = self.id("l");
        let mut body = task("retry", &id, wall_ms + self.rng.below(300), "fail/99");
        body["retry"]["attempts"] = json!(1);
        self.add(now_us, Operation::submit(body));
        for _ in 0..=self.rng.below(3) {
            let patch = match self.rng.below(4) {
                0 => json!({}),
                1 => json!({ "delay": self.rng.below(1_000) }),
                2 => json!({ "delay": self.rng.below(1_000), "labels": { "retried": "yes" } }),
                _ => json!({ "retry": { "attempts": 2 } }),
            };
            let at_us = now_us + 200_000 + self.rng.below(2_000_000);
            self.add(at_us, Operation::on_task("retry", "retry", &id, patch));
        }
    }

    /// Submits a task, and cancels and purges it. It is never due, because the checkers
    /// could not tell its attempts from those of a later task with the same id.
    fn add_purged_task(&mut self, now_us: u64, wall_ms: u64) {
        let id = self.id("x");
        self.add(
            now_us,
            Operation::submit(task("retry", &id, wall_ms + 3_600_000, "ok")),
        );
        for (n, f) in (1..).zip(["cancel", "purge", "purge", "read"]) {
            let at_us = now_us + n * 200_000 + self.rng.below(400_000);
            self.add(at_us, Operation::on_task(f, "retry", &id, json!({})));
        }
    }

    fn add_async_task(&mut self, now_us: u64, wall_ms: u64) {
        let id = self.id("o");
        let due = wall_ms + self.rng.below(400);
        self.add(
            now_us,
            Operation::submit(task("outside", &id, due, "later")),
        );
        let completion = match self.rng.below(10) {
            0 => return,
            1 => json!({ "ok": false, "error": "it did not work" }),
            2 => json!({ "fence": 1 }),
            _ => json!({}),
        };
        let at_us = now_us + 50_000 + self.rng.below(1_150_000);
        self.add(
            at_us,
            Operation::on_task("complete", "outside", &id, completion.clone()),
        );
        if self.rng.below(4) == 0 {
            let at_us = at_us + self.rng.below(1_000_000);
            self.add(
                at_us,
                Operation::on_task("complete", "outside", &id, completion),
            );
        }
    }

    /// Submits a labelled group of tasks, and applies a bulk operation while some of them fall due.
    fn add_bulk_group(&mut self, now_us: u64, wall_ms: u64) {
        let group = self.id("group");
        for _ in 0..3 + self.rng.below(7) {
            let id = self.id("b");
            let due = wall_ms + 200 + self.rng.below(2_300);
            let mut body = task("bulk", &id, due, "ok");
            body["labels"] = json!({ "group": group });
            self.add(now_us, Operation::submit(body));
        }
        let filter = json!({ "app": "bulk", "labels": { "group": group } });
        let action = self.pick(&["cancel", "run", "change", "done"]);
        let mut body = json!({ "filter": filter, "action": action });
        if action == "change" {
            body["change"] = json!({ "due_at": wall_ms + 500 + self.rng.below(2_000) });
        }
        let operation = Operation {
            f: "bulk",
            app: Some("bulk".into()),
            id: None,
            invocation: body.clone(),
            method: "POST",
            path: "/v1/tasks/bulk".into(),
            body: Some(body),
        };
        let at_us = now_us + 100_000 + self.rng.below(2_000_000);
        self.add(at_us, operation);
    }

    /// Pauses an application and resumes it later, while its tasks fall due and are cancelled or
    /// changed. The resume may be lost, in which case the pause lasts until another resume or the
    /// recovery phase.
    fn add_pause(&mut self, now_us: u64) {
        let app = self.pick(&["plain", "hot", "outside", "herd", "retry", "cron"]);
        self.add(now_us, Operation::pause_or_resume("pause", app));
        let later = self.rng.below(3_000_000);
        self.add(now_us + later, Operation::resume(app));
    }

    /// Submits many tasks that are due at the same time.
    fn add_burst(&mut self, now_us: u64, wall_ms: u64) {
        let due = wall_ms + 1_500 + self.rng.below(5_000);
        for _ in 0..20 + self.rng.below(80) {
            let id = self.id("d");
            let at_us = now_us + self.rng.below(1_200_000);
            self.add(at_us, Operation::submit(task("herd", &id, due, "ok")));
        }
    }
}
