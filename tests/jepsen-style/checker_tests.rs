//! End-to-end tests of the checkers: a recorded run of a real cluster must pass, and corrupted
//! copies of the recording must fail.

use crate::check;
use crate::support::cluster::Cluster;
use crate::support::http_client::{Client, HttpResponse};
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::task_helpers::{self, APP, list};
use crate::support::{now_ms, now_us, sleep_for, wait_for};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::Mutex;

/// Status codes that the receiver returns for successive attempts; the last one repeats.
const SCRIPTS: [&[u16]; 4] = [&[200], &[500, 200], &[500, 500, 500], &[202, 200]];
/// A delay long enough that the task does not fall due during the test.
const FAR_FUTURE_MS: u64 = 3_600_000;

/// Records operations in the harness's history format.
#[derive(Default)]
struct HistoryRecorder(Mutex<Vec<Value>>);

impl HistoryRecorder {
    fn invoke(&self, node: u64, f: &str, id: Option<&str>, request: &Value) -> usize {
        let mut lines = self.0.lock().unwrap();
        let op = lines.len();
        let mut line = json!({
            "op": op, "type": "invoke", "process": node, "node": node, "f": f, "t": now_us(),
            "app": APP, "value": request
        });
        if let Some(id) = id {
            line["id"] = json!(id);
        }
        lines.push(line);
        op
    }

    fn end(&self, op: usize, kind: &str, value: Value) {
        let line = json!({ "op": op, "type": kind, "t": now_us(), "value": value });
        self.0.lock().unwrap().push(line);
    }
}

/// Converts a response to the history's completion type (`ok`, `fail` or `unknown`) and value.
fn history_entry(response: &HttpResponse) -> (&'static str, Value) {
    let mut value = json!({ "status": response.status });
    let body = response.json();
    for name in ["index", "stage", "due_at", "attempt", "title"] {
        value[name] = body[name].clone();
    }
    let decided = response.headers.get("horolog-index");
    value["decided"] = json!(decided.and_then(|text| text.parse::<u64>().ok()));
    match response.status {
        200..=299 => ("ok", value),
        400..=499 | 503 => ("fail", value),
        _ => ("unknown", value),
    }
}

/// A client of one node that records its operations in the history.
struct RecordingClient<'a> {
    node: u64,
    client: Client,
    history: &'a HistoryRecorder,
}

impl RecordingClient<'_> {
    fn execute(&mut self, f: &str, id: &str, request: Value) {
        let path = format!("/v1/tasks/{APP}/{id}");
        let (method, path) = match f {
            "submit" => ("POST", "/v1/tasks".to_owned()),
            "cancel" => ("DELETE", path),
            "change" => ("PATCH", path),
            "run" => ("POST", format!("{path}/run")),
            "complete" => ("POST", format!("{path}/done")),
            _ => ("GET", path),
        };
        let op = self.history.invoke(self.node, f, Some(id), &request);
        let body = match method {
            "GET" | "DELETE" => String::new(),
            _ => request.to_string(),
        };
        let media_type = if body.is_empty() {
            ""
        } else {
            "application/json"
        };
        match self.client.send(method, &path, media_type, body.as_bytes()) {
            Ok(response) => {
                let (kind, value) = history_entry(&response);
                self.history.end(op, kind, value);
            }
            Err(error) => self
                .history
                .end(op, "unknown", json!({ "error": error.to_string() })),
        }
    }

    fn list_all(&mut self) {
        let op = self
            .history
            .invoke(self.node, "list", None, &json!({ "app": APP }));
        let mut tasks = Vec::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/v1/tasks?app={APP}&limit=7{cursor}");
            let page = match self.client.get(&path) {
                Ok(page) if page.status == 200 => page.json(),
                _ => return self.history.end(op, "unknown", json!({})),
            };
            tasks.extend(page["tasks"].as_array().unwrap().iter().cloned());
            match page["next"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => break,
            }
        }
        self.history
            .end(op, "ok", json!({ "status": 200, "tasks": tasks }));
    }
}

/// Returns the receiver's status codes for a task id such as `t2-07`.
fn replies(id: &str) -> &'static [u16] {
    let (client, n) = id[1..].split_once('-').unwrap();
    let [client, n] = [client, n].map(|part| part.parse::<usize>().unwrap());
    // Choose the sequence of HTTP statuses for this task. Client 4's tasks always get the first
    // sequence, which succeeds immediately.
    let script = if client == 4 { 0 } else { client + n };
    SCRIPTS[script % SCRIPTS.len()]
}

