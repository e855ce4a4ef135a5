//! A notification rule for all applications works again after a restore.

use super::*;
use crate::support::mock_webhook_receiver::Reply;

/// The data directory that `backup restore` of release 0.2.0 made from a backup with the rules
/// `*/on-call` and `shop/ops`. Both `*` and `shop` are paused in it.
const RESTORED_BY_RELEASE: &str = "tests/nodes/backup/restored-by-0.2.0.tar.gz";

fn set_rule(node: &Node, receiver: &Receiver) {
    let url = receiver.url("/alerts");
    succeed(
        node,
        &[
            "notification",
            "set",
            "*",
            "on-call",
            "--failures=1",
            "--url",
            &url,
        ],
    );
}

fn paused_apps(node: &Node) -> Vec<Value> {
    let listed = node.get("/v1/apps").json();
    let apps = listed["apps"].as_array().unwrap();
    apps.iter().map(|app| app["app"].clone()).collect()
}

/// Lets a task die at a target of its own, and waits for the alert that names it.
fn assert_failure_is_reported(node: &Node, receiver: &Receiver, id: &str) {
    let url = receiver.on(&format!("/{id}"), |_| Reply::Status(410));
    node.submit(&json!({ "app": "shop", "id": id, "target": { "http": { "url": url } } }));

    wait_for("the alert", || {
        let requests = receiver.seen("/alerts").into_iter();
        let mut alerts =
            requests.map(|request| serde_json::from_slice::<Value>(&request.body).unwrap());
        alerts.find(|alert| alert["state"] == "firing" && alert["task"] == id)
    });
}

#[test]
fn rule_resumes_while_an_operators_pause_remains() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    set_rule(&old, &receiver);
    enqueue(&old, "shop", "waiting");
    succeed(&old, &["app", "pause", "retired"]);

    let root = tempdir().unwrap();
    let (mut node, _) = start_restored(root.path(), &save(&old, root.path()));
    let early = node.cli(&["notification", "test", "*", "on-call"]);
    assert!(early.stderr.contains("paused by a restore"), "{early:?}");

    succeed(&node, &["backup", "resume"]);
    node.crash_and_restart();
    assert_eq!(paused_apps(&node), ["retired"]);
    assert_failure_is_reported(&node, &receiver, "after");
}

#[test]
fn rule_that_has_fired_resumes_with_the_last_named_application() {
    let old = Node::single(&[]);
    let receiver = Receiver::start();
    set_rule(&old, &receiver);
    enqueue(&old, "crm", "waiting");
    assert_failure_is_reported(&old, &receiver, "before");

    // An operator's own pause also ends the pause by the restore.
    for (command, left_paused) in [("resume", vec![]), ("pause", vec!["crm"])] {
        let root = tempdir().unwrap();
        let (node, _) = start_restored(root.path(), &save(&old, root.path()));
        succeed(&node, &["backup", "resume", "shop"]);
        assert_eq!(paused_apps(&node), ["crm", "horolog:all-apps"]);

        succeed(&node, &["app", command, "crm"]);
        assert_eq!(paused_apps(&node), left_paused);
        assert_failure_is_reported(&node, &receiver, command);
    }
}

#[test]
fn rule_resumes_in_a_cluster_that_the_release_restored() {
    resume_restore_of_release(&["backup resume"]);
    resume_restore_of_release(&["backup resume shop"]);
    resume_restore_of_release(&["backup resume *", "backup resume shop"]);
}

fn resume_restore_of_release(commands: &[&str]) {
    let root = tempdir().unwrap();
    let unpacked = std::process::Command::new("tar")
        .args(["-xzf", RESTORED_BY_RELEASE, "-C", utf8(root.path())])
        .status();
    assert!(unpacked.unwrap().success());

    let mut node = Node::new(root.path(), 1);
    node.start();
    node.wait_ready();
    let receiver = Receiver::start();
    set_rule(&node, &receiver);

    assert_eq!(paused_apps(&node), ["*", "shop"]);

    for command in commands {
        succeed(&node, &Vec::from_iter(command.split(' ')));
    }

    assert_failure_is_reported(&node, &receiver, "after");
    assert!(paused_apps(&node).is_empty());
    node.post("/v1/apps/*/resume", &json!({})).problem(422);
}
