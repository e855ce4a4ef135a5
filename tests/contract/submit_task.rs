//! `POST /v1/tasks`: idempotency, value formats, defaults, validation and limits.

use serde_json::{Value, json};

use super::task_helpers::{millis, path, task, with};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::shared;
use crate::support::ports::closed_url;
use crate::support::{http_client, now_ms};

#[test]
fn new_is_201_repeat_is_200_conflict_is_409() {
    let node = shared();
    let sent = with(
        task("s-same", "order-17", closed_url()),
        json!({ "delay": "1h" }),
    );
    let first = node.post("/v1/tasks", &sent).expect(201);
    assert_eq!(first.header("location"), Some("/v1/tasks/s-same/order-17"));
    assert!(first.index() > 0);
    assert!(first.header("etag").is_some());
    let created = first.json();
    assert_eq!(
        (&created["stage"], &created["attempt"]),
        (&json!("scheduled"), &json!(0))
    );
    assert_eq!(created["index"], first.index());

    let again = node.post("/v1/tasks", &sent).expect(200);
    assert!(again.index() > first.index(), "decided later in the log");
    assert_eq!(again.json(), created, "the first due time is kept");
    assert_eq!(again.header("etag"), first.header("etag"));

    // Resubmitting the task with the same delay in another notation counts as a duplicate, not as a
    // conflict.
    for delay in [json!(3_600_000), json!("60m"), json!("3600s")] {
        let same = with(sent.clone(), json!({ "delay": delay }));
        node.post("/v1/tasks", &same).expect(200);
    }
    // Resubmitting the task with default values written out also counts as a duplicate.
    for spelled in [
        json!({ "retry": { "attempts": 10, "jitter": 0.1 } }),
        json!({ "accept_timeout": "1h", "labels": {}, "expires_at": null }),
        json!({ "target": { "http": { "url": closed_url(), "method": "POST", "timeout": "10s", "headers": {} } } }),
        json!({ "retry": created["retry"], "target": created["target"] }),
    ] {
        let same = node.post("/v1/tasks", &with(sent.clone(), spelled));
        assert_eq!(same.expect(200).json(), created);
    }
    let other = |extra: Value| {
        node.post("/v1/tasks", &with(sent.clone(), extra))
            .problem(409)
    };
    other(json!({ "delay": "2h" }));
    other(json!({ "labels": { "a": "b" } }));
    other(json!({ "retry": { "attempts": 3 } }));
    other(json!({ "accept_timeout": "2h" }));
    other(json!({ "target": { "http": { "url": closed_url(), "method": "PUT" } } }));
    let mut at = sent.clone();
    at.as_object_mut().unwrap().remove("delay");
    node.post("/v1/tasks", &at).problem(409);
    at["due_at"] = created["due_at"].clone();
    node.post("/v1/tasks", &at).problem(409);
    assert_eq!(
        node.task("s-same", "order-17"),
        created,
        "the rejected submits had no effect"
    );
}

#[test]
fn rejected_write_reports_log_index() {
    let node = shared();
    let sent = with(task("s-index", "a", closed_url()), json!({ "delay": "1h" }));
    let first = node.post("/v1/tasks", &sent).expect(201).index();
    let changed = with(sent.clone(), json!({ "delay": "2h" }));
    let rejected = node.post("/v1/tasks", &changed);
    rejected.problem(409);
    assert!(rejected.index() > first);
    let missing = node.delete(&path("s-index", "nobody"));
    missing.problem(404);
    assert!(missing.index() > first);
}

#[test]
fn repeated_submit_returns_current_state() {
    let node = shared();
    let sent = with(task("s-now", "a", closed_url()), json!({ "delay": "1h" }));
    node.submit(&sent);
    node.delete(&path("s-now", "a")).expect(200);
    assert_eq!(
        node.post("/v1/tasks", &sent).expect(200).json()["stage"],
        "cancelled"
    );
}

