//! Generates the data directory for the backward-compatibility tests: creates every kind of object
//! on one node, and then kills the node.

use serde_json::{Value, json};
use std::fs;
use std::process::Command;

use super::compare_api_responses::{read_snapshot, to_json_lines};
use super::{RECEIVER, cluster_without_purge, folder, verify_log};
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::schedule_helpers::{create, definition, ok, wait_clean_audit, with};
use crate::support::{now_ms, seconds, sleep_for, wait_for};

const FAR: &str = "2090-01-01T00:00:00Z";
/// A duration so long that it never elapses. Used as a retry delay, and as the time allowed to
/// complete a task after a 202 response.
const LONG: &str = "30000d";

#[test]
#[ignore = "regenerates tests/nodes/released: see the README there"]
fn generate() {
    let receiver = Receiver::at(RECEIVER);
    script(&receiver);
    // Start with a short retention, to produce purged tasks with archived history.
    let mut cluster = Cluster::new(1)
        .set("HOROLOG_RETENTION_DONE", "1s")
        .set("HOROLOG_RETENTION_DEAD", "1s")
        .set("HOROLOG_RETENTION_PERIOD", "1s")
        .start();
    create_purged_tasks(&mut cluster.client(1));
    assert!(cluster.node(1).terminate().success());
    cluster.node(1).env = cluster_without_purge().node(1).env.clone();
    cluster = cluster.start();

    let client = &mut cluster.client(1);
    create_schedules(client);
    // The audit below waits until it covers this time. Add a margin, because schedule runs are
    // planned slightly before they are due.
    let fired = now_ms() + 3_000;
    create_tasks(client);
    create_chains(client);
    create_shard_sets(client);
    wait_clean_audit(cluster.nodes[0].http, fired);
    ok(client.post("/v1/lifecycle/checkpoint", &json!({})));
    // The writes below come after the last checkpoint, so they are stored only in the Raft log.
    submit(client, "late", "far", json!({ "due_at": FAR }));
    submit(client, "late", "cancelled", json!({ "due_at": FAR }));
    ok(client.delete("/v1/tasks/late/cancelled"));
    submit(client, "late", "done", json!({}));
    wait_stage(client, "late", "done", "done");
    let soon = now_ms() + 15_000;
    for n in 0..5 {
        submit(
            client,
            "open",
            &format!("overdue-{n}"),
            json!({ "due_at": soon }),
        );
    }
    submit(client, "open", "running", json!({}));
    wait_stage(client, "open", "running", "running");

    let mut responses = read_snapshot(client);
    let node = cluster.node(1);
    node.kill();
    responses.insert("log verify".into(), verify_log(&node.dir).into());
    fs::write(folder().join("answers.json"), to_json_lines(&responses)).unwrap();
    let archived = Command::new("tar")
        .arg("--use-compress-program=gzip -9")
        .arg("-cf")
        .arg(folder().join("data.tar.gz"))
        .arg("--exclude=LOCK")
        .arg("--exclude=access")
        .arg("-C")
        .arg(cluster.root())
        .arg("node-1")
        .status();
    assert!(archived.unwrap().success());
}

fn script(receiver: &Receiver) {
    let second = vec![Reply::Status(500), Reply::Status(200)];
    receiver.script("second-try", second);
    for id in ["dead", "fails", "whole-2"] {
        receiver.script(id, vec![Reply::Status(410)]);
    }
    for id in ["dead-tries", "retrying"] {
        receiver.script(id, vec![Reply::Status(500)]);
    }
    for id in ["accepted", "accepted-done", "accepted-failed"] {
        receiver.script(id, vec![Reply::Status(202)]);
    }
    receiver.script("running", vec![Reply::Hang]);
}

fn target() -> Value {
    json!({ "http": { "url": format!("http://{RECEIVER}/") } })
}

#[track_caller]
fn submit(client: &mut Client, app: &str, id: &str, extra: Value) {
    let task = json!({ "app": app, "id": id, "target": target() });
    ok(client.post("/v1/tasks", &with(task, extra)));
}

#[track_caller]
fn wait_stage(client: &mut Client, app: &str, id: &str, stage: &str) {
    wait_for(&format!("{app}/{id} to be {stage}"), || {
        let task = client.get(&format!("/v1/tasks/{app}/{id}")).unwrap().json();
        (task["stage"] == stage).then_some(())
    });
}

fn create_purged_tasks(client: &mut Client) {
    submit(client, "past", "done", json!({ "labels": { "n": "1" } }));
    let quick = json!({ "attempts": 2, "backoff": { "fixed": "100ms" } });
    submit(client, "past", "second-try", json!({ "retry": quick }));
    submit(client, "past", "dead", json!({}));
    submit(client, "past", "cancelled", json!({ "due_at": FAR }));
    ok(client.delete("/v1/tasks/past/cancelled"));
    for id in ["done", "second-try", "dead", "cancelled"] {
        wait_for(&format!("{id} to be purged"), || {
            let response = client.get(&format!("/v1/tasks/past/{id}")).unwrap();
            (response.status == 404).then_some(())
        });
    }
}

