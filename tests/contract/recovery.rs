//! Finding failed tasks by what their receiver said, and repairing them in bulk.

use serde_json::{Value, json};

use super::cli_helpers::{refuses, succeeds, warns};
use super::task_helpers::{task, with};
use crate::support::mock_webhook_receiver::{Receiver, Reply, receiver};
use crate::support::node_process::{Node, shared};
use crate::support::{now_ms, wait_for};

/// Submits a task that dies with this reply from `/APP/PATH`.
pub fn die(app: &str, id: &str, path: &str, reply: Reply) {
    let url = receiver().on(&format!("/{app}/{path}"), move |_| reply.clone());
    shared().submit(&with(
        task(app, id, &url),
        json!({ "retry": { "attempts": 1 } }),
    ));
    shared().wait_stage(app, id, "dead");
}

pub fn failure(body: &str) -> Reply {
    Reply::Body(500, body.into())
}

fn ids(query: &str) -> Vec<String> {
    let page = shared()
        .get(&format!("/v1/tasks?{query}"))
        .expect(200)
        .json();
    let tasks = page["tasks"].as_array().unwrap().iter();
    tasks
        .map(|task| task["id"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn receivers_message_appears_wherever_its_error_does() {
    let gbk = b"{\"msg\": \"\xb6\xa9\xb5\xa5\xb2\xbb\xb4\xe6\xd4\xda\"}".to_vec();
    die(
        "rc-say",
        "a",
        "a",
        Reply::Typed(500, "application/json; charset=GBK", gbk),
    );
    for line in [
        "task get rc-say a",
        "task list --app rc-say --wide",
        "task events rc-say a --wide",
        "task explain rc-say a",
    ] {
        let output = succeeds(line).stdout;
        assert!(
            output.contains("HTTP 500 (\"订单不存在\")"),
            "{line}: {output}"
        );
    }
}

#[test]
fn long_message_is_cut_off() {
    die("rc-long", "a", "a", failure(&"é".repeat(201)));
    let attempts = shared().subresource("rc-long", "a", "attempts");
    assert_eq!(attempts[0]["message"], format!("{}…", "é".repeat(200)));
}

#[test]
fn dead_letters_are_grouped_by_message_without_its_ids() {
    let (node, app) = (shared(), "rc-group");
    for (n, body) in [
        r#"{"error": "card 4471 declined"}"#,
        r#"{"error": "card 9012 declined"}"#,
        "db timeout",
    ]
    .into_iter()
    .enumerate()
    {
        die(
            app,
            &format!("t{n}"),
            &format!("pay/{}", 7_000 + n),
            failure(body),
        );
    }
    let groups = node.get("/v1/mistakes?app=rc-group").json()["mistakes"].clone();
    let groups = groups.as_array().unwrap();
    let summary = Vec::from_iter(
        groups
            .iter()
            .map(|group| json!([group["tasks"], group["message"]])),
    );
    assert_eq!(
        summary,
        [json!([2, "card … declined"]), json!([1, "db timeout"])]
    );

    let filter = json!({ "app": app, "stage": "dead", "mistake": groups[1]["id"] });
    let purged = node.post(
        "/v1/tasks/bulk",
        &json!({ "filter": filter, "action": "purge" }),
    );
    assert_eq!(purged.expect(200).json()["changed"], 1);
    assert_eq!(ids("app=rc-group&stage=dead"), ["t0", "t1"]);
}

#[test]
fn search_finds_fragments_of_ids_labels_errors_and_messages() {
    let app = "rc-find";
    die(app, "order-88123-timeout", "a", failure("Card Declined"));
    die(app, "b", "b", Reply::Status(410));
    let labels = json!({ "delay": "1h", "labels": { "customer": "Zoë Müller" } });
    shared().submit(&with(task(app, "c", &receiver().url), labels));
    for (fragment, expected) in [
        ("88123", &["order-88123-timeout"][..]),
        ("declined", &["order-88123-timeout"]),
        ("410", &["b"]),
        ("M%C3%9CLL", &["c"]),
        ("customer", &[]),
    ] {
        assert_eq!(
            ids(&format!("app={app}&search={fragment}")),
            expected,
            "{fragment}"
        );
    }
    let mut page = json!({ "next": "" });
    let mut found = Vec::new();
    while let Some(cursor) = page["next"].as_str() {
        let cursor = Some(cursor).filter(|cursor| !cursor.is_empty());
        let cursor = cursor.map_or(String::new(), |cursor| format!("&cursor={cursor}"));
        page = shared()
            .get(&format!(
                "/v1/tasks?app={app}&search=88123&examine=1{cursor}"
            ))
            .json();
        found.push(page["tasks"].as_array().unwrap().len());
    }
    assert_eq!(found[..3], [0, 0, 1], "each page looks at one task");
    let listed = succeeds("task list --app rc-find --search 88123").stdout;
    assert_eq!(listed.lines().count(), 2, "{listed}");
}

#[test]
fn bulk_retry_corrects_each_url_and_keeps_its_id() {
    let app = "rc-url";
    for id in ["17", "18"] {
        die(app, id, &format!("order/{id}/close"), Reply::Status(404));
    }
    die(app, "other", "refund/19", Reply::Status(404));
    let [from, to] = ["order", "orders"].map(|part| receiver().url(&format!("/{app}/{part}/*/")));
    let line = format!("task bulk retry --app {app} --rewrite-url {from} {to}");
    let counted = warns(&line, "/orders/17/close instead of").stdout;
    assert!(
        counted.contains("2 would be retried\n1 skipped: the URL does not match"),
        "{counted}"
    );
    assert_eq!(ids("app=rc-url&stage=dead").len(), 3);

    succeeds(&format!("{line} --yes"));
    for id in ["17", "18"] {
        assert_eq!(
            receiver().wait(&format!("/{app}/orders/{id}/close"), 1)[0].id,
            id
        );
    }
    assert_eq!(ids("app=rc-url&stage=dead"), ["other"]);
    refuses(
        &format!("task bulk retry --app {app} --rewrite-url {from} http://a/"),
        1,
        "wildcard",
    );
    refuses("task bulk change --app rc-url", 2, "--set or --rewrite-url");
}

#[test]
fn bulk_correction_leaves_similar_urls_alone() {
    let app = "rc-similar";
    for customer in ["acme", "acme-labs", "acmecorp"] {
        die(app, customer, customer, Reply::Status(404));
    }
    let from = receiver().url("/rc-similar/acme");
    let follow_up = json!({ "target": { "http": { "url": format!("{from}-labs") } } });
    let chain = json!({ "delay": "1h", "on_success": follow_up });
    shared().submit(&with(task(app, "chain", &format!("{from}/17")), chain));

    let new_host = Receiver::start();
    let to = new_host.url("/in");
    for action in ["retry", "update --stage scheduled"] {
        succeeds(&format!(
            "task bulk {action} --app {app} --rewrite-url {from} {to} --yes"
        ));
    }

    assert_eq!(new_host.wait("/in", 1)[0].id, "acme");
    let read = |id: &str| shared().get(&format!("/v1/tasks/{app}/{id}")).json();
    let url_of = |task: &Value| task["target"]["http"]["url"].clone();
    assert_eq!(url_of(&read("acme-labs")), format!("{from}-labs"));
    assert_eq!(url_of(&read("acmecorp")), format!("{from}corp"));
    assert_eq!(url_of(&read("chain")), format!("{to}/17"));
    assert_eq!(url_of(&read("chain")["on_success"]), format!("{from}-labs"));
}

#[test]
fn bulk_correction_sends_no_secret_to_another_host() {
    let (node, from) = (shared(), receiver().url("/rc-secret"));
    let mut later = with(task("rc-secret", "a", &from), json!({ "delay": "1h" }));
    later["target"]["http"]["headers"] = json!({ "authorization": "Bearer x" });
    node.submit(&later);
    let rewrite = json!({ "from": from, "to": "http://localhost:9/rc-secret" });
    let mut body =
        json!({ "filter": { "app": "rc-secret" }, "action": "change", "rewrite_url": rewrite });
    assert_eq!(
        node.post("/v1/tasks/bulk", &body).json()["skipped"],
        json!({ "secrets": 1 })
    );
    body["change"] =
        json!({ "target": { "http": { "headers": { "authorization": "Bearer y" } } } });
    assert_eq!(node.post("/v1/tasks/bulk", &body).json()["changed"], 1);
}

#[test]
fn bulk_correction_covers_follow_ups() {
    let app = "rc-chain";
    let [from, to, other] =
        ["old", "new", "other"].map(|part| receiver().url(&format!("/{app}/{part}")));
    let call = json!({ "target": { "http": { "url": from } } });
    let chain =
        json!({ "delay": "1h", "on_success": with(call.clone(), json!({ "on_success": call })) });
    for (id, url) in [("a", &from), ("b", &other)] {
        shared().submit(&with(task(app, id, url), chain.clone()));
    }
    let line = format!("task bulk update --app {app} --rewrite-url {from} {to}");
    let patched = warns(
        &format!(r#"{line} --set '{{"delay":"2h"}}'"#),
        "nothing was changed",
    );
    assert!(
        patched.stdout.contains("1 skipped: the URL does not match"),
        "{patched:?}"
    );

    succeeds(&format!("{line} --yes"));
    for id in ["a", "b"] {
        succeeds(&format!("task run {app} {id}"));
    }
    wait_for("both chains", || {
        (ids("app=rc-chain&stage=done").len() == 6).then_some(())
    });
    let calls =
        ["old", "new", "other"].map(|part| receiver().seen(&format!("/{app}/{part}")).len());
    assert_eq!(calls, [0, 5, 1]);
}

#[test]
fn repeated_bulk_correction_extends_a_url_once() {
    let from = receiver().url("/rc-twice/");
    let later = task("rc-twice", "a", &format!("{from}close"));
    shared().submit(&with(later, json!({ "delay": "1h" })));
    for _ in 0..2 {
        succeeds(&format!(
            "task bulk update --app rc-twice --rewrite-url {from} {from}v2/ --yes"
        ));
    }
    let task = shared().get("/v1/tasks/rc-twice/a").json();
    assert_eq!(task["target"]["http"]["url"], format!("{from}v2/close"));
}

#[test]
fn bulk_correction_warns_of_what_it_leaves_behind() {
    let app = "rc-warn";
    let from = receiver().url("/rc-warn");
    let to = "http://localhost:9/rc-warn";
    succeeds(&format!("endpoint set {app} crm --url {from} --rate 5/s"));
    let http = json!({ "url": from, "headers": { "authorization": "Bearer x" } });
    let chain = json!({ "delay": "1h", "on_failure": { "target": { "http": http } } });
    shared().submit(&with(task(app, "a", &from), chain));
    let line = format!("task bulk update --app {app} --rewrite-url {from} {to}");
    warns(&line, "lose the limits and credentials of rc-warn/crm");

    succeeds(&format!("endpoint set {app} moved --url {to} --rate 5/s"));
    let output = warns(&format!("{line} --yes"), "A follow-up keeps the old URL");
    assert!(!output.stderr.contains("endpoint"), "{output:?}");
    let task = shared().get("/v1/tasks/rc-warn/a").json();
    assert_eq!(task["target"]["http"]["url"], to);
    assert_eq!(task["on_failure"]["target"]["http"]["url"], from);
}

#[test]
fn debounced_task_follows_its_receiver_to_another_host() {
    let node = Node::single(&[("HOROLOG_CALLBACKS_PER_TARGET", "1")]);
    let old = Receiver::start();
    let from = old.on("/busy", |_| Reply::Hang);
    let to = receiver().url("/rc-moved");
    let mut blocker = task("shop", "blocker", &from);
    blocker["target"]["http"]["timeout"] = json!("10m");
    node.submit(&blocker);
    old.wait("/busy", 1);
    // Each submit comes too late to postpone the attempt that waits behind the blocker.
    let upsert = |url: &str| {
        let fields = json!({ "replace": "always", "delay": "1s", "max_delay": "1s" });
        node.post("/v1/tasks", &with(task("shop", "a", url), fields))
            .json()
    };
    upsert(&from);
    node.wait_stage("shop", "a", "triggered");
    assert!(upsert(&from)["successor"].is_object());
    let dry_run = node.cli(&[
        "task",
        "bulk",
        "update",
        "--app",
        "shop",
        "--rewrite-url",
        &from,
        &to,
    ]);

    upsert(&to);
    receiver().wait("/rc-moved", 1);
    assert!(
        dry_run.stderr.contains("A successor keeps the old URL"),
        "{dry_run:?}"
    );
    let explained = node.cli(&["task", "explain", "shop", "a"]).stdout;
    assert!(
        explained.contains("Its successor replaced it"),
        "{explained}"
    );
}

#[test]
fn explain_doubts_the_target_of_attempts_before_a_correction() {
    die("rc-doubt", "a", "old", Reply::Status(404));
    let path = format!("/v1/explain?app=rc-doubt&within=10m&at={}", now_ms());
    let doubts = || {
        shared()
            .get(&path)
            .expect(200)
            .text()
            .contains("may have had another target")
    };
    assert!(!doubts());
    succeeds(&format!(
        "task retry rc-doubt a --url {}",
        receiver().url("/rc-doubt/new")
    ));
    shared().wait_stage("rc-doubt", "a", "done");
    assert!(doubts());
}

#[test]
fn runs_are_retried_with_the_current_definition_and_history_shows_it() {
    let node = shared();
    let wrong = receiver().on("/rc-now/wrong", |_| Reply::Status(404));
    let right = receiver().url("/rc-now/right");
    succeeds(&format!(
        "schedule create rc-now.a --cron @yearly --url {wrong} --attempts 1"
    ));
    let stages = |expected: [&str; 3]| {
        wait_for("the results of the runs", || {
            let fires = node.get("/v1/schedules/rc-now.a/fires").json()["fires"].clone();
            let stages = fires.as_array()?.iter().map(|fire| fire["stage"].clone());
            (Vec::from_iter(stages) == expected.map(Value::from)).then_some(fires)
        })
    };
    for day in 1..=3 {
        succeeds(&format!(
            r#"schedule run rc-now.a --params '{{"day": {day}}}'"#
        ));
    }
    let fires = stages(["dead"; 3]);
    succeeds(&format!("schedule update rc-now.a --url {right}"));

    let latest = fires[0]["task"]["id"].as_str().unwrap();
    succeeds(&format!("task retry rc-now {latest} --current-definition"));
    stages(["done", "dead", "dead"]);
    succeeds("task bulk retry --schedule rc-now.a --current-definition --yes");
    stages(["done"; 3]);

    let calls = receiver().seen("/rc-now/right");
    let mut days = Vec::from_iter(
        calls
            .iter()
            .map(|call| serde_json::from_slice::<Value>(&call.body).unwrap()["day"].as_u64()),
    );
    days.sort();
    assert_eq!(days, [1, 2, 3].map(Some), "each run keeps its parameters");
    assert!(
        calls
            .iter()
            .all(|call| call.header("horolog-schedule") == "rc-now.a")
    );
    assert_eq!(receiver().seen("/rc-now/wrong").len(), 3);

    die("rc-now", "plain", "plain", Reply::Status(404));
    refuses(
        "task retry rc-now plain --current-definition",
        1,
        "schedule",
    );
}
