//! `POST /v1/tasks/bulk`: applies one action to many tasks, with dry runs and cursors.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::future_year;
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::shared;
use crate::support::ports::closed_url;

fn add(app: &str, id: &str, group: &str) {
    let extra = json!({ "delay": "1h", "labels": { "group": group } });
    shared().submit(&with(task(app, id, closed_url()), extra));
}

fn bulk(body: &Value) -> Value {
    shared().post("/v1/tasks/bulk", body).expect(200).json()
}

fn stage(app: &str, id: &str) -> Value {
    shared().task(app, id)["stage"].clone()
}

#[test]
fn dry_run_predicts_real_run() {
    for n in 0..5 {
        add("k-cancel", &format!("in-{n}"), "a");
    }
    add("k-cancel", "out", "b");
    shared().delete("/v1/tasks/k-cancel/in-0").expect(200);
    let mut body = json!({
        "filter": { "app": "k-cancel", "labels": { "group": "a" } },
        "action": "cancel", "dry_run": true,
    });
    let expected = json!({
        "examined": 5, "matched": 5, "changed": 4, "skipped": { "cancelled": 1 },
        "next": null, "dry_run": true,
    });
    let mut counted = bulk(&body);
    assert!(counted.as_object_mut().unwrap().remove("as_of").is_some());
    let example = counted.as_object_mut().unwrap().remove("example").unwrap();
    assert_eq!(example["id"], "in-1");
    assert_eq!(counted, expected);
    assert_eq!(stage("k-cancel", "in-1"), "scheduled");
    body["dry_run"] = json!(false);
    let response = shared().post("/v1/tasks/bulk", &body).expect(200);
    assert!(response.header("horolog-index").is_some());
    let mut done = expected.clone();
    done["dry_run"] = json!(false);
    assert_eq!(response.json(), done);
    for n in 0..5 {
        assert_eq!(stage("k-cancel", &format!("in-{n}")), "cancelled");
    }
    assert_eq!(stage("k-cancel", "out"), "scheduled");
    let again = bulk(&body);
    assert_eq!(
        (&again["changed"], &again["skipped"]),
        (&json!(0), &json!({ "cancelled": 5 }))
    );
}

/// Counts with a dry run, calls `meanwhile`, and applies the action to what was counted. Returns
/// the counted number and the final response.
fn confirm(route: &str, body: Value, meanwhile: impl FnOnce()) -> (Value, Value) {
    let send = |more| {
        shared()
            .post(route, &with(body.clone(), more))
            .expect(200)
            .json()
    };
    let counted = send(json!({ "dry_run": true }));
    meanwhile();
    (
        counted["changed"].clone(),
        send(json!({ "as_of": counted["as_of"] })),
    )
}

#[test]
fn confirmed_action_skips_new_and_relabelled_tasks() {
    let app = "k-bound";
    for (id, group) in [("a", "in"), ("b", "in"), ("moved", "out")] {
        add(app, id, group);
    }
    let body = json!({ "filter": { "app": app, "labels": { "group": "in" } }, "action": "cancel" });
    let (counted, done) = confirm("/v1/tasks/bulk", body, || {
        (0..20).for_each(|n| add(app, &format!("new-{n}"), "in"));
        let patch = json!({ "labels": { "group": "in" } });
        shared()
            .patch("/v1/tasks/k-bound/moved", &patch)
            .expect(200);
    });
    assert_eq!((&counted, &done["changed"]), (&json!(2), &json!(2)));
    assert_eq!(done["skipped"], json!({ "newer": 21 }));
    assert_eq!(stage(app, "moved"), "scheduled");
}

#[test]
fn confirmed_action_skips_tasks_that_died_later() {
    let app = "k-died";
    let kill = |id: &str| {
        shared()
            .post(&format!("/v1/tasks/{app}/{id}/run"), &json!({}))
            .expect(200);
        shared().wait_stage(app, id, "dead");
    };
    let url = receiver().on("/k-died", |_| Reply::Status(410));
    for id in ["a", "late"] {
        let extra = json!({ "delay": "1h", "retry": { "attempts": 1 } });
        shared().submit(&with(task(app, id, &url), extra));
    }
    kill("a");
    let body = json!({ "filter": { "app": app, "stage": "dead" }, "action": "purge" });
    let (counted, done) = confirm("/v1/tasks/bulk", body, || kill("late"));
    assert_eq!((&counted, &done["changed"]), (&json!(1), &json!(1)));
    assert_eq!(stage(app, "late"), "dead");
}