/// Creates tasks of every form and in every stage.
fn create_tasks(client: &mut Client) {
    let far = |extra: Value| with(json!({ "due_at": FAR }), extra);
    let http = json!({
        "url": format!("http://{RECEIVER}/far?x=1"), "method": "PUT", "timeout": "30s",
        "headers": { "x-shop": "1", "authorization": "Bearer not-a-real-one" },
        "body": { "order": 17, "big": 12345678901234567890_u64, "name": "Müller" },
    });
    let retry = json!({
        "attempts": 5, "jitter": 0.1, "max_age": "1d",
        "backoff": { "exponential": { "first": "1s", "factor": 2, "max": "10m" } },
    });
    let labels = json!({ "order": "17", "stadt": "Köln" });
    let all_fields = json!({ "target": { "http": http }, "retry": retry, "labels": labels });
    submit(client, "shop", "far", far(all_fields));
    let text = json!({ "http": { "url": format!("http://{RECEIVER}/"), "body": "plain, ümlaut" } });
    submit(client, "shop", "text", far(json!({ "target": text })));
    let bytes = json!({ "http": { "url": format!("http://{RECEIVER}/"), "body_base64": "AP8=" } });
    submit(client, "shop", "bytes", far(json!({ "target": bytes })));
    let invoke = json!({ "invoke": "stock.take('nails', 3)", "params": { "a": [1, 2, null] } });
    submit(client, "shop", "invoke", far(json!({ "target": invoke })));
    for (id, backoff) in [
        ("fixed", json!({ "fixed": "5s" })),
        ("list", json!({ "list": ["1s", "1m", "1h"] })),
        (
            "linear",
            json!({ "linear": { "first": "1s", "step": "1s", "max": "1m" } }),
        ),
    ] {
        submit(
            client,
            "shop",
            id,
            far(json!({ "retry": { "backoff": backoff } })),
        );
    }
    for placement in [
        "owner",
        "round_robin",
        "random",
        "hash",
        "leader",
        "broadcast",
    ] {
        submit(
            client,
            "placed",
            placement,
            far(json!({ "placement": placement })),
        );
    }
    let label = json!({ "placement": { "label": "gpu=yes" } });
    submit(client, "placed", "label", far(label));
    let expires = json!({ "expires_at": "2090-01-02T00:00:00Z" });
    submit(client, "shop", "expires", far(expires));
    create_finished_tasks(client);
    create_unfinished_tasks(client);
}

fn create_finished_tasks(client: &mut Client) {
    let twice = json!({ "attempts": 2, "backoff": { "fixed": "100ms" } });
    submit(
        client,
        "shop",
        "done",
        json!({ "labels": { "order": "17" } }),
    );
    submit(client, "shop", "second-try", json!({ "retry": twice }));
    submit(client, "shop", "dead-tries", json!({ "retry": twice }));
    submit(client, "shop", "dead", json!({}));
    submit(client, "shop", "cancelled", json!({ "due_at": FAR }));
    ok(client.delete("/v1/tasks/shop/cancelled"));
    let accepts = json!({ "accept_timeout": LONG, "retry": { "attempts": 1 } });
    for (id, end) in [
        ("accepted-done", json!({})),
        (
            "accepted-failed",
            json!({ "ok": false, "error": "the receiver said no" }),
        ),
    ] {
        submit(client, "shop", id, accepts.clone());
        wait_stage(client, "shop", id, "accepted");
        ok(client.post(&format!("/v1/tasks/shop/{id}/done"), &end));
    }
    for (id, stage) in [
        ("done", "done"),
        ("second-try", "done"),
        ("dead-tries", "dead"),
        ("dead", "dead"),
        ("accepted-failed", "dead"),
    ] {
        wait_stage(client, "shop", id, stage);
    }
    ok(client.post("/v1/tasks/shop/done/run", &json!({ "again": true })));
    wait_stage(client, "shop", "done", "done");
    // Report a task as done through the legacy route before it has been submitted, so that the data
    // includes such an early completion.
    let done = json!({ "appId": "old", "uuid": "marked" });
    ok(client.post("/api/task/done", &done));
    submit(client, "old", "marked", json!({ "due_at": FAR }));
    let waits = json!({ "appId": "old", "uuid": "mark-that-waits" });
    ok(client.post("/api/task/done", &waits));
}

