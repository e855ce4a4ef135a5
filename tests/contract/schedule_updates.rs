//! Partial and bulk updates of schedules. Omitted fields keep their values, including secrets that
//! responses mask.

use serde_json::{Value, json};

use crate::support::mock_webhook_receiver::{Arrival, receiver};
use crate::support::node_process::shared;
use crate::support::wait_for;

const SECRET: &str = "Bearer one-two-three";

/// Creates a yearly schedule with a secret header, parameters and a follow-up task.
fn create(id: &str, path: &str, team: &str) {
    let receiver = receiver();
    let http = |path: &str| {
        let headers = json!({ "authorization": SECRET });
        json!({ "http": { "url": receiver.url(path), "headers": headers } })
    };
    let definition = json!({
        "id": id, "crons": ["@yearly"], "labels": { "team": team }, "params": { "a": 1 },
        "target": http(path), "on_success": { "target": http(&format!("{path}/next")) },
    });
    shared().post("/v1/schedules", &definition).expect(201);
}

fn read(id: &str) -> Value {
    shared()
        .get(&format!("/v1/schedules/{id}"))
        .expect(200)
        .json()
}

/// Runs the schedule manually, waits until the webhook receiver has had `count` requests to `path`,
/// and returns the last one.
fn run(id: &str, path: &str, count: usize) -> Arrival {
    // With `overlap: skip` the response is 409 until the previous run's outcome is committed.
    wait_for("the previous run to finish", || {
        let response = shared().post(&format!("/v1/schedules/{id}/run"), &json!({}));
        (response.status != 409).then_some(response)
    })
    .expect(200);
    receiver().wait(path, count).pop().unwrap()
}

#[track_caller]
fn assert_sent(arrival: &Arrival, body: &Value) {
    assert_eq!(arrival.header("authorization"), SECRET);
    assert_eq!(
        serde_json::from_slice::<Value>(&arrival.body).unwrap(),
        *body
    );
}

/// Returns the fields of schedule `id` that its most recent update changed.
fn changed(id: &str) -> Value {
    let history = shared()
        .get(&format!("/v1/schedules/{id}/history"))
        .expect(200);
    history.json()["versions"][0]["changed"].clone()
}

