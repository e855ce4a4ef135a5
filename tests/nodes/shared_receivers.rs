//! Receivers that many tasks or all nodes share: bad tasks do not stop good ones, and an endpoint's
//! settings hold for the cluster.

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::node_process::Node;
use crate::support::task_helpers::{submit_all, task, wait_all_done};
use crate::support::{now_ms, wait_for};

fn put_endpoint(node: &Node, settings: &Value) {
    let app = task("", 0, "")["app"].take();
    let path = format!("/v1/apps/{}/endpoints/api", app.as_str().unwrap());
    wait_for("the endpoint", || {
        node.send("PUT", &path, &[], settings).is_ok().then_some(())
    });
}

fn tasks(prefix: &str, count: usize, url: &str) -> Vec<Value> {
    let one = |n| {
        let mut task = task(&format!("{prefix}{n}"), now_ms(), url);
        task["labels"] = json!({ "key": task["id"] });
        task
    };
    (0..count).map(one).collect()
}

#[test]
fn healthy_tasks_pass_a_breaker_that_bad_tasks_have_opened() {
    for has_endpoint in [false, true] {
        let node = Node::single(&[
            ("HOROLOG_CALLBACKS_BREAKER_OPEN", "1h"),
            ("HOROLOG_CALLBACKS_BREAKER_OPEN_MAX", "1h"),
        ]);
        let receiver = Receiver::start();
        if has_endpoint {
            let per_key = json!({ "label": "key", "ordered": true });
            put_endpoint(&node, &json!({ "url": receiver.url, "per_key": per_key }));
        }
        let mut bad = tasks("bad", 40, &receiver.url);
        for task in &mut bad {
            receiver.script(task["id"].as_str().unwrap(), vec![Reply::Status(500)]);
            task["retry"] = json!({ "attempts": 1_000, "backoff": { "fixed": "100ms" } });
        }
        let client = &mut node.client();
        submit_all(client, &bad);
        wait_for("the breaker to open", || {
            (node.get("/v1/targets").json()["targets"][0]["breaker"] == "open").then_some(())
        });
        for good in tasks("good", 10, &receiver.url) {
            submit_all(client, std::slice::from_ref(&good));
            wait_for("a healthy task", || {
                receiver
                    .delivery_counts()
                    .get(good["id"].as_str()?)
                    .copied()
            });
        }
    }
}

#[test]
fn endpoint_concurrency_may_exceed_the_limit_per_target() {
    let node = Node::single(&[]);
    let receiver = Receiver::start();
    let url = receiver.on("/api", |_| Reply::Hang);
    put_endpoint(&node, &json!({ "url": url, "concurrency": 150 }));
    let mut tasks = tasks("t", 150, &url);
    for task in &mut tasks {
        task["target"]["http"]["timeout"] = json!("10m");
    }
    submit_all(&mut node.client(), &tasks);
    receiver.wait_tasks(150);
}

#[test]
fn cluster_uses_one_oauth2_token() {
    let cluster = Cluster::new(3).start();
    let receiver = Receiver::start();
    let token_url = receiver.on("/token", |n| {
        let token = json!({ "access_token": format!("token-{n}"), "token_type": "Bearer" });
        Reply::Body(200, token.to_string().into())
    });
    let client = json!({ "token_url": token_url, "client_id": "a", "client_secret": "b" });
    let url = receiver.url("/api");
    let settings = json!({ "url": url, "credentials": { "oauth2": client } });
    put_endpoint(&cluster.nodes[0], &settings);
    submit_all(&mut cluster.client(2), &tasks("t", 60, &url));
    wait_all_done(cluster.clients(), 60);
    assert_eq!(receiver.seen("/token").len(), 1);
}

/// The third node's requests are slow but never wait, so it shows a limit only if it has heard of one.
/// It leaves that limit again after two samples.
#[test]
fn node_adopts_the_limit_that_others_have_found_for_a_long_queue() {
    let cluster = Cluster::new(3).start();
    let receiver = Receiver::start();

    let free_at = Cell::new(0);
    let url = receiver.on_request("/mails", move |request| {
        if request.number("horolog-node") == 3 {
            return Reply::Status(200).after(Duration::from_secs(2));
        }

        // A single worker serves the others.
        let now = now_ms();
        free_at.set(free_at.get().max(now) + 50);
        Reply::Status(200).after(Duration::from_millis(free_at.get() - now))
    });

    let due = now_ms() + 2_000;
    let mails = (0..3_000).map(|number| task(&format!("mail-{number}"), due, &url));
    submit_all(&mut cluster.client(1), &Vec::from_iter(mails));

    wait_for("the third node to keep the queue short", || {
        let targets = cluster.nodes[0].get("/v1/targets").json();
        let mut holds = targets["holds"].as_array()?.iter();
        let is_adopted = holds.any(|hold| {
            let explanation = hold["explanation"].as_str().unwrap_or_default();
            hold["node"] == 3 && explanation.contains("wait in the receiver's queue")
        });
        is_adopted.then_some(())
    });
}
