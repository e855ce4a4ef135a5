//! Alerts for single targets and for all applications, and what their messages carry.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use super::token_client::queue_task;
use super::webhook_signatures::is_in_files;
use crate::support::http_client::HttpResponse;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::node_process::{Node, shared};
use crate::support::{now_ms, wait_for};

/// An application with the rule `ops`, and a receiver for both its tasks and its notifications.
struct Watched<'a> {
    node: &'a Node,
    app: &'a str,
    receiver: Receiver,
}

impl<'a> Watched<'a> {
    fn new(node: &'a Node, app: &'a str, settings: Value) -> Watched<'a> {
        let receiver = Receiver::start();
        receiver.on("/pay", |_| Reply::Body(410, b"card\nexpired".into()));
        let watched = Watched {
            node,
            app,
            receiver,
        };
        watched.put(settings).expect(200);
        watched
    }

    fn rule_path(&self) -> String {
        format!("/v1/apps/{}/notification-rules/ops", self.app)
    }

    fn put(&self, settings: Value) -> HttpResponse {
        let base = json!({ "url": self.receiver.url("/alerts"), "failures": 1 });
        (self.node).send("PUT", &self.rule_path(), &[], &with(base, settings))
    }

    fn rule(&self) -> Value {
        self.node.get(&self.rule_path()).expect(200).json()
    }

    fn run(&self, id: &str, path: &str, extra: Value, stage: &str) {
        let submitted = with(task(self.app, id, &self.receiver.url(path)), extra);
        self.node.submit(&submitted);
        self.node.wait_stage(self.app, id, stage);
    }

    /// Waits for the `number`th notification, and returns its body.
    fn message(&self, number: usize) -> Value {
        serde_json::from_slice(&self.receiver.wait("/alerts", number)[number - 1].body).unwrap()
    }
}

#[test]
fn failing_target_fires_among_successes_and_recovers_with_its_own() {
    let watched = Watched::new(shared(), "na-target", json!({ "failures": 2 }));
    let url = watched.receiver.url("/pay");
    for n in 0..3 {
        let labels = json!({ "labels": { "customer": "c7" } });
        watched.run(&format!("pay-{n}"), "/pay", labels, "dead");
        watched.run(&format!("mail-{n}"), "/mail", json!({}), "done");
    }
    let alert = watched.message(1);
    for (field, expected) in [
        ("action", json!("trigger")),
        ("target", json!(url)),
        ("url", json!(url)),
        ("labels", json!({ "customer": "c7" })),
        ("response", json!("card expired")),
    ] {
        assert_eq!(alert[field], expected, "{alert}");
    }
    assert_eq!(watched.rule()["firing"][0]["target"], url);
    watched.receiver.on("/pay", |_| Reply::Status(200));
    watched.run("pay-3", "/pay", json!({}), "done");
    let recovery = watched.message(2);
    assert_eq!(
        [&recovery["state"], &recovery["action"], &recovery["key"]],
        [&json!("recovered"), &json!("resolve"), &alert["key"]]
    );
}

#[test]
fn failure_handler_does_not_count_as_a_success() {
    let settings = json!({ "failures": 3, "count_by": "schedule" });
    let watched = Watched::new(shared(), "na-handler", settings);
    let handler = json!({ "target": { "http": { "url": watched.receiver.url("/refund") } } });
    for id in ["a", "b", "c"] {
        watched.run(id, "/pay", json!({ "on_failure": handler }), "dead");
        (watched.node).wait_stage(watched.app, &format!("{id}:dead"), "done");
    }
    assert_eq!(watched.message(1)["state"], "firing");
    assert_eq!(watched.rule()["last_success_at"], Value::Null);
}

#[test]
fn muted_rule_reports_what_still_fails_and_then_reminds() {
    let until = now_ms() + 2_000;
    let settings = json!({ "muted_until": until, "remind_every": "1s" });
    let watched = Watched::new(shared(), "na-muted", settings);
    watched.run("a", "/pay", json!({}), "dead");
    let alert = watched.message(1);
    let reminder = watched.message(2);
    assert!(watched.receiver.seen("/alerts")[0].at_ms >= until);
    assert_eq!([&alert["reminder"], &reminder["reminder"]], [false, true]);
    assert_eq!(alert["key"], reminder["key"]);
    watched.node.delete(&watched.rule_path()).expect(200);
}

