//! The change feed delivers every event exactly once and in order across disconnects and node
//! failures, or reports that the events have expired.

use crate::support::cluster::Cluster;
use crate::support::feed_client::{FeedStream, is_bookmark, sequence};
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, binary};
use crate::support::ports::closed_url;
use crate::support::task_helpers::{
    APP, is_purged, submit_all, submit_spread, task, wait_all_done,
};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Configures a cluster with the change feed enabled.
fn cluster(nodes: u64) -> Cluster {
    Cluster::new(nodes).set("HOROLOG_FEED_KEEP", "1d")
}

/// Reads a node's feed from position `from` to its current end, omitting bookmarks (events that
/// only report the position).
fn read_feed(node: SocketAddr, from: &str) -> Vec<Value> {
    let path = format!("/v1/feed?follow=false&from={from}");
    let events = FeedStream::open(node, &path, "").unwrap();
    assert_eq!(events.status, 200, "{}", events.headers);
    events.filter(|event| !is_bookmark(event)).collect()
}

/// Returns a key that identifies an event in both the feed and the task history.
fn event_key(id: &str, event: &Value) -> (String, u64, String) {
    let kind = event["kind"].as_str().unwrap().to_owned();
    (id.to_owned(), event["index"].as_u64().unwrap(), kind)
}

fn event_keys(events: &[Value]) -> BTreeSet<(String, u64, String)> {
    let of_tasks = events.iter().map(|event| &event["data"]);
    let of_tasks = of_tasks.filter(|data| data["id"].is_string());
    of_tasks
        .map(|data| event_key(data["id"].as_str().unwrap(), data))
        .collect()
}

#[test]
fn reconnecting_reader_sees_each_event_once() {
    cut_off_reader(200, 12);
}

#[test]
#[ignore = "soak"]
fn soak_cut_off_reader() {
    cut_off_reader(1_000, 50);
}

fn cut_off_reader(count: u64, cuts: u64) {
    let receiver = Receiver::start();
    let mut cluster = cluster(3).start();
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    let due = now_ms() + 500;
    let tasks: Vec<Value> = (0..count)
        .map(|n| task(&format!("t-{n}"), due + n * 5, &receiver.url))
        .collect();
    submit_spread(cluster.clients(), &tasks);

    let reader = std::thread::spawn(move || {
        let mut seen = Vec::new();
        let mut from = "0".to_owned();
        let mut ended = 0;
        for cut in 0u64.. {
            let node = addresses[(cut % 3) as usize];
            let events = wait_for("a restarted node to serve the feed", || {
                let events = FeedStream::open(node, &format!("/v1/feed?from={from}"), "").ok();
                events.filter(|events| events.status != 503)
            });
            assert_eq!(events.status, 200, "{}", events.headers);
            // Disconnect after a varying number of events. On the last connection, read to the end.
            for event in events.take(if cut < cuts {
                1 + 7 * cut as usize % 90
            } else {
                usize::MAX
            }) {
                from = sequence(&event);
                if !is_bookmark(&event) {
                    ended += u64::from(event["type"] == "horolog.task.done.v1");
                    seen.push(event);
                }
                if ended >= count && cut >= cuts {
                    return seen;
                }
            }
        }
        seen
    });
    let leader = cluster.wait_ready();
    cluster.node(leader).kill();
    cluster.node(leader).start();
    wait_all_done(cluster.clients(), count);
    wait_for("the reader to see every task complete", || {
        reader.is_finished().then_some(())
    });
    let seen = reader.join().unwrap();

    let positions: Vec<String> = seen.iter().map(sequence).collect();
    assert!(
        positions.is_sorted_by(|a, b| a < b),
        "each once, and in order"
    );
    cluster.wait_ready();
    let mut client = cluster.client(leader);
    let mut truth = BTreeSet::new();
    for n in 0..count {
        let id = format!("t-{n}");
        let events = client.query(&format!("/v1/tasks/{APP}/{id}/events"));
        let events = events.json()["events"].as_array().unwrap().clone();
        truth.extend(events.iter().map(|event| event_key(&id, event)));
    }
    assert!(
        event_keys(&seen) == truth,
        "{} and {}",
        seen.len(),
        truth.len()
    );
    for node in &cluster.nodes {
        let events = read_feed(node.http, "oldest");
        assert!(
            events[..seen.len()] == seen,
            "node {} has the same feed",
            node.id
        );
    }
}

