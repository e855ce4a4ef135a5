//! Completing a task through `POST …/done`: after a 202, before any delivery, as a failure, and
//! with a fencing token.

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::http_client;
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::shared;
use crate::support::ports::closed_url;

fn done(app: &str, id: &str, body: &Value) -> http_client::HttpResponse {
    shared().post(&(path(app, id) + "/done"), body)
}

/// Submits a task whose receiver responds with 202. Returns the attempt's fencing token.
fn accepted(app: &str, id: &str, extra: Value) -> u64 {
    let hook = format!("/{app}-{id}");
    let url = receiver().on(&hook, |_| Reply::Status(202));
    shared().submit(&with(task(app, id, &url), extra));
    shared().wait_stage(app, id, "accepted");
    receiver().wait(&hook, 1)[0].number("horolog-fence")
}

#[test]
fn completes_accepted_task() {
    let node = shared();
    let fence = accepted("d-later", "a", json!({}));
    let task_path = path("d-later", "a");
    node.delete(&task_path).problem(409);
    node.patch(&task_path, &json!({ "delay": "1h" }))
        .problem(409);
    node.post(&format!("{task_path}/run"), &json!({}))
        .problem(409);
    done("d-later", "a", &json!({ "fence": fence - 1 })).problem(409);
    assert_eq!(node.task("d-later", "a")["stage"], "accepted");
    let ended = done(
        "d-later",
        "a",
        &json!({ "fence": fence, "result": { "n": 1 } }),
    )
    .expect(200);
    assert!(ended.index() > 0);
    assert_eq!(ended.json()["stage"], "done");
    done("d-later", "a", &json!({})).expect(200);
    done("d-later", "a", &json!({ "fence": fence })).expect(200);
    assert_eq!(
        node.event_kinds("d-later", "a"),
        ["submitted", "triggered", "accepted", "done"]
    );
    let explained = node.explanation("d-later", "a");
    assert!(
        explained.contains("accepted it (202)") && explained.contains("marked done"),
        "{explained}"
    );
}

#[test]
fn empty_body_means_success() {
    let node = shared();
    for (id, headers) in [
        ("bare", &[][..]),
        ("json", &[("content-type", "application/json")]),
    ] {
        accepted("d-empty", id, json!({}));
        let task_path = path("d-empty", id) + "/done";
        let response = http_client::send(node.http, "POST", &task_path, headers, b"").expect(200);
        assert_eq!(response.json()["stage"], "done");
    }
}

#[test]
fn completes_through_legacy_route() {
    accepted("d-old", "a", json!({}));
    let node = shared();
    let name = json!({ "appId": "d-old", "uuid": "a" });
    let response = node.post("/api/task/done", &name).expect(200);
    assert_eq!(response.json()["success"], true);
    assert_eq!(node.task("d-old", "a")["stage"], "done");
}

#[test]
fn retries_after_accept_timeout() {
    let node = shared();
    let url = receiver().on("/never", |n| Reply::Status(if n == 0 { 202 } else { 200 }));
    let extra = json!({ "accept_timeout": "400ms", "retry": { "backoff": { "fixed": "50ms" } } });
    node.submit(&with(task("d-never", "a", &url), extra));
    let seen = receiver().wait("/never", 2);
    assert!(
        seen[1].at_ms - seen[0].at_ms >= 450,
        "{}",
        seen[1].at_ms - seen[0].at_ms
    );
    node.wait_stage("d-never", "a", "done");
    assert_eq!(
        node.event_kinds("d-never", "a"),
        [
            "submitted",
            "triggered",
            "accepted",
            "retry",
            "triggered",
            "done"
        ]
    );
    let attempts = node.subresource("d-never", "a", "attempts");
    assert_eq!(attempts[0]["status"], 202);
}

#[test]
fn completed_task_is_not_delivered() {
    let node = shared();
    let url = receiver().url("/never-fires");
    node.submit(&with(task("d-early", "a", &url), json!({ "delay": "1h" })));
    let ended = done("d-early", "a", &json!({ "ok": true }))
        .expect(200)
        .json();
    assert_eq!(
        (&ended["stage"], &ended["attempt"]),
        (&json!("done"), &json!(0))
    );
    // A task that is already due, but held back by a pause, can also be completed before any
    // delivery.
    node.post("/v1/apps/d-early/pause", &json!({})).expect(200);
    node.submit(&task("d-early", "due", &url));
    done("d-early", "due", &json!({ "ok": true })).expect(200);
    node.post("/v1/apps/d-early/resume", &json!({})).expect(200);
    node.submit(&task("d-early", "b", &receiver().url("/fires")));
    node.wait_stage("d-early", "b", "done");
    assert!(receiver().seen("/never-fires").is_empty());
}

#[test]
fn reported_failure_depends_on_stage() {
    let node = shared();
    // Reporting a failure for a task that is not yet due moves it straight to the `dead` stage.
    node.submit(&with(
        task("d-fail", "early", closed_url()),
        json!({ "delay": "1h" }),
    ));
    let dead = done(
        "d-fail",
        "early",
        &json!({ "ok": false, "error": "not wanted" }),
    )
    .expect(200)
    .json();
    assert_eq!(
        (&dead["stage"], &dead["error"]),
        (&json!("dead"), &json!("not wanted"))
    );
    done("d-fail", "early", &json!({ "ok": false })).expect(200);
    done("d-fail", "early", &json!({})).problem(409);
    // Reporting a failure for an accepted (202) task retries it according to its policy.
    let extra = json!({ "retry": { "attempts": 2, "backoff": { "fixed": "10m" } } });
    accepted("d-fail", "later", extra);
    let retried = done("d-fail", "later", &json!({ "ok": false, "error": "broke" }))
        .expect(200)
        .json();
    assert_eq!(
        (&retried["stage"], &retried["error"]),
        (&json!("retrying"), &json!("broke"))
    );
    // Reporting a failure for a task that is waiting for a retry moves it to the `dead` stage, with
    // no further attempts.
    let dead = done("d-fail", "later", &json!({ "ok": false }))
        .expect(200)
        .json();
    assert_eq!(dead["stage"], "dead");
}

#[test]
fn rejects_conflicting_completion_of_finished_task() {
    let node = shared();
    node.submit(&with(
        task("d-final", "c", closed_url()),
        json!({ "delay": "1h" }),
    ));
    node.delete(&path("d-final", "c")).expect(200);
    done("d-final", "c", &json!({})).problem(409);
    done("d-final", "c", &json!({ "ok": false })).problem(409);
    assert_eq!(node.task("d-final", "c")["stage"], "cancelled");
    node.submit(&with(
        task("d-final", "d", closed_url()),
        json!({ "delay": "1h" }),
    ));
    done("d-final", "d", &json!({})).expect(200);
    done("d-final", "d", &json!({ "ok": false })).problem(409);
}

#[test]
fn v1_rejects_completion_of_unknown_task() {
    done("d-unknown", "a", &json!({})).problem(404);
    done("d-unknown", "a", &json!({ "ok": false })).problem(404);
    // The rejected completions were not remembered: a task submitted later under that id is
    // unaffected.
    let created = shared().submit(&with(
        task("d-unknown", "a", closed_url()),
        json!({ "delay": "1h" }),
    ));
    assert_eq!(created["stage"], "scheduled");
    done("d-unknown", "a", &json!({ "okay": true })).problem(422);
}