/// Submits tasks that succeed or fail, and cancels, changes, runs or completes them, sometimes just
/// as they fall due.
fn run_workload(mut caller: RecordingClient<'_>, receiver: &Receiver) {
    for n in 0..14 {
        let node = caller.node;
        let id = format!("t{}-{n:02}", caller.node);
        let statuses = replies(&id).iter();
        receiver.script(&id, statuses.map(|s| Reply::Status(*s)).collect());
        let due = match n % 5 {
            0 => now_ms() + FAR_FUTURE_MS,
            _ => now_ms() + 40 * (n as u64 % 7),
        };
        let task = json!({
            "app": APP, "id": id, "due_at": due, "target": { "http": { "url": receiver.url } },
            "retry": { "attempts": 2, "backoff": { "fixed": "200ms" } }, "accept_timeout": "1s"
        });
        caller.execute("submit", &id, task.clone());
        sleep_for(std::time::Duration::from_millis(20 * (n as u64 % 5)));
        match n % 7 {
            0 | 4 => caller.execute("cancel", &id, json!({})),
            1 => caller.execute("change", &id, json!({ "due_at": now_ms() + 300 })),
            2 => caller.execute("run", &id, json!({})),
            3 => caller.execute("complete", &id, json!({ "ok": n > 6 })),
            5 => caller.execute("submit", &id, task),
            _ => {
                let mut other = task;
                other["due_at"] = json!(due + 1);
                caller.execute("submit", &id, other);
            }
        }
        caller.execute("read", &id, json!({}));
        let before = format!("t{}-{:02}", node % 3 + 1, n / 2);
        caller.execute("read", &before, json!({}));
        if n % 4 == 3 {
            caller.list_all();
            caller.execute("run", &before, json!({ "again": n == 7 }));
        }
    }
}

/// Converts the requests that the receiver got to `sink.ndjson` lines.
fn deliveries(receiver: &Receiver) -> Vec<Value> {
    let mut times: HashMap<String, usize> = HashMap::new();
    let arrivals = receiver.arrivals().into_iter();
    let line = arrivals.map(|a| {
        let nth = times.entry(a.id.clone()).or_default();
        *nth += 1;
        let replies = replies(&a.id);
        json!({
            "t": a.at_us, "app": a.app, "id": a.id, "attempt": a.attempt, "fence": a.fence,
            "due": a.due_ms, "answer": replies[(*nth - 1).min(replies.len() - 1)], "end": a.at_us
        })
    });
    line.collect()
}

fn write(path: &Path, lines: &[Value]) {
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    fs::write(path, text).unwrap();
}

/// Verifies that the checkers understand the product's real formats: a real cluster passes all of
/// them.
#[test]
fn real_run_passes_and_mutations_are_detected() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).fast().start();
    let history = HistoryRecorder::default();
    let mut faults = Vec::new();
    std::thread::scope(|scope| {
        for node in 1..=3 {
            let caller = RecordingClient {
                node,
                client: cluster.client(node),
                history: &history,
            };
            let receiver = &receiver;
            scope.spawn(move || run_workload(caller, receiver));
        }
    });
    // Kill and restart the leader while tasks are due.
    let old_leader = cluster.wait_ready();
    let fault = |phase: &str| json!({ "t": now_us(), "what": "kill", "nodes": [old_leader], "phase": phase });
    let other = old_leader % 3 + 1;
    let mut caller = RecordingClient {
        node: other,
        client: cluster.client(other),
        history: &history,
    };
    for n in 50..80 {
        let id = format!("t4-{n}");
        let task = task_helpers::task(&id, now_ms() + 300 + 20 * n as u64, &receiver.url);
        caller.execute("submit", &id, task);
    }
    faults.push(fault("begin"));
    cluster.node(old_leader).kill();
    caller.execute("read", "t4-50", json!({}));
    cluster.node(old_leader).start();
    cluster.wait_ready();
    faults.push(fault("end"));

    wait_for("all due tasks final", || {
        let tasks = list(&mut cluster.client(other), "");
        let is_pending = |task: &&Value| {
            let due: jiff::Timestamp = task["due_at"].as_str().unwrap().parse().unwrap();
            let far = due.as_millisecond() as u64 > now_ms() + FAR_FUTURE_MS / 2;
            match task["stage"].as_str().unwrap() {
                "done" | "dead" | "cancelled" => false,
                stage => !(far && stage == "scheduled"),
            }
        };
        (tasks.values().filter(is_pending).count() == 0).then_some(())
    });
    caller.list_all();

    let dir = tempfile::tempdir().unwrap();
    for node in &cluster.nodes {
        let get = |path: &str| node.client().get(path).unwrap().json();
        let status = json!({ "cluster": get("/v1/cluster"), "stats": get("/v1/stats") });
        let path = dir.path().join(format!("status-{}.json", node.id));
        fs::write(path, status.to_string()).unwrap();
    }
    for node in &mut cluster.nodes {
        node.kill();
        let ran = crate::support::node_process::binary()
            .args(["log", "export", "--with-payloads"])
            .arg(&node.dir)
            .output()
            .unwrap();
        assert!(
            ran.status.success(),
            "{}",
            String::from_utf8_lossy(&ran.stderr)
        );
        let path = dir.path().join(format!("log-{}.ndjson", node.id));
        fs::write(path, ran.stdout).unwrap();
    }
    write(
        &dir.path().join("history.ndjson"),
        &history.0.into_inner().unwrap(),
    );
    write(&dir.path().join("sink.ndjson"), &deliveries(&receiver));
    write(&dir.path().join("faults.ndjson"), &faults);

    let verdicts = check::check(dir.path(), check::Clock::Real);
    for verdict in &verdicts {
        println!(
            "{}: ok {}, checked {}, undecided {}\n{}\n",
            verdict.name, verdict.ok, verdict.checked, verdict.undecided, verdict.text
        );
    }
    if verdicts.iter().any(|v| !v.ok || v.undecided > 0) {
        let dir = dir.keep();
        panic!(
            "a run of the real binary must pass; its files are kept in {}",
            dir.display()
        );
    }
    for mutation in MUTATIONS {
        assert_detected(dir.path(), &mutation);
    }
}

