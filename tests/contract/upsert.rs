//! `"replace": "always"`, `max_delay` and the `Idempotency-Key` header.

use serde_json::{Value, json};

use super::task_helpers::{millis, path, task, with};
use crate::support::cluster::Cluster;
use crate::support::http_client::{self, HttpResponse};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;
use crate::support::wait_for;

/// Builds an upsert of the task `a`, whose body is `version`.
fn upsert(app: &str, url: &str, version: u32) -> Value {
    let http = json!({ "url": url, "body": version, "timeout": "5m", "headers": { "authorization": "s3cret" } });
    json!({ "app": app, "id": "a", "replace": "always", "target": { "http": http } })
}

/// Builds an upsert that stays waiting.
fn waiting(app: &str, version: u32) -> Value {
    with(upsert(app, closed_url(), version), json!({ "delay": "1h" }))
}

fn version(task: &Value) -> &Value {
    &task["target"]["http"]["body"]
}

fn post_with_key(node: &Node, key: &str, task: &Value) -> HttpResponse {
    node.send("POST", "/v1/tasks", &[("idempotency-key", key)], task)
}

fn bodies(path: &str) -> Vec<String> {
    let arrivals = receiver().seen(path).into_iter();
    arrivals
        .map(|arrival| String::from_utf8(arrival.body).unwrap())
        .collect()
}

fn wait_done(node: &Node, app: &str, expected: u32) {
    wait_for("the last version to be done", || {
        let task = node.task(app, "a");
        (task["stage"] == "done" && *version(&task) == expected).then_some(())
    });
}

#[test]
fn upsert_replaces_an_attempt_that_waits_for_a_rate_limit() {
    let node = shared();
    let url = receiver().url("/u-throttled");
    let app = "u-throttled";
    let limit = |rate: &str| {
        node.put_endpoint(app, &json!({ "url": url, "rate": rate }))
            .expect(200)
    };
    limit("1/h");
    node.submit(&with(upsert(app, &url, 0), json!({ "id": "first" })));
    wait_for("the first delivery", || bodies("/u-throttled").pop());
    node.submit(&upsert(app, &url, 1));
    let second = node.post("/v1/tasks", &upsert(app, &url, 2)).expect(200);
    assert_eq!(*version(&second.json()), 1, "the attempt is on its node");
    wait_for("the replacement", || {
        (*version(&node.task(app, "a")) == 2).then_some(())
    });
    limit("100/s");
    wait_done(node, app, 2);
    assert_eq!(bodies("/u-throttled"), ["0", "2"]);
}

#[test]
fn debounce_delivers_only_the_last_submit() {
    let node = shared();
    let url = receiver().url("/u-debounce");
    let sent = |version, options| with(upsert("u-debounce", &url, version), options);
    let first = node.submit(&sent(1, json!({ "delay": "1h" })));
    let bounded = sent(2, json!({ "delay": "2h", "max_delay": "2h" }));
    let second = node.post("/v1/tasks", &bounded).expect(200).json();
    assert_eq!(
        millis(&second["due_at"]),
        millis(&first["created_at"]) + 7_200_000
    );
    assert_eq!(version(&second), 2);
    node.post("/v1/tasks", &sent(3, json!({}))).expect(200);
    wait_done(node, "u-debounce", 3);
    assert_eq!(bodies("/u-debounce"), ["3"]);
    assert!(
        node.explanation("u-debounce", "a")
            .contains("replaced its content")
    );
}

#[test]
fn submits_during_a_delivery_become_one_successor() {
    let node = shared();
    let app = "u-successor";
    let url = receiver().on("/u-successor", |_| Reply::Gate);
    node.submit(&upsert(app, &url, 1));
    receiver().wait("/u-successor", 1);
    for number in [2, 3] {
        let response = node
            .post("/v1/tasks", &upsert(app, &url, number))
            .expect(200);
        assert!(!response.text().contains("s3cret"));
        assert_eq!(version(&response.json()), 1);
        assert_eq!(version(&response.json()["successor"]), number);
    }
    assert_eq!(version(&node.task(app, "a")["successor"]), 3);
    assert!(
        node.explanation(app, "a")
            .contains("A successor is pending")
    );
    assert!(
        node.cli(&["task", "get", app, "a"])
            .stdout
            .contains("\nsuccessor")
    );
    node.delete(&path(app, "a")).problem(409);

    receiver().open("/u-successor");
    wait_done(node, app, 3);
    assert_eq!(bodies("/u-successor"), ["1", "3"]);
    assert!(!node.explanation(app, "a").contains("successor"));
}

