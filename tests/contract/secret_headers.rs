//! Credential headers are bound to the origin of the target URL: changing the URL of a task or
//! schedule to another origin drops them.

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::shared;

const SECRET: &str = "Bearer one-two-three";

fn headers() -> Value {
    json!({ "authorization": SECRET, "x-shop": "1" })
}

/// Returns a URL of the shared receiver with a different host name, and so a different origin.
fn other_origin(path: &str) -> String {
    receiver().url(path).replace("127.0.0.1", "localhost")
}

/// Builds the patch that a read-modify-write client sends: a new URL, and the credential header
/// still masked.
fn move_patch(path: &str) -> Value {
    let headers = json!({ "authorization": "***" });
    json!({ "target": { "http": { "url": other_origin(path), "headers": headers } } })
}

#[track_caller]
fn assert_delivered_without_secret(path: &str) {
    let arrival = receiver().wait(path, 1).pop().unwrap();
    let seen = (arrival.header("authorization"), arrival.header("x-shop"));
    assert_eq!(seen, ("", "1"), "{path}");
}

#[test]
fn moving_task_drops_secret_headers() {
    let node = shared();
    for id in ["one", "many"] {
        let mut sent = task("o-hidden", id, &receiver().url("/hidden"));
        sent["target"]["http"]["headers"] = headers();
        node.submit(&with(
            sent,
            json!({ "delay": "1h", "labels": { "by": id } }),
        ));
    }
    let one = path("o-hidden", "one");
    node.patch(&one, &move_patch("/hidden-one")).expect(200);
    let filter = json!({ "app": "o-hidden", "labels": { "by": "many" } });
    let change =
        json!({ "filter": filter, "action": "change", "change": move_patch("/hidden-many") });
    let changed = node.post("/v1/tasks/bulk", &change).expect(200).json();
    assert_eq!(changed["changed"], 1, "{changed}");
    for id in ["one", "many"] {
        let run = format!("{}/run", path("o-hidden", id));
        node.post(&run, &json!({})).expect(200);
        assert_delivered_without_secret(&format!("/hidden-{id}"));
    }
}

#[test]
fn moving_schedule_drops_secret_headers() {
    let node = shared();
    let id = |by: &str| format!("o-hidden-{by}.a");
    for by in ["patch", "bulk", "cli"] {
        let target = json!({ "http": { "url": receiver().url("/hidden"), "headers": headers() } });
        let schedule = json!({ "id": id(by), "crons": ["@yearly"], "target": target });
        node.post("/v1/schedules", &schedule).expect(201);
    }
    let patched = format!("/v1/schedules/{}", id("patch"));
    node.patch(&patched, &move_patch("/hidden-patch"))
        .expect(200);
    let filter = json!({ "group": "o-hidden-bulk" });
    let change =
        json!({ "filter": filter, "action": "change", "change": move_patch("/hidden-bulk") });
    let changed = node.post("/v1/schedules/bulk", &change).expect(200).json();
    assert_eq!(changed["changed"], 1, "{changed}");
    let url = other_origin("/hidden-cli");
    let output = node.cli(&["schedule", "update", &id("cli"), "--url", &url]);
    assert_eq!(output.code, Some(0), "{output:?}");
    for by in ["patch", "bulk", "cli"] {
        let run = format!("/v1/schedules/{}/run", id(by));
        node.post(&run, &json!({})).expect(200);
        assert_delivered_without_secret(&format!("/hidden-{by}"));
    }
}