/// A corruption of a recorded run: the file, substrings that select a line or a task's deliveries, the
/// edit to them, and the checkers that must detect it.
type Mutation = (
    &'static str,
    &'static [&'static str],
    fn(&mut Value) -> bool,
    &'static [&'static str],
);

/// Edits that make a valid recorded test run look as if the product had a bug. The checkers must
/// detect each one. An edit function that returns `false` deletes the line.
const MUTATIONS: [Mutation; 7] = [
    (
        "sink.ndjson",
        &["t4-60"],
        |_| false,
        &["total queue", "sink's ledger"],
    ),
    (
        "sink.ndjson",
        &["t4-61"],
        |line| shift_earlier(line, 5_000_000),
        &["sink's ledger"],
    ),
    (
        "sink.ndjson",
        &["t4-62"],
        |line| set_fence(line, 1),
        &["total queue", "sink's ledger"],
    ),
    (
        "history.ndjson",
        &["invoke", "submit", "t4-63"],
        |_| false,
        &["well-formed", "total queue"],
    ),
    (
        "history.ndjson",
        &["\"stage\":\"cancelled\"", "\"decided\""],
        mark_triggered,
        &["replay"],
    ),
    (
        "history.ndjson",
        &["t4-79", "\"tasks\""],
        drop_first_task,
        &["set-full"],
    ),
    (
        "log-2.ndjson",
        &["\"done\""],
        |line| {
            line["term"] = json!(99);
            true
        },
        &["replay"],
    ),
];

fn shift_earlier(line: &mut Value, us: u64) -> bool {
    line["t"] = json!(line["t"].as_u64().unwrap() - us);
    true
}

fn set_fence(line: &mut Value, fence: u64) -> bool {
    line["fence"] = json!(fence);
    true
}

/// Makes a response report a cancelled task as triggered.
fn mark_triggered(line: &mut Value) -> bool {
    line["value"]["stage"] = json!("triggered");
    true
}

/// Removes the first task from a listing.
fn drop_first_task(line: &mut Value) -> bool {
    line["value"]["tasks"].as_array_mut().unwrap().remove(0);
    true
}

/// Applies a mutation to a valid run, asserts that the checkers detect it, and restores the file.
#[track_caller]
fn assert_detected(dir: &Path, (file, words, mutation, expected_checkers): &Mutation) {
    let path = dir.join(file);
    let original = fs::read_to_string(&path).unwrap();
    let has_words = |line: &&str| words.iter().all(|word| line.contains(word));
    // A failover can deliver a task twice, and an intact second delivery would hide the mutation.
    let count = if *file == "sink.ndjson" {
        usize::MAX
    } else {
        1
    };
    let lines: Vec<&str> = original.lines().filter(has_words).take(count).collect();
    assert!(!lines.is_empty(), "{file} has no line with {words:?}");
    let mut text = original.clone();
    for line in lines {
        let mut value: Value = serde_json::from_str(line).unwrap();
        let mutated = if mutation(&mut value) {
            format!("{value}\n")
        } else {
            String::new()
        };
        text = text.replacen(&format!("{line}\n"), &mutated, 1);
    }
    fs::write(&path, text).unwrap();
    for verdict in check::check(dir, check::Clock::Real) {
        let must_fail = expected_checkers.contains(&verdict.name);
        assert!(
            !must_fail || !verdict.ok,
            "{file} {words:?} was not detected: {verdict:#?}"
        );
    }
    fs::write(&path, original).unwrap();
}

/// The checkers must be independent of the product, or both could have the same bug.
#[test]
fn checkers_share_no_code_with_the_product() {
    let manifest: toml::Table = include_str!("Cargo.toml").parse().unwrap();
    assert_eq!(manifest["dependencies"].get("horolog"), None);
}
