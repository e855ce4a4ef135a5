//! Values as people write them: the same in every place that takes them.

use serde_json::{Value, json};

use super::task::{path, task, with};
use crate::support::http;
use crate::support::node::shared;
use crate::support::ports::closed_url;
use crate::support::receiver::receiver;

/// 2030-01-01T00:00:00Z.
const SECONDS: u64 = 1_893_456_000;

#[test]
fn seconds_in_place_of_milliseconds_are_refused_everywhere() {
    let node = shared();
    let there = with(
        task("v-seconds", "a", closed_url()),
        json!({ "delay": "1h" }),
    );
    node.submit(&there);
    let sent = |more: Value| with(task("v-seconds", "b", closed_url()), more);
    let old =
        json!({ "appId": "v-seconds", "uuid": "b", "url": closed_url(), "expireTime": SECONDS });
    let bulk = json!({ "filter": { "app": "v-seconds", "due_from": SECONDS }, "action": "cancel" });
    let schedule = json!({ "id": "v.seconds", "every": "1h", "start": SECONDS,
        "target": { "http": { "url": closed_url() } } });
    let list = format!("/v1/tasks?due_from={SECONDS}");
    for answer in [
        node.post("/v1/tasks", &sent(json!({ "due_at": SECONDS }))),
        node.post("/v1/tasks", &sent(json!({ "expires_at": SECONDS }))),
        node.patch(&path("v-seconds", "a"), &json!({ "due_at": SECONDS })),
        node.post("/submit", &old),
        node.post("/v1/tasks/bulk", &bulk),
        node.post("/v1/schedules", &schedule),
        node.get(&list),
    ] {
        assert_eq!(answer.status, 422, "{}", answer.text());
        assert!(
            answer.text().contains("looks like seconds"),
            "{}",
            answer.text()
        );
    }
    let line = sent(json!({ "due_at": SECONDS })).to_string();
    let kind = [("content-type", "application/x-ndjson")];
    let batch = http::send(node.http, "POST", "/v1/tasks/batch", &kind, line.as_bytes());
    assert!(
        batch.text().contains("looks like seconds"),
        "{}",
        batch.text()
    );
    assert_eq!(node.task("v-seconds", "a")["stage"], "scheduled");
    node.get(&path("v-seconds", "b")).problem(404);

    let at = SECONDS.to_string();
    let words = [
        "task",
        "submit",
        "--app",
        "v-seconds",
        "--url",
        closed_url(),
        "--at",
        &at,
    ];
    let ran = node.cli(&words);
    assert_eq!(ran.code, Some(2), "{ran:?}");
    assert!(ran.err.contains("looks like seconds"), "{ran:?}");
}

#[test]
fn a_task_that_ends_before_it_is_due_is_refused() {
    let node = shared();
    let (early, due, late) = (
        "2090-01-01T00:00:00Z",
        "2090-01-02T00:00:00Z",
        "2090-01-03T00:00:00Z",
    );
    let sent = |due: &str, end: &str| {
        let more = json!({ "due_at": due, "expires_at": end });
        with(task("v-ends", "a", closed_url()), more)
    };
    node.post("/v1/tasks", &sent(due, early)).problem(422);
    node.submit(&sent(early, due));
    let there = path("v-ends", "a");
    for bad in [
        json!({ "due_at": late }),
        json!({ "expires_at": "2089-01-01T00:00:00Z" }),
        json!({ "due_at": late, "labels": { "a": "b" } }),
    ] {
        let detail = node.patch(&there, &bad).problem(422);
        assert!(detail.contains("expires_at"), "{detail}");
    }
    node.patch(&there, &json!({ "due_at": due, "expires_at": late }))
        .expect(200);
}

#[test]
fn a_url_goes_out_as_it_is_shown_and_the_same_text_is_the_same_task() {
    let node = shared();
    let url = receiver().url("/größe/{id}|?q=ä#part");
    let called = "/gr%C3%B6%C3%9Fe/%7Bid%7D%7C?q=%C3%A4";
    let mut sent = task("v-url", "a", &url);
    sent["target"]["http"]["method"] = json!("put");
    let http = &node.submit(&sent)["target"]["http"];
    assert_eq!(http["url"], receiver().url(called));
    assert_eq!(http["method"], "PUT");
    assert_eq!(receiver().wait(called, 1)[0].method, "PUT");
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
fn a_schedule_may_be_one_of_several_versions() {
    let node = shared();
    let made =
        json!({ "id": "v.tags", "every": "1h", "target": { "http": { "url": closed_url() } } });
    node.post("/v1/schedules", &made).expect(201);
    let delete = |tags: &str| {
        let tags = [("if-match", tags)];
        http::send(node.http, "DELETE", "/v1/schedules/v.tags", &tags, b"")
    };
    delete("\"7\", W/\"1\"").problem(412);
    delete("\"7\", \"1\"").expect(200);
}

#[test]
fn text_comes_as_programs_save_it() {
    let node = shared();
    let line =
        |id: &str| with(task("v-text", id, closed_url()), json!({ "delay": "1h" })).to_string();
    let send = |path: &str, headers: &[(&str, &str)], body: &[u8]| {
        http::send(node.http, "POST", path, headers, body)
    };
    let marked = format!("\u{feff}{}", line("a"));
    send("/v1/tasks", &[], marked.as_bytes()).expect(201);
    let lines = format!("\u{feff}{},\r\n\r\n{}\r\n", line("a"), line("b"));
    let answers = send("/v1/tasks/batch", &[], lines.as_bytes())
        .expect(200)
        .text();
    let statuses: Vec<Value> = answers
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["status"].clone())
        .collect();
    assert_eq!(statuses, [200, 201]);
    let wide: Vec<u8> = line("c")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert!(
        send("/v1/tasks", &[], &wide)
            .problem(400)
            .contains("UTF-16")
    );
    let packed = send(
        "/v1/tasks",
        &[("content-encoding", "gzip")],
        b"\x1f\x8b\x08",
    );
    assert!(packed.problem(415).contains("unpacked"));
}
