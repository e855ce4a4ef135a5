//! Worker leases across restarts, abandoned polls, cancels and scoped tokens.

mod restarts;

use serde_json::{Value, json};
use std::io::Write as _;
use std::net::{Shutdown, TcpStream};

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::Node;
use crate::support::{now_ms, sleep_until, wait_for};

/// Names of the test queues. There are enough that each of three nodes is responsible for some.
const QUEUES: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];

/// Sends an idempotent request, repeating it while the cluster is unavailable.
#[track_caller]
fn request(node: &Node, method: &str, path: &str, body: &Value) -> Value {
    let response = wait_for(path, || {
        Some(node.send(method, path, &[], body)).filter(|response| response.status < 500)
    });
    assert!(response.is_ok(), "{path}: {}", response.text());
    response.json()
}

fn configure(node: &Node, queue: &str, lease: &str) {
    let settings = json!({ "lease": lease, "per_key": { "concurrency": 1 } });
    request(node, "PUT", &format!("/v1/queues/{queue}"), &settings);
}

fn submit(node: &Node, queue: &str, id: &str) {
    let task = json!({ "app": "shop", "id": id, "target": { "queue": queue, "key": "k" },
        "retry": { "attempts": 2, "backoff": { "fixed": "10ms" } } });
    request(node, "POST", "/v1/tasks", &task);
}

fn poll(node: &Node, worker: &str, queue: &str) -> Option<Value> {
    let poll = json!({ "worker": worker, "queues": [queue], "wait": "300ms" });
    request(node, "POST", "/v1/leases", &poll)["tasks"]
        .get(0)
        .cloned()
}

fn lease(node: &Node, worker: &str, queue: &str) -> Value {
    wait_for("a lease", || poll(node, worker, queue))
}

fn extend(node: &Node, worker: &str, task: &Value, progress: u64) -> Value {
    let body =
        json!({ "worker": worker, "leases": [{ "lease": task["lease"], "progress": progress }] });
    request(node, "POST", "/v1/leases/extend", &body)["leases"][0].take()
}

fn settle(node: &Node, task: &Value, mut outcome: Value) -> Value {
    outcome["lease"] = task["lease"].clone();
    request(
        node,
        "POST",
        "/v1/leases/settle",
        &json!({ "leases": [outcome] }),
    )["leases"][0]
        .take()
}

fn until_ms(task: &Value) -> u64 {
    let until: jiff::Timestamp = task["until"].as_str().unwrap().parse().unwrap();
    until.as_millisecond() as u64
}

/// Starts a long poll whose response is never read, and returns once it is waiting.
fn open_poll(node: &Node, queue: &str) -> TcpStream {
    let body = json!({ "worker": "absent", "queues": [queue], "wait": "30s" }).to_string();
    let mut stream = TcpStream::connect(node.http).unwrap();
    let head = "POST /v1/leases HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
    write!(
        stream,
        "{head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    wait_for("the poll to wait", || {
        let view = node.get(&format!("/v1/queues/{queue}")).json();
        (view["waiting_workers"].as_u64()? > 0).then_some(())
    });
    stream
}

#[test]
fn abandoned_polls_receive_no_tasks() {
    let mut cluster = Cluster::new(3).start();
    for how in ["disconnect", "terminate", "kill"] {
        let leader = cluster.wait_ready();
        let polled = leader % 3 + 1;
        let queues = QUEUES.map(|queue| format!("{how}-{queue}"));
        let mut polls = Vec::new();
        for queue in &queues {
            // Use long leases, so that a task wrongly leased to the abandoned poll stays leased
            // until the test ends.
            configure(cluster.node(leader), queue, "1h");
            polls.push(open_poll(cluster.node(polled), queue));
        }
        match how {
            "terminate" => assert!(cluster.node(polled).terminate().success()),
            "kill" => cluster.node(polled).kill(),
            // Shut the socket down explicitly. Dropping it sends no FIN while a process that
            // another test is spawning still holds a copy of it.
            _ => {
                for poll in polls.drain(..) {
                    poll.shutdown(Shutdown::Both).unwrap();
                }
            }
        }
        let node = cluster.node(leader);
        queues.iter().for_each(|queue| submit(node, queue, queue));
        for queue in &queues {
            let task = lease(node, "healthy", queue);
            let failed = settle(node, &task, json!({ "ok": false }));
            assert_ne!(failed["stage"], "dead", "{queue} lost one of two attempts");
        }
        if how == "terminate" {
            cluster.node(polled).start();
        }
    }
}

