//! OAuth2 client credentials of endpoints, against a mock token server.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::time::Duration;

use super::task_helpers::{task, with};
use crate::support::endpoint_helpers::quick_retry;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::node_process::{Node, shared};
use crate::support::task_helpers::metric;
use crate::support::{now_ms, wait_for};

const SECRET: &str = "s3cret +/:";

/// Returns the response that issues token number `n`.
fn issue(n: usize, extra: Value) -> Reply {
    let token = json!({ "access_token": format!("token-{n}"), "token_type": "Bearer" });
    Reply::Body(200, with(token, extra).to_string().into())
}

/// Returns an endpoint for `/api` that fetches tokens from `/token`.
fn settings(receiver: &Receiver, extra: Value) -> Value {
    let client = json!({ "token_url": receiver.url("/token"), "client_id": "my:id", "client_secret": SECRET });
    json!({ "url": receiver.url("/api"), "credentials": { "oauth2": with(client, extra) } })
}

fn submit(node: &Node, receiver: &Receiver, app: &str, id: &str) {
    node.submit(&with(task(app, id, &receiver.url("/api")), quick_retry(1)));
}

fn tokens_seen(receiver: &Receiver) -> Vec<String> {
    let seen = receiver.seen("/api").into_iter();
    seen.map(|a| a.header("authorization").to_owned()).collect()
}

#[test]
fn concurrent_deliveries_share_one_token() {
    let node = shared();
    let app = "o-share";
    let receiver = Receiver::start();
    receiver.on("/token", |n| {
        issue(n, json!({})).after(Duration::from_millis(300))
    });
    let extra = json!({ "scopes": ["read", "a:b"], "params": { "audience": "x&y" } });
    node.put_endpoint(app, &settings(&receiver, extra))
        .expect(200);
    for n in 0..20 {
        submit(node, &receiver, app, &format!("t{n}"));
    }
    receiver.wait_tasks(21);
    node.endpoint_action(app, "pause");
    node.endpoint_action(app, "resume");
    submit(node, &receiver, app, "last");
    node.wait_stage(app, "last", "done");
    assert_eq!(tokens_seen(&receiver), ["Bearer token-0"; 21]);

    let [request] = &receiver.seen("/token")[..] else {
        panic!("{:?}", receiver.seen("/token"));
    };
    let basic = STANDARD.encode("my%3Aid:s3cret+%2B%2F%3A");
    assert_eq!(request.header("authorization"), format!("Basic {basic}"));
    assert_eq!(
        request.header("content-type"),
        "application/x-www-form-urlencoded"
    );
    assert_eq!(
        request.body,
        b"grant_type=client_credentials&scope=read+a%3Ab&audience=x%26y"
    );
}

#[test]
fn expired_token_is_replaced() {
    let node = shared();
    let app = "o-expiry";
    let receiver = Receiver::start();
    receiver.on("/token", |n| issue(n, json!({ "expires_in": "2" })));
    node.put_endpoint(app, &settings(&receiver, json!({ "client_auth": "body" })))
        .expect(200);
    submit(node, &receiver, app, "first");
    node.wait_stage(app, "first", "done");
    node.submit(&with(
        task(app, "later", &receiver.url("/api")),
        json!({ "delay": "2100ms" }),
    ));
    node.wait_stage(app, "later", "done");
    let tokens = tokens_seen(&receiver);
    assert_ne!(tokens[0], tokens[1]);

    let request = receiver.seen("/token").remove(0);
    assert_eq!(request.header("authorization"), "");
    assert_eq!(
        request.body,
        b"grant_type=client_credentials&client_id=my%3Aid&client_secret=s3cret+%2B%2F%3A"
    );
}

#[test]
fn unauthorized_request_is_resent_once_with_a_new_token() {
    for (app, second_status, stage) in [("o-401", 200, "done"), ("o-401b", 401, "dead")] {
        let node = shared();
        let receiver = Receiver::start();
        receiver.on("/token", |n| issue(n, json!({ "expires_in": 3600 })));
        receiver.on("/api", move |n| match n {
            // Slow enough for the task to be shown as running before it is resent.
            0 => Reply::Status(401).after(Duration::from_millis(1_500)),
            _ => Reply::Body(second_status, b"got token-1".into()),
        });
        node.put_endpoint(app, &settings(&receiver, json!({})))
            .expect(200);
        submit(node, &receiver, app, "a");
        assert_eq!(node.wait_stage(app, "a", stage)["attempt"], 1);
        assert_eq!(tokens_seen(&receiver), ["Bearer token-0", "Bearer token-1"]);
        assert_eq!(receiver.seen("/token").len(), 2);
        assert_eq!(
            node.subresource(app, "a", "attempts")[0]["answer"],
            "got ***"
        );
    }
}