#[test]
fn successor_and_keys_survive_a_restart_from_the_store() {
    let mut node = Node::single(&[]);
    let app = "u-restart";
    let url = receiver().on("/u-restart", |n| {
        Reply::Status(if n == 0 { 202 } else { 200 })
    });
    node.submit(&upsert(app, &url, 1));
    node.wait_stage(app, "a", "accepted");
    post_with_key(&node, "k", &upsert(app, &url, 2)).expect(200);
    assert!(node.terminate().success());
    node.start();
    node.wait_ready();
    let done = node.post(&format!("{}/done", path(app, "a")), &json!({}));
    assert_eq!(done.expect(200).json()["stage"], "done");
    wait_done(&node, app, 2);
    post_with_key(&node, "k", &upsert(app, &url, 2)).expect(200);
    assert_eq!(bodies("/u-restart"), ["1", "2"]);
}

#[test]
fn every_node_forwards_upserts_and_shows_the_successor() {
    let mut cluster = Cluster::new(3).start();
    let app = "u-cluster";
    cluster.wait_ready();
    let url = receiver().on("/u-cluster", |_| Reply::Status(202));
    for id in 1..=3 {
        let node = cluster.node(id);
        let created = with(waiting(app, 7), json!({ "id": format!("new-{id}") }));
        assert_eq!(version(&node.submit(&created)), 7);
        if id == 1 {
            node.submit(&upsert(app, &url, 0));
            node.wait_stage(app, "a", "accepted");
        }
        let task = node
            .post("/v1/tasks", &upsert(app, &url, id as u32))
            .expect(200);
        assert_eq!(version(&task.json()["successor"]), id);
    }
}

#[test]
fn worker_and_waiting_run_see_the_outcome_of_the_superseded_task() {
    let node = shared();
    let app = "u-worker";
    let sent = |payload: u32| {
        let target = json!({ "queue": app, "payload": payload });
        json!({ "app": app, "id": "a", "replace": "always", "target": target })
    };
    let fetch = || {
        let poll = json!({ "worker": app, "queues": [app], "wait": "30s" });
        node.post("/v1/leases", &poll).expect(200).json()["tasks"][0].clone()
    };
    node.submit(&with(sent(0), json!({ "delay": "1h" })));
    std::thread::scope(|scope| {
        let run = format!("{}/run?wait=30s", path(app, "a"));
        let run = scope.spawn(move || node.post(&run, &json!({})).expect(200).json());
        let lease = fetch()["lease"].clone();
        node.post("/v1/tasks", &sent(1)).expect(200);
        let settle = json!({ "leases": [{ "lease": lease, "ok": false, "final": true }] });
        let settled = node.post("/v1/leases/settle", &settle).expect(200).json();
        assert_eq!(settled["leases"][0]["stage"], "dead", "{settled}");
        assert_eq!(run.join().unwrap()["stage"], "dead");
    });
    assert_eq!(fetch()["payload"], 1);
}

#[test]
fn idempotency_key_tells_retries_from_new_work() {
    let node = shared();
    let app = "u-key";
    post_with_key(node, "one", &waiting(app, 1)).expect(201);
    let second = post_with_key(node, "two", &waiting(app, 2))
        .expect(200)
        .json();
    assert_eq!(
        post_with_key(node, "one", &waiting(app, 1))
            .expect(200)
            .json(),
        second
    );
    let reused = post_with_key(node, "one", &waiting(app, 3))
        .expect(200)
        .json();
    assert_eq!(version(&reused), 3);
}

#[test]
fn final_runs_equal_content_again_for_each_new_key() {
    let node = shared();
    let app = "u-final";
    let url = receiver().url("/u-final");
    let sent = with(task(app, "a", &url), json!({ "replace": "final" }));
    node.submit(&task(app, "a", &url));
    node.wait_stage(app, "a", "done");
    // The first task did not come from a `replace`, so this is not a retry.
    node.submit(&sent);
    for key in ["one", "two"] {
        node.wait_stage(app, "a", "done");
        node.post("/v1/tasks", &sent).expect(200);
        post_with_key(node, key, &sent).expect(201);
        post_with_key(node, key, &sent).expect(200);
    }
    node.wait_stage(app, "a", "done");
    assert_eq!(receiver().seen("/u-final").len(), 4);
}

