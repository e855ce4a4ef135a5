//! Fixed delays, self-deletion, run limits, `cancel_runs`, default timeouts, search and count limits.

use serde_json::{Value, json};
use std::time::Duration;

use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::schedule_helpers::{timestamp_ms, with};
use crate::support::{now_ms, wait_for};

fn definition(id: &str, fields: Value) -> Value {
    let url = receiver().url(&format!("/{id}"));
    with(
        json!({ "id": id, "target": { "http": { "url": url } } }),
        fields,
    )
}

fn create(id: &str, fields: Value) -> Value {
    shared()
        .post("/v1/schedules", &definition(id, fields))
        .expect(201)
        .json()
}

fn read(id: &str) -> Value {
    shared()
        .get(&format!("/v1/schedules/{id}"))
        .expect(200)
        .json()
}

fn wait_state(id: &str, state: &str) -> Value {
    wait_for(&format!("{id} to be {state} and idle"), || {
        Some(read(id)).filter(|s| s["state"] == state && s["running"] == 0)
    })
}

/// Returns the run history, oldest first.
fn fires(id: &str) -> Vec<Value> {
    let page = shared().get(&format!("/v1/schedules/{id}/fires")).json();
    page["fires"]
        .as_array()
        .unwrap()
        .iter()
        .rev()
        .cloned()
        .collect()
}

#[test]
fn fixed_delay_counts_from_the_end_of_the_run() {
    let id = "options.delay";
    receiver().on(&format!("/{id}"), |_| {
        Reply::Status(200).after(Duration::from_millis(300))
    });
    let created = create(id, json!({ "fixed_delay": "1s", "max_runs": 3 }));
    assert_eq!(
        (&created["fixed_delay"], &created["every"]),
        (&json!("1s"), &Value::Null)
    );
    wait_state(id, "finished");
    let fires = fires(id);
    assert_eq!(fires.len(), 3);
    assert_eq!(
        timestamp_ms(&fires[0]["planned"]),
        timestamp_ms(&created["created_at"]) + 1
    );
    for pair in fires.windows(2) {
        assert_eq!(
            timestamp_ms(&pair[1]["planned"]),
            timestamp_ms(&pair[0]["ended"]) + 1_000
        );
    }
    let audit = wait_for("the audit to cover the runs", || {
        let audit = shared().get(&format!("/v1/audit?schedule={id}")).json();
        (audit["expected"] == 3).then_some(audit)
    });
    assert_eq!(audit["differences"], 0, "{audit}");
}

#[test]
fn options_that_cannot_apply_are_rejected() {
    let all = json!({ "all": { "window": "1h" } });
    for (fields, reason) in [
        (json!({ "fixed_delay": "5s", "every": "5s" }), "`every`"),
        (
            json!({ "fixed_delay": "5s", "crons": ["@daily"] }),
            "`crons`",
        ),
        (
            json!({ "fixed_delay": "5s", "catch_up": all }),
            "`catch_up.all`",
        ),
        (
            json!({ "fixed_delay": "0s" }),
            "`fixed_delay`: must be at least",
        ),
        (
            json!({ "fixed_delay": "5s", "end": "2020-01-01T00:00:00Z" }),
            "would never run",
        ),
        (
            json!({ "every": "5s", "max_runs_scope": "schedule" }),
            "requires `max_runs`",
        ),
    ] {
        let response = shared().post("/v1/schedules", &definition("options.bad", fields));
        assert!(response.expect(422).text().contains(reason), "{reason}");
    }
    create(
        "options.later",
        json!({ "fixed_delay": "1h", "start": "2090-01-01T00:00:00Z" }),
    );
    assert_eq!(
        timestamp_ms(&read("options.later")["next"]),
        3_786_912_000_000
    );
    let range = json!({ "from": "2020-01-01T00:00:00Z", "to": "2020-01-02T00:00:00Z" });
    shared()
        .post("/v1/schedules/options.later/backfill", &range)
        .expect(422);
}

#[test]
fn finished_schedule_deletes_itself_after_its_last_run() {
    let id = "options.once";
    let path = "/options.once";
    receiver().on(path, |_| Reply::Gate);
    let fields = json!({ "at": now_ms() + 5_000, "delete_when_finished": true });
    create(id, fields);
    receiver().wait(path, 1);
    assert_eq!(read(id)["state"], "finished");
    receiver().open(path);
    wait_state(id, "deleted");
    assert_eq!(fires(id)[0]["stage"], "done");
}

#[test]
fn update_does_not_restart_a_limit_for_the_whole_schedule() {
    let id = "options.twice";
    create(
        id,
        json!({ "every": "1s", "max_runs": 2, "max_runs_scope": "schedule" }),
    );
    wait_state(id, "finished");
    let output = shared().cli(&["schedule", "update", id, "--label", "team=a", "--json"]);
    assert_eq!(
        (&output.json()["version"], &output.json()["state"]),
        (&json!(2), &json!("finished"))
    );
    shared()
        .patch(&format!("/v1/schedules/{id}"), &json!({ "max_runs": 3 }))
        .expect(200);
    assert_eq!(wait_state(id, "finished")["version"], 3);
    assert_eq!(receiver().wait(&format!("/{id}"), 3).len(), 3);
}

