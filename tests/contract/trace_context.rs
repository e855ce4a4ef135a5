//! W3C trace context propagation from a submit to the task's deliveries.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::http_client::send;
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::{Node, shared};

/// Example values from the W3C Trace Context specification.
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const OTHER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";
const STATE: &str = "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE";

fn submit(node: &Node, parent: &str, task: &Value) -> u16 {
    let headers = [("traceparent", parent), ("tracestate", STATE)];
    node.send("POST", "/v1/tasks", &headers, task).status
}

#[track_caller]
fn delivered_context(path: &str) -> [String; 2] {
    let seen = receiver().wait(path, 1);
    ["traceparent", "tracestate"].map(|name| seen[0].header(name).to_owned())
}

#[test]
fn propagates_context_without_affecting_idempotency() {
    let node = shared();
    let url = receiver().url("/w-one");
    let sent = with(task("w-trace", "one", &url), json!({ "delay": "500ms" }));
    assert_eq!(submit(node, PARENT, &sent), 201);
    assert_eq!(submit(node, OTHER, &sent), 200, "the same task");
    node.post("/v1/tasks", &sent).expect(200);
    assert_eq!(delivered_context("/w-one"), [PARENT, STATE]);

    let mut own = task("w-trace", "own", &receiver().url("/w-own"));
    own["target"]["http"]["headers"] = json!({ "TraceParent": OTHER });
    assert_eq!(submit(node, PARENT, &own), 201);
    assert_eq!(delivered_context("/w-own"), [OTHER, ""]);

    let none = task("w-trace", "none", &receiver().url("/w-none"));
    assert_eq!(submit(node, "00-what-is-that", &none), 201);
    assert_eq!(delivered_context("/w-none"), ["", ""]);
}

#[test]
fn updated_task_keeps_context() {
    let node = shared();
    let url = receiver().url("/w-changed");
    let sent = with(task("w-trace", "changed", &url), json!({ "delay": "1h" }));
    assert_eq!(submit(node, PARENT, &sent), 201);
    let headers = json!({ "target": { "http": { "headers": { "x": "1" } } }, "delay": "0s" });
    node.patch("/v1/tasks/w-trace/changed", &headers)
        .expect(200);
    assert_eq!(delivered_context("/w-changed"), [PARENT, STATE]);
}

#[test]
fn propagates_on_all_routes_except_schedules() {
    let node = shared();
    let to = |path: &str| json!({ "http": { "url": receiver().url(path) } });
    let lines: String = ["b1", "b2"]
        .map(|id| task("w-trace", id, &receiver().url(&format!("/w-{id}"))))
        .iter()
        .map(|task| format!("{task}\n"))
        .collect();
    let headers = [
        ("content-type", "application/x-ndjson"),
        ("traceparent", PARENT),
    ];
    send(
        node.http,
        "POST",
        "/v1/tasks/batch",
        &headers,
        lines.as_bytes(),
    )
    .expect(200);
    assert_eq!(delivered_context("/w-b1"), [PARENT, ""]);
    assert_eq!(delivered_context("/w-b2"), [PARENT, ""]);

    let first = task("w-trace", "first", &receiver().url("/w-first"));
    let next = json!({ "on_success": { "target": to("/w-next") } });
    assert_eq!(submit(node, PARENT, &with(first, next)), 201);
    assert_eq!(delivered_context("/w-next"), [PARENT, STATE]);

    let work = json!({ "app": "w-trace", "id": "work", "target": { "queue": "w-trace" } });
    assert_eq!(submit(node, PARENT, &work), 201);
    let poll = json!({ "worker": "w", "queues": ["w-trace"], "max": 1, "wait": "30s" });
    let fetched = node.post("/v1/leases", &poll).expect(200).json();
    assert_eq!(fetched["tasks"][0]["traceparent"], PARENT, "{fetched}");

    let old = json!({ "appId": "w-trace", "uuid": "old", "url": receiver().url("/w-old") });
    let response = node.send("POST", "/submit", &[("traceparent", PARENT)], &old);
    response.expect(200);
    assert_eq!(delivered_context("/w-old"), [PARENT, ""]);

    let schedule = json!({ "id": "w-trace.often", "every": "1h", "target": to("/w-run") });
    let headers = [("traceparent", PARENT)];
    node.send("POST", "/v1/schedules", &headers, &schedule)
        .expect(201);
    let run = node.send(
        "POST",
        "/v1/schedules/w-trace.often/run",
        &headers,
        &json!({}),
    );
    assert!(run.status < 300, "{}", run.text());
    assert_eq!(delivered_context("/w-run"), ["", ""]);
}
