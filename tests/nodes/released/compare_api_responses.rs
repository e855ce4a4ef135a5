//! Records a node's API responses and compares them with those of an earlier version.

use serde_json::{Map, Value};
use std::collections::BTreeMap;

use crate::support::http_client::Client;
use crate::support::schedule_helpers::ok;

/// Response bodies by URL path.
pub type ApiSnapshot = BTreeMap<String, Value>;

/// Applications whose tasks change as soon as a node starts on the stored test data, so that their
/// API responses cannot be compared across versions.
pub const VOLATILE_APPS: [&str; 2] = ["open", "held"];

/// Reads every task, schedule and related resource, except those that change over time.
pub fn read_snapshot(client: &mut Client) -> ApiSnapshot {
    let mut responses = ApiSnapshot::new();
    let mut record = |path: String| {
        let response = strip_volatile(ok(client.get(&path)));
        responses.insert(path, response.clone());
        response
    };
    let tasks = record("/v1/tasks?limit=1000".into());
    assert!(tasks["next"].is_null(), "one page holds them all");
    let purged = ["done", "second-try", "dead", "cancelled"].map(|id| ("past", id));
    let listed = tasks["tasks"].as_array().unwrap().iter();
    let listed = listed.map(|task| (text(task, "app"), text(task, "id")));
    for (app, id) in listed.chain(purged) {
        record(format!("/v1/tasks/{app}/{id}/events"));
        record(format!("/v1/tasks/{app}/{id}/attempts"));
    }
    let schedules = record("/v1/schedules?limit=100".into());
    for schedule in schedules["schedules"].as_array().unwrap() {
        let id = text(schedule, "id");
        for part in ["", "/history", "/fires?limit=1000"] {
            record(format!("/v1/schedules/{id}{part}"));
        }
    }
    // This schedule is deleted, but its run history remains.
    record("/v1/schedules/jobs.gone/fires?limit=1000".into());
    for path in ["/v1/apps", "/v1/shards", "/v1/audit", "/v1/stats?app=shop"] {
        record(path.into());
    }
    responses
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap()
}

/// Removes the parts of a response that depend on when it was requested.
fn strip_volatile(mut response: Value) -> Value {
    if let Some(Value::Array(tasks)) = response.get_mut("tasks") {
        tasks.retain(|task| !VOLATILE_APPS.contains(&text(task, "app")));
    }
    let fields = response.as_object_mut().unwrap();
    // Remove the fields that vary between requests or builds: the end of the period that an audit
    // covers, the log index, and the version of the time-zone data.
    for name in ["to", "index", "tz_version"] {
        fields.remove(name);
    }
    response
}

/// Returns every value of `before` that is missing or different in `now`. New fields are allowed.
pub fn differences(before: &ApiSnapshot, now: &ApiSnapshot) -> Vec<String> {
    let mut found = Vec::new();
    for (path, before) in before {
        match now.get(path) {
            Some(now) => compare(path, before, now, &mut found),
            None => found.push(format!("{path}: not requested")),
        }
    }
    found
}

fn compare(location: &str, before: &Value, now: &Value, found: &mut Vec<String>) {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let is_paused = before.get("state").is_some_and(|state| state == "paused");
            for (name, before) in before {
                // Released versions reported a next run for a paused schedule, which has none.
                let before = if is_paused && name == "next" {
                    &Value::Null
                } else {
                    before
                };
                let now = now.get(name).unwrap_or(&Value::Null);
                compare(&format!("{location} {name}"), before, now, found);
            }
        }
        (Value::Array(before), Value::Array(now)) if before.len() == now.len() => {
            for (n, (before, now)) in before.iter().zip(now).enumerate() {
                compare(&format!("{location} {n}"), before, now, found);
            }
        }
        _ if before == now => {}
        _ => found.push(format!("{location}: was {before}, now {now}")),
    }
}

/// Formats the responses as JSON with one response per line, for readable diffs.
pub fn to_json_lines(responses: &ApiSnapshot) -> String {
    let lines = responses.iter().map(|(path, response)| {
        let line = Value::Object(Map::from_iter([(path.clone(), response.clone())])).to_string();
        line[1..line.len() - 1].to_owned()
    });
    format!("{{\n{}\n}}\n", lines.collect::<Vec<_>>().join(",\n"))
}
