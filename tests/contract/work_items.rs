//! Where upserts, edits, chains, purges and ordered keys meet: each piece of work keeps its identity
//! and its turn.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::task_helpers::{path, task, with};
use super::token_client::queue_task;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::node_process::{Node, shared};
use crate::support::task_helpers::{stages_of, submit_all};
use crate::support::{wait_for, wait_for_count};

fn upsert(app: &str, url: &str, body: &str) -> Value {
    json!({
        "app": app, "id": "a", "replace": "always",
        "target": { "http": { "url": url, "body": body } },
        "retry": { "attempts": 5, "backoff": { "fixed": "1h" } },
    })
}

/// Posts to `action` of a task, and expects success.
#[track_caller]
fn act(node: &Node, app: &str, id: &str, action: &str, body: Value) -> Value {
    let route = format!("{}/{action}", path(app, id));
    node.post(&route, &body).expect(200).json()
}

#[test]
fn webhook_id_changes_with_the_content_and_only_then() {
    let node = shared();
    let app = "w-identity";
    let receiver = Receiver::start();
    let url = receiver.on("/hook", |n| {
        Reply::Status([500, 500, 500, 500, 410, 410, 200, 200][n])
    });
    let body = |text: &str| json!({ "target": { "http": { "body": text } } });
    let settle = |deliveries: usize, stage: &str| {
        receiver.wait("/hook", deliveries);
        node.wait_stage(app, "a", stage);
    };
    node.submit(&upsert(app, &url, "v1"));
    settle(1, "retrying");
    let relabel = json!({ "labels": { "a": "b" }, "delay": "0s" });
    node.patch(&path(app, "a"), &relabel).expect(200);
    settle(2, "retrying");
    node.post("/v1/tasks", &upsert(app, &url, "v2")).expect(200);
    settle(3, "retrying");
    node.patch(&path(app, "a"), &with(body("v3"), json!({ "delay": "0s" })))
        .expect(200);
    settle(4, "retrying");
    act(node, app, "a", "run", json!({}));
    settle(5, "dead");
    act(node, app, "a", "retry", json!({}));
    settle(6, "dead");
    act(node, app, "a", "retry", body("v4"));
    settle(7, "done");
    act(node, app, "a", "run", json!({ "again": true }));

    let mut ids = BTreeSet::new();
    let mut arrivals = receiver.wait("/hook", 8);
    arrivals.retain(|arrival| ids.insert(arrival.header("webhook-id").to_owned()));
    let accepted = Vec::from_iter(arrivals.iter().map(|arrival| &arrival.body[..]));
    assert_eq!(accepted, [b"v1", b"v2", b"v3", b"v4", b"v4"]);
}

#[test]
fn successor_does_not_wait_for_the_retries_of_stale_content() {
    let node = shared();
    let app = "w-snoozed";
    let submit = |payload: u32| {
        let target = json!({ "queue": app, "payload": payload });
        json!({ "app": app, "id": "a", "replace": "always", "target": target })
    };
    let poll = json!({ "worker": app, "queues": [app], "wait": "30s" });
    let lease = || node.post("/v1/leases", &poll).json()["tasks"][0].take();
    node.submit(&submit(1));
    let first = lease();
    node.post("/v1/tasks", &submit(2)).expect(200);
    let snooze = json!({ "leases": [{ "lease": first["lease"], "snooze": "1h" }] });
    node.post("/v1/leases/settle", &snooze).expect(200);
    assert_eq!(lease()["payload"], 2);
}

#[test]
fn last_run_of_a_debounced_chain_gets_its_follow_up() {
    let node = shared();
    let app = "w-chain";
    let receiver = Receiver::start();
    let publish = receiver.on("/publish", |_| Reply::Gate);
    for (build, version) in ["v1", "v2"].into_iter().enumerate() {
        let follow_up = json!({ "target": { "http": { "url": publish, "body": version } } });
        let chain = json!({ "on_success": follow_up });
        node.submit(&with(upsert(app, &receiver.url("/build"), version), chain));
        receiver.wait("/build", build + 1);
        node.wait_stage(app, "a", "done");
        receiver.wait("/publish", 1);
    }
    receiver.open("/publish");
    assert_eq!(receiver.wait("/publish", 2)[1].body, b"v2");
}

