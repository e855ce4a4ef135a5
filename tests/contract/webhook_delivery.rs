//! Webhook deliveries: the request that a receiver gets, and how its response decides the outcome
//! and retries.

use std::time::Duration;

use serde_json::{Value, json};

use super::task_helpers::{millis, path, task, with};
use crate::support::mock_webhook_receiver::{Arrival, Receiver, Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::ports::free_address;
use crate::support::{now_ms, sleep_until, wait_for};

/// Returns a retry policy with a 10 ms back-off, to keep tests fast.
fn fast_retry(attempts: u32) -> Value {
    json!({ "retry": { "attempts": attempts, "backoff": { "fixed": "10ms" }, "jitter": 0 } })
}

fn gaps(seen: &[Arrival]) -> Vec<u64> {
    seen.windows(2)
        .map(|pair| pair[1].at_ms - pair[0].at_ms)
        .collect()
}

#[test]
fn sends_documented_headers_and_exact_body() {
    let node = shared();
    let url = receiver().on("/headers", |n| {
        Reply::Status(if n == 0 { 500 } else { 200 })
    });
    let due = now_ms() + 300;
    let mut sent = with(task("c-head", "order:17", &url), fast_retry(3));
    sent["due_at"] = json!(due);
    sent["target"]["http"]["method"] = json!("PUT");
    sent["target"]["http"]["headers"] =
        json!({ "X-Mine": "yes", "authorization": "Bearer s3cret" });
    // The JSON body is delivered byte for byte, including whitespace and number format.
    let raw = sent
        .to_string()
        .replace("\"method\"", "\"body\":{ \"n\": 1.0 },\"method\"");
    crate::support::http_client::send(node.http, "POST", "/v1/tasks", &[], raw.as_bytes())
        .expect(201);
    let seen = receiver().wait("/headers", 2);
    for (n, arrival) in seen.iter().enumerate() {
        assert_eq!(arrival.method, "PUT");
        assert!(arrival.at_ms >= due, "{} ms early", due - arrival.at_ms);
        assert_eq!(arrival.body, br#"{ "n": 1.0 }"#);
        for (name, value) in [
            ("content-length", "12"),
            ("content-type", "application/json"),
            ("x-mine", "yes"),
            ("authorization", "Bearer s3cret"),
            ("horolog-app", "c-head"),
            ("horolog-task", "order:17"),
        ] {
            assert_eq!(arrival.header(name), value, "{name}");
        }
        assert_eq!(arrival.number("horolog-attempt"), n as u64 + 1);
        assert_eq!(millis(&json!(arrival.header("horolog-due"))), due);
        assert!(
            arrival
                .number("webhook-timestamp")
                .abs_diff(now_ms() / 1_000)
                < 60
        );
        assert!(arrival.headers.iter().all(|h| h.0 != "transfer-encoding"));
    }
    assert!(!seen[0].header("webhook-id").is_empty());
    assert_eq!(seen[0].header("webhook-id"), seen[1].header("webhook-id"));
    assert!(seen[0].number("horolog-fence") < seen[1].number("horolog-fence"));
}

#[test]
fn sends_method_and_body_as_given() {
    let node = shared();
    for (id, http, method, kind, body) in [
        ("none", json!({}), "POST", "", &b""[..]),
        ("text", json!({ "body": "tä" }), "POST", "", "tä".as_bytes()),
        (
            "bytes",
            json!({ "body_base64": "AP8=" }),
            "POST",
            "",
            &[0, 255],
        ),
        ("get", json!({ "method": "GET" }), "GET", "", b""),
        ("delete", json!({ "method": "DELETE" }), "DELETE", "", b""),
        (
            "own",
            json!({ "body": [1], "headers": { "Content-Type": "application/x+json" } }),
            "POST",
            "application/x+json",
            b"[1]",
        ),
    ] {
        let path = format!("/methods-{id}");
        let mut sent = task("c-method", id, &receiver().url(&path));
        for (name, value) in http.as_object().unwrap() {
            sent["target"]["http"][name] = value.clone();
        }
        node.submit(&sent);
        let seen = receiver().wait(&path, 1);
        assert_eq!(seen[0].method, method, "{id}");
        assert_eq!(seen[0].header("content-type"), kind, "{id}");
        let length = match method {
            "GET" | "DELETE" => String::new(),
            _ => body.len().to_string(),
        };
        assert_eq!(seen[0].header("content-length"), length, "{id}");
        assert_eq!(seen[0].body, body, "{id}");
    }
}

#[test]
fn retries_until_success() {
    let node = shared();
    let url = receiver().on("/twice", |n| Reply::Status(if n < 2 { 500 } else { 200 }));
    node.submit(&with(task("c-twice", "a", &url), fast_retry(3)));
    let done = node.wait_stage("c-twice", "a", "done");
    assert_eq!(done["attempt"], 3);
    assert!(
        done["error"].is_null() && done["finished_at"].is_string(),
        "{done}"
    );
    assert_eq!(
        node.event_kinds("c-twice", "a"),
        [
            "submitted",
            "triggered",
            "retry",
            "triggered",
            "retry",
            "triggered",
            "done"
        ]
    );
    let attempts = node.subresource("c-twice", "a", "attempts");
    let statuses: Vec<_> = (0..3).map(|n| attempts[n]["status"].as_u64()).collect();
    assert_eq!(statuses, [Some(500), Some(500), Some(200)]);
    assert_eq!(receiver().seen("/twice").len(), 3);
}

#[test]
fn exhausted_retries_keep_last_error() {
    let node = shared();
    let url = receiver().on("/always", |_| Reply::Body(500, b"no way".to_vec()));
    node.submit(&with(task("c-dead", "a", &url), fast_retry(2)));
    let dead = node.wait_stage("c-dead", "a", "dead");
    assert_eq!(dead["attempt"], 2);
    assert!(dead["error"].as_str().unwrap().contains("500"), "{dead}");
    assert_eq!(receiver().seen("/always").len(), 2);
    let attempts = node.subresource("c-dead", "a", "attempts");
    assert_eq!(attempts[1]["answer"], "no way");
    assert!(millis(&attempts[1]["ended"]) >= millis(&attempts[1]["started"]));
    let explained = node.explanation("c-dead", "a");
    assert!(explained.contains("all 2 attempts"), "{explained}");
}

#[test]
fn backoff_counts_from_attempt_end() {
    let node = shared();
    for (id, backoff, min_gap) in [
        ("fixed", json!({ "fixed": "200ms" }), [200, 200, 200]),
        (
            "linear",
            json!({ "linear": { "first": "100ms", "step": "150ms", "max": "300ms" } }),
            [100, 250, 300],
        ),
        (
            "exponential",
            json!({ "exponential": { "first": "100ms", "factor": 2, "max": "300ms" } }),
            [100, 200, 300],
        ),
        ("list", json!({ "list": ["50ms", "300ms"] }), [50, 300, 300]),
    ] {
        let path = format!("/backoff-{id}");
        let url = receiver().on(&path, |_| Reply::Status(503));
        let retry = json!({ "retry": { "attempts": 4, "backoff": backoff } });
        node.submit(&with(task("c-backoff", id, &url), retry));
        let dead = node.wait_stage("c-backoff", id, "dead");
        assert_eq!(dead["attempt"], 4);
        let attempts = node.subresource("c-backoff", id, "attempts");
        for (n, min_gap) in min_gap.into_iter().enumerate() {
            let gap = millis(&attempts[n + 1]["started"]) - millis(&attempts[n]["ended"]);
            assert!(gap >= min_gap, "{id} {n}: {gap}");
        }
        let seen = gaps(&receiver().seen(&path));
        assert!(
            seen.iter()
                .zip(min_gap)
                .all(|(gap, min_gap)| *gap >= min_gap),
            "{id}: {seen:?}"
        );
    }
}

#[test]
fn retry_after_is_per_task_minimum() {
    let node = shared();
    for (id, status) in [("429", 429), ("503", 503)] {
        let path = format!("/later-{id}");
        let url = receiver().on(&path, move |n| match n {
            0 => Reply::WithHeader(status, "retry-after", "2".into()),
            _ => Reply::Status(200),
        });
        node.submit(&with(task("c-later", id, &url), fast_retry(3)));
    }
    // Other tasks for the same target are not delayed.
    let url = receiver().on("/later-hour", |_| {
        Reply::WithHeader(429, "retry-after", "3600".into())
    });
    node.submit(&with(task("c-later", "hour", &url), fast_retry(3)));
    node.wait_stage("c-later", "hour", "retrying");
    node.submit(&task("c-later", "other", &receiver().url("/later-other")));
    receiver().wait("/later-other", 1);
    assert_eq!(receiver().seen("/later-hour").len(), 1);
    for id in ["429", "503"] {
        let seen = receiver().wait(&format!("/later-{id}"), 2);
        let gap = seen[1].at_ms - seen[0].at_ms;
        assert!(gap >= 2_000, "{gap}");
        node.wait_stage("c-later", id, "done");
    }
    // `Retry-After` sets only a minimum delay, so the task's own back-off applies if it is longer.
    // The header is ignored in a 500 response.
    let url = receiver().on("/later-less", |n| match n {
        0 => Reply::WithHeader(429, "retry-after", "0".into()),
        1 => Reply::WithHeader(500, "retry-after", "3600".into()),
        _ => Reply::Status(200),
    });
    let retry = json!({ "retry": { "attempts": 3, "backoff": { "fixed": "400ms" } } });
    node.submit(&with(task("c-later", "less", &url), retry));
    node.wait_stage("c-later", "less", "done");
    let gaps = gaps(&receiver().seen("/later-less"));
    assert!(gaps.iter().all(|gap| *gap >= 400), "{gaps:?}");
}

#[test]
fn crowded_receiver_gets_up_to_ten_requests_for_a_task() {
    let node = Node::single(&[]);
    let server = Receiver::start();
    let requests_until_dead = |id: &str, status: u16| {
        let path = format!("/{id}");
        let url = server.on(&path, move |n| {
            Reply::Status(if n == 0 { 200 } else { status })
        });

        // Without a latency of its own, the path's retries would wait for the origin's slow jobs.
        let quick = format!("{id}-quick");
        node.submit(&task("c-orders", &quick, &url));
        node.wait_stage("c-orders", &quick, "done");

        node.submit(&with(task("c-orders", id, &url), fast_retry(3)));
        node.wait_stage("c-orders", id, "dead");
        server.seen(&path).len() - 1
    };
    assert_eq!(requests_until_dead("before", 503), 3);

    // Another application's burst is rejected, and then one of its tasks succeeds. The origin stays
    // crowded for three times as long as that takes.
    let rejected = 15;
    let url = server.on("/mail", move |n| {
        if n < rejected {
            Reply::Status(503)
        } else {
            Reply::After(Duration::from_secs(6), Box::new(Reply::Status(200)))
        }
    });
    let slow_retry = json!({ "retry": { "attempts": 2, "backoff": { "fixed": "1h" } } });
    for n in 0..=rejected {
        let id = n.to_string();
        node.submit(&with(task("c-mail", &id, &url), slow_retry.clone()));
        let stage = if n < rejected { "retrying" } else { "done" };
        node.wait_stage("c-mail", &id, stage);
    }

    assert_eq!(requests_until_dead("busy", 503), 10);
    assert_eq!(requests_until_dead("error", 500), 3);

    let explained = node.explanation("c-orders", "busy");
    assert!(
        explained.contains("other requests were crowding the receiver")
            && explained.contains("besides those that did not count"),
        "{explained}"
    );

    // A retry ignores `expires_at`, as it does after an attempt that has counted.
    let expires_at = now_ms() + 3_000;
    let url = server.on("/expiring", |n| {
        Reply::Status(if n == 0 { 503 } else { 200 })
    });
    let options = json!({
        "expires_at": expires_at,
        "retry": { "attempts": 3, "backoff": { "fixed": "3500ms" }, "jitter": 0 },
    });
    node.submit(&with(task("c-orders", "expiring", &url), options));

    // A broadcast may have succeeded elsewhere, so all of its attempts count.
    let url = server.on("/broadcast", |_| Reply::Status(503));
    let mut broadcast = with(task("c-orders", "broadcast", &url), fast_retry(3));
    broadcast["placement"] = "broadcast".into();
    node.submit(&broadcast);

    node.wait_stage("c-orders", "broadcast", "dead");
    assert_eq!(server.seen("/broadcast").len(), 3);
    node.wait_stage("c-orders", "expiring", "done");
}

#[test]
fn status_410_and_489_are_not_retried() {
    let node = shared();
    for status in [410, 489] {
        let id = status.to_string();
        let path = format!("/gone-{status}");
        let url = receiver().on(&path, move |_| Reply::Status(status));
        node.submit(&with(task("c-gone", &id, &url), fast_retry(5)));
        let dead = node.wait_stage("c-gone", &id, "dead");
        assert_eq!(dead["attempt"], 1);
        assert_eq!(receiver().seen(&path).len(), 1);
        assert_eq!(
            node.event_kinds("c-gone", &id),
            ["submitted", "triggered", "dead"]
        );
        let explained = node.explanation("c-gone", &id);
        assert!(
            explained.contains(&format!("{status} means")),
            "{explained}"
        );
    }
}

#[test]
fn redirect_fails_and_is_not_followed() {
    let node = shared();
    let elsewhere = receiver().url("/redirected");
    let url = receiver().on("/redirect", move |_| {
        Reply::WithHeader(307, "location", elsewhere.clone())
    });
    node.submit(&with(task("c-redirect", "a", &url), fast_retry(2)));
    let dead = node.wait_stage("c-redirect", "a", "dead");
    assert!(
        dead["error"]
            .as_str()
            .unwrap()
            .contains("HTTP 307, a redirect to http://"),
        "{dead}"
    );
    assert_eq!(receiver().seen("/redirect").len(), 2);
    assert!(receiver().seen("/redirected").is_empty());
}

#[test]
fn hanging_receiver_times_out() {
    let node = shared();
    let url = receiver().on("/hang", |_| Reply::Hang);
    let mut sent = with(task("c-hang", "a", &url), fast_retry(2));
    sent["target"]["http"]["timeout"] = json!("300ms");
    node.submit(&sent);
    let dead = node.wait_stage("c-hang", "a", "dead");
    assert!(
        dead["error"]
            .as_str()
            .unwrap()
            .contains("timed out after 300ms"),
        "{dead}"
    );
    let attempts = node.subresource("c-hang", "a", "attempts");
    for n in 0..2 {
        let took = millis(&attempts[n]["ended"]) - millis(&attempts[n]["started"]);
        assert!(took >= 300, "{took}");
        assert!(attempts[n]["status"].is_null());
    }
}

#[test]
fn malformed_response_fails_attempt() {
    let node = shared();
    for (id, raw) in [
        ("half", "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nhalf"),
        (
            "chunk",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nab",
        ),
        ("head", "HTTP/1.1 200 OK\r\nconte"),
        ("nothing", ""),
        ("nonsense", "I am no server\r\n\r\n"),
    ] {
        let path = format!("/broken-{id}");
        let url = receiver().on(&path, move |n| match n {
            0 => Reply::Raw(raw),
            _ => Reply::Status(200),
        });
        node.submit(&with(task("c-broken", id, &url), fast_retry(2)));
        let done = node.wait_stage("c-broken", id, "done");
        assert_eq!(done["attempt"], 2, "{id}");
        let attempts = node.subresource("c-broken", id, "attempts");
        assert!(attempts[0]["error"].is_string(), "{id}: {attempts}");
    }
    let url = format!("http://{}/", free_address());
    node.submit(&with(task("c-broken", "refused", &url), fast_retry(2)));
    let dead = node.wait_stage("c-broken", "refused", "dead");
    assert_eq!(dead["attempt"], 2);
    assert!(
        dead["error"]
            .as_str()
            .unwrap()
            .to_lowercase()
            .contains("refused"),
        "{dead}"
    );
}

#[test]
fn keeps_first_kib_of_response() {
    let node = shared();
    let url = receiver().on("/large", |_| Reply::Body(200, vec![b'y'; 10_000]));
    node.submit(&task("c-large", "a", &url));
    node.wait_stage("c-large", "a", "done");
    let attempts = node.subresource("c-large", "a", "attempts");
    assert_eq!(attempts[0]["answer"], "y".repeat(1_024));
}

#[test]
fn max_age_counts_from_due_time() {
    let node = shared();
    let url = receiver().on("/age", |_| Reply::Status(500));
    let retry =
        json!({ "retry": { "attempts": 50, "backoff": { "fixed": "250ms" }, "max_age": "600ms" } });
    node.submit(&with(task("c-age", "a", &url), retry));
    let dead = node.wait_stage("c-age", "a", "dead");
    assert!(
        dead["error"].as_str().unwrap().contains("max_age"),
        "{dead}"
    );
    let seen = receiver().seen("/age");
    assert!((1..=3).contains(&seen.len()), "{}", seen.len());
    assert_eq!(dead["attempt"], seen.len());
}

#[test]
fn task_not_started_by_expiry_is_dead() {
    let node = shared();
    let url = receiver().url("/expired");
    let sent = with(
        task("c-expire", "past", &url),
        json!({ "expires_at": now_ms() - 1_000 }),
    );
    node.submit(&sent);
    let dead = node.wait_stage("c-expire", "past", "dead");
    assert_eq!(dead["outcome"], "expired");
    let kinds = node.event_kinds("c-expire", "past");
    assert_eq!(
        kinds.last().map(String::as_str),
        Some("expired"),
        "{kinds:?}"
    );
    assert!(receiver().seen("/expired").is_empty());
    let sent = with(
        task("c-expire", "future", &url),
        json!({ "expires_at": now_ms() + 3_600_000 }),
    );
    node.submit(&sent);
    node.wait_stage("c-expire", "future", "done");
}

#[test]
fn reruns_dead_task() {
    let node = shared();
    let url = receiver().on("/again", |n| Reply::Status(if n < 2 { 500 } else { 200 }));
    node.submit(&with(task("c-again", "a", &url), fast_retry(2)));
    node.wait_stage("c-again", "a", "dead");
    let run = path("c-again", "a") + "/run?wait=30s";
    let done = node.post(&run, &json!({})).expect(200);
    assert!(done.index() > 0);
    assert_eq!(
        done.json()["stage"],
        "done",
        "the response has the outcome of the new attempt"
    );
    assert_eq!(done.json()["attempt"], 3);
    // Running a done task again requires `again: true`.
    node.post(&run, &json!({})).problem(409);
    assert_eq!(receiver().seen("/again").len(), 3);
    let again = node
        .post(&run, &json!({ "again": true }))
        .expect(200)
        .json();
    assert_eq!(
        (&again["stage"], &again["attempt"]),
        (&json!("done"), &json!(4))
    );
    let seen = receiver().wait("/again", 4);
    assert!(
        seen.windows(2)
            .all(|w| w[0].number("horolog-fence") < w[1].number("horolog-fence"))
    );
    assert!(
        seen[..3]
            .iter()
            .all(|s| s.header("webhook-id") == seen[0].header("webhook-id"))
    );
    node.post(&(path("c-again", "nobody") + "/run"), &json!({}))
        .problem(404);
    node.post(&(path("c-again", "a") + "/run?wait=1w"), &json!({}))
        .problem(422);
}

#[test]
fn rerun_resets_retry_budget() {
    let node = shared();
    let url = receiver().on("/series", |n| Reply::Status(if n < 3 { 500 } else { 200 }));
    node.submit(&with(task("c-series", "a", &url), fast_retry(2)));
    node.wait_stage("c-series", "a", "dead");
    let run = path("c-series", "a") + "/run";
    node.post(&run, &json!({})).expect(200);
    assert_eq!(node.wait_stage("c-series", "a", "done")["attempt"], 4);
}

#[test]
fn rejects_changes_to_running_task() {
    let node = shared();
    let url = receiver().on("/running", |_| Reply::Gate);
    node.submit(&task("c-running", "a", &url));
    node.wait_stage("c-running", "a", "running");
    let path = path("c-running", "a");
    node.post(&format!("{path}/run"), &json!({})).problem(409);
    node.delete(&path).problem(409);
    node.patch(&path, &json!({ "delay": "1h" })).problem(409);
    let listed = node.get("/v1/tasks?app=c-running&stage=running").json();
    assert_eq!(listed["tasks"].as_array().unwrap().len(), 1);
    let explained = node.explanation("c-running", "a");
    assert!(explained.contains("is running on node 1"), "{explained}");
    receiver().open("/running");
    let done = node.wait_stage("c-running", "a", "done");
    assert_eq!(done["attempt"], 1);
    assert_eq!(
        node.event_kinds("c-running", "a"),
        ["submitted", "triggered", "started", "done"]
    );
    for rejected in [
        node.delete(&path),
        node.patch(&path, &json!({ "delay": 1 })),
    ] {
        rejected.problem(409);
    }
}

#[test]
fn slow_target_does_not_block_others() {
    // Allow two concurrent deliveries per target. The slow target's third task must then wait,
    // while the fast target's task must not.
    let node = Node::single(&[("HOROLOG_CALLBACKS_PER_TARGET", "2")]);
    let slow = Receiver::start();
    let url = slow.on("/slow", |_| Reply::Gate);
    for id in ["a", "b", "c"] {
        node.submit(&task("c-slow", id, &url));
    }
    slow.wait("/slow", 2);
    node.submit(&task("c-slow", "fast", &receiver().url("/fast")));
    node.wait_stage("c-slow", "fast", "done");
    // Let the waiting task become 100 ms late, because the `explain` route names a cause of delay
    // only for an attempt that began more than 20 ms late.
    sleep_until(now_ms() + 100);
    assert_eq!(slow.seen("/slow").len(), 2);
    slow.open("/slow");
    slow.wait("/slow", 3);
    let last = wait_for("all four tasks to be done", || {
        let stats = node.get("/v1/stats?app=c-slow").json();
        (stats["tasks"]["done"] == 4).then_some(stats)
    });
    assert!(last["index"].is_u64());
    let queued = ["a", "b", "c"].iter().any(|id| {
        let text = node.explanation("c-slow", id);
        text.contains("in the queue of its target")
    });
    assert!(queued, "one task was queued and its explanation says so");
}

fn snooze(delay: &str) -> Reply {
    Reply::WithHeader(503, "horolog-snooze", delay.into())
}

#[test]
fn snooze_spends_no_attempt() {
    let node = shared();
    let app = "c-snooze";
    let url = receiver().on("/snooze", |n| match n {
        0 | 1 => snooze("300ms"),
        _ => Reply::Status(200),
    });
    node.submit(&with(task(app, "a", &url), fast_retry(1)));
    assert_eq!(node.wait_stage(app, "a", "done")["error"], Value::Null);
    let gaps = gaps(&receiver().seen("/snooze"));
    assert!(
        gaps.len() == 2 && gaps.iter().all(|gap| *gap >= 300),
        "{gaps:?}"
    );
}

#[test]
fn snoozes_do_not_open_the_breaker() {
    const TASKS: usize = 60;
    let node = Node::single(&[
        ("HOROLOG_CALLBACKS_BREAKER_OPEN", "10m"),
        ("HOROLOG_CALLBACKS_BREAKER_OPEN_MAX", "10m"),
    ]);
    let url = receiver().on("/snooze-many", |n| match n {
        0..TASKS => snooze("1h"),
        _ => Reply::Status(200),
    });
    for n in 0..TASKS {
        node.submit(&task("a", &n.to_string(), &url));
        node.wait_stage("a", &n.to_string(), "retrying");
    }
    node.submit(&task("a", "healthy", &url));
    node.wait_stage("a", "healthy", "done");
}

#[test]
fn snooze_spends_an_attempt_below_feature_level_12() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "11")]);
    let url = receiver().on("/snooze-old", |_| snooze("300ms"));
    node.submit(&with(task("a", "a", &url), fast_retry(2)));
    assert_eq!(node.wait_stage("a", "a", "dead")["error"], "snoozed");
    let gaps = gaps(&receiver().seen("/snooze-old"));
    assert!(gaps.len() == 1 && gaps[0] >= 300, "{gaps:?}");
}