fn create_unfinished_tasks(client: &mut Client) {
    let never = json!({ "attempts": 5, "backoff": { "fixed": LONG } });
    submit(client, "shop", "retrying", json!({ "retry": never }));
    wait_stage(client, "shop", "retrying", "retrying");
    submit(
        client,
        "shop",
        "accepted",
        json!({ "accept_timeout": LONG }),
    );
    wait_stage(client, "shop", "accepted", "accepted");
    let reason = json!({ "reason": "the warehouse moves" });
    ok(client.post("/v1/apps/held/pause", &reason));
    submit(client, "held", "held", json!({}));
    wait_stage(client, "held", "held", "triggered");
}

/// Creates follow-up tasks and groups.
fn create_chains(client: &mut Client) {
    let after = json!({ "delay": LONG, "target": target(), "on_failure": { "target": target() } });
    submit(client, "chain", "both", json!({ "on_success": after }));
    let alarm = json!({ "app": "ops", "id": "alarm", "target": target() });
    submit(client, "chain", "fails", json!({ "on_failure": alarm }));
    let wait = |count: u32| json!({ "due_at": FAR, "waits_for": count });
    submit(client, "group", "whole", wait(3));
    submit(client, "group", "half", wait(2));
    for n in 0..3 {
        submit(
            client,
            "group",
            &format!("whole-{n}"),
            json!({ "part_of": "whole" }),
        );
    }
    submit(client, "group", "half-0", json!({ "part_of": "half" }));
    let far = json!({ "part_of": "half", "due_at": FAR });
    submit(client, "group", "half-1", far);
    wait_stage(client, "ops", "alarm", "done");
    wait_stage(client, "group", "whole", "done");
    wait_stage(client, "group", "half-0", "done");
}

fn create_shard_sets(client: &mut Client) {
    let total = |client: &mut Client, set: &str, total: u32| {
        let path = format!("/v1/shards/{set}");
        let body = json!({ "total": total }).to_string();
        ok(client.send("PUT", &path, "application/json", body.as_bytes()));
    };
    total(client, "consumers", 12);
    total(client, "idle", 3);
    ok(client.post("/v1/shards/consumers/fill", &json!({ "window": LONG })));
    (0..3).for_each(|_| drop(ok(client.post("/v1/shards/consumers/pop", &json!({})))));
    // Change the partition count of a consumer shard set while its partitions are being handed out,
    // so that the data includes a resize that has not taken effect yet.
    total(client, "consumers", 7);
}

/// Creates schedules of every form. Those that have fired are paused before the data is archived.
fn create_schedules(client: &mut Client) {
    let url = format!("http://{RECEIVER}/");
    let paused_later = [
        (
            "jobs.tick",
            json!({ "overlap": "skip", "labels": { "team": "sales" } }),
        ),
        ("jobs.one", json!({ "overlap": "queue_one" })),
        (
            "jobs.jitter",
            json!({ "jitter": "500ms", "catch_up": "once" }),
        ),
    ];
    for (id, extra) in &paused_later {
        create(client, &definition(id, "1s", &url, extra.clone()));
    }
    create(client, &definition("jobs.gone", "1s", &url, json!({})));
    let twice = json!({ "max_runs": 2 });
    create(client, &definition("jobs.runs-out", "1s", &url, twice));
    create(
        client,
        &json!({
            "id": "jobs.far", "target": target(), "crons": ["0 30 9 ? * MON-FRI", "@every 6h"],
            "zone": "Europe/Berlin", "start": FAR, "jitter": "5m", "misfire": "1m",
            "dst": { "gap": "after", "overlap": "twice" }, "params": { "day": "yesterday" },
            "exclude": { "dates": ["2090-05-06", "12-25"], "weekdays": ["SAT", "SUN"] },
            "catch_up": { "all": { "window": "1h", "max": 100, "pace": "100ms" } },
            "retry": { "attempts": 5 }, "on_failure": { "target": target() },
        }),
    );
    create(
        client,
        &json!({ "id": "jobs.at", "at": FAR, "target": target() }),
    );
    sleep_for(seconds(4));
    ok(client.delete("/v1/schedules/jobs.gone"));
    ok(client.post("/v1/schedules/jobs.tick/run", &json!({})));
    for (id, _) in &paused_later {
        let pause = json!({ "reason": "kept for a test" });
        ok(client.post(&format!("/v1/schedules/{id}/pause"), &pause));
        let rest = json!({ "every": null, "at": FAR }).to_string();
        let path = format!("/v1/schedules/{id}");
        ok(client.send("PATCH", &path, "application/json", rest.as_bytes()));
    }
    let zone = json!({ "zone": "America/New_York" }).to_string();
    let path = "/v1/schedules/jobs.far";
    ok(client.send("PATCH", path, "application/json", zone.as_bytes()));
    ok(client.post("/v1/schedules/jobs.far/revert", &json!({ "version": 1 })));
}
