//! What commands show to people: calls that arrive, tables, and nothing at all to who has gone away.

use serde_json::json;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;

use super::task::{task, with};
use crate::support::http::{Client, send};
use crate::support::node::{binary, shared};
use crate::support::ports::closed_url;
use crate::support::process::SpawnGuarded;
use crate::support::receiver::{Reply, receiver};
use crate::support::wait_for;

#[test]
fn the_receiver_shows_each_call_and_ends_with_its_reader() {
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
    let shown = line();
    assert!(
        shown.contains("Z  PURGE /any?b=1  shop/a  attempt 2  ") && shown.ends_with(" late"),
        "{shown}"
    );
    assert_eq!(line().trim(), r"two\nlines");
    send(at, "GET", "/", &[], b"").expect(503);
    assert!(line().ends_with("Z  GET /  answered 503"));
    drop(out);
    // A process that another test is spawning holds a copy of the read end until it calls exec,
    // so the first write may still succeed. The receiver may also exit before it responds.
    let ended = wait_for("the receiver to exit", || {
        let _ = Client::new(at).get("/");
        child.try_wait().unwrap()
    });
    assert!(ended.success(), "{ended}");
}

#[test]
fn a_reader_that_has_gone_away_is_told_nothing() {
    let node = shared();
    for words in [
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
        let ran = binary()
            .args(words)
            .env("HOROLOG_SERVER", node.url())
            .stdout(writer)
            .output()
            .unwrap();
        let err = String::from_utf8_lossy(&ran.stderr);
        assert_eq!(ran.status.code(), Some(0), "{words:?}: {err}");
        // A table may name a column `error` that it has no room for.
        assert!(
            !err.contains("panicked") && !err.contains("error:"),
            "{err}"
        );
    }
}

#[test]
fn what_could_not_be_written_is_a_failure() {
    let full = std::fs::File::options().write(true).open("/dev/full");
    let ran = binary()
        .args(["completions", "bash"])
        .stdout(full.unwrap())
        .output()
        .unwrap();
    let err = String::from_utf8_lossy(&ran.stderr);
    assert_eq!(ran.status.code(), Some(1));
    assert!(err.contains("standard output: No space left"), "{err}");
}

#[test]
fn tables_fit_a_terminal_and_say_what_is_missing() {
    let node = shared();
    let ran = node.cli(&["cluster", "status"]);
    let longest = ran.out.lines().map(|line| line.chars().count()).max();
    assert!(longest.unwrap() <= 80 && ran.out.is_ascii(), "{ran:?}");
    assert!(ran.err.contains("--wide shows also: "), "{ran:?}");
    let wide = node.cli(&["cluster", "status", "--wide"]);
    assert!(
        wide.out.contains("clock_skew_ms") && wide.err.is_empty(),
        "{wide:?}"
    );
}

#[test]
fn many_tasks_are_counted_before_anything_is_done() {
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
        counted
            .out
            .contains("3 tasks match; cancel is possible for 2")
            && counted.err.contains("--yes does it"),
        "{counted:?}"
    );
    assert_eq!(node.task("s-bulk", "a")["stage"], "scheduled");
    let changed = ["--label", "order=9", "--delay", "2h"];
    let changed = node.cli(&[&["task", "change", "s-bulk", "a", "--json"], &changed[..]].concat());
    assert_eq!(changed.json()["labels"]["order"], "9");
    let cancelled = node.cli(&[&cancel[..], &["--yes"]].concat());
    assert!(cancelled.out.contains("cancel: 2 tasks"), "{cancelled:?}");
    assert_eq!(node.task("s-bulk", "a")["stage"], "cancelled");
    let stats = node.cli(&["task", "stats", "--app", "s-bulk"]);
    let lines: Vec<_> = stats
        .out
        .lines()
        .map(|line| line.split_whitespace())
        .collect();
    assert!(
        lines.into_iter().any(|line| line.eq(["cancelled", "2"])),
        "{stats:?}"
    );
}

#[test]
fn what_a_schedule_ran_is_named_with_its_error() {
    let node = shared();
    let url = receiver().on("/s-fires", |_| Reply::Status(410));
    let create = [
        "schedule", "create", "s.fires", "--cron", "@yearly", "--url", &url,
    ];
    assert_eq!(node.cli(&create).code, Some(0));
    assert_eq!(node.cli(&["schedule", "run", "s.fires"]).code, Some(0));
    let told = wait_for("the run's end", || {
        let ran = node.cli(&["schedule", "fires", "s.fires"]);
        ran.out.contains(" dead ").then_some(ran)
    });
    let line = told.out.lines().nth(1).unwrap();
    assert!(
        line.contains("  s/fires:run:") && told.out.contains("410: 1, the last one s/fires:run:"),
        "{told:?}"
    );
    let runs = node.cli(&["schedule", "runs", "--schedule", "s.fires"]);
    assert!(
        runs.out.contains("s/fires:run:") && runs.out.contains("410"),
        "{runs:?}"
    );
    let id = line
        .split_whitespace()
        .find_map(|word| word.strip_prefix("s/"));
    let attempts = node.cli(&["task", "attempts", "s", id.unwrap()]);
    assert!(attempts.out.contains(" 410 "), "{attempts:?}");
    let targets = node.cli(&["cluster", "targets", "--json"]).json();
    assert!(
        targets["targets"]
            .as_array()
            .is_some_and(|all| !all.is_empty())
    );
}
