//! Schedules by HTTP, and their ledgers: what was planned, and what became of it.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::http::{Answer, Client};
use super::node::binary;
use super::receiver::Receiver;
use super::wait_for;

/// A schedule that calls a URL every so often, with whatever else it is to have.
pub fn definition(id: &str, every: &str, url: &str, more: Value) -> Value {
    let whole = json!({ "id": id, "every": every, "target": { "http": { "url": url } } });
    with(whole, more)
}

/// An object with the members of another one on top.
pub fn with(mut whole: Value, more: Value) -> Value {
    let more = more.as_object().unwrap().clone();
    whole.as_object_mut().unwrap().extend(more);
    whole
}

#[track_caller]
pub fn create(client: &mut Client, definition: &Value) -> Value {
    let answer = client.post("/v1/schedules", definition).unwrap();
    assert_eq!(answer.status, 201, "{}", answer.text());
    answer.json()
}

#[track_caller]
pub fn ok(answer: std::io::Result<Answer>) -> Value {
    let answer = answer.unwrap();
    assert!(answer.is_ok(), "{} {}", answer.status, answer.text());
    answer.json()
}

/// A line of a ledger that was planned by the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub planned_ms: u64,
    /// As it is written: `fired`, `late`, `skipped: overlap`, …
    pub outcome: String,
    /// The id of its task, if it became one.
    pub task: Option<String>,
}

impl Line {
    pub fn ran(&self) -> bool {
        self.task.is_some()
    }
}

/// Such lines of a schedule, oldest first, as far as they are kept.
#[track_caller]
pub fn lines(client: &mut Client, id: &str) -> Vec<Line> {
    let (mut lines, mut before) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/schedules/{id}/fires?limit=1000{before}");
        let page = client.query(&path).expect(200).json();
        let told = page["fires"].as_array().unwrap().iter();
        lines.extend(told.filter(|line| line["cause"] == "planned").map(line));
        match page["next"].as_u64() {
            Some(next) => before = format!("&before={next}"),
            None => break,
        }
    }
    lines.reverse();
    lines
}

fn line(told: &Value) -> Line {
    let outcome = told["outcome"].as_str().unwrap();
    Line {
        planned_ms: instant_ms(&told["planned"]),
        outcome: match told["reason"].as_str() {
            Some(reason) => format!("{outcome}: {reason}"),
            None => outcome.to_owned(),
        },
        task: told["task"]["id"].as_str().map(str::to_owned),
    }
}

/// An instant that was told as text, in milliseconds.
pub fn instant_ms(told: &Value) -> u64 {
    let at: jiff::Timestamp = told.as_str().unwrap().parse().unwrap();
    at.as_millisecond() as u64
}

/// How many lines have which outcome.
pub fn counts(lines: &[Line]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for line in lines {
        *counts.entry(line.outcome.as_str()).or_default() += 1;
    }
    counts
}

/// Runs `horolog audit` until it covers an instant; it must find nothing.
#[track_caller]
pub fn proven(server: SocketAddr, up_to_ms: u64) -> Value {
    wait_for("an audit that covers it all", || {
        let mut command = binary();
        command.args(["audit", "--json", "--server", &format!("http://{server}")]);
        let ran = command.output().unwrap();
        let audit: Value = serde_json::from_slice(&ran.stdout).ok()?;
        // It may have had no leader to ask.
        audit["to"].as_str()?;
        if instant_ms(&audit["to"]) < up_to_ms {
            return None;
        }
        // Who was away for long has much to take up.
        let found = audit["found"].as_array().unwrap();
        if !found.is_empty() && found.iter().all(|found| found["what"] == "behind") {
            return None;
        }
        assert_eq!(audit["differences"], 0, "{audit:#}");
        assert!(ran.status.success());
        Some(audit)
    })
}

/// Asserts that no task came more often than its events give reasons for (I-22). Says how many came
/// more than once.
#[track_caller]
pub fn assert_repeats_explained(client: &mut Client, receiver: &Receiver) -> usize {
    let mut times: BTreeMap<(String, String), usize> = BTreeMap::new();
    for arrival in receiver.arrivals() {
        *times.entry((arrival.app, arrival.id)).or_default() += 1;
    }
    times.retain(|_, times| *times > 1);
    for ((app, id), times) in &times {
        let events = ok(client.get(&format!("/v1/tasks/{app}/{id}/events")));
        let reasons = events["events"].as_array().unwrap().iter();
        let reasons = reasons.filter(|e| e["kind"] == "redispatched" || e["kind"] == "retry");
        assert!(
            *times <= 1 + reasons.count(),
            "I-22: {id} came {times} times: {events:#}"
        );
    }
    times.len()
}