#[test]
fn tasks_wait_while_the_token_server_fails() {
    const TASKS: usize = 30;
    let node = Node::single(&[]);
    let app = "shop";
    let receiver = Receiver::start();
    let error = json!({ "error": "invalid_client", "error_description": SECRET });
    receiver.on("/token", move |_| {
        Reply::Body(401, error.to_string().into())
    });
    node.put_endpoint(app, &settings(&receiver, json!({})))
        .expect(200);
    for n in 0..TASKS {
        submit(&node, &receiver, app, &format!("t{n}"));
    }
    node.wait_credentials_error(app, "HTTP 401 (invalid_client)");
    let explanation = node.explanation(app, "t0");
    assert!(
        explanation.contains("credentials of its endpoint hooks"),
        "{explanation}"
    );
    let fetches = receiver.wait("/token", 3);
    assert!(fetches[1].at - fetches[0].at >= Duration::from_secs(1));
    assert!(fetches[2].at - fetches[1].at >= Duration::from_secs(2));
    assert!(receiver.seen("/api").is_empty());
    node.delete("/v1/tasks/shop/t0").expect(200);

    receiver.on("/token", |_| issue(0, json!({})));
    for n in 1..TASKS {
        assert_eq!(node.wait_stage(app, &format!("t{n}"), "done")["attempt"], 1);
    }
    assert_eq!(tokens_seen(&receiver), ["Bearer token-0"; TASKS - 1]);
    assert!(node.endpoint(app)["credentials_error"].is_null());
    let starts = metric(&mut node.client(), "horolog_lateness_seconds_count");
    assert_eq!(starts, TASKS as u64 - 1);
    let logs = node.logs();
    assert_eq!(logs.matches("invalid_client").count(), 1, "{logs}");
    assert!(!logs.contains("s3cret"), "{logs}");
}

#[test]
fn task_expires_while_waiting_for_a_token() {
    let node = shared();
    let app = "o-expire";
    let receiver = Receiver::start();
    receiver.on("/token", |_| Reply::Hang);
    node.put_endpoint(app, &settings(&receiver, json!({})))
        .expect(200);
    let expiry = json!({ "expires_at": now_ms() + 2_000 });
    node.submit(&with(task(app, "a", &receiver.url("/api")), expiry));
    node.wait_stage(app, "a", "dead");
    assert!(receiver.seen("/api").is_empty());
}

#[test]
fn changed_token_url_needs_the_secret_again() {
    let node = shared();
    let app = "o-move";
    let receiver = Receiver::start();
    let put = |extra| node.put_endpoint(app, &settings(&receiver, extra));
    put(json!({})).expect(200);
    put(json!({ "client_secret": null, "scopes": ["read"] })).expect(200);
    let moved = receiver.on("/moved", |n| issue(n, json!({})));
    for secret in [Value::Null, json!("***")] {
        let detail = put(json!({ "token_url": moved, "client_secret": secret })).problem(422);
        assert!(detail.contains("`token_url` has changed"), "{detail}");
    }
    put(json!({ "token_url": moved })).expect(200);
    submit(node, &receiver, app, "a");
    node.wait_stage(app, "a", "done");
    assert_eq!(receiver.seen("/moved").len(), 1);
}

#[test]
fn urls_pass_the_address_checks() {
    let mut node = Node::single(&[]);
    let receiver = Receiver::start();
    let by_name = receiver.url("/token").replace("127.0.0.1", "localhost");
    let denied = settings(&receiver, json!({ "token_url": by_name }));
    node.put_endpoint("shop", &denied).expect(200);
    node.env
        .push(("HOROLOG_CALLBACKS_DENY".into(), "localhost".into()));
    node.crash_and_restart();

    assert!(
        node.put_endpoint("bank", &denied)
            .problem(422)
            .contains("token_url")
    );
    let detail = node
        .put_endpoint("bank", &json!({ "url": by_name }))
        .problem(422);
    assert!(detail.contains("callbacks.deny"), "{detail}");
    submit(&node, &receiver, "shop", "a");
    node.wait_credentials_error("shop", "callbacks.deny");
    wait_for("the deferral to be counted", || {
        let sample = "horolog_attempts_total{result=\"awaiting_credentials\"}";
        (metric(&mut node.client(), sample) > 0).then_some(())
    });
    assert_eq!(receiver.count(), 0);
}

#[test]
fn token_server_is_not_asked_before_its_retry_after() {
    let node = shared();
    let app = "o-throttled";
    let receiver = Receiver::start();
    receiver.on("/token", |n| match n {
        0 => Reply::WithHeader(429, "retry-after", "3".into()),
        _ => issue(n, json!({})),
    });
    node.put_endpoint(app, &settings(&receiver, json!({})))
        .expect(200);
    submit(node, &receiver, app, "a");
    node.wait_stage(app, "a", "done");
    let fetches = receiver.seen("/token");
    assert!(fetches[1].at - fetches[0].at >= Duration::from_secs(3));
}

#[test]
fn warns_about_two_endpoints_with_one_client() {
    let node = shared();
    let app = "o-twice";
    let receiver = Receiver::start();
    let first = settings(&receiver, json!({}));
    node.put_endpoint(app, &first).expect(200);
    let second = with(first, json!({ "url": receiver.url("/other") }));
    let created = node.send("PUT", "/v1/apps/o-twice/endpoints/other", &[], &second);
    let warning = created.expect(200).json()["warning"].to_string();
    assert!(warning.contains("hooks fetches its own token"), "{warning}");
}
