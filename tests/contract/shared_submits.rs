//! `POST /v1/tasks/submits`: each submit behaves as if it had a request of its own.

use horolog::model::limits::{SUBMITS_PER_REQUEST_MAX, TASK_BYTES_MAX};
use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::http_client;
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::shared;

const ROUTE: &str = "/v1/tasks/submits";

fn delayed(app: &str, id: &str) -> Value {
    json!({ "app": app, "id": id, "delay": "1h", "target": { "queue": app } })
}

fn submit_each(submits: &[Value]) -> Vec<Value> {
    let response = shared().post(ROUTE, &json!({ "submits": submits }));
    let results = response.expect(200).json()["results"].take();
    serde_json::from_value(results).unwrap()
}

#[test]
fn each_result_is_the_response_to_a_single_submit() {
    let app = "shared-results";
    let old = delayed(app, "old");
    shared().submit(&old);
    let tasks = [
        delayed(app, "new"),
        old.clone(),
        with(old, json!({ "delay": "2h" })),
        with(delayed(app, "typo"), json!({ "dleay": "1s" })),
        delayed(app, "not valid"),
        json!([]),
    ];
    let results = submit_each(&tasks.each_ref().map(|task| json!({ "task": task })));
    let statuses: Vec<&Value> = results.iter().map(|result| &result["status"]).collect();
    assert_eq!(statuses, [201, 200, 409, 422, 422, 422]);

    for (task, mut result) in tasks.iter().zip(results) {
        let single = shared().post("/v1/tasks", task);
        assert_eq!(result["etag"].as_str(), single.header("etag"), "{task}");
        let mut expected = single.json();
        if !single.is_ok() {
            // Each rejection has its own log index.
            expected["index"] = result["body"]["index"].clone();
            result["body"]["index"] = expected["index"].clone();
        }
        assert_eq!(result["body"], expected);
    }
}

#[test]
fn idempotency_key_is_the_same_in_a_header_and_in_a_shared_request() {
    let app = "shared-keys";
    let upsert = |delay: &str| {
        let fields = json!({ "replace": "always", "delay": delay });
        with(delayed(app, "a"), fields)
    };
    let headers = [
        ("content-type", "application/json"),
        ("idempotency-key", "first"),
    ];
    let body = upsert("1h").to_string();
    http_client::send(
        shared().http,
        "POST",
        "/v1/tasks",
        &headers,
        body.as_bytes(),
    )
    .expect(201);
    let later = submit_each(&[json!({ "task": upsert("9h"), "idempotency_key": "second" })]);

    // A retry of the first submit must not undo the second.
    let retried = submit_each(&[json!({ "task": upsert("1h"), "idempotency_key": "first" })]);
    assert_eq!(retried[0]["status"], 200);
    assert_eq!(
        shared().task(app, "a")["due_at"],
        later[0]["body"]["due_at"]
    );
}

#[test]
fn each_submit_has_its_own_trace_context() {
    let app = "shared-traces";
    let parent = |n: u8| format!("00-{n:032x}-00f067aa0ba902b7-01");
    let due = |id: &str| task(app, id, &receiver().url(&format!("/{app}/{id}")));
    let body = json!({ "submits": [
        { "task": due("traced"), "traceparent": parent(1), "tracestate": "shop=7" },
        { "task": due("untraced") },
    ] });
    // The request's own context belongs to whichever caller happened to send it.
    let own = parent(2);
    let headers = [("content-type", "application/json"), ("traceparent", &*own)];
    let body = body.to_string();
    http_client::send(shared().http, "POST", ROUTE, &headers, body.as_bytes()).expect(200);

    let traced = &receiver().wait(&format!("/{app}/traced"), 1)[0];
    assert_eq!(traced.header("traceparent"), parent(1));
    assert_eq!(traced.header("tracestate"), "shop=7");
    let untraced = &receiver().wait(&format!("/{app}/untraced"), 1)[0];
    assert_eq!(untraced.header("traceparent"), "");
}

#[test]
fn request_beyond_a_limit_submits_nothing() {
    let app = "shared-limits";
    let submit = |n: usize| json!({ "task": delayed(app, &n.to_string()) });
    let submits: Vec<Value> = (0..=SUBMITS_PER_REQUEST_MAX).map(submit).collect();
    let detail = (shared().post(ROUTE, &json!({ "submits": submits }))).text();
    assert!(detail.contains("at most 256 submits"), "{detail}");

    let mut large = submits[..2].to_vec();
    for submit in &mut large {
        submit["task"]["target"]["payload"] = "x".repeat(TASK_BYTES_MAX / 2).into();
    }
    (shared().post(ROUTE, &json!({ "submits": large }))).problem(413);

    let body = json!({ "submits": [submit(0)] }).to_string();
    for header in ["idempotency-key", "if-match"] {
        let headers = [("content-type", "application/json"), (header, "*")];
        http_client::send(shared().http, "POST", ROUTE, &headers, body.as_bytes()).problem(422);
    }
    shared().get(&path(app, "0")).expect(404);

    let results = submit_each(&submits[..SUBMITS_PER_REQUEST_MAX]);
    assert_eq!(results.len(), SUBMITS_PER_REQUEST_MAX);
    assert!(results.iter().all(|result| result["status"] == 201));
}
