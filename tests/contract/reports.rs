//! Reports across all tasks: error groups, late tasks, the forecast and search by id prefix.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;
use crate::support::{now_ms, wait_for};

fn ids(response: &Value) -> Vec<&str> {
    let tasks = response["tasks"].as_array().unwrap().iter();
    tasks.map(|task| task["id"].as_str().unwrap()).collect()
}

fn get(node: &Node, path: &str) -> Value {
    node.get(path).expect(200).json()
}

#[test]
fn groups_dead_tasks_by_error_and_reruns_group() {
    let node = Node::single(&[("HOROLOG_CALLBACKS_BREAKER_PERCENT", "0")]);
    let once = json!({ "retry": { "attempts": 1 } });
    let bad = receiver().on("/insight/710001/pay", |_| Reply::Status(500));
    let other = receiver().on("/insight/other", |_| Reply::Status(404));
    let again = receiver().on("/insight/710002/pay", |n| {
        Reply::Status(if n == 0 { 500 } else { 200 })
    });
    for (id, url) in [("a", &bad), ("b", &again), ("c", &other)] {
        node.submit(&with(task("pay", id, url), once.clone()));
        node.wait_stage("pay", id, "dead");
    }
    let report = get(&node, "/v1/mistakes?app=pay");
    assert_eq!(
        (&report["examined"], &report["complete"]),
        (&json!(3), &json!(true))
    );
    let largest = &report["mistakes"][0];
    assert_eq!(
        (&largest["tasks"], &largest["example"]),
        (&json!(2), &json!("b")),
        "{report}"
    );
    assert!(
        largest["target"]
            .as_str()
            .unwrap()
            .ends_with("/insight/…/pay"),
        "{report}"
    );

    let group = largest["id"].as_str().unwrap();
    let listed = get(&node, &format!("/v1/tasks?mistake={group}&order=time"));
    assert_eq!(ids(&listed), ["b", "a"], "newest first");
    let bulk = |dry: bool| {
        let run = json!({ "filter": { "mistake": group }, "action": "run", "dry_run": dry });
        node.post("/v1/tasks/bulk", &run).expect(200).json()
    };
    assert_eq!(bulk(true)["changed"], 2);
    assert_eq!(ids(&get(&node, "/v1/tasks?stage=dead")).len(), 3);
    assert_eq!(bulk(false)["changed"], 2);
    node.wait_stage("pay", "b", "done");
    assert_eq!(node.task("pay", "c")["stage"], "dead");

    for bad in [
        "mistake=nothing",
        "order=time",
        "order=size",
        "stage=accepted&order=time",
    ] {
        node.get(&format!("/v1/tasks?{bad}")).problem(422);
    }
}

#[test]
fn reports_undelivered_due_task_as_late() {
    let node = Node::single(&[]);
    node.post("/v1/apps/store/pause", &json!({})).expect(200);
    let url = receiver().on("/insight/late", |_| Reply::Status(200));
    node.submit(&task("store", "pick", &url));
    let late = wait_for("a late task", || {
        let late = get(&node, "/v1/late?by=50ms");
        (late["count"] == 1).then_some(late)
    });
    assert_eq!(ids(&late), ["pick"]);
    assert_eq!(get(&node, "/v1/late?by=1h")["count"], 0);
    node.post("/v1/apps/store/resume", &json!({})).expect(200);
    node.wait_stage("store", "pick", "done");
    assert_eq!(get(&node, "/v1/late?by=50ms")["count"], 0);
    let report = get(&node, "/v1/lateness");
    let buckets = report["stretches"].as_array().unwrap().iter();
    let calls = buckets.flat_map(|bucket| bucket["late"].as_array().unwrap());
    assert_eq!(calls.filter_map(Value::as_u64).sum::<u64>(), 1, "{report}");
}

#[test]
fn forecast_counts_tasks_and_schedule_runs() {
    let node = Node::single(&[]);
    for (id, delay) in [("a", "30m"), ("b", "30m"), ("far", "3d")] {
        let later = json!({ "delay": delay });
        node.submit(&with(task("f", id, closed_url()), later));
    }
    let target = json!({ "http": { "url": closed_url() } });
    // Start the schedules in a minute: a run that fired during the test would add to the forecast's
    // task count.
    let start = now_ms() + 60_000;
    for (id, crons) in [("f.ten", "*/10 * * * *"), ("f.paused", "* * * * *")] {
        let schedule = json!({ "id": id, "crons": [crons], "start": start, "target": target });
        node.post("/v1/schedules", &schedule).expect(201);
    }
    node.post("/v1/schedules/f.paused/pause", &json!({}))
        .expect(200);
    let report = get(&node, "/v1/forecast?span=2h");
    let sum = |name: &str| {
        let buckets = report["stretches"].as_array().unwrap().iter();
        buckets
            .filter_map(|bucket| bucket[name].as_u64())
            .sum::<u64>()
    };
    assert_eq!(sum("tasks"), 2, "{report}");
    // Expect 12 runs, give or take one: the forecast's first time bucket has already started, and
    // its last may be cut short.
    assert!((11..=13).contains(&sum("runs")), "{report}");
    assert_eq!(report["next"].as_array().unwrap().len(), 1);
    assert_eq!(report["next"][0]["schedule"], "f.ten");
    node.get("/v1/forecast?span=8d").problem(422);
}

#[test]
fn finds_tasks_by_id_prefix_across_apps() {
    let node = shared();
    for (app, id) in [
        ("i-one", "insight-1"),
        ("i-two", "insight-12"),
        ("i-two", "other"),
    ] {
        node.submit(&with(task(app, id, closed_url()), json!({ "delay": "1h" })));
    }
    assert_eq!(
        ids(&get(node, "/v1/tasks?id=insight-1")),
        ["insight-1", "insight-12"]
    );
    assert_eq!(
        ids(&get(node, "/v1/tasks?id=insight-1&app=i-two")),
        ["insight-12"]
    );
    let stats = get(node, "/v1/stats?apps=1000");
    let mut apps = stats["apps"].as_array().unwrap().iter();
    let own = apps.find(|app| app["app"] == "i-two").unwrap();
    assert_eq!(own["tasks"]["scheduled"], 2);
}
