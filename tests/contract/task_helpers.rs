//! Helpers that build, submit and inspect tasks.

use serde_json::{Value, json};

use crate::support::node_process::Node;
use crate::support::wait_for;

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

pub fn path(app: &str, id: &str) -> String {
    format!("/v1/tasks/{app}/{id}")
}

impl Node {
    /// Submits a task, asserts that it is new and returns it.
    #[track_caller]
    pub fn submit(&self, task: &Value) -> Value {
        self.post("/v1/tasks", task).expect(201).json()
    }

    #[track_caller]
    pub fn task(&self, app: &str, id: &str) -> Value {
        self.get(&path(app, id)).expect(200).json()
    }

    /// Waits until the task is in `stage` and returns it.
    #[track_caller]
    pub fn wait_stage(&self, app: &str, id: &str, stage: &str) -> Value {
        wait_for(&format!("{app}/{id} to be {stage}"), || {
            let task = self.task(app, id);
            (task["stage"] == stage).then_some(task)
        })
    }

    /// Returns the list from a task's `events`, `attempts` or `explain` route.
    #[track_caller]
    pub fn subresource(&self, app: &str, id: &str, subresource: &str) -> Value {
        let response = self
            .get(&format!("{}/{subresource}", path(app, id)))
            .expect(200);
        let field = if subresource == "explain" {
            "sentences"
        } else {
            subresource
        };
        response.json()[field].clone()
    }

    /// Returns the kinds of a task's events, in order.
    #[track_caller]
    pub fn event_kinds(&self, app: &str, id: &str) -> Vec<String> {
        let events = self.subresource(app, id, "events");
        let kind = |event: &Value| event["kind"].as_str().unwrap().to_owned();
        events.as_array().unwrap().iter().map(kind).collect()
    }

    /// Returns the text from the task's `explain` route, which describes what happened to the task
    /// and why, one sentence per line.
    #[track_caller]
    pub fn explanation(&self, app: &str, id: &str) -> String {
        let sentences = self.subresource(app, id, "explain");
        let text = |s: &Value| s.as_str().unwrap().to_owned();
        let all: Vec<String> = sentences.as_array().unwrap().iter().map(text).collect();
        all.join("\n")
    }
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
