//! Human-readable CLI output: `horolog receiver`, tables, bulk confirmations, and closed or full
//! stdout.

use serde_json::json;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;

use super::task_helpers::{task, with};
use crate::support::child_process::SpawnGuarded;
use crate::support::http_client::{Client, send};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{binary, shared};
use crate::support::ports::closed_url;
use crate::support::wait_for;

#[test]
fn receiver_prints_requests_and_exits_on_closed_pipe() {
    let mut child = binary()
        .args(["receiver", "--listen", "127.0.0.1:0"])
        .args(["--status", "503", "--every", "2"])
        .stdout(Stdio::piped())
        .spawn_guarded()
        .unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut line = || out.next().unwrap().unwrap();
    let first = line();
    let at = first.split('/').nth(2).unwrap();
    let at: SocketAddr = at.parse().expect(&first);
    let due = [
        ("horolog-app", "shop"),
        ("horolog-task", "a"),
        ("horolog-attempt", "2"),
        ("horolog-due", "2026-01-01T00:00:00Z"),
    ];
    send(at, "PURGE", "/any?b=1", &due, b"two\nlines").expect(200);
    let printed = line();
    assert!(
        printed.contains("Z  PURGE /any?b=1  shop/a  attempt 2  ") && printed.ends_with(" late"),
        "{printed}"
    );
    assert_eq!(line().trim(), r"two\nlines");
    send(at, "GET", "/", &[], b"").expect(503);
    assert!(line().ends_with("Z  GET /  responded 503"));
    drop(out);
    // Keep sending until the receiver exits. Its first write to the closed pipe may still succeed,
    // because a process that another test is spawning holds a copy of the read end until exec. The
    // receiver may also exit before it responds.
    let status = wait_for("the receiver to exit", || {
        let _ = Client::new(at).get("/");
        child.try_wait().unwrap()
    });
    assert!(status.success(), "{status}");
}

#[test]
fn broken_pipe_exits_quietly() {
    let node = shared();
    for args in [
        &["completions", "bash"][..],
        &["--help"],
        &["--version"],
        &["task", "list"],
        &["schedule", "list"],
        &["cluster", "status"],
        &["schedule", "next", "@daily"],
        &["cluster", "status", "--json"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = binary()
            .args(args)
            .env("HOROLOG_SERVER", node.url())
            .stdout(writer)
            .output()
            .unwrap();
        let err = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{args:?}: {err}");
        // Match `error:` with the colon. The bare word may appear in the harmless notice on stderr
        // that lists the hidden table columns.
        assert!(
            !err.contains("panicked") && !err.contains("error:"),
            "{err}"
        );
    }
}

#[test]
fn stdout_write_error_fails_command() {
    let full = std::fs::File::options().write(true).open("/dev/full");
    let output = binary()
        .args(["completions", "bash"])
        .stdout(full.unwrap())
        .output()
        .unwrap();
    let err = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1));
    assert!(err.contains("standard output: No space left"), "{err}");
}

#[test]
fn tables_fit_terminal_and_list_hidden_columns() {
    let node = shared();
    let output = node.cli(&["cluster", "status"]);
    let longest = output.stdout.lines().map(|line| line.chars().count()).max();
    assert!(
        longest.unwrap() <= 80 && output.stdout.is_ascii(),
        "{output:?}"
    );
    assert!(
        output.stderr.contains("use --wide to also show: "),
        "{output:?}"
    );
    let wide = node.cli(&["cluster", "status", "--wide"]);
    assert!(
        wide.stdout.contains("clock_skew_ms") && wide.stderr.is_empty(),
        "{wide:?}"
    );
}

#[test]
fn bulk_command_is_dry_run_without_yes() {
    let node = shared();
    for id in ["a", "b", "c"] {
        let later = json!({ "delay": "1h", "labels": { "order": id } });
        node.submit(&with(task("s-bulk", id, closed_url()), later));
    }
    let done = node.cli(&["task", "done", "s-bulk", "c"]);
    assert_eq!(done.code, Some(0), "{done:?}");
    let cancel = ["task", "bulk", "cancel", "--app", "s-bulk"];
    let counted = node.cli(&cancel);
    assert_eq!(counted.code, Some(0));
    assert!(
        counted.stdout.contains("3 matched, 2 would be cancelled")
            && counted.stderr.contains("pass --yes to apply"),
        "{counted:?}"
    );
    assert_eq!(node.task("s-bulk", "a")["stage"], "scheduled");
    let changed = ["--label", "order=9", "--delay", "2h"];
    let changed = node.cli(&[&["task", "change", "s-bulk", "a", "--json"], &changed[..]].concat());
    assert_eq!(changed.json()["labels"]["order"], "9");
    let update = ["task", "bulk", "update", "--app", "s-bulk", "--yes"];
    assert_eq!(node.cli(&update).code, Some(2), "--set is required");
    node.cli(&[&update[..], &["--set", r#"{"labels":{"bulk":"1"}}"#]].concat());
    assert_eq!(node.task("s-bulk", "a")["labels"]["bulk"], "1");
    let cancelled = node.cli(&[&cancel[..], &["--yes"]].concat());
    assert!(
        cancelled.stdout == "3 matched, 2 cancelled\n1 skipped: already done\n",
        "{cancelled:?}"
    );
    assert_eq!(node.task("s-bulk", "a")["stage"], "cancelled");
    let stats = node.cli(&["task", "stats", "--app", "s-bulk"]);
    let lines: Vec<_> = stats
        .stdout
        .lines()
        .map(|line| line.split_whitespace())
        .collect();
    assert!(
        lines.into_iter().any(|line| line.eq(["cancelled", "2"])),
        "{stats:?}"
    );
}

#[test]
fn schedule_runs_show_task_and_error() {
    let node = shared();
    let url = receiver().on("/s-fires", |_| Reply::Status(410));
    let create = [
        "schedule", "create", "s.fires", "--cron", "@yearly", "--url", &url,
    ];
    assert_eq!(node.cli(&create).code, Some(0));
    assert_eq!(node.cli(&["schedule", "run", "s.fires"]).code, Some(0));
    let fires = wait_for("the run to finish", || {
        let output = node.cli(&["schedule", "fires", "s.fires"]);
        output.stdout.contains(" dead ").then_some(output)
    });
    let line = fires.stdout.lines().nth(1).unwrap();
    assert!(
        line.contains("  s/fires:run:")
            && fires.stdout.contains("410: 1, most recently s/fires:run:"),
        "{fires:?}"
    );
    let runs = node.cli(&["schedule", "runs", "--schedule", "s.fires"]);
    assert!(
        runs.stdout.contains("s/fires:run:") && runs.stdout.contains("410"),
        "{runs:?}"
    );
    let id = line
        .split_whitespace()
        .find_map(|word| word.strip_prefix("s/"));
    let attempts = node.cli(&["task", "attempts", "s", id.unwrap()]);
    assert!(attempts.stdout.contains(" 410 "), "{attempts:?}");
    let targets = node.cli(&["cluster", "targets", "--json"]).json();
    assert!(
        targets["targets"]
            .as_array()
            .is_some_and(|all| !all.is_empty())
    );
}
