//! Notification rules: their conditions, their messages, and how those are delivered.

use serde_json::{Value, json};

use super::task_helpers::{path, task, with};
use super::token_client::queue_task;
use super::webhook_signatures::{create_key, is_signed_by};
use crate::support::http_client::HttpResponse;
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, shared};

fn rule_path(app: &str) -> String {
    format!("/v1/apps/{app}/notification-rules/ops")
}

fn put(route: &str, body: &Value) -> HttpResponse {
    let json = [("content-type", "application/json")];
    crate::support::http_client::send(
        shared().http,
        "PUT",
        route,
        &json,
        body.to_string().as_bytes(),
    )
}

/// Sets the rule of `app`, which notifies the receiver's path `/APP`.
fn set_rule(app: &str, settings: Value) -> Value {
    let settings = with(
        json!({ "url": receiver().url(&format!("/{app}")) }),
        settings,
    );
    put(&rule_path(app), &settings).expect(200).json()
}

/// Waits for an application's `number`th notification, and returns its body.
fn message(app: &str, number: usize) -> Value {
    serde_json::from_slice(&receiver().wait(&format!("/{app}"), number)[number - 1].body).unwrap()
}

fn responding(status: u16) -> String {
    receiver().on(&format!("/watched/{status}"), move |_| {
        Reply::Status(status)
    })
}

fn finish_task(app: &str, id: &str, stage: &str) {
    shared().submit(&task(
        app,
        id,
        &responding(if stage == "done" { 200 } else { 410 }),
    ));
    shared().wait_stage(app, id, stage);
}

#[test]
fn reports_failures_once_and_then_the_recovery() {
    let node = shared();
    let app = "nt-once";
    let (_, secret) = create_key(node, app, json!({}));
    let created = set_rule(app, json!({ "failures": 2 }));
    for (id, stage) in [("a", "dead"), ("b", "done"), ("c", "dead"), ("d", "dead")] {
        finish_task(app, id, stage);
    }
    let alert = message(app, 1);
    assert_eq!(
        [&alert["state"], &alert["task"], &alert["error"]],
        ["firing", "d", "HTTP 410"]
    );
    assert_eq!(alert["link"], format!("{}/ui/tasks/{app}/d", node.url()));
    assert!(is_signed_by(&receiver().seen("/nt-once")[0], &secret));
    assert!(
        node.get("/ui/notifications?app=nt-once")
            .text()
            .contains("HTTP 410")
    );

    assert_eq!(
        set_rule(app, json!({ "failures": 2 }))["version"],
        created["version"]
    );
    set_rule(app, json!({ "failures": 1 }));
    finish_task(app, "e", "dead");
    finish_task(app, "f", "done");
    assert_eq!(message(app, 2)["state"], "recovered");
    let rule = node.get(&rule_path(app)).json();
    assert_eq!(
        (&rule["notifications"], &rule["firing"]),
        (&json!(2), &json!([]))
    );
}

#[test]
fn notifications_stay_in_order_and_count_for_no_rule() {
    let node = shared();
    let app = "nt-order";
    receiver().on("/nt-order", |_| Reply::Status(500));
    set_rule(app, json!({ "failures": 1, "count_retries": true }));
    finish_task(app, "a", "dead");
    message(app, 2);
    let edited = set_rule(
        app,
        json!({ "failures": 1, "count_retries": true, "cooldown": "1ms" }),
    );
    assert_eq!(edited["delivery_error"], "HTTP 500");
    let cancel = json!({ "filter": { "app": app }, "action": "cancel" });
    assert_eq!(
        node.post("/v1/tasks/bulk", &cancel).json()["matched"],
        1,
        "only the dead task"
    );
    finish_task(app, "b", "done");
    let rule = || node.get(&rule_path(app)).json();
    let last_success = rule()["last_success_at"].take();
    crate::support::wait_for("the recovery", || {
        (rule()["notifications"] == 2).then_some(())
    });
    message(app, receiver().seen("/nt-order").len() + 1);
    receiver().on("/nt-order", |_| Reply::Status(202));
    let listed = node
        .get("/v1/tasks?app=nt-order&label.horolog-rule=ops")
        .json();
    let recovery = listed["tasks"][1]["id"].as_str().unwrap();
    node.wait_stage(app, recovery, "done");
    assert_eq!(rule()["delivery_error"], Value::Null);
    let arrivals = receiver().seen("/nt-order");
    assert_eq!(
        arrivals.iter().position(|a| a.id == recovery),
        Some(arrivals.len() - 1)
    );
    assert_eq!(
        (&rule()["notifications"], &rule()["last_success_at"]),
        (&json!(2), &last_success)
    );
}

