//! Tests of consumer shard sets, through `/v1`, the legacy routes and the CLI. A set splits
//! upcoming tasks into partitions for external consumers.
//!
//! A `fill` request starts a new round, in which each partition of the tasks due within a time
//! window is handed to one consumer. A `pop` request hands out the next partition. Each test has
//! its own node, because a round covers all tasks in the cluster.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::task_helpers::{task, with};
use crate::support::node_process::Node;
use crate::support::now_ms;
use crate::support::ports::closed_url;

const APP: &str = "shards";

fn submit(node: &Node, name: &str, count: usize, due: u64) -> BTreeSet<String> {
    let ids: BTreeSet<String> = (0..count).map(|n| format!("{name}-{n:03}")).collect();
    for id in &ids {
        let task = with(task(APP, id, closed_url()), json!({ "due_at": due }));
        node.post("/v1/tasks", &task).expect(201);
    }
    ids
}

fn post(node: &Node, path: &str, body: &Value) -> (u16, Value) {
    let response = node.post(path, body);
    (response.status, response.json())
}

fn put(node: &Node, name: &str, total: u32) -> (u16, Value) {
    let path = format!("/v1/shards/{name}");
    let response = node.send("PUT", &path, &[], &json!({ "total": total }));
    (response.status, response.json())
}

#[test]
fn fills_pops_and_resizes_set() {
    let mut node = Node::single(&[]);
    let due = now_ms() + horolog::model::limits::SHARD_FILL_WINDOW.0 - 1;
    let near = submit(&node, "near", 150, due);
    // These tasks are due after the round's time window, so no consumer gets them.
    submit(&node, "far", 20, due + 3_600_000);

    assert_eq!(put(&node, "eu", 3).1["total"], 3);
    let (status, rejected) = post(&node, "/v1/shards/eu/pop", &json!({}));
    assert_eq!(
        (status, &rejected["type"]),
        (409, &json!("/problems/shard-set")),
        "{rejected}"
    );
    let (status, filled) = post(&node, "/v1/shards/eu/fill", &json!({}));
    assert_eq!(
        (status, &filled["fill"]["total"]),
        (200, &json!(3)),
        "{filled}"
    );

    // Consumers are part-way through fetching the partitions. A new partition count applies only
    // from the next `fill` request, which starts handing out all partitions again.
    let mut seen = BTreeSet::new();
    let mut take = |node: &Node, total: u64| -> Option<u64> {
        let (status, mut popped) = post(node, "/v1/shards/eu/pop?limit=20", &json!({}));
        assert_eq!((status, &popped["total"]), (200, &json!(total)), "{popped}");
        let shard = popped["shard"].as_u64()?;
        loop {
            for task in popped["tasks"].as_array().unwrap() {
                let id = task["id"].as_str().unwrap().to_owned();
                let lookup = node.get(&format!("/v1/shards/eu?app={APP}&id={id}"));
                let set = lookup.json();
                if set["total"] == total {
                    assert_eq!(set["shard"], shard, "the shard lookup agrees: {set}");
                }
                assert!(seen.insert(id), "popped twice: {task}");
            }
            let Some(next) = popped["next"].as_str() else {
                return Some(shard);
            };
            let path = format!("/v1/shards/eu/pop?shard={shard}&limit=20&cursor={next}");
            popped = post(node, &path, &json!({})).1;
        }
    };
    assert_eq!(take(&node, 3), Some(0));
    // After a restart, the node still knows which partitions it has handed out.
    node.crash_and_restart();
    assert_eq!(put(&node, "eu", 8).0, 200);
    assert_eq!((take(&node, 3), take(&node, 3)), (Some(1), Some(2)));
    assert_eq!(take(&node, 3), None, "all shards were popped");
    assert_eq!(seen, near, "exactly the tasks within the window");

    // The next `fill` request splits the tasks into the new number of partitions, and includes
    // those submitted since the previous one.
    let more = submit(&node, "more", 30, due);
    assert_eq!(
        post(&node, "/v1/shards/eu/fill", &json!({ "window": "5m" })).0,
        200
    );
    seen.clear();
    let mut take = |node: &Node| -> Option<u64> {
        let (_, popped) = post(node, "/v1/shards/eu/pop?limit=1000", &json!({}));
        let tasks = popped["tasks"].as_array().unwrap();
        let ids = tasks
            .iter()
            .map(|task| task["id"].as_str().unwrap().to_owned());
        ids.for_each(|id| assert!(seen.insert(id)));
        popped["shard"].as_u64()
    };
    let shards: Vec<_> = (0..9).map(|_| take(&node)).collect();
    assert_eq!(shards, (0..8).map(Some).chain([None]).collect::<Vec<_>>());
    assert_eq!(seen, near.union(&more).cloned().collect());
}

