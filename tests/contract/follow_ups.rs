//! Tests of follow-up tasks, which are created when a task finishes (`on_success`, `on_failure`),
//! and of task groups, in which one task waits for others (`waits_for`, `part_of`).

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::shared;

const APP: &str = "c-chain";

fn follow_up(url: &str, extra: Value) -> Value {
    with(json!({ "target": { "http": { "url": url } } }), extra)
}

/// Reads the `followed` events in the history of task `id`, which record the creation of follow-up
/// tasks. Returns each event's follow-up task and error, if any.
fn followed(id: &str) -> Vec<(Value, Value)> {
    let events = shared().subresource(APP, id, "events");
    let events = events.as_array().unwrap().clone();
    let followed = events.iter().filter(|event| event["kind"] == "followed");
    followed
        .map(|event| (event["by"].clone(), event["error"].clone()))
        .collect()
}

#[test]
fn outcome_starts_matching_follow_up() {
    let node = shared();
    let good = receiver().on("/chain/good", |_| Reply::Status(200));
    let bad = receiver().on("/chain/bad", |_| Reply::Status(410));
    let last = follow_up(&good, json!({}));
    let second = follow_up(
        &bad,
        json!({ "delay": "50ms", "labels": { "step": "2" }, "on_success": last, "on_failure": last }),
    );
    let first = with(
        task(APP, "one", &good),
        json!({ "on_success": second, "on_failure": follow_up(&good, json!({ "id": "alarm" })) }),
    );
    let created = node.submit(&first);
    assert_eq!(created["on_success"]["labels"]["step"], "2");
    assert_eq!(created["on_failure"]["id"], "alarm");

    node.wait_stage(APP, "one", "done");
    let second = node.wait_stage(APP, "one:done", "dead");
    assert_eq!(second["labels"]["step"], "2");
    node.wait_stage(APP, "one:done:dead", "done");
    assert_eq!(followed("one"), [(json!("c-chain/one:done"), Value::Null)]);
    assert_eq!(
        followed("one:done"),
        [(json!("c-chain/one:done:dead"), Value::Null)]
    );
    let submitted = &node.subresource(APP, "one:done:dead", "events")[0];
    assert_eq!(
        (&submitted["kind"], &submitted["by"]),
        (&json!("submitted"), &json!("task c-chain/one:done"))
    );
    let ended = node.task(APP, "one");
    let started = node.subresource(APP, "one:done", "events");
    let gap = super::task_helpers::millis(&second["due_at"])
        - super::task_helpers::millis(&ended["finished_at"]);
    assert_eq!(
        (gap, &started[0]["index"]),
        (50, &ended["index"]),
        "the follow-up is submitted by the same log entry"
    );
    for absent in ["one:dead", "alarm", "one:done:done"] {
        node.get(&path(APP, absent)).problem(404);
    }
    let explanation = node.subresource(APP, "one", "explain").to_string();
    assert!(
        explanation.contains("It started the follow-up task c-chain/one:done, due at"),
        "{explanation}"
    );
    let explanation = node.subresource(APP, "one:done", "explain").to_string();
    assert!(
        explanation.contains("by task c-chain/one "),
        "{explanation}"
    );
}

#[test]
fn no_follow_up_after_cancel_or_if_id_exists() {
    let node = shared();
    let good = receiver().on("/chain/other", |_| Reply::Status(200));
    let both = json!({ "on_success": follow_up(&good, json!({})), "on_failure": follow_up(&good, json!({})) });
    let later = with(task(APP, "cancelled", &good), json!({ "delay": "1h" }));
    node.submit(&with(later, both));
    node.delete(&path(APP, "cancelled")).expect(200);
    assert_eq!(
        node.event_kinds(APP, "cancelled"),
        ["submitted", "cancelled"]
    );
    for absent in ["cancelled:done", "cancelled:dead"] {
        node.get(&path(APP, absent)).problem(404);
    }

    let existing = with(task(APP, "there", &good), json!({ "delay": "1h" }));
    node.submit(&existing);
    let follows = json!({ "on_success": follow_up(&good, json!({ "id": "there" })) });
    node.submit(&with(task(APP, "two", &good), follows));
    node.wait_stage(APP, "two", "done");
    let reason = json!("not started: there was a task with this id");
    assert_eq!(followed("two"), [(json!("c-chain/there"), reason)]);
    assert_eq!(node.task(APP, "there")["stage"], "scheduled");
}