#[test]
fn first_lease_lasts_as_long_as_the_queue_sets() {
    let node = Node::single(&[]);
    for (setting, expected_ms) in [
        (None, 10_000),
        (Some("5s"), 10_000),
        (Some("30s"), 30_000),
        (Some("10m"), 600_000),
    ] {
        let queue = setting.unwrap_or("default");
        setting.inspect(|lease| configure(&node, queue, lease));
        submit(&node, queue, queue);
        let before = now_ms();
        let granted = until_ms(&lease(&node, "w", queue)) - expected_ms;
        assert!((before..=now_ms()).contains(&granted), "{queue}");
    }
}

#[test]
fn cancelled_task_occupies_its_key_until_settled() {
    let mut node = Node::single(&[]);
    configure(&node, "q", "1h");
    submit(&node, "q", "first");
    let first = lease(&node, "w-1", "q");
    submit(&node, "q", "second");
    node.delete("/v1/tasks/shop/first").expect(200);
    let extended = extend(&node, "w-1", &first, 0);
    assert_eq!(extended["lost"], "cancelled");
    assert_eq!(extended["revoked"], true);
    assert_eq!(poll(&node, "w-2", "q"), None);

    node.crash_and_restart();
    assert_eq!(poll(&node, "w-2", "q"), None, "replayed from the log");
    request(&node, "POST", "/v1/lifecycle/checkpoint", &json!({}));
    node.crash_and_restart();
    assert_eq!(poll(&node, "w-2", "q"), None, "loaded from a checkpoint");

    assert_eq!(settle(&node, &first, json!({}))["lost"], "cancelled");
    assert_eq!(extend(&node, "w-1", &first, 0).get("revoked"), None);
    assert_eq!(lease(&node, "w-2", "q")["id"], "second");
}

#[test]
fn cancelled_task_frees_its_key_when_the_lease_expires() {
    let node = Node::single(&[]);
    configure(&node, "q", "5s");
    submit(&node, "q", "first");
    let first = lease(&node, "w-1", "q");
    node.delete("/v1/tasks/shop/first").expect(200);
    submit(&node, "q", "second");
    assert_eq!(lease(&node, "w-2", "q")["id"], "second");
    assert!(now_ms() >= until_ms(&first));
}

#[test]
fn progress_reaches_the_next_attempt() {
    let mut node = Node::single(&[]);
    configure(&node, "q", "1h");
    submit(&node, "q", "export");
    let mut task = lease(&node, "w-0", "q");
    for (step, how) in (0..).zip(["release", "fail", "deregister", "restart"]) {
        let worker = format!("w-{step}");
        assert!(extend(&node, &worker, &task, step)["until"].is_string());
        if how == "restart" {
            node.terminate();
            node.start();
            node.wait_ready();
        }
        match how {
            "release" => settle(&node, &task, json!({ "release": true })),
            "fail" => settle(&node, &task, json!({ "ok": false })),
            _ => node
                .delete(&format!("/v1/workers/{worker}"))
                .expect(200)
                .json(),
        };
        task = lease(&node, &format!("w-{}", step + 1), "q");
        assert_eq!(task["progress"], step, "{how}");
    }
}

#[test]
fn repeated_request_does_not_return_a_released_lease() {
    let node = Node::single(&[]);
    configure(&node, "q", "1h");
    submit(&node, "q", "a");
    let poll = json!({ "worker": "w-1", "queues": ["q"], "request": "r" });
    let fetch = || {
        request(&node, "POST", "/v1/leases", &poll)["tasks"]
            .get(0)
            .cloned()
    };
    let task = wait_for("a lease", fetch);
    settle(&node, &task, json!({ "release": true }));
    lease(&node, "w-2", "q");
    assert_eq!(fetch(), None);
}

