//! Loads a run directory: the history, deliveries, faults, exported logs and node status reports.

use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::Path;
use std::rc::Rc;

use super::Findings;
use super::json_helpers::timestamp_ms;

/// A task's application and id.
pub type TaskKey = (String, String);

/// Completion type of an operation, as in Jepsen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    Ok,
    Fail,
    Unknown,
}

/// An operation of the history: an invocation paired with its completion.
#[derive(Clone, Debug)]
pub struct Op {
    pub n: u64,
    pub f: String,
    /// The task that the operation addresses; `None` for lists and bulk changes.
    pub key: Option<TaskKey>,
    /// The application that the operation addresses; `None` if it applies to all applications.
    pub app: Option<String>,
    pub request: Value,
    pub invoked_us: u64,
    pub end: Completion,
    /// When the operation completed; `u64::MAX` if its outcome is unknown.
    pub completed_us: u64,
    /// The response, without its [`tasks`](Op::tasks).
    pub response: Value,
    /// Successive listings show mostly the same tasks, so equal ones share their memory.
    tasks: Vec<Rc<Value>>,
}

impl Op {
    /// Returns the tasks that the response lists.
    pub fn tasks(&self) -> impl Iterator<Item = &Value> {
        self.tasks.iter().map(Rc::as_ref)
    }

    pub fn is_ok(&self) -> bool {
        self.end == Completion::Ok
    }

    /// Returns the HTTP status, or 0 if there was no response.
    pub fn status(&self) -> u64 {
        self.response["status"].as_u64().unwrap_or(0)
    }

    /// Returns whether the operation was rejected in a way that guarantees that it had no effect.
    pub fn definitely_failed(&self) -> bool {
        self.end == Completion::Fail
    }

    /// Returns whether this is a local read, which is allowed to be stale.
    pub fn is_local(&self) -> bool {
        self.request["read"] == "local" || self.request["local"] == true
    }

    /// Describes the operation for a message: `op 17 cancel`.
    pub fn name(&self) -> String {
        match &self.key {
            Some((app, id)) => format!("op {} {} {app}/{id}", self.n, self.f),
            None => format!("op {} {}", self.n, self.f),
        }
    }
}

/// The state of a task at one log index, from a response or from the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskVersion {
    pub index: u64,
    pub stage: String,
    pub due_ms: Option<u64>,
    pub attempt: Option<u64>,
}

impl TaskVersion {
    /// Parses the task in a response; `None` if the response has no task.
    pub fn from_json(task: &Value) -> Option<TaskVersion> {
        Some(TaskVersion {
            index: task["index"].as_u64()?,
            stage: task["stage"].as_str()?.to_owned(),
            due_ms: timestamp_ms(&task["due_at"]),
            attempt: task["attempt"].as_u64(),
        })
    }
}

/// A delivery that the webhook sink received.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub key: TaskKey,
    pub t_us: u64,
    pub attempt: u64,
    pub fence: u64,
    pub due_ms: u64,
    pub webhook_id: String,
    /// The start of the body.
    pub body: String,
    /// The HTTP status that the sink returned, or 0 if it did not respond.
    pub status: u64,
    pub end_us: u64,
}

/// The interval during which an injected fault was active.
#[derive(Clone, Debug)]
pub struct FaultWindow {
    pub family: String,
    pub nodes: Vec<u64>,
    pub from_us: u64,
    pub to_us: u64,
}

/// A line of an exported log: one event, or an entry without events.
#[derive(Clone, Debug)]
pub struct LogLine {
    pub index: u64,
    pub term: u64,
    pub text: String,
}