#[test]
fn cancel_runs_ends_retries() {
    for (id, commands) in [
        ("options.paused", &[&["pause", "--cancel-runs"][..]][..]),
        ("options.deleted", &[&["delete", "--cancel-runs"]]),
        (
            "options.afterwards",
            &[&["delete"], &["delete", "--cancel-runs"]],
        ),
    ] {
        let path = format!("/{id}");
        receiver().on(&path, |_| Reply::Status(503));
        let retry = json!({ "attempts": 9, "backoff": { "fixed": "1h" } });
        create(id, json!({ "crons": ["@yearly"], "retry": retry }));
        shared()
            .post(&format!("/v1/schedules/{id}/run"), &json!({}))
            .expect(200);
        let task = format!("/v1/tasks/options/{}", receiver().wait(&path, 1)[0].id);
        for command in commands {
            assert_ne!(shared().get(&task).json()["stage"], "cancelled");
            let output = shared().cli(&[&["schedule"], *command, &[id]].concat());
            assert_eq!(output.code, Some(0), "{output:?}");
        }
        assert_eq!(shared().get(&task).json()["stage"], "cancelled");
        assert_eq!(read(id)["running"], 0);
    }
}

#[test]
fn http_timeout_defaults_to_three_minutes_but_stays_at_the_old_default() {
    let timeout = |view: &Value| view["target"]["http"]["timeout"].clone();
    let yearly = json!({ "crons": ["@yearly"] });
    assert_eq!(timeout(&create("options.timeout", yearly.clone())), "3m");
    let plain = definition("options.timeout", yearly);
    shared().post("/v1/schedules", &plain).expect(200);
    let patch = json!({ "target": { "http": { "timeout": "10s" } } });
    shared()
        .patch("/v1/schedules/options.timeout", &patch)
        .expect(200);
    let again = shared().post("/v1/schedules", &plain).expect(200).json();
    assert_eq!(
        (timeout(&again), &again["version"]),
        (json!("10s"), &json!(2))
    );
}

#[test]
fn search_matches_id_description_and_label_values() {
    for (name, fields) in [
        ("a", json!({ "description": "每日对账 Report" })),
        ("b", json!({ "labels": { "name": "对账补偿" } })),
        ("report", json!({})),
    ] {
        create(
            &format!("search.{name}"),
            with(fields, json!({ "crons": ["@yearly"] })),
        );
    }
    let ids = |text| -> Vec<Value> {
        let page = shared()
            .cli(&[
                "schedule",
                "list",
                "--group=search",
                "--search",
                text,
                "--json",
            ])
            .json();
        page["schedules"]
            .as_array()
            .unwrap()
            .iter()
            .map(|s| s["id"].clone())
            .collect()
    };
    assert_eq!(ids("对账"), ["search.a", "search.b"]);
    assert_eq!(ids("REPORT"), ["search.a", "search.report"]);
}

#[test]
fn count_limits_survive_a_restart_and_name_the_limit() {
    let mut node = Node::single(&[]);
    let limits = [
        "cluster",
        "schedule-limits",
        "--total=3",
        "--per-app=1",
        "--app=big=5",
        "--json",
    ];
    assert_eq!(node.cli(&limits).json()["apps"], json!({ "big": 5 }));
    let create = |node: &Node, id, query| {
        node.post(
            &format!("/v1/schedules{query}"),
            &definition(id, json!({ "crons": ["@yearly"] })),
        )
    };
    for id in ["shop.a", "big.a"] {
        create(&node, id, "").expect(201);
    }
    node.post("/v1/lifecycle/checkpoint", &json!({}))
        .expect(200);
    node.crash_and_restart();
    node.wait_ready();
    for query in ["", "?dry_run=true"] {
        let text = create(&node, "shop.b", query).expect(409).text();
        assert!(
            text.contains("1 schedules for the application shop"),
            "{text}"
        );
    }
    create(&node, "big.b", "").expect(201);
    let text = create(&node, "big.c", "").expect(409).text();
    assert!(text.contains("3 schedules for the cluster"), "{text}");
    create(&node, "shop.a", "").expect(200);
    let limits = node
        .cli(&["cluster", "schedule-limits", "--app=big=default", "--json"])
        .json();
    assert_eq!(
        limits,
        json!({ "total": 3, "per_app": 1, "apps": {}, "schedules": 3 })
    );
}

#[test]
fn responses_to_writes_count_the_fixed_delay_from_the_last_run() {
    let id = "options.resumed";
    create(id, json!({ "fixed_delay": "1h" }));
    let ended = wait_for("the first run to end", || {
        let first = fires(id).into_iter().next()?;
        (!first["ended"].is_null()).then(|| timestamp_ms(&first["ended"]))
    });
    let path = format!("/v1/schedules/{id}");
    shared()
        .post(&format!("{path}/pause"), &json!({}))
        .expect(200);
    for response in [
        shared().post(&format!("{path}/resume"), &json!({})),
        shared().patch(&path, &json!({ "description": "edited" })),
    ] {
        assert_eq!(
            timestamp_ms(&response.expect(200).json()["next"]),
            ended + 3_600_000
        );
    }
}

#[test]
fn switching_to_a_fixed_delay_is_explained() {
    create("options.switch", json!({ "every": "1h" }));
    let output = shared().cli(&["schedule", "update", "options.switch", "--fixed-delay=1h"]);
    assert!(output.stderr.contains("--clear every"), "{output:?}");
    let patch = json!({ "every": null, "fixed_delay": "1h" });
    shared()
        .patch("/v1/schedules/options.switch", &patch)
        .expect(200);
}
