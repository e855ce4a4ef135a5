//! Backpressure and load shedding: paused applications, circuit breakers, rate limits, fair
//! queueing and full disks.

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::mock_webhook_receiver::{Receiver, Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;
use crate::support::{now_ms, wait_for};

#[test]
fn pause_holds_only_that_application() {
    let mut node = Node::single(&[]);
    let url = receiver().url("/held");
    let other = receiver().url("/held-not");
    let index = node
        .post("/v1/tasks", &task("x", "none", &other))
        .expect(201)
        .index();
    receiver().wait("/held-not", 1);

    let body = json!({ "reason": "maintenance" });
    let response = node.post("/v1/apps/held/pause", &body).expect(200);
    let paused = response.json();
    assert!(response.index() > index);
    assert_eq!(
        (&paused["app"], &paused["paused"]),
        (&json!("held"), &json!(true))
    );
    assert_eq!(paused["by"], "loopback");
    for id in ["a", "b"] {
        node.submit(&task("held", id, &url));
        node.wait_stage("held", id, "triggered");
    }
    node.submit(&task("held-not", "a", &other));
    receiver().wait("/held-not", 2);
    let last = node.subresource("held", "a", "explain");
    let last = last.as_array().unwrap().last().unwrap().to_string();
    for word in [
        "held was paused at",
        "by a local client",
        "reason: maintenance",
    ] {
        assert!(last.contains(word), "{last}");
    }
    let listed = node.get("/v1/apps").expect(200).json();
    assert_eq!(listed["apps"][0]["reason"], "maintenance");
    let metrics = node.get("/metrics").expect(200).text();
    assert!(metrics.contains("horolog_paused_apps 1"), "{metrics}");
    let cancelled = node.delete(&path("held", "b")).expect(200).json();
    assert_eq!(cancelled["stage"], "cancelled");

    // The pause is replicated state and survives a restart.
    node.crash_and_restart();
    let text = node.cli(&["app", "list"]);
    assert!(text.stdout.contains("maintenance"), "{text:?}");
    assert!(receiver().seen("/held").is_empty());
    let resumed = node.cli(&["app", "resume", "held", "--json"]).json();
    assert_eq!(resumed, json!({ "app": "held", "paused": false }));
    node.wait_stage("held", "a", "done");
    assert_eq!(
        receiver().seen("/held").len(),
        1,
        "the cancelled task is never delivered"
    );
    let explanation = node.subresource("held", "a", "explain").to_string();
    assert!(
        explanation.contains("because its application or endpoint was paused"),
        "{explanation}"
    );
    node.post("/v1/apps/held/resume", &json!({})).expect(200);
    assert_eq!(node.get("/v1/apps").json()["apps"], json!([]));
}

#[test]
fn rejects_invalid_pause() {
    let node = shared();
    node.post("/v1/apps/no%20name/pause", &json!({}))
        .problem(422);
    let long = json!({ "reason": "r".repeat(600) });
    node.post("/v1/apps/a/pause", &long).problem(422);
    node.post("/v1/apps/a/pause", &json!({ "why": "" }))
        .problem(422);
    node.post("/v1/apps/a/pause?force=1", &json!({}))
        .problem(422);
    assert_eq!(node.cli(&["app", "pause", "no name"]).code, Some(1));
}

/// Formats a timestamp with the offset UTC+01:00.
fn format_utc_plus_one(millis: u64) -> String {
    let instant = jiff::Timestamp::from_millisecond(millis as i64).unwrap();
    let civil = jiff::tz::offset(1).to_datetime(instant);
    format!("{civil}+01:00")
}

#[test]
fn open_breaker_holds_tasks_without_failing_them() {
    let node = Node::single(&[
        ("HOROLOG_CALLBACKS_BREAKER_CALLS", "4"),
        ("HOROLOG_CALLBACKS_BREAKER_OPEN", "1h"),
        ("HOROLOG_CALLBACKS_BREAKER_OPEN_MAX", "1h"),
    ]);
    let failing = Receiver::start();
    let healthy = Receiver::start();
    let url = failing.on("/", |_| Reply::Status(500));
    let once = |id: &str| with(task("ill", id, &url), json!({ "retry": { "attempts": 1 } }));
    // The last one is the early probe.
    for id in ["a", "b", "c", "d", "probe"] {
        node.submit(&once(id));
        node.wait_stage("ill", id, "dead");
    }
    let targets = node.get("/v1/targets").expect(200).json();
    let target = &targets["targets"][0];
    assert_eq!(
        (&targets["node"], &target["breaker"]),
        (&json!(1), &json!("open"))
    );
    assert_eq!(target["target"], format!("http://{}", failing.address));
    node.submit(&once("waits"));
    let expiring = with(once("hurried"), json!({ "expires_at": now_ms() + 1_500 }));
    node.submit(&expiring);
    node.submit(&task("well", "a", &healthy.url("/")));
    node.wait_stage("well", "a", "done");
    let explanation = node.subresource("ill", "waits", "explain").to_string();
    assert!(
        explanation.contains("circuit breaker of http://"),
        "{explanation}"
    );
    // `task explain --at` also reports the open circuit breaker, and prints times with the UTC
    // offset given in `--at`.
    let explanation = node.cli(&["task", "explain", "--at", &format_utc_plus_one(now_ms())]);
    for part in [
        "at UTC+01:00",
        &format!("http://{}: 5 attempts failed from ", failing.address),
        ": HTTP 500. Affected tasks now: 5 dead or cancelled. For example ill/a, ill/b, ill/c.",
        "became the leader (term 1)",
        "their circuit breaker is open",
    ] {
        assert!(
            explanation.stdout.contains(part),
            "{part} in {explanation:?}"
        );
    }
    let metrics = node.get("/metrics").expect(200).text();
    assert!(
        metrics.contains("horolog_targets{breaker=\"open\"} 1"),
        "{metrics}"
    );

    node.wait_stage("ill", "hurried", "dead");
    assert!(
        node.event_kinds("ill", "hurried")
            .contains(&"expired".to_owned())
    );
    assert_eq!(node.task("ill", "waits")["stage"], "triggered");
    assert_eq!(failing.seen("/").len(), 5, "no call passes an open breaker");
}

#[test]
fn tasks_held_by_a_breaker_run_when_the_target_recovers() {
    let node = Node::single(&[
        ("HOROLOG_CALLBACKS_BREAKER_CALLS", "4"),
        ("HOROLOG_CALLBACKS_BREAKER_OPEN", "1s"),
        ("HOROLOG_CALLBACKS_BREAKER_OPEN_MAX", "1s"),
    ]);
    let target = Receiver::start();
    let url = target.on("/", |n| Reply::Status(if n < 5 { 500 } else { 200 }));
    let once = |id: &str| with(task("ill", id, &url), json!({ "retry": { "attempts": 1 } }));
    // The last one is the early probe.
    for id in ["a", "b", "c", "d", "probe"] {
        node.submit(&once(id));
        node.wait_stage("ill", id, "dead");
    }
    // Submit more tasks than the circuit breaker lets through as probes. The others wait until it
    // closes.
    let held = ["e", "f", "g", "h", "i", "j"];
    batch(&node, &held.map(once));
    let explanation = held
        .map(|id| {
            node.wait_stage("ill", id, "done");
            node.explanation("ill", id)
        })
        .join("\n");
    assert!(
        explanation.contains("whose circuit breaker was open"),
        "{explanation}"
    );
}

#[test]
fn rate_limit_returns_429_with_retry_after() {
    let node = Node::single(&[("HOROLOG_LIMITS_APP_SUBMITS_PER_SECOND", "3")]);
    let url = receiver().url("/fast");
    let later =
        |app: &str, n: usize| with(task(app, &n.to_string(), &url), json!({ "delay": "1h" }));
    let rejected = wait_for("a rejection", || {
        // Exceed the per-second limit in one batch.
        let tasks: Vec<Value> = (0..50).map(|n| later("fast", n)).collect();
        batch(&node, &tasks);
        let one = node.post("/v1/tasks", &later("fast", 99));
        (one.status != 201 && one.status != 200).then_some(one)
    });
    let detail = rejected.problem(429);
    assert!(detail.contains("app_submits_per_second"), "{detail}");
    let seconds: u64 = rejected.header("retry-after").unwrap().parse().unwrap();
    assert!(seconds >= 1);
    node.post("/v1/tasks", &later("calm", 1)).expect(201);

    // When a batch has tasks of several applications, each task counts only against its own
    // application's rate limit.
    let results = wait_for("the rate limit to apply again", || {
        let both = [later("fast", 100), later("calm", 2), later("fast", 101)];
        let results = batch(&node, &both);
        (results[0]["status"] == 429).then_some(results)
    });
    assert!(
        matches!(results[1]["status"].as_u64(), Some(200 | 201)),
        "{results:?}"
    );
    assert_eq!(results[2]["status"], 429);
    assert!(results[2]["retry_after"].as_u64() >= Some(1), "{results:?}");
}

/// Submits a batch and returns its results in order.
fn batch(node: &Node, tasks: &[Value]) -> Vec<Value> {
    let lines: String = tasks.iter().map(|task| format!("{task}\n")).collect();
    let head = [("content-type", "application/x-ndjson")];
    let path = "/v1/tasks/batch";
    let response =
        crate::support::http_client::send(node.http, "POST", path, &head, lines.as_bytes());
    let lines = response.expect(200).text();
    let read = |line: &str| serde_json::from_str(line).unwrap();
    lines.lines().map(read).collect()
}

/// One application has 500 tasks queued for a target when another submits 20. The 20 are
/// interleaved with the backlog instead of waiting behind it.
#[test]
fn applications_share_target_fairly() {
    // Allow one delivery at a time. Concurrent deliveries could arrive in any order, and this test
    // checks the order.
    const SLOTS: usize = 1;
    const CALM: usize = 20;
    let node = Node::single(&[("HOROLOG_CALLBACKS_PER_TARGET", &SLOTS.to_string())]);
    let slow = Receiver::start();
    let url = slow.on("/turns", |_| Reply::Gate);
    let long_timeout_task = |app: &str, n: usize| {
        let http = json!({ "url": &url, "timeout": "2m" });
        json!({ "app": app, "id": n.to_string(), "target": { "http": http } })
    };
    let waiting = |count: usize| {
        wait_for("all tasks to be queued", || {
            let targets = node.get("/v1/targets").expect(200).json();
            (targets["targets"][0]["queued"] == count).then_some(())
        });
    };
    let hot: Vec<Value> = (0..500).map(|n| long_timeout_task("hot", n)).collect();
    batch(&node, &hot);
    waiting(hot.len() - SLOTS);
    let calm: Vec<Value> = (0..CALM).map(|n| long_timeout_task("calm", n)).collect();
    batch(&node, &calm);
    waiting(hot.len() - SLOTS + CALM);
    slow.open("/turns");
    let seen = slow.wait("/turns", hot.len() + CALM);
    let calm_position = |(n, arrival): (usize, &crate::support::mock_webhook_receiver::Arrival)| {
        (arrival.header("horolog-app") == "calm").then_some(n)
    };
    let positions: Vec<usize> = seen.iter().enumerate().filter_map(calm_position).collect();
    // Deliveries should alternate between the two applications.
    assert_eq!(positions.len(), CALM);
    let last = positions[CALM - 1];
    assert!(last <= SLOTS + 2 * CALM + SLOTS, "{positions:?}");
}

#[test]
fn full_disk_rejects_only_submits() {
    // Reject submits when less than 100% of the disk is free. That is always the case, so the node
    // treats its disk as full.
    let node = Node::single(&[("HOROLOG_DISK_REFUSE_BELOW", "100%")]);
    let warned = wait_for("the warning", || {
        node.get("/readyz").expect(200).json()["warning"]
            .as_str()
            .map(String::from)
    });
    assert!(warned.contains("nearly full"), "{warned}");
    let rejected = wait_for("a rejection", || {
        let response = node.post("/v1/tasks", &task("full", "a", closed_url()));
        (response.status == 503).then_some(response)
    });
    let detail = rejected.problem(503);
    assert!(detail.contains("disk.refuse_below"), "{detail}");
    assert_eq!(rejected.header("retry-after"), Some("30"));
    // Writes other than submits are still processed: this cancel gets the normal 404 for an unknown
    // task.
    node.delete(&path("full", "nobody")).problem(404);
    let done = json!({ "appId": "full", "uuid": "early" });
    node.post("/api/task/done", &done).expect(200);
    let metrics = node.get("/metrics").expect(200).text();
    assert!(metrics.contains("horolog_disk_low 1"), "{metrics}");
}

#[test]
fn cluster_targets_explains_the_eight_largest_holds() {
    let node = Node::single(&[]);
    let mut tasks = Vec::new();
    for number in 0..10 {
        let url = receiver().url(&format!("/hourly{number}"));
        let endpoint = json!({ "url": url, "rate": "1/h" });
        let endpoint_path = format!("/v1/apps/shop/endpoints/e{number}");
        node.send("PUT", &endpoint_path, &[], &endpoint).expect(200);

        tasks.extend((0..2 + number).map(|n| task("shop", &format!("{number}-{n}"), &url)));
    }
    batch(&node, &tasks);

    wait_for("all but one task of each endpoint to be held", || {
        let targets = node.get("/v1/targets").expect(200).json();
        let holds = targets["holds"].as_array()?.iter();
        let queued: u64 = holds.filter_map(|hold| hold["queued"].as_u64()).sum();
        (queued == 55).then_some(())
    });

    let output = node.cli(&["cluster", "targets"]);
    let text = format!("{}{}", output.stdout, output.stderr);
    let shown = (0..10).filter(|number| text.contains(&format!("endpoint e{number}")));
    assert_eq!(Vec::from_iter(shown), [2, 3, 4, 5, 6, 7, 8, 9], "{text}");
    assert!(text.contains("--json lists 2 more"), "{text}");
}