#[test]
fn rejects_default_set_changes_and_bad_input() {
    let node = Node::single(&[]);
    let (status, rejected) = put(&node, "default", 128);
    assert_eq!(status, 409, "{rejected}");
    let detail = rejected["detail"].as_str().unwrap();
    assert!(
        detail.contains("64 shards") && detail.contains("create another set"),
        "{detail}"
    );
    for (name, total, status) in [
        ("a%20b", 3, 422),
        ("a", 0, 422),
        ("a", 4_097, 422),
        ("a", 70_000, 422),
    ] {
        assert_eq!(put(&node, name, total).0, status, "{name} {total}");
    }
    for (path, status) in [
        ("/v1/shards/nobody", 404),
        ("/v1/shards/default?app=a", 422),
        ("/v1/shards/default?app=a&id=%20", 422),
    ] {
        assert_eq!(node.get(path).status, status, "{path}");
    }
    for (path, status) in [
        ("/v1/shards/nobody/fill", 404),
        ("/v1/shards/nobody/pop", 404),
        ("/v1/shards/nobody/pop?shard=0", 404),
        ("/v1/shards/default/pop?shard=0", 409),
        ("/v1/shards/default/pop?cursor=YS9i", 422),
    ] {
        assert_eq!(post(&node, path, &json!({})).0, status, "{path}");
    }
    assert_eq!(post(&node, "/v1/shards/default/fill", &json!({})).0, 200);
    assert_eq!(
        post(&node, "/v1/shards/default/pop?shard=64", &json!({})).0,
        422
    );
    node.delete("/v1/shards/default").problem(409);
}

#[test]
fn legacy_routes_use_envelope() {
    let node = Node::single(&[]);
    submit(
        &node,
        "a",
        1,
        now_ms() + horolog::model::limits::SHARD_FILL_WINDOW.0 - 1,
    );
    let data = |node: &Node, path: &str, body: &Value| -> Value {
        let (status, envelope) = post(node, path, body);
        assert_eq!((status, &envelope["code"]), (200, &json!(0)), "{envelope}");
        envelope["data"].clone()
    };
    let created = data(
        &node,
        "/shard/create",
        &json!({ "k": "orders", "total": 1 }),
    );
    assert_eq!(created, json!({ "k": "orders", "total": 1 }));
    data(&node, "/shard/fill", &json!({ "id": "orders" }));
    let popped = node.get("/shard/pop?id=orders&limit=5").json();
    let data_ = &popped["data"];
    assert_eq!(
        data_["shard"],
        json!({ "total": 1, "current": 0 }),
        "{popped}"
    );
    assert_eq!(
        (&data_["tasks"][0]["uuid"], &data_["tasks"][0]["stageName"]),
        (&json!("a-000"), &json!("INIT"))
    );
    let empty = node.get("/shard/pop?id=orders&limit=5").json();
    assert_eq!(empty["data"]["shard"]["current"], Value::Null, "{empty}");
    // If a request names no consumer shard set, `/shard/fill` restarts the handing out of
    // partitions in every set, and `/shard/pop` takes a partition from the set `default`.
    data(&node, "/shard/fill", &json!({}));
    let popped = node.get("/shard/pop").json();
    assert_eq!(
        popped["data"]["shard"],
        json!({ "total": 64, "current": 0 })
    );
    let rejected = node.get("/shard/pop?id=nobody");
    assert_eq!(
        (rejected.status, &rejected.json()["success"]),
        (404, &json!(false))
    );
}

#[test]
fn cli_manages_shard_sets() {
    let node = Node::single(&[]);
    let cases: [(&[&str], &str); 7] = [
        (&["make", "eu", "4"], "eu"),
        (&["fill", "eu", "--window", "1m"], "eu"),
        (&["pop", "eu"], "shard 0 of 4"),
        (
            &["pop", "eu", "--shard", "3", "--limit", "5"],
            "shard 3 of 4",
        ),
        (&["hit", "default", "shop", "order-17"], "shard 17 of 64"),
        (&["list"], "default"),
        (&["remove", "eu"], "deleted eu"),
    ];
    for (args, expected) in cases {
        let output = node.cli(&[&["shards"][..], args].concat());
        assert!(
            output.code == Some(0) && output.stdout.contains(expected),
            "{args:?}: {output:?}"
        );
    }
    let output = node.cli(&["shards", "make", "default", "3"]);
    assert!(
        output.code == Some(1) && output.stderr.contains("determines task placement"),
        "{output:?}"
    );
}
