//! A restored cluster pauses its work until `backup resume` releases it.

use super::*;
use crate::support::mock_webhook_receiver::Reply;
use crate::support::schedule_helpers::with;

fn lease_fence(node: &Node, queue: &str) -> u64 {
    let request = json!({ "worker": "w-2", "queues": [queue], "wait": "1s" });
    wait_for("a lease", || {
        let response = node.post("/v1/leases", &request).json();
        response["tasks"][0]["fence"].as_str()?.parse().ok()
    })
}

#[test]
fn level_7_backup_times_nothing_out_before_resume() {
    let root = tempdir().unwrap();
    let receiver = Receiver::start();
    let (mut node, report) = start_restored(root.path(), GOLDEN);
    assert_eq!(report["in_flight"], json!([{ "app": "shop", "tasks": 2 }]));
    node.crash_and_restart();
    let expired = json!({ "app": "shop", "expires_at": now_ms() - 1_000 });
    let expired = with(task("expired", now_ms() - 2_000, &receiver.url), expired);
    submit_until_acked(&mut node.client(), &expired);
    // Submit a due task, because triggering it also makes the node look for timed-out attempts. The
    // attempts restored from the backup are long past their deadlines, but must not time out before
    // `backup resume`.
    submit_until_acked(
        &mut node.client(),
        &task("canary", now_ms() + 500, &receiver.url),
    );
    wait_delivered(&receiver, "canary");
    assert_eq!(stage(&node, "shop/accepted"), "accepted");
    assert_eq!(stage(&node, "shop/leased"), "running");
    assert_eq!(stage(&node, "shop/expired"), "triggered");

    succeed(&node, &["backup", "resume", "shop"]);
    for key in ["shop/accepted", "shop/leased", "shop/expired"] {
        wait_stage(&node, key, "dead");
    }
    wait_stage(&node, "ops/accepted:dead", "triggered");
    let early = node.post(
        "/v1/leases",
        &json!({ "worker": "w-2", "queues": ["alarms"] }),
    );
    assert_eq!(early.json()["tasks"], json!([]));
    succeed(&node, &["backup", "resume"]);
    assert!(lease_fence(&node, "alarms") >= RESTORED_FENCES);
}

#[test]
fn pace_and_endpoint_delete_protect_ordered_backlogs() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    let endpoint = ["endpoint", "set", "crm", "api", "--url", &receiver.url];
    succeed(
        &old,
        &[&endpoint[..], &["--key-label", "customer", "--key-ordered"]].concat(),
    );
    succeed(&old, &["endpoint", "pause", "crm", "api"]);
    succeed(&old, &["queue", "set", "jobs", "--key-ordered=true"]);
    let call = json!({ "app": "crm", "labels": { "customer": "7" } });
    let job = json!({ "app": "mail", "target": { "queue": "jobs", "key": "7" } });
    for fields in [call, job] {
        submit_until_acked(
            &mut old.client(),
            &with(task("a", now_ms() - 1_000, &receiver.url), fields),
        );
    }
    let root = tempdir().unwrap();
    let (node, _) = start_restored(root.path(), &save(&old, root.path()));
    for (app, place) in [("crm", "the endpoint api"), ("mail", "the queue jobs")] {
        let paced = node.cli(&["backup", "resume", app, "--pace=5/s"]);
        assert!(paced.stderr.contains(place), "{paced:?}");
        succeed(&node, &["backup", "resume", app]);
    }
    let deleted = node.cli(&["endpoint", "delete", "crm", "api"]);
    assert!(
        deleted.stderr.contains("1 due task would be"),
        "{deleted:?}"
    );
    succeed(&node, &["endpoint", "delete", "crm", "api", "--yes"]);
    wait_delivered(&receiver, "a");
}

#[test]
fn skip_and_pace_leave_later_retries_alone() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    receiver.script("retry", vec![Reply::Status(500)]);
    for app in ["skip", "pace"] {
        let retry = json!({ "app": app, "retry": { "attempts": 2, "backoff": { "fixed": "1d" } } });
        submit_until_acked(
            &mut old.client(),
            &with(task("retry", now_ms(), &receiver.url), retry),
        );
        enqueue(&old, app, "overdue");
        wait_stage(&old, &format!("{app}/retry"), "retrying");
    }
    let root = tempdir().unwrap();
    let (node, report) = start_restored(root.path(), &save(&old, root.path()));
    assert_eq!(report["overdue"][0]["tasks"], 1, "{report}");
    let unknown = node.cli(&["backup", "resume", "nobody"]);
    assert!(
        unknown
            .stderr
            .contains("nobody was not paused by `backup restore`")
    );

    for (app, option, outcome) in [
        ("skip", "--overdue=skip", "; 1 overdue task cancelled"),
        (
            "pace",
            "--pace=100/s",
            "; 1 overdue task will run at the given pace",
        ),
    ] {
        let retry = || node.get(&format!("/v1/tasks/{app}/retry")).json();
        let before = retry();
        let output = succeed(&node, &["backup", "resume", app, option]);
        assert!(output.contains(outcome), "{output}");
        assert_eq!(retry(), before);
    }
    assert_eq!(stage(&node, "skip/overdue"), "cancelled");
    assert_eq!(node.get("/v1/apps").json()["apps"], json!([]));
}