#[test]
fn rate_holds_back_notifications_and_loses_none() {
    let watched = Watched::new(shared(), "na-paced", json!({}));
    assert_eq!(watched.rule()["settings"]["rate"], "20/m");
    watched.put(json!({ "rate": "1/h" })).expect(200);
    for path in ["/a", "/b", "/c"] {
        watched.receiver.on(path, |_| Reply::Status(410));
        watched.run(&path[1..], path, json!({}), "dead");
    }
    // Two reminders of another rule show that the leader has looked at this one since.
    let clock = Watched::new(shared(), "na-clock", json!({ "remind_every": "1s" }));
    clock.run("a", "/pay", json!({}), "dead");
    clock.message(3);
    clock.node.delete(&clock.rule_path()).expect(200);
    assert_eq!(watched.rule()["notifications"], 1);
    watched.put(json!({ "rate": "10/s" })).expect(200);
    assert_eq!(watched.message(3)["state"], "firing");
}

#[test]
fn error_inside_a_200_is_a_failed_delivery() {
    let watched = Watched::new(shared(), "na-errcode", json!({}));
    let error = br#"{"errcode":310000,"errmsg":"sign not match"}"#;
    (watched.receiver).on("/alerts", |_| Reply::Body(200, error.into()));
    watched.run("a", "/pay", json!({}), "dead");
    assert_eq!(watched.message(2), watched.message(1));
    assert_eq!(
        watched.rule()["delivery_error"],
        "HTTP 200 with errcode 310000: sign not match"
    );
}

#[test]
fn secrets_sign_the_message_and_are_stored_encrypted() {
    const SECRET: &str = "SECa-very-secret-value";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "k".repeat(32)).unwrap();
    let key_file = file.path().to_str().unwrap();
    let node = Node::single(&[("HOROLOG_CALLBACKS_MASTER_KEY_FILE", key_file)]);
    let settings = |scheme: &str, secret: &str| {
        json!({
            "signature": { "scheme": scheme, "secret": secret },
            "headers": { "authorization": secret },
        })
    };
    let watched = Watched::new(&node, "shop", settings("feishu", SECRET));
    watched.run("a", "/pay", json!({}), "dead");
    let message = watched.message(1);
    assert!(
        message["sign"].is_string() && message["timestamp"].is_string(),
        "{message}"
    );

    let saved = watched.put(settings("dingtalk", "***")).expect(200).json();
    assert_eq!(saved["encrypted"], true);
    assert_eq!(saved["settings"]["signature"]["secret"], "***");
    let test = node.cli(&["notification", "test", "shop", "ops"]);
    assert_eq!(test.code, Some(0), "{test:?}");
    let arrival = watched.receiver.arrivals().pop().unwrap();
    assert!(
        arrival.path.starts_with("/alerts?timestamp="),
        "{arrival:?}"
    );
    assert_eq!(arrival.header("authorization"), SECRET);
    assert_eq!(arrival.header("horolog-secrets"), "");
    assert!(!is_in_files(&node.dir, SECRET));
}

#[test]
fn one_rule_watches_all_applications() {
    let node = Node::single(&[]);
    let watched = Watched::new(&node, "*", json!({}));
    for (number, app) in [(1, "shop"), (2, "bank")] {
        node.submit(&task(app, "a", &watched.receiver.url("/pay")));
        let alert = watched.message(number);
        assert_eq!(alert["app"], app);
        assert_eq!(alert["link"], format!("{}/ui/tasks/{app}/a", node.url()));
    }
    watched.receiver.on("/pay", |_| Reply::Status(200));
    node.submit(&task("bank", "b", &watched.receiver.url("/pay")));
    assert_eq!(watched.message(3)["state"], "recovered");
    wait_for("one firing alert", || {
        let firing = watched.rule()["firing"].take();
        (firing.as_array()?.len() == 1 && firing[0]["app"] == "shop").then_some(())
    });
    let page = node.get("/ui/notifications").text();
    assert!(page.contains("shop") && page.contains("/ui/tasks?app=horolog%3Aall-apps"));

    watched.put(json!({ "backlog_age": "1s" })).expect(200);
    for (number, app) in [(4, "mail"), (5, "sms")] {
        node.submit(&queue_task(app, "a", app));
        assert_eq!(watched.message(number)["app"], app);
    }
    node.delete("/v1/tasks/mail/a").expect(200);
    let recovery = watched.message(6);
    assert_eq!(
        [&recovery["app"], &recovery["state"]],
        ["mail", "recovered"]
    );
}

#[test]
fn new_settings_need_their_feature_level() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "14")]);
    let watched = Watched::new(&node, "shop", json!({}));
    assert_eq!(watched.rule()["settings"]["count_by"], Value::Null);
    let per_key = json!({ "label": "k", "ordered": true, "block_on_dead": true });
    let endpoint = json!({ "url": watched.receiver.url, "per_key": per_key });
    for response in [
        watched.put(json!({ "count_by": "target" })),
        watched.put(json!({ "remind_every": "1h" })),
        node.put_endpoint("shop", &endpoint),
    ] {
        assert!(response.text().contains("level 15"), "{}", response.text());
    }
}
