//! The schedule features of feature level 11, which imports rely on.

use serde_json::{Value, json};

use super::task_helpers::{millis, with};
use super::token_client::{Caller, SETTINGS};
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::{Node, shared};
use crate::support::now_ms;

const HOUR: u64 = 3_600_000;

fn yearly(id: &str, extra: Value) -> Value {
    let target = json!({ "http": { "url": receiver().url(&format!("/{id}")) } });
    with(
        json!({ "id": id, "crons": ["@yearly"], "target": target }),
        extra,
    )
}

fn body_of(path: &str, count: usize) -> Vec<Value> {
    let arrivals = receiver().wait(path, count);
    arrivals
        .iter()
        .map(|arrival| serde_json::from_slice(&arrival.body).unwrap())
        .collect()
}

#[test]
fn description_is_versioned_text() {
    let node = shared();
    let path = "/v1/schedules/fields.described";
    let text = "关闭订单 <b>&\"🧾\"";
    let create = yearly("fields.described", json!({ "description": text }));
    assert_eq!(
        node.post("/v1/schedules", &create).expect(201).json()["description"],
        text
    );
    node.post("/v1/schedules", &create).expect(200);
    let patched = node
        .patch(path, &json!({ "overlap": "skip" }))
        .expect(200)
        .json();
    assert_eq!(patched["description"], text);
    let listed = node.cli(&["schedule", "list", "--group", "fields", "--wide"]);
    assert!(listed.stdout.contains("关闭订单"), "{listed:?}");
    let page = node
        .get("/ui/schedules/fields.described")
        .expect(200)
        .text();
    assert!(page.contains("关闭订单 &lt;b&gt;"), "{page}");

    let removed = node
        .patch(path, &json!({ "description": null }))
        .expect(200)
        .json();
    assert_eq!(removed["description"], Value::Null);
    let reverted = node.post(&format!("{path}/revert"), &json!({ "version": 1 }));
    assert_eq!(reverted.expect(200).json()["description"], text);
    let long = node.patch(path, &json!({ "description": "x".repeat(1_025) }));
    assert!(long.problem(422).contains("description"));
}

#[test]
fn schedule_created_paused_fires_only_after_resume() {
    let node = shared();
    let path = "/v1/schedules/fields.paused";
    let create = yearly(
        "fields.paused",
        json!({ "crons": ["* * * * * ?"], "paused": true }),
    );
    assert_eq!(
        node.post("/v1/schedules", &create).expect(201).json()["state"],
        "paused"
    );
    let witness = yearly(
        "fields.witness",
        json!({ "crons": ["* * * * * ?"], "max_runs": 3 }),
    );
    node.post("/v1/schedules", &witness).expect(201);
    receiver().wait("/fields.witness", 3);
    assert!(receiver().seen("/fields.paused").is_empty());

    node.post(&format!("{path}/resume"), &json!({})).expect(200);
    receiver().wait("/fields.paused", 1);
    assert_eq!(
        node.post("/v1/schedules", &create).expect(200).json()["state"],
        "active"
    );
    assert!(
        node.patch(path, &json!({ "paused": true }))
            .problem(422)
            .contains("paused")
    );
    node.delete(path).expect(200);
}

#[test]
fn catch_up_from_runs_the_missed_occurrences_once() {
    let mut node = Node::single(&[]);
    let start = now_ms() - 3 * HOUR - HOUR / 2;
    let fields = json!({
        "crons": [], "every": "1h", "start": start, "catch_up_from": start + HOUR,
        "catch_up": { "all": { "window": "1d" } },
    });
    let create = yearly("fields.missed", fields);
    node.post("/v1/schedules", &create).expect(201);
    receiver().wait("/fields.missed", 3);
    node.crash_and_restart();
    node.post("/v1/schedules", &create).expect(200);
    let fires = node
        .get("/v1/schedules/fields.missed/fires")
        .expect(200)
        .json();
    let mut planned: Vec<u64> = fires["fires"]
        .as_array()
        .unwrap()
        .iter()
        .map(|fire| millis(&fire["planned"]))
        .collect();
    planned.sort_unstable();
    assert_eq!(planned, [1, 2, 3].map(|hours| start + hours * HOUR));
    assert_eq!(node.cli(&["audit"]).code, Some(0));

    let old = yearly(
        "fields.old",
        json!({ "catch_up_from": now_ms() - 32 * 24 * HOUR }),
    );
    assert!(
        node.post("/v1/schedules", &old)
            .problem(422)
            .contains("catch_up_from")
    );
}