#[test]
fn task_or_application_can_take_202_for_done() {
    let mut node = Node::single(&[]);
    let url = receiver().on("/always-202", |_| Reply::Status(202));
    let set = node.cli(&["app", "settings", "lenient", "--done-on-202", "true"]);
    assert_eq!(set.stdout, "done_on_202: true\n", "{set:?}");
    node.crash_and_restart();

    for (app, id, options, stage) in [
        ("lenient", "a", json!({}), "done"),
        (
            "lenient",
            "b",
            json!({ "accept_timeout": "1h" }),
            "accepted",
        ),
        ("strict", "a", json!({}), "accepted"),
        ("strict", "b", json!({ "accept_timeout": "0s" }), "done"),
    ] {
        node.submit(&with(task(app, id, &url), options));
        node.wait_stage(app, id, stage);
    }
    for (id, is_done_on_202) in [("a", false), ("b", true)] {
        let page = node.get(&format!("/ui/tasks/strict/{id}")).text();
        assert_eq!(page.contains("counts as done"), is_done_on_202, "{page}");
    }

    node.send("PUT", "/v1/apps/lenient/settings", &[], &json!({}))
        .expect(200);
    node.submit(&task("lenient", "c", &url));
    node.wait_stage("lenient", "c", "accepted");
}

#[test]
fn application_settings_wait_for_their_feature_level() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "15")]);
    let settings = json!({ "done_on_202": true });

    let detail = node
        .send("PUT", "/v1/apps/shop/settings", &[], &settings)
        .problem(503);
    assert!(detail.contains("level 16"), "{detail}");
}

#[test]
fn number_of_applications_with_settings_is_limited() {
    let node = Node::single(&[]);
    let put = |app: usize, value: bool| {
        node.send(
            "PUT",
            &format!("/v1/apps/a{app}/settings"),
            &[],
            &json!({ "done_on_202": value }),
        )
    };
    for app in 0..1_000 {
        put(app, true).expect(200);
    }

    let detail = put(1_000, true).problem(422);
    assert!(detail.contains("applications with settings"), "{detail}");
    put(0, false).expect(200);
    put(1_000, true).expect(200);
}
