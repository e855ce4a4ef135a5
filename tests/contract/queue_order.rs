//! Queues with `per_key.ordered`.

use serde_json::{Value, json};

use super::task_helpers::path;
use crate::support::node_process::shared;

fn make_ordered(queue: &str) {
    let line = ["queue", "update", queue, "--key-ordered", "true", "--json"];
    assert_eq!(
        shared().cli(&line).json()["settings"]["per_key"]["ordered"],
        true
    );
}

fn submit(queue: &str, id: &str, key: &str, priority: u8) {
    let target = json!({ "queue": queue, "key": key, "priority": priority });
    let retry = json!({ "attempts": 2, "backoff": { "fixed": "1h" } });
    shared().submit(&json!({ "app": queue, "id": id, "target": target, "retry": retry }));
}

fn poll(queue: &str, wait: &str) -> Vec<Value> {
    let request = json!({ "worker": queue, "queues": [queue], "max": 10, "wait": wait });
    let response = shared().post("/v1/leases", &request).expect(200).json();
    response["tasks"].as_array().unwrap().clone()
}

/// Asserts that a poll returns only the task `id`, and returns its lease.
#[track_caller]
fn lease_only(queue: &str, id: &str) -> Value {
    let tasks = poll(queue, "30s");
    assert_eq!(Vec::from_iter(tasks.iter().map(|task| &task["id"])), [id]);
    tasks[0]["lease"].clone()
}

fn settle(lease: &Value, ok: bool) {
    let request = json!({ "leases": [{ "lease": lease, "ok": ok }] });
    shared().post("/v1/leases/settle", &request).expect(200);
}

#[test]
fn key_keeps_its_order_across_retries() {
    let queue = "o-retry";
    make_ordered(queue);
    for (id, priority) in [("a1", 0), ("a2", 5), ("a3", 9)] {
        submit(queue, id, "a", priority);
    }
    settle(&lease_only(queue, "a1"), false);
    // The retry is an hour away. It blocks its key, but no other.
    submit(queue, "b1", "b", 0);
    settle(&lease_only(queue, "b1"), true);
    assert_eq!(poll(queue, "300ms"), [] as [Value; 0]);

    let run = format!("{}/run", path(queue, "a1"));
    shared().post(&run, &json!({})).expect(200);
    settle(&lease_only(queue, "a1"), false);
    shared().wait_stage(queue, "a1", "dead");
    for id in ["a2", "a3"] {
        settle(&lease_only(queue, id), true);
    }
}

#[test]
fn order_applies_to_existing_tasks() {
    let queue = "o-existing";
    for (id, priority) in [("a1", 0), ("a2", 0), ("a3", 0)] {
        submit(queue, id, "a", priority);
    }
    make_ordered(queue);
    for id in ["a1", "a2", "a3"] {
        settle(&lease_only(queue, id), true);
    }
}

#[test]
fn cancelled_task_blocks_its_key_until_its_worker_reports() {
    let queue = "o-cancel";
    make_ordered(queue);
    submit(queue, "a1", "a", 5);
    submit(queue, "a2", "a", 5);
    let lease = lease_only(queue, "a1");
    shared().delete(&path(queue, "a1")).expect(200);
    assert_eq!(poll(queue, "300ms"), [] as [Value; 0]);
    settle(&lease, true);
    lease_only(queue, "a2");
}

#[test]
fn ordered_rejects_a_higher_concurrency_per_key() {
    let queue = "o-invalid";
    make_ordered(queue);
    let update = ["queue", "update", queue, "--key-concurrency", "2"];
    let rejected = shared().cli(&update);
    assert!(
        rejected.stderr.contains("`per_key.ordered`"),
        "{rejected:?}"
    );
    let unordered = [&update[..], &["--key-ordered", "false", "--json"]].concat();
    let settings = shared().cli(&unordered).json()["settings"].clone();
    assert_eq!(settings["per_key"], json!({ "concurrency": 2 }));
}

#[test]
fn explain_names_what_holds_a_task_back() {
    let node = shared();
    let queue = "o-explain";
    make_ordered(queue);
    submit(queue, "a1", "a", 0);
    submit(queue, "a2", "a", 0);
    let assert_explained = |id: &str, text: &str| {
        let explanation = node.explanation(queue, id);
        assert!(explanation.contains(text), "{explanation}");
    };
    let lease = lease_only(queue, "a1");
    assert_explained("a2", "in order, and o-explain/a1 is running");
    assert_explained("a2", "enforces strict order for the key a");
    settle(&lease, false);
    assert_explained("a2", "o-explain/a1 will be retried at");
    assert!(
        !node
            .explanation(queue, "a2")
            .contains("waiting for a worker")
    );

    let pause = format!("/v1/queues/{queue}/pause");
    node.post(&pause, &json!({ "key": "b" })).expect(200);
    submit(queue, "b1", "b", 0);
    assert_explained("b1", "Its key b of the queue o-explain was paused");
    node.post(&pause, &json!({ "reason": "deploy" }))
        .expect(200);
    assert_explained("b1", "Its queue o-explain was paused");
    assert_explained("a2", "reason: deploy");
}
