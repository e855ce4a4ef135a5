//! What is late, what went wrong, and what comes: questions about all tasks at once.

use serde_json::{Value, json};

use super::task::{task, with};
use crate::support::node::{Node, shared};
use crate::support::ports::closed_url;
use crate::support::receiver::{Reply, receiver};
use crate::support::{now_ms, wait_for};

fn ids(answer: &Value) -> Vec<&str> {
    let tasks = answer["tasks"].as_array().unwrap().iter();
    tasks.map(|task| task["id"].as_str().unwrap()).collect()
}

fn get(node: &Node, path: &str) -> Value {
    node.get(path).expect(200).json()
}

#[test]
fn dead_tasks_are_grouped_by_what_went_wrong_and_a_group_runs_again() {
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
    let told = get(&node, "/v1/mistakes?app=pay");
    assert_eq!(
        (&told["examined"], &told["complete"]),
        (&json!(3), &json!(true))
    );
    let most = &told["mistakes"][0];
    assert_eq!(
        (&most["tasks"], &most["example"]),
        (&json!(2), &json!("b")),
        "{told}"
    );
    assert!(
        most["target"].as_str().unwrap().ends_with("/insight/…/pay"),
        "{told}"
    );

    let group = most["id"].as_str().unwrap();
    let listed = get(&node, &format!("/v1/tasks?mistake={group}&order=time"));
    assert_eq!(ids(&listed), ["b", "a"], "the latest first");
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
fn a_due_task_that_is_not_called_is_late() {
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
    let told = get(&node, "/v1/lateness");
    let stretches = told["stretches"].as_array().unwrap().iter();
    let calls = stretches.flat_map(|one| one["late"].as_array().unwrap());
    assert_eq!(calls.filter_map(Value::as_u64).sum::<u64>(), 1, "{told}");
}

#[test]
fn a_forecast_counts_waiting_tasks_and_runs_of_schedules() {
    let node = Node::single(&[]);
    for (id, delay) in [("a", "30m"), ("b", "30m"), ("far", "3d")] {
        let later = json!({ "delay": delay });
        node.submit(&with(task("f", id, closed_url()), later));
    }
    let target = json!({ "http": { "url": closed_url() } });
    // A run that fired during the test would count as a third task.
    let start = now_ms() + 60_000;
    for (id, crons) in [("f.ten", "*/10 * * * *"), ("f.paused", "* * * * *")] {
        let schedule = json!({ "id": id, "crons": [crons], "start": start, "target": target });
        node.post("/v1/schedules", &schedule).expect(201);
    }
    node.post("/v1/schedules/f.paused/pause", &json!({}))
        .expect(200);
    let told = get(&node, "/v1/forecast?span=2h");
    let sum = |name: &str| {
        let stretches = told["stretches"].as_array().unwrap().iter();
        stretches.filter_map(|one| one[name].as_u64()).sum::<u64>()
    };
    assert_eq!(sum("tasks"), 2, "{told}");
    // The first stretch has begun, and the last may end before its time.
    assert!((11..=13).contains(&sum("runs")), "{told}");
    assert_eq!(told["next"].as_array().unwrap().len(), 1);
    assert_eq!(told["next"][0]["schedule"], "f.ten");
    node.get("/v1/forecast?span=8d").problem(422);
}

#[test]
fn tasks_are_found_by_the_beginning_of_their_ids_in_every_application() {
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