#[test]
fn repeated_request_returns_its_lease_from_any_owner() {
    let mut cluster = Cluster::new(3).start();
    let node = cluster.node(1);
    for queue in QUEUES {
        let settings = json!({ "lease": "1h" });
        request(node, "PUT", &format!("/v1/queues/{queue}"), &settings);
        for n in 0..20 {
            submit(node, queue, &format!("{queue}-{n}"));
        }
    }
    // Repeating a poll with the same request id must return the same worker lease. That must hold
    // although each poll asks the nodes that own the queues in a random order, and all of them have
    // other tasks to offer.
    for n in 0..20 {
        let poll = json!({ "worker": "w", "queues": QUEUES, "request": n.to_string() });
        let fetch = || request(node, "POST", "/v1/leases", &poll)["tasks"][0]["lease"].take();
        let first = wait_for("a lease", || Some(fetch()).filter(Value::is_string));
        assert_eq!(fetch(), first);
    }
}

#[test]
fn overlapping_tries_of_a_request_get_the_same_lease() {
    let node = Node::single(&[]);
    request(&node, "PUT", "/v1/queues/q", &json!({ "lease": "1h" }));
    for n in 0..40 {
        submit(&node, "q", &n.to_string());
    }
    for n in 0..10 {
        let poll =
            json!({ "worker": "w", "queues": ["q"], "wait": "30s", "request": n.to_string() });
        let fetch = || request(&node, "POST", "/v1/leases", &poll)["tasks"].take();
        let [first, second] = std::thread::scope(|scope| {
            [scope.spawn(fetch), scope.spawn(fetch)].map(|poll| poll.join().unwrap())
        });
        assert_eq!(first.as_array().unwrap().len(), 1);
        assert_eq!(first, second);
    }
}

#[test]
fn scoped_token_cannot_touch_another_applications_worker() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "admin")]);
    let send = |token: &str, method: &str, path: &str, body: Value| {
        node.send(
            method,
            path,
            &[("authorization", &format!("Bearer {token}"))],
            &body,
        )
    };
    let poll = |token: &str| {
        let poll = json!({ "worker": "w", "queues": ["q"], "request": "r", "wait": "30s" });
        send(token, "POST", "/v1/leases", poll)
    };
    send("admin", "PUT", "/v1/queues/q", json!({ "lease": "1h" })).expect(200);
    let [bank, shop] = ["bank", "shop"].map(|app| {
        let wanted = json!({ "name": app, "role": "manage", "apps": [app] });
        let created = send("admin", "POST", "/v1/tokens", wanted)
            .expect(201)
            .json();
        let token = created["token"].as_str().unwrap().to_owned();
        let task = json!({ "app": app, "id": "a", "target": { "queue": "q" } });
        send(&token, "POST", "/v1/tasks", task).expect(201);
        assert_eq!(
            poll(&token).json()["tasks"][0]["app"],
            app,
            "the same worker name and request id"
        );
        token
    });
    let left = send(&shop, "DELETE", "/v1/workers/w", Value::Null);
    assert_eq!(left.expect(200).json()["released"], 1);
    poll(&shop).expect(410);
    assert_eq!(poll(&bank).expect(200).json()["tasks"][0]["attempt"], 1);
}

#[test]
fn paused_tasks_expire_across_a_restart() {
    let mut node = Node::single(&[]);
    let receiver = Receiver::start();
    request(&node, "POST", "/v1/apps/shop/pause", &json!({}));
    let due_at = now_ms();
    let expires_at = now_ms() + 3_000;
    let http = json!({ "http": { "url": receiver.url("/hook") } });
    for (id, target) in [("http", http), ("queue", json!({ "queue": "q" }))] {
        let task = json!({ "app": "shop", "id": id, "due_at": due_at, "expires_at": expires_at, "target": target });
        request(&node, "POST", "/v1/tasks", &task);
    }
    node.crash_and_restart();
    sleep_until(expires_at);
    request(&node, "POST", "/v1/apps/shop/resume", &json!({}));
    assert_eq!(poll(&node, "w", "q"), None);
    for id in ["http", "queue"] {
        let outcome = wait_for("the task to end", || {
            node.get(&format!("/v1/tasks/shop/{id}")).json()["outcome"]
                .as_str()
                .map(str::to_owned)
        });
        assert_eq!(outcome, "expired", "{id}");
    }
    assert_eq!(receiver.count(), 0);
}
