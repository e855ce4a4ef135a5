//! Submits and inspects single tasks through one node.

use serde_json::Value;

use super::node_process::Node;
use super::wait_for;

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
