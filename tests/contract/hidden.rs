//! Credentials in headers belong to the target that they were given for: whoever sends a task or a
//! schedule somewhere else does not send them along.

use serde_json::{Value, json};

use super::task::{path, task, with};
use crate::support::node::shared;
use crate::support::receiver::receiver;

const SECRET: &str = "Bearer one-two-three";

fn headers() -> Value {
    json!({ "authorization": SECRET, "x-shop": "1" })
}

/// The same receiver under another name, which is another origin.
fn elsewhere(path: &str) -> String {
    receiver().url(path).replace("127.0.0.1", "localhost")
}

/// What a client that has read it sends back: the new URL, and the hidden header as it was answered.
fn moved(path: &str) -> Value {
    let headers = json!({ "authorization": "***" });
    json!({ "target": { "http": { "url": elsewhere(path), "headers": headers } } })
}

#[track_caller]
fn assert_came_without(path: &str) {
    let came = receiver().wait(path, 1).pop().unwrap();
    let seen = (came.header("authorization"), came.header("x-shop"));
    assert_eq!(seen, ("", "1"), "{path}");
}

#[test]
fn hidden_headers_do_not_follow_a_task_that_goes_elsewhere() {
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
    node.patch(&one, &moved("/hidden-one")).expect(200);
    let filter = json!({ "app": "o-hidden", "labels": { "by": "many" } });
    let change = json!({ "filter": filter, "action": "change", "change": moved("/hidden-many") });
    let changed = node.post("/v1/tasks/bulk", &change).expect(200).json();
    assert_eq!(changed["changed"], 1, "{changed}");
    for id in ["one", "many"] {
        let run = format!("{}/run", path("o-hidden", id));
        node.post(&run, &json!({})).expect(200);
        assert_came_without(&format!("/hidden-{id}"));
    }
}

#[test]
fn nor_a_schedule() {
    let node = shared();
    let id = |by: &str| format!("o-hidden-{by}.a");
    for by in ["patch", "bulk", "cli"] {
        let target = json!({ "http": { "url": receiver().url("/hidden"), "headers": headers() } });
        let whole = json!({ "id": id(by), "crons": ["@yearly"], "target": target });
        node.post("/v1/schedules", &whole).expect(201);
    }
    let patched = format!("/v1/schedules/{}", id("patch"));
    node.patch(&patched, &moved("/hidden-patch")).expect(200);
    let filter = json!({ "group": "o-hidden-bulk" });
    let change = json!({ "filter": filter, "action": "change", "change": moved("/hidden-bulk") });
    let changed = node.post("/v1/schedules/bulk", &change).expect(200).json();
    assert_eq!(changed["changed"], 1, "{changed}");
    let url = elsewhere("/hidden-cli");
    let ran = node.cli(&["schedule", "update", &id("cli"), "--url", &url]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    for by in ["patch", "bulk", "cli"] {
        let run = format!("/v1/schedules/{}/run", id(by));
        node.post(&run, &json!({})).expect(200);
        assert_came_without(&format!("/hidden-{by}"));
    }
}