#[test]
fn cli_update_changes_only_given_fields() {
    let id = "part.cli";
    let path = "/part-cli";
    create(id, path, "a");
    let update = |args: &[&str]| {
        let output = shared().cli(&[&["schedule", "update", id], args].concat());
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    update(&["--overlap", "skip"]);
    assert_eq!(changed(id), json!({ "overlap": ["allow", "skip"] }));
    assert_sent(&run(id, path, 1), &json!({ "a": 1 }));
    let next = receiver().wait(&format!("{path}/next"), 1);
    assert_eq!(
        next[0].header("authorization"),
        SECRET,
        "the follow-up keeps its secret too"
    );
    update(&["--params", r#"{"b":2}"#]);
    assert_sent(&run(id, path, 2), &json!({ "b": 2 }));
    let moved = "/part-cli-moved";
    update(&["--url", &receiver().url(moved)]);
    assert_sent(&run(id, moved, 1), &json!({ "b": 2 }));
    update(&[
        "--invoke",
        "demoTask.run(1)",
        "--url",
        &receiver().url("/part-invoked"),
    ]);
    assert_eq!(read(id)["target"]["invoke"], "demoTask.run(1)");
    update(&["--url", &receiver().url("/part-invoked-elsewhere")]);
    let target = read(id)["target"].clone();
    assert_eq!(target["invoke"], "demoTask.run(1)", "{target}");
    assert!(
        target["url"].as_str().unwrap().ends_with("elsewhere"),
        "{target}"
    );
}

#[test]
fn merge_patch_creates_version() {
    let id = "part.patch";
    let path = "/part-patch";
    create(id, path, "a");
    let route = format!("/v1/schedules/{id}");
    let patch = json!({ "labels": { "seen": "yes" }, "catch_up": "skip", "on_success": null });
    let patched = shared().patch(&route, &patch).expect(200).json();
    assert_eq!(patched["labels"], json!({ "team": "a", "seen": "yes" }));
    assert_eq!(
        (&patched["version"], &patched["on_success"]),
        (&json!(2), &Value::Null)
    );
    assert_sent(&run(id, path, 1), &json!({ "a": 1 }));
    shared()
        .patch(&route, &json!({ "version": 1, "overlap": "skip" }))
        .expect(412);
    let wrong = shared()
        .patch(&route, &json!({ "crons": ["0 25 * * *"] }))
        .expect(422);
    assert!(wrong.text().contains("hour field"), "{}", wrong.text());
    let renamed = json!({ "id": "part.other" });
    shared().patch(&route, &renamed).expect(422);
    let dry = shared().patch(
        &format!("{route}?dry_run=true"),
        &json!({ "crons": ["@daily"] }),
    );
    assert!(dry.expect(200).json()["future"]["only_new_count"].as_u64() > Some(20));
    assert_eq!(read(id)["version"], 2);
    shared()
        .patch("/v1/schedules/part.nobody", &json!({}))
        .expect(404);
}

#[test]
fn bulk_actions_filter_by_label_and_group() {
    for n in 0..4 {
        create(
            &format!("bulk.s{n}"),
            "/bulk",
            if n < 3 { "a" } else { "b" },
        );
    }
    let bulk = |extra: Value| {
        let mut body = json!({ "filter": { "group": "bulk", "labels": { "team": "a" } } });
        body.as_object_mut()
            .unwrap()
            .extend(extra.as_object().unwrap().clone());
        shared()
            .post("/v1/schedules/bulk", &body)
            .expect(200)
            .json()
    };
    let states = || {
        let list = shared().get("/v1/schedules?group=bulk").expect(200).json();
        let list = list["schedules"].as_array().unwrap().iter();
        let states = list.map(|s| s["state"].as_str().unwrap().to_owned());
        states.collect::<Vec<_>>().join(" ")
    };
    shared()
        .post("/v1/schedules/bulk.s0/pause", &json!({}))
        .expect(200);
    let mut expected = json!({
        "matched": 3, "changed": 2, "skipped": { "same": 1 }, "refused": {}, "next": null,
        "dry_run": true,
    });
    let pause = |dry: bool| bulk(json!({ "action": "pause", "reason": "move", "dry_run": dry }));
    let mut counted = pause(true);
    assert!(counted.as_object_mut().unwrap().remove("as_of").is_some());
    assert_eq!(counted, expected);
    assert_eq!(states(), "paused active active active");
    expected["dry_run"] = json!(false);
    assert_eq!(pause(false), expected);
    assert_eq!(states(), "paused paused paused active");
    assert_eq!(read("bulk.s1")["paused"]["reason"], "move");

    let change = bulk(json!({ "action": "change", "change": { "zone": "Europe/Berlin" } }));
    assert_eq!(change["changed"], 3);
    let listed = shared()
        .get("/v1/schedules?label.team=a&group=bulk")
        .expect(200)
        .json();
    let listed = listed["schedules"].as_array().unwrap();
    assert!(listed.len() == 3 && listed.iter().all(|s| s["zone"] == "Europe/Berlin"));
    let rejected = bulk(json!({ "action": "change", "change": { "zone": "Europe/Berln" } }));
    assert_eq!(rejected["skipped"], json!({ "refused": 3 }));
    assert!(
        rejected["refused"]["bulk.s0"]
            .as_str()
            .unwrap()
            .contains("IANA name"),
        "{rejected}"
    );

    // Repeat the bulk actions through the CLI, where `schedule bulk delete` without a filter is a
    // usage error.
    let cli = |args: &[&str]| shared().cli(&[&["schedule", "bulk"], args].concat());
    let resumed = cli(&["resume", "--group=bulk", "--label=team=a"]);
    assert!(
        resumed.stdout.contains("3 matched, 3 resumed"),
        "{resumed:?}"
    );
    assert_eq!(states(), "active active active active");
    let set = r#"{"labels":{"tier":"1"}}"#;
    let updated = cli(&["update", "--group", "bulk", "--set", set, "--dry-run"]);
    assert!(
        updated.stdout.contains("4 matched, 4 would be updated"),
        "{updated:?}"
    );
    assert_eq!(cli(&["delete"]).code, Some(2));
    let deleted = cli(&["delete", "--group=bulk"]);
    assert!(
        deleted.stdout.contains("4 matched, 4 deleted"),
        "{deleted:?}"
    );
    assert_eq!(states(), "");
}