#[test]
fn schedules_resume_regardless_of_application_pause() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    for id in ["held.a", "held.off", "early.a", "named.a"] {
        create(
            &mut old.client(),
            &definition(id, "1d", &receiver.url, json!({})),
        );
    }
    succeed(&old, &["schedule", "pause", "held.off"]);
    for app in ["held", "early", "named"] {
        succeed(&old, &["app", "pause", app]);
        enqueue(&old, app, "overdue");
    }
    let root = tempdir().unwrap();
    let (node, _) = start_restored(root.path(), &save(&old, root.path()));
    succeed(&node, &["app", "resume", "early"]);
    succeed(&node, &["backup", "resume", "named", "--overdue=skip"]);
    let output = succeed(&node, &["backup", "resume", "--overdue=skip"]);
    assert!(output.contains("held stays paused"), "{output}");

    let paused = node.get("/v1/schedules?state=paused").json();
    assert_eq!(paused["schedules"].as_array().unwrap().len(), 1, "{paused}");
    assert_eq!(paused["schedules"][0]["id"], "held.off");
    assert_eq!(
        node.get("/v1/apps").json()["apps"][0],
        old.get("/v1/apps").json()["apps"][1]
    );
    assert_eq!(stage(&node, "named/overdue"), "cancelled");
    assert_eq!(stage(&node, "held/overdue"), "triggered");
    assert_eq!(stage(&node, "early/overdue"), "triggered");
}

#[test]
fn schedule_paused_after_the_restore_stays_paused() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    for id in ["bank.bulk", "shop.off", "shop.on"] {
        create(
            &mut old.client(),
            &definition(id, "1d", &receiver.url, json!({})),
        );
    }
    let root = tempdir().unwrap();
    let (node, _) = start_restored(root.path(), &save(&old, root.path()));
    succeed(&node, &["schedule", "pause", "shop.off"]);
    let bulk = json!({ "filter": { "group": "bank" }, "action": "pause" });
    node.post("/v1/schedules/bulk", &bulk).expect(200);
    succeed(&node, &["backup", "resume"]);
    for (id, state) in [
        ("bank.bulk", "paused"),
        ("shop.off", "paused"),
        ("shop.on", "active"),
    ] {
        assert_eq!(
            node.get(&format!("/v1/schedules/{id}")).json()["state"],
            state,
            "{id}"
        );
    }
}

#[test]
fn each_restore_leases_with_a_higher_fence() {
    let old = Node::single(&[]);
    let root = tempdir().unwrap();
    enqueue(&old, APP, "one");
    let file = save(&old, root.path());
    let mut highest = lease_fence(&old, "jobs");
    for _ in 0..2 {
        let root = tempdir().unwrap();
        let (node, _) = start_restored(root.path(), &file);
        succeed(&node, &["backup", "resume"]);
        let fence = lease_fence(&node, "jobs");
        assert!(fence > highest, "{fence} after {highest}");
        highest = fence;
    }
}

#[test]
fn restore_warns_only_if_the_master_key_is_needed() {
    let master_key = [(
        "HOROLOG_CALLBACKS_MASTER_KEY",
        "0123456789abcdef0123456789abcdef",
    )];
    for settings in [&master_key[..], &[]] {
        let old = Node::single(settings);
        let root = tempdir().unwrap();
        assert!(old.post("/v1/apps/shop/keys", &json!({})).is_ok());
        let file = save(&old, root.path());
        let dir = root.path().join("new");
        let output = backup(&["restore", &file, "--dir", utf8(&dir)]);
        assert_success(&output);
        let warned = String::from_utf8_lossy(&output.stderr).contains("callbacks.master_key");
        assert_eq!(warned, !settings.is_empty());
    }
}

#[test]
fn restore_warns_that_it_revives_tokens() {
    let old = Node::single(&[("HOROLOG_API_TOKEN", "admin")]);
    let root = tempdir().unwrap();
    let admin = [("authorization", "Bearer admin")];
    old.send(
        "POST",
        "/v1/tokens",
        &admin,
        &json!({ "name": "shop", "role": "manage" }),
    )
    .expect(201);
    let file = root.path().join("backup");
    let dir = root.path().join("new");
    fs::write(
        &file,
        old.send("GET", "/v1/backup", &admin, &Value::Null).body,
    )
    .unwrap();
    let output = backup(&["restore", utf8(&file), "--dir", utf8(&dir)]);
    assert_success(&output);
    assert!(String::from_utf8_lossy(&output.stderr).contains("valid again"));
}

#[test]
fn skip_keeps_a_successor_that_is_not_overdue() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    receiver.script("a", vec![Reply::Hang]);
    let upsert = |due_ms| {
        let mut body = with(
            task("a", due_ms, &receiver.url),
            json!({ "replace": "always" }),
        );
        body["target"]["http"]["timeout"] = json!("10m");
        submit_until_acked(&mut old.client(), &body).json()
    };
    let key = format!("{APP}/a");
    upsert(now_ms());
    wait_stage(&old, &key, "running");
    let later = upsert(now_ms() + 3_600_000)["successor"]["due_at"].clone();

    let root = tempdir().unwrap();
    let (node, report) = start_restored(root.path(), &save(&old, root.path()));
    succeed(&node, &["backup", "resume", "--overdue=skip"]);
    let restored = node.get(&format!("/v1/tasks/{key}")).json();
    assert_eq!(restored["stage"], "scheduled");
    assert_eq!(restored["due_at"], later);
    assert_eq!(report["overdue"], json!([]));
}

#[test]
fn commands_point_to_work_that_the_restore_still_pauses() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    create(
        &mut old.client(),
        &definition("shop.a", "1d", &receiver.url, json!({})),
    );
    let root = tempdir().unwrap();
    let (node, _) = start_restored(root.path(), &save(&old, root.path()));
    let warns = |args: &[&str]| {
        let output = node.cli(args);
        assert_eq!(output.code, Some(0), "{output:?}");
        output.stderr.contains("`horolog backup resume")
    };
    let commands = [&["cluster", "status"][..], &["app", "resume", "shop"]];
    assert_eq!(commands.map(warns), [true, true]);
    succeed(&node, &["backup", "resume"]);
    assert_eq!(commands.map(warns), [false, false]);
}
