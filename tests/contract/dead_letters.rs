//! Correcting and retrying dead tasks, purging them, and grouping them by error.

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::http_client::HttpResponse;
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, shared};

/// Submits a task whose only attempt fails, and waits until it is dead.
fn add_dead(node: &Node, app: &str, id: &str, extra: Value) {
    let url = receiver().on(&format!("/{app}/{id}/broken"), |_| Reply::Status(500));
    let once = with(task(app, id, &url), json!({ "retry": { "attempts": 1 } }));
    node.submit(&with(once, extra));
    node.wait_stage(app, id, "dead");
}

fn post(app: &str, id: &str, action: &str, body: Value) -> HttpResponse {
    shared().post(&format!("{}/{action}", path(app, id)), &body)
}

#[test]
fn retry_delivers_to_the_corrected_target() {
    let node = shared();
    let app = "dl-fix";
    add_dead(node, app, "a", json!({}));
    let invalid = json!({ "target": { "http": { "url": "nowhere" } } });
    for patch in [
        invalid,
        json!({ "expires_at": "2099-01-01T00:00:00Z" }),
        json!({ "dely": 1 }),
    ] {
        post(app, "a", "retry", patch).problem(422);
    }
    assert_eq!(node.task(app, "a")["stage"], "dead");

    let url = receiver().on("/dl-fix/works", |_| Reply::Status(200));
    let retried = node.cli(&[
        "task", "retry", app, "a", "--url", &url, "--wait", "30s", "--json",
    ]);
    assert_eq!(retried.json()["stage"], "done");
    assert_eq!(receiver().seen("/dl-fix/works").len(), 1);
    assert_eq!(receiver().seen("/dl-fix/a/broken").len(), 1);
    let refused = post(app, "a", "retry", json!({})).expect(409).text();
    assert!(refused.contains("only a dead task"), "{refused}");
    post(app, "unknown", "retry", json!({})).problem(404);
}

#[test]
fn retry_can_be_delayed_and_conditional() {
    let node = shared();
    let app = "dl-later";
    add_dead(node, app, "a", json!({}));
    let stale = [("if-match", "\"1-0\"")];
    for action in ["retry", "purge"] {
        let route = format!("{}/{action}", path(app, "a"));
        crate::support::http_client::send(node.http, "POST", &route, &stale, b"").problem(412);
    }
    let retried = post(app, "a", "retry", json!({ "delay": "1h" })).expect(200);
    assert_eq!(retried.json()["stage"], "scheduled");
    assert!(node.explanation(app, "a").contains("retried manually"));
    let refused = post(app, "a", "purge", json!({})).expect(409).text();
    assert!(refused.contains("cancel it first"), "{refused}");
}

#[test]
fn retries_and_purges_by_label() {
    let node = shared();
    let app = "dl-label";
    for (id, customer) in [("a", "1"), ("b", "1"), ("c", "2"), ("d", "3")] {
        add_dead(node, app, id, json!({ "labels": { "customer": customer } }));
    }
    let url = receiver().on("/dl-label/works", |_| Reply::Status(200));
    let set = json!({ "target": { "http": { "url": url } } }).to_string();
    let bulk = |args: &[&str]| {
        let command = [&["task", "bulk"], args, &["--app", app, "--yes", "--json"]].concat();
        node.cli(&command).json()["changed"].clone()
    };
    assert_eq!(bulk(&["retry", "--label", "customer=1", "--set", &set]), 2);
    assert_eq!(bulk(&["purge", "--label", "customer=2"]), 1);
    node.wait_stage(app, "a", "done");
    node.wait_stage(app, "b", "done");
    node.get(&path(app, "c")).problem(404);
    assert_eq!(node.task(app, "d")["stage"], "dead");
}

#[test]
fn purge_removes_payload_and_history_for_good() {
    let mut node = Node::single(&[("HOROLOG_FEED_KEEP", "1h")]);
    let body = "private\u{2028}\u{85}text";
    let url = receiver().on("/dl-purge", |_| Reply::Status(500));
    add_dead(
        &node,
        "shop",
        "a",
        json!({ "target": { "http": { "url": url, "body": body } } }),
    );
    let feed = |node: &Node, query: &str| {
        let route = format!("/v1/feed?from=oldest&follow=false&payload=true&{query}");
        node.get(&route).expect(200).text()
    };
    assert!(feed(&node, "kinds=dead").contains(r"private\u2028\u0085text"));

    assert_eq!(
        node.cli(&["task", "purge", "shop", "a"]).stdout,
        "purged shop/a\n"
    );
    let purged = feed(&node, "kinds=retired");
    assert!(
        purged.contains("retired") && !purged.contains("private"),
        "{purged}"
    );
    node.crash_and_restart();
    for rest in ["", "/events", "/attempts", "/explain"] {
        node.get(&format!("/v1/tasks/shop/a{rest}")).problem(404);
    }
    node.submit(&with(task("shop", "a", &url), json!({ "delay": "1h" })));
}

#[test]
fn ids_in_urls_do_not_split_error_groups() {
    let node = shared();
    let app = "dl-groups";
    let ids = [
        "3f2b8c1e-9d4a-4e7b-abcd-0123456789ab",
        "aaaaaaaa-bbbb-4ccc-8ddd-eeeeeeeeeeee",
        "4711",
        "7",
    ];
    for (n, id) in ids.iter().enumerate() {
        let url = receiver().on(&format!("/payments/{id}/refund"), |_| Reply::Status(500));
        add_dead(
            node,
            app,
            &n.to_string(),
            json!({ "target": { "http": { "url": url } } }),
        );
    }
    let groups = node.get("/v1/mistakes?app=dl-groups").expect(200).json();
    assert_eq!(groups["mistakes"][0]["tasks"], ids.len(), "{groups}");
}

#[test]
fn new_operations_need_feature_level_13() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "12")]);
    add_dead(&node, "dl-level", "a", json!({}));
    let token = json!({ "name": "t", "role": "read", "apps": ["shop"], "isolated": true });
    for (route, body) in [
        ("/v1/tasks/dl-level/a/retry", json!({})),
        ("/v1/tasks/dl-level/a/purge", json!({})),
        ("/v1/tasks/bulk", json!({ "filter": {}, "action": "retry" })),
        ("/v1/tasks/bulk", json!({ "filter": {}, "action": "purge" })),
        ("/v1/tokens", token),
    ] {
        let response = node.post(route, &body).expect(503);
        assert!(response.text().contains("feature-level"), "{route}");
    }
}