#[test]
fn dry_run_responds_as_creation_would() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let scoped = admin.create_token("shop", "manage", &["shop"]);
    let dry_run = "POST /v1/schedules?dry_run=true";
    let own = yearly("shop.a", json!({}));
    assert_eq!(
        scoped.send(dry_run, &own).expect(200).json()["exists"],
        false
    );
    scoped.call("GET /v1/schedules/shop.a").expect(404);
    scoped.send("POST /v1/schedules", &own).expect(201);
    assert_eq!(
        scoped.send(dry_run, &own).expect(200).json()["exists"],
        true
    );
    scoped
        .send(dry_run, &yearly("shop.a", json!({ "overlap": "skip" })))
        .expect(409);

    let foreign = yearly("bank.a", json!({ "paused": true }));
    scoped.send(dry_run, &foreign).expect(403);
    let misspelt = yearly("shop.b", json!({ "overlapp": "skip" }));
    scoped.send(dry_run, &misspelt).expect(422);
    scoped.send("POST /v1/schedules", &foreign).expect(403);
    admin.send("POST /v1/schedules", &foreign).expect(201);
    scoped
        .send(
            "POST /v1/schedules/bank.a/run",
            &json!({ "params": { "a": 1 } }),
        )
        .expect(403);
}

#[test]
fn queued_manual_runs_keep_their_params_across_a_restart() {
    let mut node = Node::single(&[]);
    let create = yearly(
        "fields.params",
        json!({ "params": { "a": 1, "b": 1 }, "overlap": "queue_one" }),
    );
    node.post("/v1/schedules", &create).expect(201);
    node.post("/v1/apps/fields/pause", &json!({})).expect(200);
    let run = |node: &Node, key: &str, body: Value| {
        node.send(
            "POST",
            "/v1/schedules/fields.params/run",
            &[("idempotency-key", key)],
            &body,
        )
        .expect(200);
    };
    for _ in 0..2 {
        run(&node, "first", json!({ "params": { "b": 2 } }));
        run(&node, "second", json!({ "params": { "a": null, "b": 3 } }));
    }
    run(&node, "third", json!({ "params": {} }));
    node.crash_and_restart();
    node.post("/v1/apps/fields/resume", &json!({})).expect(200);
    let expected = [
        json!({ "a": 1, "b": 2 }),
        json!({ "b": 3 }),
        json!({ "a": 1, "b": 1 }),
    ];
    assert_eq!(body_of("/fields.params", 3), expected);
    let fires = node
        .get("/v1/schedules/fields.params/fires")
        .expect(200)
        .json();
    assert_eq!(fires["fires"].as_array().unwrap().len(), 3, "{fires}");
}

#[test]
fn timing_follows_local_time_across_dst_changes() {
    let next = |id: &str, fields: Value| {
        let create = yearly(
            id,
            with(json!({ "crons": [], "zone": "Europe/Berlin" }), fields),
        );
        shared().post("/v1/schedules", &create).expect(201);
        let next = shared()
            .get(&format!("/v1/schedules/{id}/next?count=3"))
            .expect(200)
            .json();
        next["fires"]
            .as_array()
            .unwrap()
            .iter()
            .map(|fire| fire["planned"].clone())
            .collect::<Value>()
    };
    assert_eq!(
        next(
            "fields.days",
            json!({ "every": "3d local", "start": "2090-03-22T08:00:00Z" })
        ),
        json!([
            "2090-03-22T08:00:00.000Z",
            "2090-03-25T08:00:00.000Z",
            "2090-03-28T07:00:00.000Z"
        ])
    );
    assert_eq!(
        next(
            "fields.months",
            json!({ "every": "1mo local", "start": "2090-01-31T08:00:00Z" })
        ),
        json!([
            "2090-01-31T08:00:00.000Z",
            "2090-02-28T08:00:00.000Z",
            "2090-03-31T07:00:00.000Z"
        ])
    );
    let hourly = json!({ "crons": ["0 * * * *"], "dst": { "overlap": "last" }, "start": "2090-10-28T23:00:00Z" });
    assert_eq!(
        next("fields.last", hourly),
        json!([
            "2090-10-28T23:00:00.000Z",
            "2090-10-29T01:00:00.000Z",
            "2090-10-29T02:00:00.000Z"
        ])
    );
    let unanchored = yearly("fields.unanchored", json!({ "every": "3d local" }));
    assert!(
        shared()
            .post("/v1/schedules", &unanchored)
            .problem(422)
            .contains("start")
    );
}

#[test]
fn fields_wait_for_feature_level_11() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "10")]);
    for fields in [
        json!({ "description": "new" }),
        json!({ "paused": true }),
        json!({ "catch_up_from": now_ms() - HOUR }),
        json!({ "every": "3d local", "start": now_ms() }),
        json!({ "dst": { "overlap": "last" } }),
    ] {
        for route in ["/v1/schedules", "/v1/schedules?dry_run=true"] {
            let response = node
                .post(route, &yearly("fields.gated", fields.clone()))
                .json();
            assert_eq!(
                response["type"], "/problems/feature-level",
                "{fields}: {response}"
            );
        }
    }
    node.post(
        "/v1/schedules",
        &yearly("fields.gated", json!({ "paused": false })),
    )
    .expect(201);
    let run = node.post(
        "/v1/schedules/fields.gated/run",
        &json!({ "params": { "a": 1 } }),
    );
    assert_eq!(run.json()["type"], "/problems/feature-level");
}