#[test]
fn corrected_webhook_does_not_wait_for_the_old_one() {
    let node = shared();
    let app = "nt-moved";
    let wrong = receiver().on("/nt-wrong", |_| Reply::Status(404));
    set_rule(app, json!({ "failures": 1, "url": wrong }));
    finish_task(app, "a", "dead");
    receiver().wait("/nt-wrong", 2);
    assert_eq!(
        set_rule(app, json!({ "failures": 1 }))["delivery_error"],
        Value::Null
    );
    assert_eq!(message(app, 1)["state"], "firing");
    finish_task(app, "b", "done");
    assert_eq!(message(app, 2)["state"], "recovered");
    let filter = json!({ "app": app, "labels": { "horolog-rule": "ops" } });
    let cancel = json!({ "filter": filter, "action": "cancel" });
    assert_eq!(node.post("/v1/tasks/bulk", &cancel).json()["matched"], 3);
}

#[test]
fn reports_the_backlog_of_a_paused_application() {
    let node = shared();
    let app = "nt-paused";
    put(
        "/v1/apps/nt-paused/endpoints/all",
        &json!({ "url": receiver().url("/") }),
    )
    .expect(200);
    for route in [
        "/v1/apps/nt-paused/endpoints/all/pause",
        "/v1/apps/nt-paused/pause",
    ] {
        node.post(route, &json!({})).expect(200);
    }
    set_rule(app, json!({ "backlog_age": "1s" }));
    node.submit(&queue_task(app, "a", app));
    let summary = "The backlog of nt-paused is older than 1s (1 due; the application is paused)";
    assert_eq!(message(app, 1)["summary"], summary);
    node.delete(&path(app, "a")).expect(200);
    assert_eq!(message(app, 2)["state"], "recovered");
}

#[test]
fn reports_a_schedule_without_success() {
    let node = shared();
    let app = "nt-silent";
    let rule = set_rule(
        app,
        json!({ "no_success_for": "3s", "schedule": "nightly" }),
    );
    assert_eq!(
        rule["warning"],
        "the schedule nt-silent.nightly does not exist"
    );
    finish_task(app, "other", "done");
    assert_eq!(
        node.get(&rule_path(app)).json()["last_success_at"],
        Value::Null
    );
    assert_eq!(
        message(app, 1)["summary"],
        "Schedule nt-silent.nightly had no success for 3s"
    );
    let target = json!({ "http": { "url": responding(200) } });
    let schedule = json!({ "id": "nt-silent.nightly", "every": "1s", "target": target });
    node.post("/v1/schedules", &schedule).expect(201);
    assert_eq!(message(app, 2)["state"], "recovered");
    node.delete("/v1/schedules/nt-silent.nightly").expect(200);
}