#[test]
fn confirmed_action_includes_tasks_that_made_attempts_since() {
    let app = "k-busy";
    let url = receiver().on("/k-busy", |_| Reply::Status(500));
    let retry = json!({ "attempts": 5, "backoff": { "fixed": "1h" } });
    shared()
        .post("/v1/apps/k-busy/pause", &json!({}))
        .expect(200);
    shared().submit(&with(task(app, "a", &url), json!({ "retry": retry })));
    shared().wait_stage(app, "a", "triggered");
    let body = json!({ "filter": { "app": app }, "action": "cancel" });
    let (_, done) = confirm("/v1/tasks/bulk", body, || {
        shared()
            .post("/v1/apps/k-busy/resume", &json!({}))
            .expect(200);
        shared().wait_stage(app, "a", "retrying");
    });
    assert_eq!(done["changed"], 1, "{done}");
}

#[test]
fn confirmed_action_skips_new_schedules() {
    let create = |name: &str| {
        let id = format!("k-plans.{name}");
        let body = json!({ "id": id, "crons": ["0 0 1 1 *"], "target": { "queue": "k-plans" } });
        shared().post("/v1/schedules", &body).expect(201);
    };
    create("old");
    let body = json!({ "filter": { "group": "k-plans" }, "action": "delete" });
    let (counted, done) = confirm("/v1/schedules/bulk", body, || {
        create("new");
        // A run does not make a schedule newer.
        shared()
            .post("/v1/schedules/k-plans.old/run", &json!({}))
            .expect(200);
    });
    assert_eq!((&counted, &done["changed"]), (&json!(1), &json!(1)));
    assert_eq!(done["skipped"], json!({ "newer": 1 }));
}

#[test]
fn cli_applies_to_what_it_counted() {
    add("k-cli", "a", "a");
    let command = ["task", "bulk", "cancel", "--app", "k-cli"];
    let note = shared().cli(&command).stderr;
    let mut words = note
        .split_whitespace()
        .skip_while(|word| *word != "--as-of");
    let as_of = words.nth(1).unwrap_or_else(|| panic!("{note}"));
    add("k-cli", "b", "a");
    let applied = shared().cli(&[&command[..], &["--yes", "--as-of", as_of]].concat());
    assert!(
        applied.stdout.contains("1 skipped: new or changed"),
        "{applied:?}"
    );
    assert_eq!(
        [stage("k-cli", "a"), stage("k-cli", "b")],
        ["cancelled", "scheduled"]
    );
}

#[test]
fn filters_by_queue() {
    for (id, queue) in [("a", "k-mail"), ("b", "k-mail-2")] {
        let target = json!({ "queue": queue, "key": "acme" });
        shared().submit(&json!({ "app": "k-queue", "id": id, "delay": "1h", "target": target }));
    }
    add("k-queue", "c", "a");
    let listed = shared()
        .get("/v1/tasks?app=k-queue&queue=k-mail")
        .expect(200)
        .json();
    assert_eq!(listed["tasks"], json!([shared().task("k-queue", "a")]));
    let shown = shared().cli(&["task", "list", "--app", "k-queue", "--queue", "k-mail"]);
    assert!(shown.stdout.contains("queue k-mail, key acme"), "{shown:?}");
    let body = json!({ "filter": { "app": "k-queue", "queue": "k-mail" }, "action": "cancel" });
    assert_eq!(bulk(&body)["changed"], 1);
}

#[test]
fn merges_change_into_each_task() {
    add("k-change", "a", "a");
    add("k-change", "b", "b");
    let due_at = format!("{}-01-01T00:00:00.000Z", future_year());
    let change = json!({ "labels": { "seen": "yes" }, "due_at": due_at });
    let body = json!({ "filter": { "app": "k-change" }, "action": "change", "change": change });
    assert_eq!(bulk(&body)["changed"], 2);
    for id in ["a", "b"] {
        let task = shared().task("k-change", id);
        assert_eq!(task["labels"], json!({ "group": id, "seen": "yes" }));
        assert_eq!(task["due_at"], due_at);
    }
    let body =
        json!({ "filter": { "app": "k-change", "labels": { "seen": "yes" } }, "action": "done" });
    assert_eq!(bulk(&body)["changed"], 2);
    assert_eq!(stage("k-change", "b"), "done");
}

