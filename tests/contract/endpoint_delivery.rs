//! How an endpoint's limits, pause and status rules affect deliveries, as the receiver sees them.

use serde_json::json;
use std::time::{Duration, Instant};

use super::task_helpers::{task, with};
use crate::support::cluster::Cluster;
use crate::support::endpoint_helpers::{endpoint_path, quick_retry};
use crate::support::mock_webhook_receiver::{Receiver, Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::wait_for;

#[test]
fn rate_and_concurrency_hold_across_three_nodes() {
    const TASKS: usize = 40;
    let cluster = Cluster::new(3).start();
    let receiver = Receiver::start();
    let response_time = Duration::from_millis(100);
    let rated = receiver.url("/rated");
    let narrow = receiver.on("/narrow", move |_| Reply::Status(200).after(response_time));
    let node = &cluster.nodes[0];
    for (app, settings) in [
        ("rated", json!({ "url": rated, "rate": "20/s" })),
        ("narrow", json!({ "url": narrow, "concurrency": 3 })),
    ] {
        wait_for("the endpoint", || {
            node.put_endpoint(app, &settings).is_ok().then_some(())
        });
        node.endpoint_action(app, "pause");
        for n in 0..TASKS {
            let url = settings["url"].as_str().unwrap();
            cluster.nodes[n % 3].submit(&task(app, &format!("{app}{n}"), url));
        }
    }
    let resumed = Instant::now();
    node.endpoint_action("rated", "resume");
    node.endpoint_action("narrow", "resume");

    // Both bounds are lower bounds on arrival times, so a slow machine cannot break them.
    // The rate limiter may start a request 10 ms early, to make up for a late timer.
    let slack = Duration::from_millis(10);
    for (n, arrival) in receiver.wait("/rated", TASKS).iter().enumerate() {
        let earliest = resumed + Duration::from_millis(50) * n as u32;
        assert!(
            arrival.at + slack >= earliest,
            "request {n} exceeds the rate"
        );
    }
    for four in receiver.wait("/narrow", TASKS).windows(4) {
        assert!(
            four[3].at - four[0].at >= response_time,
            "four in flight: {four:?}"
        );
    }
    assert!(
        receiver
            .arrivals()
            .iter()
            .all(|arrival| arrival.attempt == 1)
    );
}

#[test]
fn ordered_key_waits_for_retries_of_earlier_tasks() {
    let node = shared();
    let app = "e-order";
    let receiver = Receiver::start();
    let settings = json!({ "url": receiver.url, "per_key": { "label": "k", "ordered": true } });
    node.put_endpoint(app, &settings).expect(200);
    receiver.script("a0", [500, 500, 202].map(Reply::Status).into());
    receiver.script("a1", [500, 200].map(Reply::Status).into());
    for id in ["a0", "a1", "a2", "b0"] {
        let labelled = with(quick_retry(5), json!({ "labels": { "k": &id[..1] } }));
        node.submit(&with(task(app, id, &receiver.url), labelled));
    }
    node.wait_stage(app, "a0", "accepted");
    node.wait_stage(app, "b0", "done");
    let explanation = node.explanation(app, "a1");
    assert!(
        explanation.contains("endpoint hooks enforces strict order for k=a"),
        "{explanation}"
    );

    node.post("/v1/tasks/e-order/a0/done", &json!({}))
        .expect(200);
    node.wait_stage(app, "a2", "done");
    let ids = receiver.arrivals().into_iter().map(|arrival| arrival.id);
    let ids: Vec<String> = ids.filter(|id| id.starts_with('a')).collect();
    assert_eq!(ids, ["a0", "a0", "a0", "a1", "a1", "a2"]);
}

#[test]
fn pause_holds_only_the_longest_matching_prefix() {
    let node = shared();
    let app = "e-pause";
    let receiver = Receiver::start();
    node.put_endpoint(app, &json!({ "url": receiver.url("/api") }))
        .expect(200);
    let nested = json!({ "url": receiver.url("/api/open") });
    node.send("PUT", "/v1/apps/e-pause/endpoints/open", &[], &nested)
        .expect(200);
    let pause = format!("{}/pause", endpoint_path(app));
    node.post(&pause, &json!({ "reason": "upgrade" }))
        .expect(200);

    let first = node.submit(&task(app, "held", &receiver.url("/api/a")));
    node.submit(&task(app, "held2", &receiver.url("/%61pi?a=1")));
    for (app, id, path) in [
        (app, "sibling", "/api2"),
        (app, "nested", "/api/open/a"),
        ("e-pause2", "other", "/api/a"),
    ] {
        node.submit(&task(app, id, &receiver.url(path)));
        node.wait_stage(app, id, "done");
    }
    let endpoint = wait_for("the backlog", || {
        Some(node.endpoint(app)).filter(|e| e["backlog"] == 2)
    });
    assert_eq!(endpoint["oldest_at"], first["due_at"]);
    assert_eq!(receiver.count(), 3);
    let explanation = node.explanation(app, "held");
    assert!(
        explanation.contains("endpoint hooks was paused") && explanation.contains("upgrade"),
        "{explanation}"
    );
    let metrics = node.get("/metrics").text();
    let labels = r#"{app="e-pause",endpoint="hooks"}"#;
    for sample in [
        format!("horolog_endpoint_backlog{labels} 2\n"),
        format!("horolog_endpoint_oldest_seconds{labels} "),
        format!("horolog_endpoint_drain_rate{labels} 0"),
    ] {
        assert!(metrics.contains(&sample), "{sample}");
    }

    node.endpoint_action(app, "resume");
    for id in ["held", "held2"] {
        assert_eq!(node.wait_stage(app, id, "done")["attempt"], 1);
    }
    wait_for("the drain rate", || {
        let endpoint = node.endpoint(app);
        (endpoint["backlog"] == 0 && endpoint["drain_rate"].as_f64() > Some(0.0)).then_some(())
    });
}

#[test]
fn policy_covers_stored_tasks_schedules_and_legacy_submits() {
    let node = shared();
    let app = "e-stored";
    let receiver = Receiver::start();
    node.post("/v1/apps/e-stored/pause", &json!({})).expect(200);
    node.submit(&task(app, "stored", &receiver.url("/task")));
    let legacy = json!({ "appId": app, "delay": 0, "url": receiver.url("/legacy") });
    node.post("/submit", &legacy).expect(200);
    let target = json!({ "http": { "url": receiver.url("/schedule") } });
    let schedule = json!({ "id": "e-stored.tick", "every": "1s", "target": target });
    node.post("/v1/schedules", &schedule).expect(201);

    let credentials = json!({ "headers": { "x-key": "s3cret" } });
    let settings = json!({ "url": receiver.url, "concurrency": 1, "credentials": credentials });
    node.put_endpoint(app, &settings).expect(200);
    node.post("/v1/apps/e-stored/resume", &json!({}))
        .expect(200);
    for path in ["/task", "/legacy", "/schedule"] {
        assert_eq!(
            receiver.wait(path, 1)[0].header("x-key"),
            "s3cret",
            "{path}"
        );
    }
    node.delete("/v1/schedules/e-stored.tick").expect(200);
}

#[test]
fn status_rules_override_defaults() {
    let node = shared();
    let app = "e-status";
    let receiver = Receiver::start();
    let statuses =
        json!({ "success": [202, 410], "permanent": [204, 400], "retry_uncounted": [409, 489] });
    node.put_endpoint(app, &json!({ "url": receiver.url, "statuses": statuses }))
        .expect(200);
    for (status, stage, attempts) in [
        (202, "done", 1),
        (410, "done", 1),
        (204, "dead", 1),
        (400, "dead", 1),
        (404, "dead", 2),
    ] {
        let id = status.to_string();
        receiver.script(&id, vec![Reply::Status(status)]);
        node.submit(&with(task(app, &id, &receiver.url), quick_retry(2)));
        assert_eq!(
            node.wait_stage(app, &id, stage)["attempt"],
            attempts,
            "{status}"
        );
    }

    let url = receiver.on("/uncounted", |n| match n {
        0 => Reply::WithHeader(409, "retry-after", "2".into()),
        1 => Reply::Status(489),
        _ => Reply::Status(200),
    });
    node.submit(&with(task(app, "uncounted", &url), quick_retry(1)));
    node.wait_stage(app, "uncounted", "done");
    let seen = receiver.seen("/uncounted");
    assert_eq!(seen.len(), 3);
    assert!(
        seen[1].at_ms - seen[0].at_ms >= 2_000,
        "Retry-After was ignored"
    );
}

#[test]
fn success_status_does_not_count_against_circuit_breaker() {
    let node = Node::single(&[]);
    let receiver = Receiver::start();
    let url = receiver.on("/odd", |_| Reply::Status(500));
    node.put_endpoint(
        "shop",
        &json!({ "url": url, "statuses": { "success": [500] } }),
    )
    .expect(200);
    for id in ["a", "b", "c"] {
        node.submit(&task("shop", id, &url));
        node.wait_stage("shop", id, "done");
    }
    let targets = node.get("/v1/targets").expect(200).json();
    assert_eq!(targets["targets"][0]["failed"], 0, "{targets}");
}

#[test]
fn long_response_is_read_to_its_end_or_the_timeout() {
    let node = shared();
    let url = receiver().on("/e-long", |_| Reply::Body(200, vec![b'y'; 8 << 20]));
    node.submit(&task("e-long", "whole", &url));
    node.wait_stage("e-long", "whole", "done");
    let attempts = node.subresource("e-long", "whole", "attempts");
    assert_eq!(attempts[0]["answer"], "y".repeat(1_024));

    // Only a client that reads beyond the first megabyte can notice that this one is cut short.
    let cut = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: 2000000\r\n\r\n{}",
        "y".repeat(1 << 20)
    );
    let cut: &str = cut.leak();
    let url = receiver().on("/e-cut", move |_| Reply::Raw(cut));
    node.submit(&with(task("e-long", "cut", &url), quick_retry(1)));
    let dead = node.wait_stage("e-long", "cut", "dead");
    assert!(
        dead["error"].as_str().unwrap().contains("broke off"),
        "{dead}"
    );

    let mut endless = task(
        "e-long",
        "endless",
        &receiver().on("/e-endless", |_| Reply::Endless),
    );
    endless["target"]["http"]["timeout"] = json!("200ms");
    node.submit(&with(endless, quick_retry(1)));
    let dead = node.wait_stage("e-long", "endless", "dead");
    assert!(
        dead["error"].as_str().unwrap().contains("timed out"),
        "{dead}"
    );
}

#[test]
#[cfg(target_os = "linux")]
fn delivery_connections_use_tcp_keep_alive() {
    /// The kind of timer that `/proc/net/tcp` shows for an idle connection with keep-alive.
    const KEEP_ALIVE_TIMER: &str = "02:";
    let node = shared();
    let receiver = Receiver::start();
    node.submit(&task(
        "e-alive",
        "a",
        &receiver.on("/slow", |_| Reply::Gate),
    ));
    receiver.wait("/slow", 1);
    let remote_port = format!(":{:04X}", receiver.address.port());
    wait_for("the keep-alive timer", || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let mut rows = sockets
            .lines()
            .map(|row| Vec::from_iter(row.split_whitespace()));
        rows.any(|row| row[2].ends_with(&remote_port) && row[5].starts_with(KEEP_ALIVE_TIMER))
            .then_some(())
    });
    receiver.open("/slow");
    node.wait_stage("e-alive", "a", "done");
}
