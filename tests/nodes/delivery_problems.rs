//! Every node reports why deliveries wait, although only one of them has tried to deliver.

use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::task_helpers::{metric, task, wait_all_done};
use crate::support::{now_ms, wait_for};

#[track_caller]
fn wait_on_all_nodes(cluster: &mut Cluster, path: &str, text: &str) {
    for id in 1..=3 {
        let node = cluster.node(id);
        wait_for(text, || {
            let response = node.get(path).expect(200).json();
            response.to_string().contains(text).then_some(())
        });
    }
}

#[test]
fn credentials_errors_and_breakers_are_shown_by_all_nodes() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3)
        .set("HOROLOG_CALLBACKS_BREAKER_CALLS", 4)
        .set("HOROLOG_CALLBACKS_BREAKER_OPEN", "1h")
        .set("HOROLOG_CALLBACKS_BREAKER_OPEN_MAX", "1h")
        .start();
    let token_url = receiver.on("/token", |_| Reply::Status(503));
    let client = json!({ "token_url": token_url, "client_id": "a", "client_secret": "s3cret" });
    let endpoint = json!({ "url": receiver.url("/api"), "credentials": { "oauth2": client } });
    let node = cluster.node(1);
    let endpoint_path = "/v1/apps/shop/endpoints/api";
    wait_for("the feature level of endpoints", || {
        (node.send("PUT", endpoint_path, &[], &endpoint).status == 200).then_some(())
    });
    let failing = receiver.on("/failing", |_| Reply::Status(500));
    for (id, url, delay) in [
        ("token", receiver.url("/api"), "0s"),
        ("failing", failing.clone(), "0s"),
        ("healthy", receiver.url("/healthy"), "1h"),
    ] {
        let retry = json!({ "attempts": 1_000, "backoff": { "fixed": "50ms" } });
        let target = json!({ "http": { "url": url } });
        let task =
            json!({ "app": "shop", "id": id, "delay": delay, "target": target, "retry": retry });
        node.post("/v1/tasks", &task).expect(201);
    }

    // It takes different tasks to open a breaker, so each node needs several.
    for n in 0..60 {
        let target = json!({ "http": { "url": failing } });
        node.post(
            "/v1/tasks",
            &json!({ "app": "shop", "id": n.to_string(), "target": target }),
        )
        .expect(201);
    }

    let explain = |id: &str| format!("/v1/tasks/shop/{id}/explain");
    wait_on_all_nodes(&mut cluster, endpoint_path, "HTTP 503");
    wait_on_all_nodes(&mut cluster, "/v1/apps/shop/endpoints", "HTTP 503");
    wait_on_all_nodes(&mut cluster, &explain("token"), "HTTP 503");
    wait_on_all_nodes(&mut cluster, &explain("failing"), "is open on node");
    let healthy = cluster.node(1).get(&explain("healthy")).json().to_string();
    assert!(!healthy.contains("circuit breaker"), "{healthy}");
}

#[test]
fn pacing_is_explained_by_all_nodes() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let target = json!({ "http": { "url": receiver.on("/limited", |_| Reply::Status(429)) } });
    // Enough tasks that every node gets a 429 for three different ones.
    for n in 0..60 {
        let retry = json!({ "attempts": 50, "backoff": { "fixed": "50ms" } });
        let task = json!({ "app": "shop", "id": n.to_string(), "target": target, "retry": retry });
        cluster.node(1).post("/v1/tasks", &task).expect(201);
    }
    wait_on_all_nodes(
        &mut cluster,
        "/v1/tasks/shop/59/explain",
        "has slowed its deliveries",
    );
}

/// Regression test: these waits were attributed to a busy node.
#[test]
fn waits_for_credentials_and_rate_limits_are_explained_afterwards() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1).start();
    let node = cluster.node(1);
    let put = |name: &str, mut endpoint: serde_json::Value| {
        endpoint["url"] = receiver.url(&format!("/{name}")).into();
        let path = format!("/v1/apps/shop/endpoints/{name}");
        wait_for("the feature level of endpoints", || {
            (node.send("PUT", &path, &[], &endpoint).status == 200).then_some(())
        });
    };
    let token_url = receiver.on("/token", |call| match call {
        0 => Reply::Status(503),
        _ => Reply::Body(
            200,
            br#"{"access_token":"token-1","token_type":"Bearer"}"#.to_vec(),
        ),
    });
    let client = json!({ "token_url": token_url, "client_id": "a", "client_secret": "s3cret" });
    put("oauth", json!({ "credentials": { "oauth2": client } }));
    // The second task must still wait when the policy changes below, also on a busy machine.
    put("limited", json!({ "rate": "5/m" }));
    for (id, path) in [
        ("first", "/limited"),
        ("second", "/limited"),
        ("token", "/oauth"),
    ] {
        let target = json!({ "http": { "url": receiver.url(path) } });
        node.post(
            "/v1/tasks",
            &json!({ "app": "shop", "id": id, "target": target }),
        )
        .expect(201);
    }
    let assert_queued = |id: &str| {
        wait_for(id, || {
            let task = node.get(&format!("/v1/tasks/shop/{id}")).json();
            (task["stage"] == "done").then_some(())
        });
        let text = node
            .get(&format!("/v1/tasks/shop/{id}/explain"))
            .json()
            .to_string();
        assert!(text.contains("in the queue of its target"), "{text}");
        assert!(!text.contains("on the node that executed it"), "{text}");
    };
    assert_queued("token");
    // Any change of policy makes the executor reload the application's queued attempts.
    put("other", json!({}));
    assert_queued("second");
}

#[test]
fn limit_per_target_names_itself() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3)
        .set("HOROLOG_CALLBACKS_PER_TARGET", 2)
        .start();
    let url = receiver.on("/exports", |_| Reply::Hang);
    let target = json!({ "http": { "url": url, "timeout": "10m" } });
    for n in 0..60 {
        let task = json!({ "app": "shop", "id": n.to_string(), "target": target });
        cluster.node(1).post("/v1/tasks", &task).expect(201);
    }

    let evidence = "2 are running, and callbacks.per_target allows 2";
    wait_on_all_nodes(&mut cluster, "/v1/tasks/shop/59/explain", evidence);
    wait_on_all_nodes(&mut cluster, "/v1/targets", "Raise callbacks.per_target");
    let series = r#"horolog_attempts_held{scope="origin",cause="per_target"}"#;
    wait_for(series, || {
        (metric(&mut cluster.client(2), series) > 0).then_some(())
    });
}

#[test]
fn node_that_a_receiver_refuses_kills_no_task_and_is_named() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let url = receiver.on("/orders", |_| Reply::RefuseNode(3));
    let node = cluster.node(1);

    let mut count = 0;
    wait_for("the warning", || {
        for _ in 0..10 {
            count += 1;
            let mut task = task(&count.to_string(), now_ms(), &url);
            task["retry"] = json!({ "attempts": 3 });
            node.post("/v1/tasks", &task).expect(201);
        }
        let warnings = node.cli(&["cluster", "status"]).stderr;
        (warnings.contains("Node 3 leaves") && warnings.contains("HTTP 403")).then_some(())
    });
    wait_all_done(cluster.clients(), count);
}