#[test]
fn new_follow_up_takes_the_place_of_a_waiting_group_member() {
    let node = shared();
    let app = "w-member";
    let receiver = Receiver::start();
    let group = json!({ "delay": "1h", "waits_for": 1 });
    node.submit(&with(task(app, "g", &receiver.url("/group")), group));
    for (version, delay) in [("v1", "1h"), ("v2", "0s")] {
        let target = json!({ "http": { "url": receiver.url("/member"), "body": version } });
        let chain = json!({ "on_success": { "part_of": "g", "delay": delay, "target": target } });
        node.submit(&with(upsert(app, &receiver.url("/a"), version), chain));
        node.wait_stage(app, "a", "done");
    }
    assert_eq!(node.wait_stage(app, "g", "done")["group"]["done"], 1);
    assert_eq!(receiver.seen("/member")[0].body, b"v2");
}

#[test]
fn webhook_id_is_not_repeated_by_a_cluster_with_the_same_log_positions() {
    let receiver = Receiver::start();
    for _ in 0..2 {
        let node = Node::single(&[]);
        node.submit(&task("shop", "a", &receiver.url));
        node.wait_stage("shop", "a", "done");
        act(&node, "shop", "a", "run?wait=30s", json!({ "again": true }));
    }
    let arrivals = receiver.wait("/", 4);
    let ids = BTreeSet::from_iter(arrivals.iter().map(|arrival| arrival.header("webhook-id")));
    assert_eq!(ids.len(), 4);
}

#[test]
fn purge_erases_all_tasks_of_an_id_and_keeps_its_fence() {
    let node = shared();
    let app = "w-purge";
    let receiver = Receiver::start();
    let url = receiver.on("/hook", |_| Reply::Body(200, b"an address".into()));
    for _ in 0..2 {
        for _ in 0..3 {
            node.submit(&upsert(app, &url, "v"));
            node.wait_stage(app, "a", "done");
        }
        act(node, app, "a", "purge", json!({}));
        for part in ["events", "attempts", "explain"] {
            node.get(&format!("{}/{part}", path(app, "a"))).problem(404);
        }
    }
    let fences = Vec::from_iter(receiver.arrivals().iter().map(|arrival| arrival.fence));
    assert!(fences.is_sorted_by(|a, b| a < b), "{fences:?}");
}

#[test]
fn fence_and_history_outlive_retention_until_a_purge() {
    let node = Node::single(&[
        ("HOROLOG_RETENTION_DONE", "1s"),
        ("HOROLOG_RETENTION_PERIOD", "1s"),
        ("HOROLOG_HISTORY_RETENTION", "1h"),
    ]);
    let receiver = Receiver::start();
    for _ in 0..2 {
        node.submit(&task("shop", "a", &receiver.url));
        wait_for("retention", || {
            (node.get(&path("shop", "a")).status == 404).then_some(())
        });
    }
    let arrivals = receiver.arrivals();
    assert!(arrivals[0].fence < arrivals[1].fence, "{arrivals:?}");
    let events = format!("{}/events", path("shop", "a"));
    node.get(&events).expect(200);
    assert_eq!(act(&node, "shop", "a", "purge", json!({}))["stage"], "done");
    node.get(&events).problem(404);
    node.post(&format!("{}/purge", path("shop", "a")), &json!({}))
        .problem(404);
}

