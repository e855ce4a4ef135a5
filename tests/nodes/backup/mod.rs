//! Backing up a running cluster and restoring the backup as a new cluster.

mod file_handling;
mod from_stopped_node;
mod notification_rules;
mod resume_after_restore;

use crate::support::background_load::StopOnDrop;
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, binary};
use crate::support::replica_consistency::assert_same_state;
use crate::support::schedule_helpers::{create, definition};
use crate::support::task_helpers::{
    APP, list, metric, read, stages_of, submit_spread, submit_until_acked, task,
};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use tempfile::tempdir;

/// Path of a checked-in backup from feature level 7; `src/state/snapshot/tests.rs` lists its
/// contents.
const GOLDEN: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/src/state/fixtures/backup-1.bin"
);
/// Lower bound of the fencing tokens that a cluster restored from a backup issues.
const RESTORED_FENCES: u64 = 1 << 50;

/// Runs `horolog backup` with `args`.
fn backup(args: &[&str]) -> Output {
    binary().arg("backup").args(args).output().unwrap()
}

#[track_caller]
fn assert_success(output: &Output) -> String {
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{error}");
    stdout
}

#[track_caller]
fn wait_delivered(receiver: &Receiver, id: &str) {
    wait_for(id, || receiver.delivery_counts().get(id).copied());
}

#[track_caller]
fn assert_fails(output: &Output, expected: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains(expected),
        "{error}"
    );
}

/// Runs a command against `node`, and returns its output.
#[track_caller]
fn succeed(node: &Node, args: &[&str]) -> String {
    let output = node.cli(args);
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    output.stdout
}

