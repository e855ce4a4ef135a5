//! Helpers that create schedules over HTTP and read and audit their run history.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::http_client::{Client, HttpResponse};
use super::mock_webhook_receiver::Receiver;
use super::node_process::binary;
use super::wait_for;

/// Builds an interval schedule that calls `url`, with `extra` fields merged in.
pub fn definition(id: &str, every: &str, url: &str, extra: Value) -> Value {
    let base = json!({ "id": id, "every": every, "target": { "http": { "url": url } } });
    with(base, extra)
}

/// Returns `base` with the fields of `extra` added or replaced.
pub fn with(mut base: Value, extra: Value) -> Value {
    let extra = extra.as_object().unwrap().clone();
    base.as_object_mut().unwrap().extend(extra);
    base
}

#[track_caller]
pub fn create(client: &mut Client, definition: &Value) -> Value {
    let response = client.post("/v1/schedules", definition).unwrap();
    assert_eq!(response.status, 201, "{}", response.text());
    response.json()
}

#[track_caller]
pub fn ok(response: std::io::Result<HttpResponse>) -> Value {
    let response = response.unwrap();
    assert!(response.is_ok(), "{} {}", response.status, response.text());
    response.json()
}

/// A run history entry for a planned occurrence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunEntry {
    pub planned_ms: u64,
    /// The outcome and its reason, if any: `fired`, `late`, `skipped: overlap`, …
    pub outcome: String,
    /// The id of the task, if the occurrence ran.
    pub task: Option<String>,
}

impl RunEntry {
    pub fn ran(&self) -> bool {
        self.task.is_some()
    }
}

/// Returns the retained run history entries of a schedule's planned occurrences, oldest first.
#[track_caller]
pub fn planned_runs(client: &mut Client, id: &str) -> Vec<RunEntry> {
    let mut entries = Vec::new();
    let mut before = String::new();
    loop {
        let path = format!("/v1/schedules/{id}/fires?limit=1000{before}");
        let page = client.query(&path).expect(200).json();
        let fires = page["fires"].as_array().unwrap().iter();
        entries.extend(
            fires
                .filter(|line| line["cause"] == "planned")
                .map(parse_entry),
        );
        match page["next"].as_u64() {
            Some(next) => before = format!("&before={next}"),
            None => break,
        }
    }
    entries.reverse();
    entries
}

fn parse_entry(fire: &Value) -> RunEntry {
    let outcome = fire["outcome"].as_str().unwrap();
    RunEntry {
        planned_ms: timestamp_ms(&fire["planned"]),
        outcome: match fire["reason"].as_str() {
            Some(reason) => format!("{outcome}: {reason}"),
            None => outcome.to_owned(),
        },
        task: fire["task"]["id"].as_str().map(str::to_owned),
    }
}

/// Parses an RFC 3339 timestamp into Unix milliseconds.
pub fn timestamp_ms(text: &Value) -> u64 {
    let at: jiff::Timestamp = text.as_str().unwrap().parse().unwrap();
    at.as_millisecond() as u64
}

/// Counts the entries by outcome.
pub fn counts(entries: &[RunEntry]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for line in entries {
        *counts.entry(line.outcome.as_str()).or_default() += 1;
    }
    counts
}

/// Runs `horolog audit` until it covers `up_to_ms`, asserts that it finds no differences, and
/// returns the report.
#[track_caller]
pub fn wait_clean_audit(server: SocketAddr, up_to_ms: u64) -> Value {
    wait_for("an audit that covers the whole period", || {
        let mut command = binary();
        command.args(["audit", "--json", "--server", &format!("http://{server}")]);
        let output = command.output().unwrap();
        let audit: Value = serde_json::from_slice(&output.stdout).ok()?;
        // Retry if the output is not an audit report. The audit can fail while there is no leader.
        audit["to"].as_str()?;
        if timestamp_ms(&audit["to"]) < up_to_ms {
            return None;
        }
        // Keep waiting if the audit's only finding is that schedules are behind. After a long
        // outage, the leader needs time to process the missed occurrences.
        let found = audit["found"].as_array().unwrap();
        if !found.is_empty() && found.iter().all(|found| found["what"] == "behind") {
            return None;
        }
        assert_eq!(audit["differences"], 0, "{audit:#}");
        assert!(output.status.success());
        Some(audit)
    })
}

/// Asserts that the task history explains every duplicate delivery with a redispatch or retry event
/// (invariant I-22 in docs/internals/testing.md). Returns the number of tasks delivered more than
/// once.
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
            "I-22: {id} was delivered {times} times: {events:#}"
        );
    }
    times.len()
}
