//! Helpers that build, submit and inspect tasks.

use serde_json::{Value, json};

pub use crate::support::task_routes::path;

/// Builds a webhook task with only the required fields.
pub fn task(app: &str, id: &str, url: &str) -> Value {
    json!({ "app": app, "id": id, "target": { "http": { "url": url } } })
}

/// Returns `task` with the fields of `extra` added or replaced.
pub fn with(mut task: Value, extra: Value) -> Value {
    for (name, value) in extra.as_object().unwrap() {
        task[name] = value.clone();
    }
    task
}

/// Parses a timestamp in the API's canonical format into Unix milliseconds.
#[track_caller]
pub fn millis(value: &Value) -> u64 {
    let text = value.as_str().unwrap_or_else(|| panic!("{value}"));
    let shape = "2026-01-01T00:00:00.000Z";
    assert!(text.len() == shape.len() && text.ends_with('Z'), "{text}");
    let instant: jiff::Timestamp = text.parse().unwrap();
    instant.as_millisecond() as u64
}