fn utf8(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Saves a backup into `dir`, and returns its path.
fn save(node: &Node, dir: &Path) -> String {
    let file = utf8(&dir.join("backup")).to_owned();
    succeed(node, &["backup", "save", &file]);
    file
}

/// Restores `file` and starts a node on it. Also returns the report of the restore.
fn start_restored(root: &Path, file: &str) -> (Node, Value) {
    let mut node = Node::new(root, 1);
    let report = assert_success(&backup(&[
        "restore",
        file,
        "--dir",
        utf8(&node.dir),
        "--json",
    ]));
    node.start();
    node.wait_ready();
    (node, serde_json::from_str(&report).unwrap())
}

/// Submits a queue task that is due now. It stays overdue until a worker leases it.
fn enqueue(node: &Node, app: &str, id: &str) {
    let task = json!({ "app": app, "id": id, "target": { "queue": "jobs" } });
    submit_until_acked(&mut node.client(), &task);
}

fn stage(node: &Node, key: &str) -> Value {
    node.get(&format!("/v1/tasks/{key}")).json()["stage"].take()
}

#[track_caller]
fn wait_stage(node: &Node, key: &str, expected: &str) {
    wait_for(&format!("{key} to be {expected}"), || {
        (stage(node, key) == expected).then_some(())
    });
}

#[test]
fn restored_cluster_runs_nothing_until_resumed() {
    backup_and_restore(0);
}

#[test]
#[ignore = "takes minutes: `just backup`"]
fn soak_backup_of_a_million_tasks_under_load() {
    backup_and_restore(1_000_000);
}

/// Submits `count` tasks that are due in a day for the application `far`, in batches.
fn fill(cluster: &Cluster, count: u64) {
    const BATCH: u64 = 20_000;
    for begin in (0..count).step_by(BATCH as usize) {
        let tasks = (begin..count.min(begin + BATCH)).map(|n| {
            let due = now_ms() + 86_400_000 + n;
            let mut filler = task(
                &format!("far-{n}"),
                due,
                crate::support::ports::closed_url(),
            );
            filler["app"] = "far".into();
            filler
        });
        submit_spread(cluster.clients(), &tasks.collect::<Vec<_>>());
    }
}

/// Submits future tasks until `stop` is set, counting the acknowledged ones.
fn load(mut client: Client, acknowledged: &AtomicU64, stop: &AtomicBool) {
    for n in 0.. {
        if stop.load(SeqCst) {
            return;
        }
        let mut one = task(
            &format!("load-{n}"),
            now_ms() + 86_400_000,
            crate::support::ports::closed_url(),
        );
        one["app"] = "load".into();
        submit_until_acked(&mut client, &one);
        acknowledged.fetch_add(1, SeqCst);
    }
}

fn backup_and_restore(filler_count: u64) {
    const WAITING: u64 = 40;
    let receiver = Receiver::start();
    let url = &receiver.url;
    let mut old = Cluster::new(3).start();
    submit_until_acked(&mut old.client(1), &task("called", now_ms(), url));
    wait_stage(old.node(1), "test/called", "done");
    create(
        &mut old.client(1),
        &definition("test.tick", "1s", url, json!({})),
    );
    fill(&old, filler_count);
    let due = now_ms() + 86_400_000;
    let tasks: Vec<_> = (0..WAITING)
        .map(|n| task(&format!("due-{n}"), due + n, url))
        .collect();
    submit_spread(old.clients(), &tasks);
    let later = task("later", due + 3_600_000, url);
    submit_until_acked(&mut old.client(2), &later);

    let file = old.root().join("backup");
    let file = file.to_str().unwrap();
    let follower = (1..=3).find(|id| Some(*id) != old.agreed_leader()).unwrap();
    let server = format!("http://{}", old.node(follower).http);
    let acknowledged = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let known = std::thread::scope(|scope| {
        scope.spawn(|| load(old.client(3), &acknowledged, &stop));
        let guard = StopOnDrop(&stop);
        wait_for("load", || (acknowledged.load(SeqCst) > 10).then_some(()));
        let known = acknowledged.load(SeqCst);
        let saved = backup(&["save", file, "--server", &server]);
        drop(guard);
        assert_success(&saved);
        known
    });
    let saved = now_ms();
    wait_for("a run that the backup lacks", || {
        receiver
            .arrivals()
            .into_iter()
            .find(|run| run.due_ms > saved + 1_000)
    });
    assert_success(&backup(&["check", file, "--deep"]));
    let before = list(&mut old.client(1), "");
    old.nodes.iter_mut().for_each(Node::kill);
    let new_calls = || {
        let calls = receiver.arrivals().into_iter();
        calls.filter(|call| call.fence >= RESTORED_FENCES)
    };

    let mut new = Cluster::new(0);
    let mut first = Node::new(new.root(), 7);
    let dir = first.dir.to_str().unwrap().to_owned();
    let report = assert_success(&backup(&[
        "restore", file, "--dir", &dir, "--id", "7", "--json",
    ]));
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["missed"][0]["schedule"], "test.tick", "{report}");
    first.start();
    for id in 1..=2 {
        let mut node = Node::new(new.root(), id);
        node.args = vec!["--join".into(), first.peer.to_string()];
        node.start();
        new.nodes.push(node);
    }
    new.nodes.push(first);
    wait_for("the new nodes to agree on a leader", || new.agreed_leader());
    new.wait_ready();

    // Overdue tasks are triggered but not delivered until the application is resumed.
    let mut client = new.client(7);
    let filter = json!({ "app": APP, "due_from": due, "due_to": due + WAITING });
    wait_for("the overdue tasks to be triggered", || {
        client
            .post(
                "/v1/tasks/bulk",
                &json!({ "filter": filter, "action": "run" }),
            )
            .ok()?;
        (list(&mut client, "")
            .iter()
            .all(|(id, task)| !id.starts_with("due-") || task["stage"] == "triggered"))
        .then_some(())
    });
    let after = list(&mut client, "");
    assert!(
        before
            .keys()
            .filter(|id| !id.starts_with("tick"))
            .all(|id| after.contains_key(id))
    );
    assert_eq!(after["called"]["stage"], "done");
    let scheduled = |client: &mut Client, app| {
        let stages = stages_of(client, app);
        stages.get("scheduled").copied().unwrap_or_default()
    };
    assert_eq!(scheduled(&mut client, "far"), filler_count);
    assert!(scheduled(&mut client, "load") >= known);
    let mut other = task("other", now_ms(), url);
    other["app"] = "other".into();
    submit_until_acked(&mut client, &other);
    wait_delivered(&receiver, "other");
    assert!(new_calls().all(|call| call.app == "other"));

    let output = succeed(&new.nodes[0], &["backup", "resume", "--pace", "100/s"]);
    assert!(
        output.contains("test resumed, along with 1 schedule;"),
        "{output}"
    );
    let mut slots: Vec<u64> = (0..WAITING)
        .map(|n| format!("due-{n}"))
        .map(|id| wait_for(&id, || new_calls().find(|call| call.id == id)).due_ms)
        .collect();
    slots.sort_unstable();
    assert!(slots.is_sorted_by(|a, b| a + 10 <= *b), "{slots:?}");
    receiver.assert_never_early();
    assert_eq!(read(&mut client, "later").json()["stage"], "scheduled");
    wait_for("a run of the restored schedule", || {
        new_calls().find(|call| call.id.starts_with("tick"))
    });
    assert_same_state(&new);
}

#[test]
fn restore_reports_no_missed_run_before_a_schedule_starts() {
    let root = tempdir().unwrap();
    let node = Node::single(&[]);
    let schedule = json!({
        "id": "test.later", "fixed_delay": "1h", "start": "2090-01-01T00:00:00Z",
        "target": { "queue": "jobs" }
    });
    node.post("/v1/schedules", &schedule).expect(201);
    let (_node, report) = start_restored(root.path(), &save(&node, root.path()));
    assert_eq!(report["missed"], json!([]), "{report}");
}
