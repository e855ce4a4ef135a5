//! What the console's pages show for unusual data and for filters.

use serde_json::json;
use std::io::{BufRead as _, BufReader, Write as _};

use super::task_helpers::{task, with};
use super::web_console_helpers::page;
use crate::support::http_client::{connect, send};
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;
use crate::support::wait_for;

fn post_text(node: &Node, path: &str, json: &str) {
    let headers = [("content-type", "application/json")];
    send(node.http, "POST", path, &headers, json.as_bytes()).expect(201);
}

#[test]
fn shows_json_as_it_was_sent() {
    let node = shared();
    let data = r#"{"order":202612250630001234567,"preview":"Thanks \ud83d"}"#;
    let http = format!(r#"{{"http":{{"url":"{}","body":{data}}}}}"#, closed_url());
    let queue = format!(r#"{{"queue":"ui-json","key":"acme","payload":{data}}}"#);
    for (id, target) in [("http", &http), ("queued", &queue)] {
        let task = format!(r#"{{"app":"ui-json","id":"{id}","delay":"1h","target":{target}}}"#);
        post_text(node, "/v1/tasks", &task);
        let detail = page(node, &format!("/ui/tasks/ui-json/{id}"));
        assert!(detail.contains(data), "{detail}");
        assert!(
            detail.contains("\"order\": 202612250630001234567"),
            "{detail}"
        );
    }
    assert!(page(node, "/ui/tasks?app=ui-json").contains("ui-json/http"));
    let queued = page(node, "/ui/tasks?queue=ui-json");
    assert!(queued.contains("queue ui-json, key acme") && !queued.contains("ui-json/http"));
}

#[test]
fn lists_tasks_with_large_bodies() {
    let node = Node::single(&[]);
    let target = json!({ "http": { "url": closed_url(), "body": "x".repeat(800_000) } });
    for id in 0..22 {
        node.submit(
            &json!({ "app": "big", "id": id.to_string(), "delay": "1h", "target": target }),
        );
    }
    assert_eq!(
        page(&node, "/ui/tasks").matches("ui/tasks/big/").count(),
        22
    );
}

#[test]
fn late_tab_and_counts_follow_the_filter() {
    let node = Node::single(&[]);
    for app in ["shop", "bank"] {
        node.post(&format!("/v1/apps/{app}/pause"), &json!({}))
            .expect(200);
        node.submit(&task(app, "late", closed_url()));
    }
    let shop = wait_for("both tasks to be late", || {
        let both = page(&node, "/ui/tasks?stage=late").contains("bank/late");
        both.then(|| page(&node, "/ui/tasks?stage=late&app=shop"))
    });
    assert!(shop.contains("shop/late") && !shop.contains("bank/late"));
    assert!(page(&node, "/ui/tasks").contains("any <span class=\"soft\">2<"));
    assert!(page(&node, "/ui/tasks?find=shop/la").contains(">any</a>"));
}

#[test]
fn schedule_shows_next_run_in_its_zone_unless_paused() {
    let node = shared();
    let schedule = json!({ "id": "ui-next.once", "at": "2099-01-01T00:00:00Z",
        "zone": "Asia/Shanghai", "target": { "queue": "ui-next" } });
    node.post("/v1/schedules", &schedule).expect(201);
    let list = "/ui/schedules?group=ui-next";
    assert!(page(node, list).contains("data-zone=\"Asia/Shanghai\"><time datetime=\"2099"));
    node.post("/v1/schedules/ui-next.once/pause", &json!({}))
        .expect(200);
    for path in [list, "/ui/schedules/ui-next.once"] {
        assert!(!page(node, path).contains("datetime=\"2099"), "{path}");
    }
}

#[test]
fn event_stream_resumes_after_last_event() {
    let node = Node::single(&[("HOROLOG_FEED_KEEP", "1h")]);
    let submit = |id| {
        node.submit(&with(
            task("feed", id, closed_url()),
            json!({ "delay": "1h" }),
        ))
    };
    let first_event_id = |header: &str| {
        let mut stream = connect(node.http);
        let target = "/ui/events/stream?from=0&app=feed";
        write!(
            stream,
            "GET {target} HTTP/1.1\r\nhost: localhost\r\n{header}\r\n"
        )
        .unwrap();
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        let mut id = String::new();
        for line in lines {
            if let Some(value) = line.strip_prefix("id:") {
                id = value.trim().to_owned();
            } else if line.starts_with("data:") && !line.contains("bookmark") {
                return (id, line);
            }
        }
        panic!("the stream ended");
    };
    submit("one");
    submit("two");
    let (id, event) = first_event_id("");
    assert!(event.contains("feed/one"), "{event}");
    let (_, event) = first_event_id(&format!("last-event-id: {id}\r\n"));
    assert!(event.contains("feed/two"), "{event}");
}