/// Builds a task with a poorly compressible body of `bytes` bytes.
fn large(n: u64, bytes: usize) -> Value {
    use std::fmt::Write as _;
    let mut body = String::new();
    let mut number = n.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    while body.len() < bytes {
        number ^= number << 13;
        number ^= number >> 7;
        number ^= number << 17;
        write!(body, "{number:016x}").unwrap();
    }
    let mut task = task(&format!("large-{n}"), now_ms() + 86_400_000, closed_url());
    task["target"]["http"]["body"] = json!(body);
    task
}

#[test]
fn new_node_fetches_old_events_and_eviction_is_reported() {
    let cluster = cluster(1).set("HOROLOG_FEED_MAX_BYTES", 20_000_000);
    let cluster = cluster
        .set("HOROLOG_RAFT_SNAPSHOT_ENTRIES", 20)
        .set("HOROLOG_RAFT_KEPT_ENTRIES", 5);
    let mut cluster = cluster.start();
    let mut client = cluster.client(1);
    let first = cluster.nodes[0].http;
    let mut sent = 0;
    let mut fill = |client: &mut Client, count| {
        let tasks: Vec<Value> = (sent..sent + count).map(|n| large(n, 8_000)).collect();
        sent += count;
        submit_all(client, &tasks);
    };
    wait_for("the log to be purged", || {
        fill(&mut client, 10);
        is_purged(&mut client).then_some(())
    });
    // A second node joins by snapshot, so it has not applied the earlier entries and must fetch
    // their events.
    let root = cluster.root().to_owned();
    let mut second = Node::new(&root, 2);
    second.env = cluster.nodes[0].env.clone();
    second.args = vec!["--join".into(), cluster.nodes[0].peer.to_string()];
    second.start();
    cluster.nodes.push(second);
    cluster.wait_ready();
    let second = cluster.nodes[1].http;
    wait_for("a snapshot", || {
        cluster.nodes[1]
            .logs()
            .contains("installed a snapshot")
            .then_some(())
    });
    let all = read_feed(first, "0");
    // A linearizable read makes the new node apply the entries after its snapshot.
    cluster.client(2).query("/v1/stats").expect(200);
    assert!(all.len() >= 100 && read_feed(second, "0")[..all.len()] == all);

    // Write until the oldest events are evicted.
    wait_for("old events to be evicted", || {
        fill(&mut client, 500);
        let response = FeedStream::open(first, "/v1/feed?from=0", "").unwrap();
        (response.status == 410).then_some(())
    });
    let path = "/v1/feed?from=0";
    // Force a checkpoint on both nodes. That flushes pending change-feed writes, so the oldest
    // retained feed position stops changing.
    for mut client in cluster.clients() {
        client.query("/v1/stats").expect(200);
        wait_for("a checkpoint", || {
            let response = client.post("/v1/lifecycle/checkpoint", &json!({}));
            response.ok()?.is_ok().then_some(())
        });
    }
    let mut before = String::new();
    let oldest = wait_for("the oldest position to stabilise", || {
        let problem = client.get(path).unwrap().json();
        assert_eq!(problem["type"], "/problems/feed-gone");
        let oldest = problem["oldest"].as_str().unwrap().to_owned();
        let is_stable = std::mem::replace(&mut before, oldest.clone()) == oldest;
        (!read_feed(first, &oldest).is_empty() && is_stable).then_some(oldest)
    });
    // A browser's EventSource cannot read the 410 status that signals expired events, so the node
    // sends it a `reset` event instead.
    let accept = "accept: text/event-stream\r\n";
    let mut events = FeedStream::open(first, path, accept).unwrap();
    assert_eq!(events.status, 200);
    let reset = events.next().unwrap();
    assert_eq!(reset["type"], "horolog.feed.reset.v1");
    assert_eq!(reset["data"]["oldest"], oldest);
    fill(&mut client, 1);
    let next = events.next().unwrap();
    assert_eq!(next["type"], "horolog.task.submitted.v1");
    assert!(sequence(&next) > sequence(&reset));
}

