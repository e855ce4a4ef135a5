//! Timestamps, URLs, entity tags and text encodings are handled the same way on every route that
//! accepts them.

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::http_client;
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::shared;
use crate::support::ports::closed_url;

/// 2030-01-01T00:00:00Z.
const SECONDS: u64 = 1_893_456_000;

#[test]
fn rejects_epoch_seconds_everywhere() {
    let node = shared();
    let existing = with(
        task("v-seconds", "a", closed_url()),
        json!({ "delay": "1h" }),
    );
    node.submit(&existing);
    let sent = |extra: Value| with(task("v-seconds", "b", closed_url()), extra);
    let old =
        json!({ "appId": "v-seconds", "uuid": "b", "url": closed_url(), "expireTime": SECONDS });
    let bulk = json!({ "filter": { "app": "v-seconds", "due_from": SECONDS }, "action": "cancel" });
    let schedule = json!({ "id": "v.seconds", "every": "1h", "start": SECONDS,
        "target": { "http": { "url": closed_url() } } });
    let list = format!("/v1/tasks?due_from={SECONDS}");
    for response in [
        node.post("/v1/tasks", &sent(json!({ "due_at": SECONDS }))),
        node.post("/v1/tasks", &sent(json!({ "expires_at": SECONDS }))),
        node.patch(&path("v-seconds", "a"), &json!({ "due_at": SECONDS })),
        node.post("/submit", &old),
        node.post("/v1/tasks/bulk", &bulk),
        node.post("/v1/schedules", &schedule),
        node.get(&list),
    ] {
        assert_eq!(response.status, 422, "{}", response.text());
        assert!(
            response.text().contains("looks like seconds"),
            "{}",
            response.text()
        );
    }
    let line = sent(json!({ "due_at": SECONDS })).to_string();
    let kind = [("content-type", "application/x-ndjson")];
    let batch = http_client::send(node.http, "POST", "/v1/tasks/batch", &kind, line.as_bytes());
    assert!(
        batch.text().contains("looks like seconds"),
        "{}",
        batch.text()
    );
    assert_eq!(node.task("v-seconds", "a")["stage"], "scheduled");
    node.get(&path("v-seconds", "b")).problem(404);

    let at = SECONDS.to_string();
    let args = [
        "task",
        "submit",
        "--app",
        "v-seconds",
        "--url",
        closed_url(),
        "--at",
        &at,
    ];
    let output = node.cli(&args);
    assert_eq!(output.code, Some(2), "{output:?}");
    assert!(output.stderr.contains("looks like seconds"), "{output:?}");
}

#[test]
fn rejects_expiry_before_due_time() {
    let node = shared();
    let early = "2090-01-01T00:00:00Z";
    let due = "2090-01-02T00:00:00Z";
    let late = "2090-01-03T00:00:00Z";
    let sent = |due: &str, end: &str| {
        let extra = json!({ "due_at": due, "expires_at": end });
        with(task("v-ends", "a", closed_url()), extra)
    };
    node.post("/v1/tasks", &sent(due, early)).problem(422);
    node.submit(&sent(early, due));
    let task_path = path("v-ends", "a");
    for bad in [
        json!({ "due_at": late }),
        json!({ "expires_at": "2089-01-01T00:00:00Z" }),
        json!({ "due_at": late, "labels": { "a": "b" } }),
    ] {
        let detail = node.patch(&task_path, &bad).problem(422);
        assert!(detail.contains("expires_at"), "{detail}");
    }
    node.patch(&task_path, &json!({ "due_at": due, "expires_at": late }))
        .expect(200);
}

#[test]
fn normalises_urls_consistently() {
    let node = shared();
    let url = receiver().url("/größe/{id}|?q=ä#part");
    let encoded = "/gr%C3%B6%C3%9Fe/%7Bid%7D%7C?q=%C3%A4";
    let mut sent = task("v-url", "a", &url);
    sent["target"]["http"]["method"] = json!("put");
    let http = &node.submit(&sent)["target"]["http"];
    assert_eq!(http["url"], receiver().url(encoded));
    assert_eq!(http["method"], "PUT");
    assert_eq!(receiver().wait(encoded, 1)[0].method, "PUT");
    node.post("/v1/tasks", &sent).expect(200);
    for (url, part) in [
        ("http://127.0.0.1:99999/", "99999"),
        ("http://bücher.example/", "xn--"),
        (format!("{}/a b", closed_url()).as_str(), "%20"),
    ] {
        let detail = node
            .post("/v1/tasks", &task("v-url", "b", url))
            .problem(422);
        assert!(detail.contains(part), "{detail}");
    }
}

#[test]
fn if_match_accepts_list_of_versions() {
    let node = shared();
    let schedule =
        json!({ "id": "v.tags", "every": "1h", "target": { "http": { "url": closed_url() } } });
    node.post("/v1/schedules", &schedule).expect(201);
    let delete = |tags: &str| {
        let tags = [("if-match", tags)];
        http_client::send(node.http, "DELETE", "/v1/schedules/v.tags", &tags, b"")
    };
    delete("\"7\", W/\"1\"").problem(412);
    delete("\"7\", \"1\"").expect(200);
}

#[test]
fn accepts_bom_and_crlf_but_not_utf16_or_gzip() {
    let node = shared();
    let line =
        |id: &str| with(task("v-text", id, closed_url()), json!({ "delay": "1h" })).to_string();
    let send = |path: &str, headers: &[(&str, &str)], body: &[u8]| {
        http_client::send(node.http, "POST", path, headers, body)
    };
    let with_bom = format!("\u{feff}{}", line("a"));
    send("/v1/tasks", &[], with_bom.as_bytes()).expect(201);
    let lines = format!("\u{feff}{},\r\n\r\n{}\r\n", line("a"), line("b"));
    let results = send("/v1/tasks/batch", &[], lines.as_bytes())
        .expect(200)
        .text();
    let statuses: Vec<Value> = results
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["status"].clone())
        .collect();
    assert_eq!(statuses, [200, 201]);
    let utf16: Vec<u8> = line("c")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert!(
        send("/v1/tasks", &[], &utf16)
            .problem(400)
            .contains("UTF-16")
    );
    let compressed = send(
        "/v1/tasks",
        &[("content-encoding", "gzip")],
        b"\x1f\x8b\x08",
    );
    assert!(compressed.problem(415).contains("uncompressed"));
}