#[test]
fn upsert_honours_if_match() {
    let node = shared();
    let app = "w-if-match";
    let later = |body| {
        with(
            upsert(app, "http://127.0.0.1:1/", body),
            json!({ "delay": "1h" }),
        )
    };
    let send =
        |etag: &str, body: &Value| node.send("POST", "/v1/tasks", &[("if-match", etag)], body);
    send("*", &later("v1")).problem(412);
    let created = node.post("/v1/tasks", &later("v1")).expect(201);
    let etag = created.header("etag").unwrap();
    send(etag, &later("v2")).expect(200);
    send(etag, &later("v3")).problem(412);
    assert_eq!(node.task(app, "a")["target"]["http"]["body"], "v2");
    let plain = task(app, "a", "http://127.0.0.1:1/");
    assert!(send("*", &plain).problem(422).contains("`replace`"));
}

#[test]
fn full_queue_accepts_requests_that_add_nothing() {
    let node = shared();
    let app = "w-full";
    let limit = node.cli(&["queue", "update", app, "--waiting", "1"]);
    assert_eq!(limit.code, Some(0), "{limit:?}");
    node.submit(&queue_task(app, "a", app));
    node.post("/v1/tasks", &queue_task(app, "b", app))
        .problem(429);
    node.post("/v1/tasks", &queue_task(app, "a", app))
        .expect(200);
    let replace = with(queue_task(app, "a", app), json!({ "replace": "always" }));
    node.post("/v1/tasks", &replace).expect(200);
}

/// Returns a task with the ordered key `key`.
fn keyed(app: &str, id: &str, key: usize, url: &str) -> Value {
    let labels = json!({ "key": key.to_string(), "all": "yes" });
    with(task(app, id, url), json!({ "labels": labels }))
}

#[test]
fn bulk_retry_replays_each_key_in_order() {
    const KEYS: usize = 3;
    const TASKS: usize = 150;
    for (app, filter) in [
        ("w-replay", json!({ "stage": "dead" })),
        ("w-replay-label", json!({ "labels": { "all": "yes" } })),
        ("w-replay-endpoint", json!({ "endpoint": "hooks" })),
    ] {
        let node = shared();
        let receiver = Receiver::start();
        let url = receiver.on("/hook", |n| {
            Reply::Status(if n < TASKS { 410 } else { 200 })
        });
        let per_key = json!({ "label": "key", "ordered": true });
        node.put_endpoint(app, &json!({ "url": url, "per_key": per_key }))
            .expect(200);
        let tasks = Vec::from_iter((0..TASKS).map(|n| keyed(app, &n.to_string(), n % KEYS, &url)));
        let client = &mut node.client();
        submit_all(client, &tasks);
        wait_for_count("dead tasks", TASKS as u64, || {
            stages_of(client, app).get("dead").copied().unwrap_or(0)
        });
        let retry = json!({ "filter": with(filter, json!({ "app": app })), "action": "retry" });
        node.post("/v1/tasks/bulk", &retry).expect(200);
        let replayed = receiver.wait("/hook", 2 * TASKS).split_off(TASKS);
        let replayed = Vec::from_iter(replayed.iter().map(|a| a.id.parse::<usize>().unwrap()));
        for key in 0..KEYS {
            let of_key = replayed.iter().filter(|n| **n % KEYS == key);
            assert!(of_key.is_sorted(), "{app}: {replayed:?}");
        }
    }
}

#[test]
fn task_that_has_had_an_attempt_holds_its_key() {
    let node = shared();
    let app = "w-hold";
    let receiver = Receiver::start();
    let url = receiver.url("/hook");
    receiver.script("first", [500, 410, 200].map(Reply::Status).into());
    let per_key = json!({ "label": "key", "ordered": true, "block_on_dead": true });
    node.put_endpoint(app, &json!({ "url": url, "per_key": per_key }))
        .expect(200);
    // Gives the leader a reason to trigger whatever can start.
    let pass_other_key = |id: &str| {
        node.submit(&keyed(app, id, 1, &url));
        node.wait_stage(app, id, "done");
    };
    let slow_retry = json!({ "retry": { "backoff": { "fixed": "1h" } } });
    node.submit(&with(keyed(app, "first", 0, &url), slow_retry));
    node.wait_stage(app, "first", "retrying");
    let past = json!({ "due_at": "2020-01-01T00:00:00Z" });
    node.submit(&with(keyed(app, "second", 0, &url), past));
    pass_other_key("x");
    node.patch(&path(app, "first"), &json!({ "delay": "1s" }))
        .expect(200);
    node.wait_stage(app, "first", "dead");
    pass_other_key("y");
    let explanation = node.explanation(app, "second");
    assert!(explanation.contains("is dead and blocks"), "{explanation}");
    assert!(
        node.explanation(app, "first")
            .contains("It blocks its ordered key")
    );
    act(node, app, "first", "retry", json!({}));
    node.wait_stage(app, "second", "done");
    let ids = Vec::from_iter(receiver.arrivals().into_iter().map(|arrival| arrival.id));
    assert_eq!(ids, ["first", "x", "first", "y", "first", "second"]);
}