/// The contents of a run directory.
#[derive(Default)]
pub struct RecordedRun {
    /// Operations, ordered by invocation time.
    pub ops: Vec<Op>,
    /// Deliveries, ordered by arrival time.
    pub sink: Vec<Delivery>,
    pub faults: Vec<FaultWindow>,
    /// The lines of `clients.ndjson`: what queue workers, change-feed consumers and backup restores
    /// observed.
    pub clients: Vec<Value>,
    pub logs: BTreeMap<u64, Vec<LogLine>>,
    pub status: BTreeMap<u64, Value>,
    /// What each node reported about schedules at the end of the test, by node id: every schedule's
    /// run history, and the response of `/v1/audit`.
    pub schedules: BTreeMap<u64, Value>,
    pub capacities: Capacities,
}

/// The limits that affect the state machine's results. A run that shrinks them records their sizes
/// in `capacities.json`.
#[derive(Clone, Copy, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Capacities {
    /// Maximum number of tasks that the watermark passes in one log entry.
    #[serde(rename = "watermark step")]
    pub watermark_step: usize,
    #[serde(rename = "tasks of a path class")]
    pub class_tasks: usize,
    #[serde(rename = "flow window")]
    pub flow_window: usize,
    #[serde(rename = "triggered budget")]
    pub triggered_budget: usize,
    #[serde(rename = "active flows")]
    pub active_flows: usize,
    #[serde(rename = "requests kept")]
    pub requests_kept: usize,
}

impl Default for Capacities {
    fn default() -> Capacities {
        Capacities {
            watermark_step: 8_192,
            class_tasks: 1_024,
            flow_window: 8_192,
            triggered_budget: 32_768,
            active_flows: 32_768,
            requests_kept: 32,
        }
    }
}

impl RecordedRun {
    /// Loads the directory of a recorded test run. The findings report any malformed content.
    pub fn load(dir: &Path) -> (RecordedRun, Findings) {
        let mut findings = Findings::default();
        let mut run = RecordedRun {
            ops: parse_ops(
                &read_file(&dir.join("history.ndjson"), &mut findings),
                &mut findings,
            ),
            sink: parse_deliveries(
                &read_ndjson(&dir.join("sink.ndjson"), &mut findings),
                &mut findings,
            ),
            faults: parse_faults(
                &read_ndjson(&dir.join("faults.ndjson"), &mut findings),
                &mut findings,
            ),
            ..RecordedRun::default()
        };
        let clients = dir.join("clients.ndjson");
        if clients.exists() {
            run.clients = read_ndjson(&clients, &mut findings);
        }
        let capacities = dir.join("capacities.json");
        if capacities.exists() {
            match serde_json::from_str(&read_file(&capacities, &mut findings)) {
                Ok(capacities) => run.capacities = capacities,
                Err(error) => findings.violation(format!("capacities.json: {error}")),
            }
        }
        let names = fs::read_dir(dir).into_iter().flatten().flatten();
        for path in names.map(|entry| entry.path()) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if let Some(node) = node_id_in(&name, "log-", ".ndjson") {
                let log = read_file(&path, &mut findings);
                run.logs.insert(node, parse_log(&name, &log, &mut findings));
            }
            for (prefix, reports) in [
                ("status-", &mut run.status),
                ("schedules-", &mut run.schedules),
            ] {
                let Some(node) = node_id_in(&name, prefix, ".json") else {
                    continue;
                };
                let text = read_file(&path, &mut findings);
                match serde_json::from_str(&text) {
                    Ok(value) => drop(reports.insert(node, value)),
                    Err(error) => findings.violation(format!("{name}: {error}")),
                }
            }
        }
        (run, findings)
    }

    /// Returns the lines of `clients.ndjson` (observations of workers and other test clients) whose
    /// `type` is `kind`.
    pub fn records(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.clients
            .iter()
            .filter(move |record| record["type"] == kind)
    }

    /// Returns whether any fault was active between `from_us` and `to_us`.
    pub fn has_fault_between(&self, from_us: u64, to_us: u64) -> bool {
        let overlaps = |fault: &FaultWindow| fault.from_us <= to_us && from_us <= fault.to_us;
        self.faults.iter().any(overlaps)
    }

    /// Groups the single-task operations by task.
    pub fn by_key(&self) -> BTreeMap<&TaskKey, Vec<&Op>> {
        let mut by_key: BTreeMap<&TaskKey, Vec<&Op>> = BTreeMap::new();
        for op in &self.ops {
            if let Some(key) = &op.key {
                by_key.entry(key).or_default().push(op);
            }
        }
        by_key
    }
}