#[test]
fn template_escapes_the_error_of_a_schedule_that_deletes_itself() {
    let node = shared();
    let app = "nt-chat";
    let body = json!({ "text": { "content": "{{state}} {{description}} {{error|html}}" } });
    set_rule(app, json!({ "failures": 1, "body": body }));
    let schedule = json!({
        "id": "nt-chat.once", "description": "每晚\"结算\"", "every": "1s", "max_runs": 1,
        "delete_when_finished": true, "target": { "queue": app }, "retry": { "attempts": 1 },
    });
    node.post("/v1/schedules", &schedule).expect(201);
    let poll = json!({ "worker": app, "queues": [app], "wait": "30s" });
    let run = node.post("/v1/leases", &poll).json()["tasks"][0].take();
    let failure = json!({ "ok": false, "error": "\"}, <!channel>\nC:\\{{app}}" });
    node.post(
        &format!("{}/done", path(app, run["id"].as_str().unwrap())),
        &failure,
    )
    .expect(200);
    let content = "firing 每晚\"结算\" \"}, &lt;!channel&gt; C:\\{{app}}";
    assert_eq!(message(app, 1), json!({ "text": { "content": content } }));
    assert_eq!(message(app, 2)["text"]["content"], "closed 每晚\"结算\" ");
}

#[test]
fn rejects_invalid_rules() {
    let valid = json!({ "url": responding(200), "failures": 1 });
    for (change, expected) in [
        (json!({ "failures": null }), "at least one of"),
        (json!({ "failures": 0 }), "`failures`"),
        (json!({ "failure": 1 }), "unknown field"),
        (
            json!({ "failures": null, "count_retries": true }),
            "`count_retries`",
        ),
        (json!({ "no_success_for": "10ms" }), "`no_success_for`"),
        (
            json!({ "backlog_age": "1m", "labels": { "a": "b" } }),
            "`backlog_age`",
        ),
        (json!({ "schedule": "bank.nightly" }), "does not belong"),
        (json!({ "url": "nowhere" }), "`url`"),
        (
            json!({ "headers": { "horolog-schedule": "a" } }),
            "reserved",
        ),
        (
            json!({ "headers": { "x-token": "***" } }),
            "no stored value",
        ),
        (json!({ "body": "{{text}}" }), "object or array"),
        (json!({ "body": ["{{txt}}"] }), "unknown placeholder"),
        (json!({ "body": ["x".repeat(20_000)] }), "at most 16384"),
        (json!({ "console_url": "ops.example" }), "`console_url`"),
    ] {
        let text = put(&rule_path("nt-bad"), &with(valid.clone(), change))
            .expect(422)
            .text();
        assert!(text.contains(expected), "{text}");
    }
    shared().get(&rule_path("nt-bad")).problem(404);
}

#[test]
fn cli_reads_back_a_rule_and_keeps_its_secret() {
    let cli = |verb, flags: &[&str]| {
        shared().cli(&[&["notification", verb, "nt-cli", "ops"], flags].concat())
    };
    let url = receiver().url("/nt-cli");
    let created = cli(
        "set",
        &[
            "--url",
            &url,
            "--failures=2",
            "--header=X-Token: s3cret",
            "--json",
        ],
    );
    assert_eq!(created.json()["settings"]["headers"]["X-Token"], "***");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &created.stdout).unwrap();
    let again = cli("set", &["--file", file.path().to_str().unwrap(), "--json"]);
    assert_eq!(again.json(), created.json());

    let changed = cli("set", &["--failures=none", "--backlog-age=1h", "--json"]).json();
    assert_eq!(changed["settings"]["failures"], Value::Null);
    assert_eq!(cli("test", &[]).code, Some(0));
    assert_eq!(receiver().seen("/nt-cli")[0].header("x-token"), "s3cret");
    assert!(
        cli("set", &["--url=http://127.0.0.1:1/"])
            .stderr
            .contains("give it again")
    );
    cli("set", &["--url", &responding(404)]);
    assert!(cli("test", &[]).stderr.contains("not delivered: HTTP 404"));
    assert_eq!(
        [cli("delete", &[]).code, cli("get", &[]).code],
        [Some(0), Some(1)]
    );
}

#[test]
fn rules_need_their_feature_level() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "13")]);
    let set = node.cli(&[
        "notification",
        "set",
        "shop",
        "ops",
        "--failures=1",
        "--url",
        &responding(200),
    ]);
    assert!(set.stderr.contains("level 14"), "{set:?}");
}