#[test]
fn purge_or_a_new_setting_unblocks_a_queue_key() {
    let node = shared();
    let app = "w-unblock";
    let update = |block: &str| {
        let flags = ["--key-ordered", "true", "--key-block-on-dead", block];
        let output = node.cli(&[&["queue", "update", app], &flags[..]].concat());
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    let poll = |wait: &str| {
        let request = json!({ "worker": app, "queues": [app], "wait": wait });
        node.post("/v1/leases", &request).json()["tasks"][0].clone()
    };
    update("true");
    for id in ["a", "b", "c"] {
        let target = json!({ "queue": app, "key": "k" });
        node.submit(&json!({ "app": app, "id": id, "target": target, "retry": { "attempts": 1 } }));
    }
    let fail = |id: &str| {
        let task = poll("30s");
        assert_eq!(task["id"], id);
        let failure = json!({ "leases": [{ "lease": task["lease"], "ok": false }] });
        node.post("/v1/leases/settle", &failure).expect(200);
        assert_eq!(poll("300ms"), Value::Null);
    };
    fail("a");
    act(node, app, "a", "purge", json!({}));
    fail("b");
    update("false");
    assert_eq!(poll("30s")["id"], "c");
}

#[test]
fn lists_the_tasks_of_an_endpoint() {
    let node = shared();
    let app = "w-list";
    let url = |path: &str| format!("http://127.0.0.1:1/{path}");
    node.put_endpoint(app, &json!({ "url": url("api") }))
        .expect(200);
    for (id, path) in [("inside", "api/orders"), ("outside", "api2")] {
        node.submit(&with(task(app, id, &url(path)), json!({ "delay": "1h" })));
    }
    let listed = node.cli(&["task", "list", "--app", app, "--endpoint", "hooks"]);
    assert!(
        listed.stdout.contains("inside") && !listed.stdout.contains("outside"),
        "{listed:?}"
    );
    for (query, expected) in [
        ("endpoint=hooks", "requires `app`"),
        ("app=w-list&endpoint=other", "has no endpoint"),
    ] {
        let detail = node.get(&format!("/v1/tasks?{query}")).problem(422);
        assert!(detail.contains(expected), "{detail}");
    }
}

#[test]
fn warns_about_tasks_that_will_not_work_as_intended() {
    let node = shared();
    let app = "w-warning";
    for (id, extra, expected) in [
        ("..", json!({}), "cannot address"),
        ("a", json!({ "placement": "broadcast" }), "one worker"),
    ] {
        let created = node.submit(&with(queue_task(app, id, app), extra));
        assert!(created["warning"].as_str().unwrap().contains(expected));
    }
    assert_eq!(
        node.submit(&queue_task(app, "b", app))["warning"],
        Value::Null
    );
}

#[test]
fn error_abridges_oversized_input() {
    let field = "x".repeat(100_000);
    let invalid = with(queue_task("w-long", "a", "q"), json!({ field: 1 }));
    let detail = shared().post("/v1/tasks", &invalid).problem(422);
    assert_eq!(detail.chars().count(), 2_000);
    assert!(detail.contains("x…x"), "{detail}");
}
