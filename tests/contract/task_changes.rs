//! The effect of cancelling and updating a task in each stage.

use serde_json::json;

use super::task_helpers::{millis, path, task, with};
use crate::support::mock_webhook_receiver::{Receiver, Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::now_ms;
use crate::support::ports::closed_url;

#[test]
fn cancelled_task_is_not_delivered() {
    let node = shared();
    let url = receiver().url("/cancelled");
    node.submit(&with(task("k-sched", "a", &url), json!({ "delay": "1h" })));
    let task_path = path("k-sched", "a");
    let cancelled = node.delete(&task_path).expect(200);
    let first = cancelled.index();
    assert_eq!(cancelled.json()["stage"], "cancelled");
    assert!(cancelled.json()["finished_at"].is_string());
    // Cancelling is idempotent.
    let again = node.delete(&task_path).expect(200);
    assert_eq!(again.json(), cancelled.json());
    assert!(again.index() > first);
    node.patch(&task_path, &json!({ "delay": "1h" }))
        .problem(409);
    node.delete(&path("k-sched", "nobody")).problem(404);
    // Cancelling also prevents the delivery of a task that is already due but whose application is
    // paused.
    node.post("/v1/apps/k-sched/pause", &json!({})).expect(200);
    node.submit(&task("k-sched", "due", &url));
    node.delete(&path("k-sched", "due")).expect(200);
    node.post("/v1/apps/k-sched/resume", &json!({})).expect(200);
    node.submit(&task("k-sched", "b", &receiver().url("/not-cancelled")));
    node.wait_stage("k-sched", "b", "done");
    assert!(receiver().seen("/cancelled").is_empty());
    let explained = node.explanation("k-sched", "a");
    assert!(explained.contains("It was cancelled at"), "{explained}");
    // A cancelled task can still be run manually.
    let done = node
        .post(&format!("{task_path}/run?wait=30s"), &json!({}))
        .expect(200)
        .json();
    assert_eq!(done["stage"], "done");
    assert_eq!(receiver().seen("/cancelled").len(), 1);
}

#[test]
fn cancels_and_updates_retrying_task() {
    let node = shared();
    let url = receiver().on("/retrying", |_| Reply::Status(500));
    let retry = json!({ "retry": { "backoff": { "fixed": "1h" } } });
    for id in ["a", "b"] {
        node.submit(&with(task("k-retry", id, &url), retry.clone()));
        node.wait_stage("k-retry", id, "retrying");
    }
    assert_eq!(
        node.delete(&path("k-retry", "a")).expect(200).json()["stage"],
        "cancelled"
    );
    let elsewhere = receiver().url("/retried-elsewhere");
    let patch = json!({ "target": { "http": { "url": elsewhere } } });
    let changed = node.patch(&path("k-retry", "b"), &patch).expect(200).json();
    assert_eq!(changed["stage"], "retrying");
    node.patch(&path("k-retry", "b"), &json!({ "delay": 0 }))
        .expect(200);
    receiver().wait("/retried-elsewhere", 1);
    node.wait_stage("k-retry", "b", "done");
    assert_eq!(receiver().seen("/retrying").len(), 2);
}

#[test]
fn update_is_merge_patch() {
    let node = shared();
    let first = json!({ "delay": "1h", "labels": { "a": "1", "b": "2" }, "retry": { "attempts": 7, "jitter": 0.5 } });
    let mut sent = with(task("k-merge", "a", closed_url()), first);
    sent["target"]["http"]["headers"] = json!({ "authorization": "s3cret", "x": "1" });
    node.submit(&sent);
    let task_path = path("k-merge", "a");
    let due = now_ms() + 7_200_000;
    let patch = json!({ "due_at": due, "labels": { "a": null, "c": "3" }, "retry": { "attempts": 9 },
        "target": { "http": { "method": "PUT", "headers": { "x": null, "y": "2" } } } });
    let changed = node.patch(&task_path, &patch).expect(200).json();
    assert_eq!(millis(&changed["due_at"]), due);
    assert_eq!(changed["labels"], json!({ "b": "2", "c": "3" }));
    assert_eq!(
        (&changed["retry"]["attempts"], &changed["retry"]["jitter"]),
        (&json!(9), &json!(0.5))
    );
    let http = &changed["target"]["http"];
    assert_eq!(
        (&http["method"], &http["url"]),
        (&json!("PUT"), &json!(closed_url()))
    );
    assert_eq!(http["headers"], json!({ "authorization": "***", "y": "2" }));
    assert_eq!(node.task("k-merge", "a"), changed);
    assert_eq!(node.event_kinds("k-merge", "a"), ["submitted", "changed"]);
    // A rejected patch changes nothing.
    for bad in [
        json!({ "stage": "done" }),
        json!({ "id": "b" }),
        json!({ "due_at": 0, "delay": 1 }),
        json!({ "target": { "http": { "url": "nonsense" } } }),
        json!({ "retry": { "attempts": 0 } }),
    ] {
        node.patch(&task_path, &bad).problem(422);
    }
    assert_eq!(node.task("k-merge", "a"), changed);
    // Repeating the original submit is still idempotent.
    assert_eq!(node.post("/v1/tasks", &sent).expect(200).json(), changed);
}

#[test]
fn update_moves_due_time_earlier() {
    let node = shared();
    let url = receiver().url("/forward");
    node.submit(&with(
        task("k-forward", "a", &url),
        json!({ "delay": "1h" }),
    ));
    let due = now_ms() + 200;
    node.patch(&path("k-forward", "a"), &json!({ "due_at": due }))
        .expect(200);
    let seen = receiver().wait("/forward", 1);
    assert!(seen[0].at_ms >= due);
    assert_eq!(millis(&json!(seen[0].header("horolog-due"))), due);
}

#[test]
fn withdraws_queued_attempt() {
    let node = Node::single(&[("HOROLOG_CALLBACKS_PER_TARGET", "1")]);
    let slow = Receiver::start();
    let url = slow.on("/slow", |_| Reply::Gate);
    node.submit(&task("k-withdraw", "holds", &url));
    slow.wait("/slow", 1);
    let waiting = slow.url("/waiting");
    for id in ["a", "b", "c"] {
        node.submit(&task("k-withdraw", id, &waiting));
        node.wait_stage("k-withdraw", id, "triggered");
    }
    let explained = node.explanation("k-withdraw", "a");
    assert!(
        explained.contains("is waiting for its turn at the target"),
        "{explained}"
    );
    let cancelled = node.delete(&path("k-withdraw", "a")).expect(200).json();
    assert_eq!(cancelled["stage"], "cancelled");
    let changed = node
        .patch(&path("k-withdraw", "b"), &json!({ "delay": "1h" }))
        .expect(200)
        .json();
    assert_eq!(changed["stage"], "scheduled");
    // Change only a label. The waiting attempt is withdrawn, but the task is still due, so it must
    // be triggered again and delivered once.
    let label = json!({ "labels": { "k": "v" } });
    node.patch(&path("k-withdraw", "c"), &label).expect(200);
    slow.open("/slow");
    node.wait_stage("k-withdraw", "c", "done");
    node.wait_stage("k-withdraw", "holds", "done");
    let seen = slow.seen("/waiting");
    assert_eq!(seen.len(), 1, "{seen:?}");
    assert_eq!(seen[0].header("horolog-task"), "c");
    assert_eq!(node.task("k-withdraw", "a")["stage"], "cancelled");
    assert_eq!(node.task("k-withdraw", "b")["stage"], "scheduled");
}

#[test]
fn cannot_cancel_started_attempt() {
    let node = shared();
    let url = receiver().on("/began", |_| Reply::Gate);
    node.submit(&task("k-began", "a", &url));
    receiver().wait("/began", 1);
    // An attempt is recorded as running only after a second in flight. Cancelling must fail even
    // before that, because the delivery has begun.
    node.delete(&path("k-began", "a")).problem(409);
    receiver().open("/began");
    node.wait_stage("k-began", "a", "done");
}