#[test]
fn last_line_of_a_batch_wins_and_a_retried_batch_changes_nothing() {
    let node = shared();
    let app = "u-batch";
    let batch = |key: &str, versions: &[u32]| {
        let lines = versions.iter().map(|n| format!("{}\n", waiting(app, *n)));
        let body: String = lines.collect();
        let headers = [
            ("content-type", "application/x-ndjson"),
            ("idempotency-key", key),
        ];
        let response = http_client::send(
            node.http,
            "POST",
            "/v1/tasks/batch",
            &headers,
            body.as_bytes(),
        );
        let lines = response.expect(200).lines();
        Vec::from_iter(lines.iter().map(|line| line["status"].as_u64().unwrap()))
    };
    assert_eq!(batch("one", &[1, 2, 1]), [201, 200, 200]);
    let before = node.task(app, "a");
    assert_eq!(version(&before), 1);
    assert_eq!(batch("one", &[1, 2, 1]), [200, 200, 200]);
    assert_eq!(node.task(app, "a"), before);
    assert_eq!(batch("two", &Vec::from_iter(1..=1_200)), [200; 1_200]);
    assert_eq!(version(&node.task(app, "a")), 1_200);
}

#[test]
fn rejects_contradicting_options() {
    let node = shared();
    let app = "u-invalid";
    for (fields, advice) in [
        (
            json!({ "replace": "final", "max_delay": "2h" }),
            "`max_delay` requires",
        ),
        (
            json!({ "replace": null, "max_delay": "2h" }),
            "`max_delay` requires",
        ),
        (json!({ "max_delay": "1m" }), "shorter than `delay`"),
        (json!({ "id": null }), "requires the `id`"),
        (json!({ "part_of": "g" }), "`part_of`"),
        (json!({ "waits_for": 2 }), "`waits_for`"),
    ] {
        let detail = node
            .post("/v1/tasks", &with(waiting(app, 1), fields))
            .problem(422);
        assert!(detail.contains(advice), "{detail}");
    }
    assert!(
        post_with_key(node, "", &waiting(app, 1))
            .problem(422)
            .contains("Idempotency-Key")
    );
    node.get(&path(app, "a")).problem(404);
}

#[test]
fn unfinished_run_of_a_schedule_cannot_be_replaced() {
    let node = shared();
    let app = "u-schedule";
    let url = receiver().on("/u-schedule", |_| Reply::Status(202));
    let schedule =
        json!({ "id": "u-schedule.s", "crons": ["@yearly"], "target": { "http": { "url": url } } });
    node.post("/v1/schedules", &schedule).expect(201);
    assert!(
        node.post("/v1/schedules/u-schedule.s/run", &json!({}))
            .is_ok()
    );
    let run = receiver().wait("/u-schedule", 1).remove(0);
    let sent = with(waiting(app, 1), json!({ "app": run.app, "id": run.id }));
    assert!(
        node.post("/v1/tasks", &sent)
            .problem(409)
            .contains("run of a schedule")
    );
}

#[test]
fn below_level_10_always_and_ordered_are_unavailable() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "9")]);
    node.post("/v1/tasks", &waiting("u-level", 1)).problem(503);
    let ordered = json!({ "per_key": { "ordered": true } });
    node.send("PUT", "/v1/queues/q", &[], &ordered).problem(503);
    let sent = with(waiting("u-level", 1), json!({ "replace": "final" }));
    post_with_key(&node, "one", &sent).expect(201);
    post_with_key(&node, "two", &sent).expect(200);
}

#[test]
fn cli_sends_the_replace_options() {
    let submit = |body: &str, key: &str| {
        let line = format!(
            "task submit --json --app u-cli --id a --url {} --body-json {body} --replace-always \
             --delay 1h --max-delay 1h --idempotency-key {key}",
            closed_url()
        );
        shared()
            .cli(&Vec::from_iter(line.split_whitespace()))
            .json()
    };
    let first = submit("1", "one");
    let second = submit("2", "two");
    assert_eq!(
        (version(&second), &second["due_at"]),
        (&json!(2), &first["due_at"])
    );
    assert_eq!(submit("1", "one"), second);
}
