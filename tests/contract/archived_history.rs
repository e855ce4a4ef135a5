//! Archived history: after a task is purged, its id is free and its history can still be read.

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::{Node, cli};
use crate::support::wait_for;

/// Waits until the task has been purged.
fn wait_purged(node: &Node, app: &str, id: &str) {
    wait_for(&format!("{app}/{id} to be purged"), || {
        (node.get(&path(app, id)).status == 404).then_some(())
    });
}

fn events(node: &Node, app: &str, id: &str) -> Value {
    let route = format!("{}/events", path(app, id));
    node.get(&route).expect(200).json()
}

/// Returns the value of a gauge from `/metrics`.
fn gauge(node: &Node, name: &str) -> u64 {
    let page = node.get("/metrics").expect(200).text();
    let line = page.lines().find(|line| line.starts_with(name)).unwrap();
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

fn kinds(response: &Value) -> Vec<&str> {
    let events = response["events"].as_array().unwrap().iter();
    events.map(|e| e["kind"].as_str().unwrap()).collect()
}

#[test]
fn history_survives_purge_and_crash() {
    let mut node = Node::single(&[
        ("HOROLOG_RETENTION_DONE", "1s"),
        ("HOROLOG_HISTORY_RETENTION", "1h"),
        ("HOROLOG_STORE_CHECKPOINT_AGE", "1s"),
    ]);
    let url = receiver().url("/past");
    node.submit(&task("past", "a", &url));
    wait_purged(&node, "past", "a");
    let all_kinds = ["submitted", "triggered", "done"];
    let history = events(&node, "past", "a");
    assert_eq!(history["retired"], true);
    let archived = &history["task"];
    assert_eq!(
        (&archived["app"], &archived["id"]),
        (&json!("past"), &json!("a"))
    );
    assert_eq!(archived["stage"], "done");
    assert!(archived["finished_at"].is_string() && archived["outcome"].is_string());
    assert_eq!(kinds(&history), all_kinds);
    assert!(history.get("past").is_none());
    assert_eq!(node.subresource("past", "a", "attempts")[0]["status"], 200);
    assert!(node.explanation("past", "a").contains("HTTP 200"));
    for (verb, expected) in [("history", "done"), ("explain", "HTTP 200")] {
        let output = node.cli(&["task", verb, "past", "a"]);
        assert!(
            output.stdout.contains("Purged or replaced task: done"),
            "{output:?}"
        );
        assert!(output.stdout.contains(expected), "{output:?}");
    }
    wait_for("the history to be stored", || {
        (gauge(&node, "horolog_history_tasks ") == 1).then_some(())
    });
    assert!(gauge(&node, "horolog_history_bytes ") > 100);

    node.crash_and_restart();
    node.get(&path("past", "a")).problem(404);
    assert_eq!(events(&node, "past", "a"), history);

    // After the id is reused, the response describes the new task, and shows the purged one in its
    // `past` field.
    node.submit(&with(task("past", "a", &url), json!({ "delay": "1h" })));
    let both = events(&node, "past", "a");
    assert_eq!(kinds(&both), ["submitted"]);
    assert!(both.get("retired").is_none() && both.get("task").is_none());
    let former = both["past"].as_array().unwrap();
    assert_eq!(former.len(), 1);
    assert_eq!(
        (&former[0], kinds(&former[0])),
        (&history, all_kinds.to_vec())
    );

    let dir = node.crash();
    let dir = dir.to_str().unwrap();
    let output = cli(&["log", "export", dir, "--history"], &[]);
    assert_eq!(output.code, Some(0), "{output:?}");
    let lines = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap());
    let lines: Vec<Value> = lines
        .filter(|line: &Value| line["retired"] == true)
        .collect();
    assert_eq!(lines.len(), all_kinds.len(), "{output:?}");
    for (line, event) in lines.iter().zip(history["events"].as_array().unwrap()) {
        assert_eq!((&line["app"], &line["id"]), (&json!("past"), &json!("a")));
        assert_eq!(&line["event"], event);
    }
    let output = cli(&["log", "verify", dir], &[]);
    assert_eq!((output.code, &*output.stdout), (Some(0), ""), "{output:?}");
    assert!(output.stderr.contains("1 purged task at"), "{output:?}");
}

#[test]
fn history_expires_after_retention() {
    let mut node = Node::single(&[
        ("HOROLOG_RETENTION_DONE", "1s"),
        ("HOROLOG_HISTORY_RETENTION", "1h"),
    ]);
    node.submit(&task("past-age", "a", &receiver().url("/past-age")));
    wait_purged(&node, "past-age", "a");
    assert_eq!(events(&node, "past-age", "a")["retired"], true);

    // Shorten the retention only now, so that the check above does not race against it.
    node.env
        .push(("HOROLOG_HISTORY_RETENTION".into(), "2s".into()));
    node.crash_and_restart();
    wait_for("the history to expire", || {
        let route = format!("{}/events", path("past-age", "a"));
        (node.get(&route).status == 404).then_some(())
    });
    node.get(&path("past-age", "a")).problem(404);
}

#[test]
fn history_over_limit_evicts_oldest() {
    const MAX_BYTES: u64 = 4_000;
    let node = Node::single(&[
        ("HOROLOG_RETENTION_DONE", "1s"),
        ("HOROLOG_HISTORY_RETENTION", "1h"),
        ("HOROLOG_HISTORY_MAX_BYTES", &MAX_BYTES.to_string()),
        ("HOROLOG_STORE_CHECKPOINT_AGE", "1s"),
    ]);
    let url = receiver().url("/past-bytes");
    let ids: Vec<String> = (0..20).map(|n| format!("t{n:02}")).collect();
    for id in &ids {
        node.submit(&task("past-bytes", id, &url));
        wait_for("the task to complete", || {
            let found = node.get(&path("past-bytes", id));
            (found.status == 404 || found.json()["stage"] == "done").then_some(())
        });
    }
    ids.iter()
        .for_each(|id| wait_purged(&node, "past-bytes", id));
    wait_for("the stored history to fit the limit", || {
        let bytes = gauge(&node, "horolog_history_bytes ");
        (bytes > 0 && bytes <= MAX_BYTES && gauge(&node, "horolog_history_tasks ") < 20)
            .then_some(())
    });
    let has_history = |id: &String| {
        let events = format!("{}/events", path("past-bytes", id));
        node.get(&events).status == 200
    };
    // Wait for the pruning itself. The history metrics alone are not enough, because they can reach
    // their expected values before all histories are stored.
    wait_for("the oldest history to be pruned", || {
        (!has_history(&ids[0])).then_some(())
    });
    // Check the tasks newest first. The oldest histories are pruned first, so pruning during this
    // loop cannot make a newer history appear missing while an older one is present.
    let mut retained: Vec<bool> = ids.iter().rev().map(has_history).collect();
    retained.reverse();
    assert!(
        retained.is_sorted() && !retained[0] && retained[19],
        "{retained:?}"
    );
}