#[test]
fn replace_final_reuses_id_of_finished_task() {
    let node = shared();
    let url = receiver().on("/anew", |n| Reply::Status(if n == 0 { 410 } else { 200 }));
    let sent = |body: &str| {
        let target = json!({ "http": { "url": url, "body": { "b": body, "a": 1 } } });
        with(task("s-anew", "a", &url), json!({ "target": target }))
    };
    node.submit(&sent("first"));
    node.wait_stage("s-anew", "a", "dead");
    let detail = node.post("/v1/tasks", &sent("second")).problem(409);
    let advice: Vec<&str> = detail.split('"').collect();
    assert_eq!((advice[1], advice[3]), ("replace", "final"), "{detail}");
    let again = with(sent("second"), json!({ advice[1]: advice[3] }));
    node.submit(&again);
    node.wait_stage("s-anew", "a", "done");
    node.post("/v1/tasks", &again).expect(200);
    let seen = receiver().wait("/anew", 2);
    assert!(seen[0].number("horolog-fence") < seen[1].number("horolog-fence"));
    let former = node.get("/v1/tasks/s-anew/a/events").expect(200).json()["past"].clone();
    assert_eq!(former[0]["task"]["stage"], "dead");

    // `replace` also works in a batch, and never replaces an unfinished task.
    let later = with(sent("third"), json!({ "delay": "1h", "replace": "final" }));
    let body = format!(
        "{later}\n{}\n",
        with(later.clone(), json!({ "delay": "2h" }))
    );
    let ndjson = [("content-type", "application/x-ndjson")];
    let path = "/v1/tasks/batch";
    let response = http_client::send(node.http, "POST", path, &ndjson, body.as_bytes()).expect(200);
    let lines = response.text();
    let statuses = lines.lines().map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        line["status"].as_u64().unwrap()
    });
    assert_eq!(statuses.collect::<Vec<_>>(), [201, 409], "{lines}");
    assert!(lines.contains("has not finished"), "{lines}");
    let other = with(later.clone(), json!({ "delay": "3h" }));
    let detail = node.post("/v1/tasks", &other).problem(409);
    assert!(detail.contains("has not finished"), "{detail}");
    let wrong = with(later, json!({ "replace": "sometimes" }));
    node.post("/v1/tasks", &wrong).problem(422);
}

#[test]
fn generates_uuid_v7_for_missing_id() {
    let node = shared();
    let mut sent = with(task("s-uuid", "x", closed_url()), json!({ "delay": "1h" }));
    sent.as_object_mut().unwrap().remove("id");
    let ids: Vec<uuid::Uuid> = (0..3)
        .map(|_| node.submit(&sent)["id"].as_str().unwrap().parse().unwrap())
        .collect();
    assert!(ids.iter().all(|id| id.get_version_num() == 7), "{ids:?}");
    assert!(
        ids[0] < ids[1] && ids[1] < ids[2],
        "ordered by time: {ids:?}"
    );
    let created_secs = ids[0].get_timestamp().unwrap().to_unix().0;
    assert!(created_secs.abs_diff(now_ms() / 1_000) < 60);
}