fn node_id_in(name: &str, prefix: &str, suffix: &str) -> Option<u64> {
    name.strip_prefix(prefix)?
        .strip_suffix(suffix)?
        .parse()
        .ok()
}

fn read_file(path: &Path, findings: &mut Findings) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| {
        findings.violation(format!("{}: {error}", path.display()));
        String::new()
    })
}

/// Parses an NDJSON file.
fn read_ndjson(path: &Path, findings: &mut Findings) -> Vec<Value> {
    let text = read_file(path, findings);
    let mut values = Vec::new();
    for (n, line) in text
        .lines()
        .enumerate()
        .filter(|(_, l)| !l.trim().is_empty())
    {
        match serde_json::from_str(line) {
            Ok(value) => values.push(value),
            Err(error) => {
                findings.violation(format!("{}, line {}: {error}", path.display(), n + 1))
            }
        }
    }
    values
}

fn task_key_of(line: &Value) -> Option<TaskKey> {
    Some((line["app"].as_str()?.into(), line["id"].as_str()?.into()))
}

/// Pairs each invocation with its completion.
fn parse_ops(text: &str, findings: &mut Findings) -> Vec<Op> {
    const KINDS: [&str; 14] = [
        "submit", "cancel", "change", "run", "complete", "read", "list", "bulk", "pause", "resume",
        "schedule", "shards", "retry", "purge",
    ];
    // Operations that do not address a single task.
    const NON_TASK_KINDS: [&str; 6] = ["list", "bulk", "pause", "resume", "schedule", "shards"];
    let mut ops: Vec<Op> = Vec::new();
    let mut positions: BTreeMap<u64, usize> = BTreeMap::new();
    let mut listed = HashSet::new();
    // A long history fits in memory only once, so parse it line by line.
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let mut line = serde_json::from_str::<Value>(line).unwrap_or_else(|_| line.into());
        let (Some(n), Some(t), Some(kind)) = (
            line["op"].as_u64(),
            line["t"].as_u64(),
            line["type"].as_str(),
        ) else {
            findings.violation(format!("history: no op, t or type: {line}"));
            continue;
        };
        if kind == "invoke" {
            let f = line["f"].as_str().unwrap_or_default().to_owned();
            let key = task_key_of(&line);
            let single = !NON_TASK_KINDS.contains(&f.as_str());
            findings.check(
                KINDS.contains(&f.as_str())
                    && (key.is_some() || !single)
                    && !positions.contains_key(&n),
                || {
                    format!(
                        "history: op {n}: f, app or id is missing or invalid, or the op was \
                         invoked twice: {line}"
                    )
                },
            );
            positions.insert(n, ops.len());
            ops.push(Op {
                n,
                f,
                key: key.filter(|_| single),
                app: line["app"].as_str().map(str::to_owned),
                request: line["value"].take(),
                invoked_us: t,
                end: Completion::Unknown,
                completed_us: u64::MAX,
                response: Value::Null,
                tasks: Vec::new(),
            });
            continue;
        }
        let end = match kind {
            "ok" => Completion::Ok,
            "fail" => Completion::Fail,
            "unknown" => Completion::Unknown,
            _ => {
                findings.violation(format!("history: op {n}: unknown type {kind:?}"));
                continue;
            }
        };
        let op = positions.get(&n).map(|at| &mut ops[*at]);
        match op
            .filter(|op| op.response.is_null() && op.completed_us == u64::MAX && op.invoked_us <= t)
        {
            Some(op) => {
                // A revocation ends open requests with 401 although they may still take effect. Only
                // submits get 504 instead; see docs/reference/security.md.
                let was_revoked = line["value"]["detail"] == "this token has been removed";
                let end = if was_revoked && op.f != "submit" {
                    Completion::Unknown
                } else {
                    end
                };

                op.end = end;
                // An operation with an unknown outcome may take effect at any later time.
                if end != Completion::Unknown {
                    op.completed_us = t;
                }
                op.response = match line["value"].take() {
                    Value::Null => Value::Object(serde_json::Map::new()),
                    value => value,
                };
                if let Some(Value::Array(tasks)) = op.response.get_mut("tasks").map(Value::take) {
                    let tasks = tasks.iter().map(|task| intern(&mut listed, task));
                    op.tasks = tasks.collect();
                }
            }
            None => findings.violation(format!(
                "history: op {n} completes twice, or without an earlier invocation"
            )),
        }
    }
    ops.sort_by_key(|op| (op.invoked_us, op.n));
    ops
}