#[test]
fn filters_and_resumes_feed() {
    let receiver = Receiver::start();
    let mut cluster = cluster(1).start();
    let node = cluster.nodes[0].http;
    let mut client = cluster.client(1);
    let mut labelled = task("a", now_ms(), &receiver.url);
    labelled["labels"] = json!({ "order": "17" });
    let mut followed = FeedStream::open(node, "/v1/feed?label.order=17", "").unwrap();
    assert!(followed.headers.contains("x-accel-buffering: no"));
    assert!(
        is_bookmark(&followed.next().unwrap()),
        "the first bookmark is immediate"
    );
    submit_all(&mut client, &[task("b", now_ms(), &receiver.url), labelled]);
    for kind in ["submitted", "triggered", "done"] {
        let event = followed.next().unwrap();
        assert_eq!(event["type"], format!("horolog.task.{kind}.v1"));
        assert_eq!(event["subject"], format!("{APP}/a"));
    }
    client
        .post("/v1/apps/shop/pause", &json!({ "reason": "sale" }))
        .unwrap();
    let count = |query: &str| read_feed(node, &format!("0&{query}")).len();
    wait_for("both to be done", || {
        (count("kinds=done") == 2).then_some(())
    });
    assert_eq!(count("kinds=done&id=b"), 1);
    assert_eq!(count("app=shop"), 1);
    assert_eq!(count("kinds=done,app.paused"), 3);
    let with_payload = read_feed(node, "0&payload=true&kinds=submitted&id=a");
    assert_eq!(
        with_payload[0]["data"]["task"]["target"]["http"]["url"],
        receiver.url.as_str()
    );

    // A task listing includes the change-feed position from which a client can follow later
    // changes.
    let list = client.get("/v1/tasks").unwrap();
    assert!(read_feed(node, &list.headers["horolog-index"]).is_empty());
    for (from, status) in [("x", 422), ("99999999", 422), ("0/3", 410)] {
        let response = client.get(&format!("/v1/feed?from={from}")).unwrap();
        assert_eq!(response.status, status, "{from}: {}", response.text());
    }
    let last = sequence(&with_payload[0]);
    let again = format!("last-event-id: {last}\r\n");
    let mut events = FeedStream::open(node, "/v1/feed?from=0", &again).unwrap();
    assert_eq!(
        sequence(&events.next().unwrap()),
        last,
        "Last-Event-ID overrides `from`"
    );

    let tail = |args: &[&str]| {
        let server = format!("http://{node}");
        let mut command = binary();
        let command = command.args(["task", "tail", "--server", &server, "--from", "0", "--end"]);
        let output = command.args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let printed = tail(&["--app", APP, "--kinds", "done"]);
    assert_eq!(printed.lines().count(), 2);
    assert!(
        printed.contains("done         test/a  attempt 1  node 1  status 200"),
        "{printed}"
    );
    assert!(tail(&["--json"]).lines().all(|line| line.starts_with('{')));

    // An open feed connection does not block shutdown.
    let status = cluster.node(1).terminate();
    assert!(status.success());
    assert!(followed.all(|event| is_bookmark(&event) || event["type"].is_string()));
}

#[test]
fn disabled_feed_names_its_setting() {
    let cluster = Cluster::new(1).start();
    let response = cluster.client(1).get("/v1/feed").unwrap();
    assert_eq!(response.status, 404);
    assert!(response.text().contains("feed.keep"), "{}", response.text());
    assert!(!cluster.nodes[0].dir.join("feed").exists());
}

#[test]
fn bookmark_id_has_its_kind_and_resumes() {
    let cluster = Cluster::new(1).set("HOROLOG_FEED_KEEP", "1d").start();
    let node = &cluster.nodes[0];
    let path = "/v1/feed?from=oldest&follow=false";
    let events = node.get(path).expect(200).lines();
    let id = events.last().unwrap()["id"].as_str().unwrap();
    assert!(id.ends_with("/bookmark"), "{id}");
    node.send("GET", path, &[("last-event-id", id)], &Value::Null)
        .expect(200);
}