#[test]
fn normalises_timestamps() {
    let node = shared();
    for (n, (given, canonical)) in [
        (
            json!("2099-01-31T10:30:00+01:00"),
            "2099-01-31T09:30:00.000Z",
        ),
        (json!("2099-01-31T09:30:00.25Z"), "2099-01-31T09:30:00.250Z"),
        (json!("2099-01-31t09:30:00z"), "2099-01-31T09:30:00.000Z"),
        (json!("2099-01-31 10:30+0100"), "2099-01-31T09:30:00.000Z"),
        (json!("9999-12-31T00:00:00Z"), "9999-12-30T22:00:00.000Z"),
        (json!(4_102_444_800_123_u64), "2100-01-01T00:00:00.123Z"),
        (
            json!("2099-01-31T09:30:00.9999999Z"),
            "2099-01-31T09:30:00.999Z",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let id = format!("t{n}");
        let sent = with(
            task("s-instant", &id, closed_url()),
            json!({ "due_at": given, "expires_at": given }),
        );
        assert_eq!(node.submit(&sent)["due_at"], canonical, "{given}");
    }
    for given in [
        json!("tomorrow"),
        json!("2099-01-31"),
        json!("2099-01-31T09:30:00"),
        json!(-1),
        json!(1.5),
        json!(1e300),
        json!(u64::MAX),
        json!("1960-01-01T00:00:00Z"),
        json!(true),
        json!([]),
    ] {
        let sent = with(
            task("s-instant", "bad", closed_url()),
            json!({ "due_at": given }),
        );
        let detail = node.post("/v1/tasks", &sent).problem(422);
        assert!(detail.contains("due_at"), "{given}: {detail}");
    }
}

#[test]
fn normalises_durations() {
    let node = shared();
    for (n, (given, canonical)) in [
        (json!("1h30m"), "1h30m"),
        (json!(5_400_000), "1h30m"),
        (json!("90m"), "1h30m"),
        (json!("1d"), "1d"),
        (json!("24h"), "1d"),
        (json!("250ms"), "250ms"),
        (json!("1d2h3m4s5ms"), "1d2h3m4s5ms"),
        (json!("1500"), "1s500ms"),
        (json!("PT1H30M"), "1h30m"),
        (json!(0), "0ms"),
    ]
    .into_iter()
    .enumerate()
    {
        let id = format!("d{n}");
        let extra =
            json!({ "delay": "1h", "retry": { "max_age": given, "backoff": { "fixed": given } } });
        let created = node.submit(&with(task("s-span", &id, closed_url()), extra));
        assert_eq!(created["retry"]["max_age"], canonical, "{given}");
        assert_eq!(created["retry"]["backoff"]["fixed"], canonical, "{given}");
    }
    for given in [
        json!("1w"),
        json!("-1s"),
        json!(-5),
        json!("1.5s"),
        json!(0.5),
        json!(""),
        json!("1m1h"),
        json!("1M"),
        json!("99999999999999999999d"),
        json!(u64::MAX),
        json!(null),
    ] {
        let sent = with(
            task("s-span", "bad", closed_url()),
            json!({ "delay": given }),
        );
        if given.is_null() {
            // A JSON null means that the field is absent.
            continue;
        }
        let detail = node.post("/v1/tasks", &sent).problem(422);
        assert!(detail.contains("delay"), "{given}: {detail}");
    }
}

#[test]
fn due_at_or_delay_sets_due_time() {
    let node = shared();
    let before = now_ms();
    let created = node.submit(&with(
        task("s-when", "delay", closed_url()),
        json!({ "delay": "10m" }),
    ));
    let due = millis(&created["due_at"]);
    assert!(
        (before + 600_000..=now_ms() + 600_000).contains(&due),
        "{created}"
    );
    assert_eq!(due, millis(&created["created_at"]) + 600_000);
    let both = with(
        task("s-when", "both", closed_url()),
        json!({ "delay": 1, "due_at": 0 }),
    );
    node.post("/v1/tasks", &both).problem(422);
    // A task submitted with neither a due time nor a delay is due immediately.
    let created = node.submit(&task("s-when", "neither", closed_url()));
    assert_eq!(created["due_at"], created["created_at"]);
}

#[test]
fn defaults_are_filled_in() {
    let node = shared();
    let created = node.submit(&with(
        task("s-default", "a", closed_url()),
        json!({ "delay": "1h" }),
    ));
    let http = &created["target"]["http"];
    assert_eq!(http["method"], "POST");
    assert_eq!(http["timeout"], "10s");
    assert_eq!(
        created["retry"],
        json!({ "attempts": 10, "jitter": 0.1, "max_age": null,
            "backoff": { "exponential": { "first": "1s", "factor": 2.0, "max": "10m" } } })
    );
    assert_eq!(created["labels"], json!({}));
    for field in ["finished_at", "outcome", "error", "owner"] {
        assert!(
            created.get(field).is_some_and(Value::is_null),
            "{field} in {created}"
        );
    }
    assert!(created["shard"].is_u64());
}

#[test]
fn secret_headers_are_masked() {
    let node = shared();
    let headers = json!({ "Authorization": "Bearer s3cret", "cookie": "s3cret", "X-Api-Key": "s3cret", "x-other": "plain" });
    let http = json!({ "http": { "url": closed_url(), "headers": headers } });
    let sent = with(
        task("s-mask", "a", closed_url()),
        json!({ "delay": "1h", "target": http }),
    );
    let first = node.post("/v1/tasks", &sent).expect(201);
    let masked =
        json!({ "Authorization": "***", "cookie": "***", "X-Api-Key": "***", "x-other": "plain" });
    assert_eq!(first.json()["target"]["http"]["headers"], masked);
    for path in [
        "/v1/tasks/s-mask/a",
        "/v1/tasks?app=s-mask",
        "/v1/tasks/s-mask/a/events",
    ] {
        assert!(
            !node.get(path).expect(200).text().contains("s3cret"),
            "{path}"
        );
    }
    // Secret values that responses mask still count when a repeated submit is compared with the
    // original.
    let mut other = sent.clone();
    other["target"]["http"]["headers"]["Authorization"] = json!("Bearer other");
    node.post("/v1/tasks", &other).problem(409);
}

#[test]
fn bodies_round_trip() {
    let node = shared();
    for (id, body) in [
        ("text", json!({ "body": "tä\n\"x\"" })),
        ("json", json!({ "body": { "n": [1, null] } })),
        ("bytes", json!({ "body_base64": "AP8=" })),
    ] {
        let mut sent = with(task("s-body", id, closed_url()), json!({ "delay": "1h" }));
        for (name, value) in body.as_object().unwrap() {
            sent["target"]["http"][name] = value.clone();
        }
        let created = node.submit(&sent);
        for (name, value) in body.as_object().unwrap() {
            assert_eq!(&created["target"]["http"][name], value);
        }
    }
}

#[test]
fn validates_and_preserves_app_and_id() {
    let node = shared();
    let delayed = |app: &str, id: &str| with(task(app, id, closed_url()), json!({ "delay": "1h" }));
    let app = "A".repeat(64);
    let id = "i".repeat(128);
    node.submit(&delayed(&app, &id));
    for id in ["a.b_c~d:e-1", "ABC", "abc"] {
        assert_eq!(node.submit(&delayed("s-name", id))["id"], id);
    }
    let long = "A".repeat(65);
    for (app, id) in [
        ("", "x"),
        (long.as_str(), "x"),
        ("s-name", ""),
        ("s-name", &"i".repeat(129)),
        ("s-name", "a/b"),
        ("s-name", "a b"),
        ("s-name", "é"),
        ("s name", "x"),
    ] {
        node.post("/v1/tasks", &delayed(app, id)).problem(422);
    }
    node.get("/v1/tasks/s-name/nobody").problem(404);
    node.get("/v1/tasks/s-name/a%20b").problem(422);
    node.get("/v1/tasks/s-name/a%3Ab").problem(404);
    assert_eq!(node.get("/v1/tasks/s-name/a.b_c~d%3Ae-1").status, 200);
}

#[test]
fn validation_error_names_field() {
    let node = shared();
    for (extra, field) in [
        (json!({ "dleay": "1s" }), "dleay"),
        (json!({ "retry": { "attempts": 0 } }), "retry.attempts"),
        (json!({ "retry": { "jitter": -1 } }), "retry.jitter"),
        (
            json!({ "retry": { "backoff": { "list": [] } } }),
            "retry.backoff",
        ),
        (
            json!({ "retry": { "backoff": { "sometimes": 1 } } }),
            "retry.backoff",
        ),
        (
            json!({ "target": { "http": { "url": "ftp://a/" } } }),
            "target.http.url",
        ),
        (
            json!({ "target": { "http": { "url": closed_url(), "timeout": "16m" } } }),
            "target.http.timeout",
        ),
        (
            json!({ "target": { "http": { "url": closed_url(), "method": "G E T" } } }),
            "target.http.method",
        ),
        (
            json!({ "target": { "http": { "url": closed_url(), "headers": { "host": "x" } } } }),
            "target.http.headers",
        ),
        (
            json!({ "target": { "http": { "url": closed_url(), "body": 1, "body_base64": "" } } }),
            "target.http.body",
        ),
        (
            json!({ "target": { "http": { "url": closed_url(), "body_base64": "?" } } }),
            "target.http.body_base64",
        ),
        (json!({ "labels": { "": "x" } }), "labels"),
        (json!({ "labels": { "k": 7 } }), "labels"),
    ] {
        let sent = with(task("s-bad", "a", closed_url()), extra);
        let detail = node.post("/v1/tasks", &sent).problem(422);
        assert!(detail.contains(field), "{field}: {detail}");
    }
    node.get("/v1/tasks/s-bad/a").problem(404);
    let raw = |body: &[u8], kind: &str| {
        http_client::send(
            node.http,
            "POST",
            "/v1/tasks",
            &[("content-type", kind)],
            body,
        )
    };
    raw(b"{", "application/json").problem(400);
    raw(b"", "application/json").problem(400);
    raw(b"{}", "text/plain").problem(415);
    raw(b"\xff\xfe", "application/json").problem(400);
}

#[test]
fn oversized_task_gets_413() {
    let node = shared();
    let head = r#"{"app":"s-large","id":"a","delay":"1h","target":{"http":{"url":"URL","body":""#;
    let head = head.replace("URL", closed_url()).into_bytes();
    let body = |size: usize| {
        let fill = vec![b'x'; size - head.len() - 4];
        [&head[..], &fill, b"\"}}}"].concat()
    };
    let send = |bytes: &[u8]| http_client::send(node.http, "POST", "/v1/tasks", &[], bytes);
    send(&body(1 << 20)).expect(201);
    for size in [(1 << 20) + 1, 8 << 20, 16 << 20] {
        send(&body(size)).problem(413);
    }
}

#[test]
fn if_match_guards_changes() {
    let node = shared();
    let sent = with(task("s-etag", "a", closed_url()), json!({ "delay": "1h" }));
    let first = node.post("/v1/tasks", &sent).expect(201);
    let tag = first.header("etag").unwrap();
    let path = path("s-etag", "a");
    let guarded = |tag: &str| {
        node.send(
            "PATCH",
            &path,
            &[("if-match", tag)],
            &json!({ "delay": "2h" }),
        )
    };
    assert_eq!(node.get(&path).header("etag"), Some(tag));
    let changed = guarded(tag).expect(200);
    assert_ne!(changed.header("etag"), Some(tag));
    guarded(tag).problem(412);
    guarded("\"nonsense\"").problem(412);
    guarded("*").expect(200);
    let now = node.get(&path).header("etag").unwrap().to_owned();
    guarded(&format!("{tag}, W/{now}")).problem(412);
    guarded(&format!("{tag}, {now}")).expect(200);
    let cancel =
        |tag: &str| http_client::send(node.http, "DELETE", &path, &[("if-match", tag)], b"");
    cancel(tag).problem(412);
    let current = node.get(&path);
    cancel(current.header("etag").unwrap()).expect(200);
    assert_ne!(node.get(&path).header("etag"), current.header("etag"));
}