fn intern(known: &mut HashSet<Rc<Value>>, value: &Value) -> Rc<Value> {
    known.get(value).cloned().unwrap_or_else(|| {
        let value = Rc::new(value.clone());
        known.insert(value.clone());
        value
    })
}

fn parse_deliveries(lines: &[Value], findings: &mut Findings) -> Vec<Delivery> {
    let mut sink = Vec::new();
    for line in lines {
        let number = |name: &str| line[name].as_u64();
        let delivery = || {
            let t_us = number("t")?;
            Some(Delivery {
                key: task_key_of(line)?,
                t_us,
                attempt: number("attempt")?,
                fence: number("fence")?,
                due_ms: timestamp_ms(&line["due"])?,
                webhook_id: line["webhook_id"].as_str().unwrap_or_default().to_owned(),
                body: line["body"].as_str().unwrap_or_default().to_owned(),
                status: number("answer").unwrap_or(0),
                end_us: number("end").unwrap_or(t_us),
            })
        };
        match delivery() {
            Some(delivery) => {
                findings.checked += 1;
                sink.push(delivery);
            }
            None => findings.violation(format!("sink: fields are missing: {line}")),
        }
    }
    sink.sort_by_key(|delivery| delivery.t_us);
    sink
}

/// Pairs `begin` and `end` lines into intervals. A fault without an end lasts for ever.
fn parse_faults(lines: &[Value], findings: &mut Findings) -> Vec<FaultWindow> {
    let mut faults: Vec<FaultWindow> = Vec::new();
    for line in lines {
        let (Some(t), Some(family)) = (line["t"].as_u64(), line["what"].as_str()) else {
            findings.violation(format!(
                "faults: the field `t` or `what` is missing: {line}"
            ));
            continue;
        };
        let nodes = line["nodes"].as_array().into_iter().flatten();
        let nodes: Vec<u64> = nodes.filter_map(Value::as_u64).collect();
        let open = faults
            .iter_mut()
            .rfind(|f| f.family == family && f.nodes == nodes && f.to_us == u64::MAX);
        if family == "none" {
            continue; // `none` marks a deliberately fault-free period.
        }
        match (line["phase"].as_str(), open) {
            (Some("begin"), _) => faults.push(FaultWindow {
                family: family.to_owned(),
                nodes,
                from_us: t,
                to_us: u64::MAX,
            }),
            (Some("end"), Some(open)) => open.to_us = t,
            _ => findings.violation(format!(
                "faults: the line neither begins a fault nor ends an active one: {line}"
            )),
        }
    }
    faults
}

fn parse_log(name: &str, text: &str, findings: &mut Findings) -> Vec<LogLine> {
    let mut lines = Vec::new();
    for line in text.lines() {
        let head: Option<(u64, u64)> = serde_json::from_str::<Value>(line)
            .ok()
            .and_then(|v| Some((v["index"].as_u64()?, v["term"].as_u64()?)));
        match head {
            Some((index, term)) => {
                findings.checked += 1;
                lines.push(LogLine {
                    index,
                    term,
                    text: line.to_owned(),
                });
            }
            None => findings.violation(format!("{name}: not a line of an exported log: {line}")),
        }
    }
    lines
}
