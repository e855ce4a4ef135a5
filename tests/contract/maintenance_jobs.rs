//! Running maintenance jobs on demand, over HTTP and from the CLI.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;
use crate::support::{http_client, wait_for};

const JOBS: [&str; 4] = ["load", "watchdog", "retire", "checkpoint"];

fn delayed_task(app: &str, id: &str) -> Value {
    with(task(app, id, closed_url()), json!({ "delay": "1h" }))
}

fn run(node: &Node, job: &str) -> Value {
    let response = node.post(&format!("/v1/lifecycle/{job}"), &json!({}));
    let response = response.expect(200);
    let report = response.json();
    assert_eq!(report["index"], response.index());
    report
}

#[test]
fn each_job_returns_report() {
    let node = shared();
    for job in JOBS {
        let report = run(node, job);
        assert_eq!((&report["duty"], &report["node"]), (&json!(job), &json!(1)));
        assert!(report["index"].as_u64().unwrap() > 0, "{report}");
        assert!(report["examined"].as_u64().unwrap() >= report["handled"].as_u64().unwrap());
        assert!(report["took_ms"].as_f64().unwrap() >= 0.0);
        let text = node.cli(&["cluster", "run", job]);
        assert_eq!(text.code, Some(0), "{text:?}");
        assert!(
            text.stdout.starts_with(&format!("{job} on node 1: ")),
            "{text:?}"
        );
        let report = node.cli(&["cluster", "run", job, "--json"]).json();
        assert_eq!(report["duty"], job);
    }
}

#[test]
fn rejects_unknown_job() {
    let node = shared();
    let wrong = node.post("/v1/lifecycle/sleep", &json!({}));
    wrong.problem(404);
    assert!(wrong.text().contains("load, watchdog, retire, checkpoint"));
    http_client::send(node.http, "GET", "/v1/lifecycle/load", &[], b"").problem(405);
    node.post("/v1/lifecycle/load?fast=1", &json!({}))
        .problem(422);
    assert_eq!(node.cli(&["cluster", "run", "sleep"]).code, Some(2));
}

#[test]
fn lifecycle_endpoints_require_token() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "t0ken")]);
    for job in JOBS {
        let path = format!("/v1/lifecycle/{job}");
        node.post(&path, &json!({})).problem(401);
        let bearer = [("authorization", "Bearer t0ken")];
        node.send("POST", &path, &bearer, &json!({})).expect(200);
    }
}

#[test]
fn checkpoint_covers_earlier_writes() {
    let mut node = Node::single(&[]);
    let index = node
        .post("/v1/tasks", &delayed_task("l-check", "a"))
        .expect(201)
        .index();
    let report = run(&node, "checkpoint");
    assert!(report["index"].as_u64().unwrap() >= index, "{report}");
    assert_eq!(report["handled"], 1);
    let cluster = node.get("/v1/cluster").expect(200).json();
    assert!(
        cluster["nodes"][0]["checkpoint"].as_u64() >= Some(index),
        "the checkpoint is visible once the request returns: {cluster}"
    );
    node.crash_and_restart();
    assert_eq!(node.task("l-check", "a")["stage"], "scheduled");
}

#[test]
fn purge_removes_old_tasks_and_watchdog_ignores_waiting() {
    let settings = [
        ("HOROLOG_RETENTION_DONE", "0s"),
        ("HOROLOG_RETENTION_PERIOD", "1h"),
        ("HOROLOG_WATCHDOG_PERIOD", "1h"),
        ("HOROLOG_WATCHDOG_AFTER", "0s"),
    ];
    let node = Node::single(&settings);
    for id in ["a", "b", "c"] {
        node.post("/v1/tasks", &delayed_task("l-gone", id))
            .expect(201);
    }
    node.delete("/v1/tasks/l-gone/a").expect(200);
    node.delete("/v1/tasks/l-gone/b").expect(200);
    node.get("/v1/tasks/l-gone/a").expect(200);
    wait_for("both tasks to be purged", || {
        run(&node, "retire");
        (node.get("/v1/tasks/l-gone/b").status == 404).then_some(())
    });
    node.get("/v1/tasks/l-gone/a").problem(404);
    node.get("/v1/tasks/l-gone/c").expect(200);

    let before = run(&node, "watchdog");
    let after = run(&node, "watchdog");
    assert_eq!(after["index"], before["index"], "nothing was written");
    assert_eq!(
        (&after["examined"], &after["handled"]),
        (&json!(0), &json!(0))
    );

    let metrics = node.get("/metrics").expect(200).text();
    let value = |series: &str| -> f64 {
        let line = metrics.lines().find(|line| line.starts_with(series));
        let value = line
            .and_then(|line| line.rsplit_once(' '))
            .map(|(_, v)| v.parse());
        value
            .unwrap_or_else(|| panic!("{series}: {metrics}"))
            .unwrap()
    };
    assert_eq!(value("horolog_lifecycle_tasks_total{duty=\"retire\"}"), 2.0);
    assert_eq!(
        value("horolog_lifecycle_tasks_total{duty=\"watchdog\"}"),
        0.0
    );
    assert!(value("horolog_lifecycle_runs_total{duty=\"watchdog\"}") >= 2.0);
    assert!(value("horolog_lifecycle_runs_total{duty=\"load\"}") >= 1.0);
    assert!(value("horolog_lifecycle_last_age_seconds{duty=\"watchdog\"}") < 60.0);
    assert!(value("horolog_lifecycle_last_run_seconds{duty=\"retire\"}") < 60.0);
    assert!(value("horolog_log_entries") > 0.0);
}

#[test]
fn consistency_check_passes_on_healthy_state() {
    let node = Node::single(&[]);
    node.post("/v1/tasks", &delayed_task("l-sound", "a"))
        .expect(201);
    let schedule = json!({
        "id": "l-sound.tick", "every": "1h",
        "target": { "http": { "url": closed_url() } },
    });
    node.post("/v1/schedules", &schedule).expect(201);
    let check = node
        .post("/v1/cluster/check", &json!({}))
        .expect(200)
        .json();
    assert_eq!(check["findings"], json!([]), "{check}");
    assert_eq!(check["schedules"], 1, "{check}");
    assert!(
        check["tasks"].as_u64() >= Some(1) && check["more"] == false,
        "{check}"
    );
}