#[test]
fn resumes_from_cursor() {
    let mut lines = String::new();
    for n in 0..1_250 {
        let one = with(
            task("k-long", &format!("t-{n:04}"), closed_url()),
            json!({ "delay": "1h" }),
        );
        lines += &format!("{one}\n");
    }
    let ndjson = &[("content-type", "application/x-ndjson")];
    let http = shared().http;
    crate::support::http_client::send(http, "POST", "/v1/tasks/batch", ndjson, lines.as_bytes())
        .expect(200);
    let mut body = json!({ "filter": { "app": "k-long" }, "action": "cancel" });
    let mut changed = 0;
    let mut requests = 0;
    loop {
        let progress = bulk(&body);
        changed += progress["changed"].as_u64().unwrap();
        requests += 1;
        assert!(
            progress["matched"].as_u64().unwrap() <= 1_000,
            "work per request must be bounded"
        );
        if progress["next"].is_null() {
            break;
        }
        body["cursor"] = progress["next"].clone();
    }
    assert_eq!(changed, 1_250);
    assert!(requests > 1);
    let remaining = shared()
        .get("/v1/tasks?app=k-long&stage=scheduled")
        .expect(200);
    assert_eq!(remaining.json()["tasks"], json!([]));
}

#[test]
fn rejects_invalid_requests() {
    for body in [
        json!({ "action": "cancel" }),
        json!({ "filter": {}, "action": "burn" }),
        json!({ "filter": { "stage": "asleep" }, "action": "cancel" }),
        json!({ "filter": { "app": "k-x" }, "action": "change" }),
        json!({ "filter": { "app": "k-x" }, "action": "cancel", "change": { "delay": 1 } }),
        json!({ "filter": { "app": "k-x" }, "action": "change", "change": { "dely": 1 } }),
        json!({ "filter": { "app": "k-x" }, "action": "cancel", "cursor": "!" }),
        json!({ "filter": { "app": "k-x" }, "action": "cancel", "as_of": "7" }),
        json!({ "filter": { "app": "k-x" }, "action": "cancel", "as_of": "ffffffff-ffffffff-0-0-0-0" }),
        json!({ "filter": { "app": "k-x" }, "action": "purge", "change": { "delay": 1 } }),
        json!({ "filter": { "app": "k-x", "queue": "a b" }, "action": "cancel" }),
    ] {
        shared().post("/v1/tasks/bulk", &body).expect(422);
    }
}

#[test]
fn as_of_is_valid_only_for_the_counted_request() {
    add("k-other", "a", "out");
    for (route, field) in [("/v1/tasks/bulk", "app"), ("/v1/schedules/bulk", "group")] {
        let send = |labels: Value, more: Value| {
            let filter = json!({ field: "k-other", "labels": labels });
            shared().post(route, &with(json!({ "filter": filter }), more))
        };
        let change =
            |value: &str| json!({ "action": "change", "change": { "labels": { "a": value } } });
        let labels = json!({ "group": "in" });
        let counted = send(
            labels.clone(),
            with(change("1"), json!({ "dry_run": true })),
        );
        let as_of = json!({ "as_of": counted.expect(200).json()["as_of"] });
        for (labels, action, status) in [
            (json!({}), change("1"), 422),
            (labels.clone(), change("2"), 422),
            (labels.clone(), json!({ "action": "run" }), 422),
            (labels, change("1"), 200),
        ] {
            send(labels, with(action, as_of.clone())).expect(status);
        }
    }
    assert_eq!(
        shared().task("k-other", "a")["labels"],
        json!({ "group": "out" })
    );
}

#[test]
fn empty_filter_values_select_nothing() {
    let schedule = json!({ "id": "k-empty.a", "crons": ["@yearly"], "target": { "queue": "k" } });
    shared().post("/v1/schedules", &schedule).expect(201);
    let count = |route: &str, field: &str| {
        let body = json!({ "filter": { field: "" }, "action": "run", "dry_run": true });
        shared().post(&format!("/v1/{route}/bulk"), &body)
    };
    for field in [
        "app",
        "stage",
        "queue",
        "mistake",
        "due_from",
        "due_to",
        "next_attempt_to",
    ] {
        count("tasks", field).expect(422);
    }
    for field in ["id", "search"] {
        count("schedules", field).expect(422);
    }
    for field in ["group", "state"] {
        assert_eq!(count("schedules", field).expect(200).json()["matched"], 0);
    }
    let output = shared().cli(&["schedule", "bulk", "delete", "--search", "", "--dry-run"]);
    assert_eq!(output.code, Some(2), "{output:?}");
}