#[test]
fn group_runs_after_members_finish() {
    let node = shared();
    let good = receiver().on("/group/good", |_| Reply::Status(200));
    let bad = receiver().on("/group/bad", |_| Reply::Status(410));
    let group_url = receiver().on("/group/whole", |_| Reply::Status(200));
    let group = json!({ "delay": "1h", "waits_for": 3 });
    let created = node.submit(&with(task(APP, "g", &group_url), group));
    assert_eq!(
        created["group"],
        json!({ "tasks": 3, "done": 0, "dead": 0, "cancelled": 0 })
    );
    let part = |id, url, extra| with(with(task(APP, id, url), json!({ "part_of": "g" })), extra);
    node.submit(&part("g1", &good, json!({})));
    node.submit(&part("g2", &bad, json!({})));
    let third = node.submit(&part("g3", &good, json!({ "delay": "1h" })));
    assert_eq!(third["part_of"], "g");
    node.wait_stage(APP, "g1", "done");
    node.wait_stage(APP, "g2", "dead");
    assert_eq!(node.task(APP, "g")["stage"], "scheduled");
    let explanation = node.subresource(APP, "g", "explain").to_string();
    assert!(
        explanation.contains("It is waiting for 1 of 3 members, until"),
        "{explanation}"
    );
    assert!(
        explanation.contains("Member c-chain/g2 finished as dead at"),
        "{explanation}"
    );

    node.delete(&path(APP, "g3")).expect(200);
    let ended = node.wait_stage(APP, "g", "done");
    assert_eq!(ended["group"]["cancelled"], 1);
    let kinds = node.event_kinds(APP, "g");
    assert_eq!(kinds.iter().filter(|kind| *kind == "gathered").count(), 3);
    let calls = receiver().seen("/group/whole");
    assert_eq!(calls.len(), 1);
    assert_eq!(
        calls[0].header("horolog-group"),
        "tasks=3, done=1, dead=1, cancelled=1"
    );

    let late = node.post("/v1/tasks", &part("g4", &good, json!({})));
    let reason = late.problem(409);
    assert!(
        reason.contains("no task c-chain/g is waiting for group members"),
        "{reason}"
    );
    let soon = node.post(
        "/v1/tasks",
        &with(task(APP, "h", &good), json!({ "waits_for": 2 })),
    );
    assert!(
        soon.text()
            .contains("`waits_for`: requires `delay` or `due_at`"),
        "{}",
        soon.text()
    );
}

#[test]
fn rejects_invalid_chain_with_field_path() {
    let node = shared();
    let url = receiver().url("/chain/none");
    let chain = |length| {
        (0..length).fold(follow_up(&url, json!({})), |last, _| {
            follow_up(&url, json!({ "on_success": last }))
        })
    };
    for (next, part) in [
        (chain(16), "at most 16"),
        (
            follow_up("nowhere", json!({})),
            "on_success.target.http.url",
        ),
        (follow_up(&url, json!({ "id": "a b" })), "on_success"),
        (follow_up(&url, json!({ "dleay": "1s" })), "dleay"),
        (json!({ "id": "x" }), "target"),
    ] {
        let sent = with(task(APP, "wrong", &url), json!({ "on_success": next }));
        let response = node.post("/v1/tasks", &sent);
        let problem = response.text();
        assert!([400, 422].contains(&response.status), "{problem}");
        assert!(problem.contains(part), "{part}: {problem}");
    }
}
