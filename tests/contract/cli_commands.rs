//! CLI commands against a running node: stdout, stderr and exit status.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::{Node, cli, shared};
use crate::support::ports::{closed_url, free_address};

#[track_caller]
fn json(node: &Node, args: &[&str]) -> Value {
    node.cli(&[args, &["--json"]].concat()).json()
}

#[test]
fn submits_inspects_and_cancels_task() {
    let node = shared();
    let args = [
        "task",
        "submit",
        "--app",
        "m-life",
        "--id",
        "a",
        "--delay",
        "1h",
        "--url",
        closed_url(),
        "--method",
        "PUT",
        "--header",
        "x-a: b",
        "--label",
        "order=17",
        "--body-json",
        "{\"n\": 1.0}",
        "--attempts",
        "7",
        "--timeout",
        "3s",
    ];
    let created = json(node, &args);
    assert_eq!(
        (&created["stage"], &created["labels"]),
        (&json!("scheduled"), &json!({ "order": "17" }))
    );
    assert_eq!(
        created,
        node.task("m-life", "a"),
        "--json prints the API response"
    );
    let http = &created["target"]["http"];
    assert_eq!(
        (&http["method"], &http["headers"], &http["timeout"]),
        (&json!("PUT"), &json!({ "x-a": "b" }), &json!("3s"))
    );
    assert_eq!(json(node, &args), created, "a repeated submit succeeds");
    assert_eq!(json(node, &["task", "get", "m-life", "a"]), created);
    let output = node.cli(&["task", "get", "m-life", "a"]);
    assert_eq!(output.code, Some(0));
    assert!(
        output.stdout.contains("stage")
            && output.stdout.contains("scheduled")
            && output.stderr.is_empty(),
        "{output:?}"
    );
    assert!(
        !output.stdout.contains('\x1b'),
        "no colours without a terminal"
    );
    let listed = json(
        node,
        &["task", "list", "--app", "m-life", "--label", "order=17"],
    );
    assert_eq!(listed["tasks"], json!([created]));
    let output = node.cli(&["task", "list", "--app", "m-life"]);
    assert!(
        output.stdout.contains("m-life") && output.stderr.contains("1 task\n"),
        "{output:?}"
    );
    assert_eq!(
        json(node, &["task", "cancel", "m-life", "a"])["stage"],
        "cancelled"
    );
    let events = json(node, &["task", "events", "m-life", "a"]);
    assert_eq!(events["events"][1]["kind"], "cancelled");
    assert!(
        node.cli(&["task", "events", "m-life", "a"])
            .stdout
            .contains("cancelled")
    );
    let explained = node.cli(&["task", "explain", "m-life", "a"]);
    assert!(
        explained.stdout.contains("It was cancelled at"),
        "{explained:?}"
    );
    assert!(json(node, &["task", "explain", "m-life", "a"])["sentences"].is_array());
}

#[test]
fn explains_tasks_by_label() {
    let node = shared();
    for (app, id) in [("m-why", "a"), ("m-why", "b"), ("m-why-2", "c")] {
        let extra = json!({ "delay": "1h", "labels": { "case": "m-why", "id": id } });
        node.submit(&with(task(app, id, closed_url()), extra));
    }
    node.delete("/v1/tasks/m-why/b").expect(200);
    let all = node.cli(&["task", "explain", "--label", "case=m-why"]);
    assert_eq!(all.code, Some(0), "{all:?}");
    let lines: Vec<&str> = all.stdout.lines().collect();
    for (n, title) in [
        (0, "m-why/a (scheduled)"),
        (3, "m-why/b (cancelled)"),
        (6, "m-why-2/c (scheduled)"),
    ] {
        assert_eq!(lines[n], title, "{}", all.stdout);
        assert!(lines[n + 1].starts_with("It was submitted at"), "{all:?}");
    }
    let one = [
        "task",
        "explain",
        "--label",
        "case=m-why",
        "--label",
        "id=b",
    ];
    let one = json(node, &one);
    let by_id = json(node, &["task", "explain", "m-why", "b"]);
    assert_eq!(one, by_id, "--json prints the API response");
    let of_app = ["task", "explain", "m-why-2", "--label", "case=m-why"];
    assert_eq!(json(node, &of_app)["id"], "c");
    let none = node.cli(&["task", "explain", "--label", "case=m-nobody"]);
    assert_eq!((none.code, &*none.stdout), (Some(1), ""));
    assert!(
        none.stderr.contains("no task has case=m-nobody"),
        "{none:?}"
    );
}

#[test]
fn runs_and_completes_tasks() {
    let node = shared();
    let url = receiver().on("/m-run", |n| Reply::Status(if n == 1 { 410 } else { 200 }));
    for id in ["a", "b", "c"] {
        node.submit(&with(task("m-run", id, &url), json!({ "delay": "1h" })));
    }
    let output = json(node, &["task", "run", "m-run", "a", "--wait", "30s"]);
    assert_eq!(output["stage"], "done");
    let rejected = node.cli(&["task", "run", "m-run", "a"]);
    assert_eq!(rejected.code, Some(1));
    assert!(
        rejected.stdout.is_empty() && rejected.stderr.contains("409"),
        "{rejected:?}"
    );
    // With `--wait`, a failed outcome gives exit status 1.
    let dead = node.cli(&[
        "task", "run", "m-run", "a", "--again", "--wait", "30s", "--json",
    ]);
    assert_eq!(dead.code, Some(1));
    assert!(dead.stdout.contains("\"dead\""), "{dead:?}");
    assert_eq!(json(node, &["task", "done", "m-run", "b"])["stage"], "done");
    let args = [
        "task",
        "done",
        "m-run",
        "c",
        "--failed",
        "--error",
        "not wanted",
    ];
    assert_eq!(json(node, &args)["error"], "not wanted");
}

#[test]
fn submits_task_from_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("task.json");
    let sent = with(
        task("m-file", "a", closed_url()),
        json!({ "delay": "1h", "retry": { "max_age": "2h" } }),
    );
    std::fs::write(&file, sent.to_string()).unwrap();
    let created = json(
        shared(),
        &["task", "submit", "--file", file.to_str().unwrap()],
    );
    assert_eq!(created["retry"]["max_age"], "2h");
}

#[test]
fn task_list_paginates() {
    let node = shared();
    for n in 0..7 {
        node.submit(&with(
            task("m-pages", &n.to_string(), closed_url()),
            json!({ "delay": "1h" }),
        ));
    }
    let page = json(node, &["task", "list", "--app", "m-pages", "--limit", "3"]);
    let cursor = page["next"].as_str().unwrap();
    let next = json(
        node,
        &[
            "task", "list", "--app", "m-pages", "--limit", "3", "--cursor", cursor,
        ],
    );
    assert_eq!(next["tasks"][0]["id"], "3");
    let all = json(
        node,
        &["task", "list", "--app", "m-pages", "--limit", "3", "--all"],
    );
    assert_eq!(all["tasks"].as_array().unwrap().len(), 7);
    assert!(all["next"].is_null());
    let output = node.cli(&["task", "list", "--app", "m-pages", "--limit", "3"]);
    assert!(output.stderr.contains("--cursor"), "{output:?}");
}

#[test]
fn shows_cluster_status() {
    let status = json(shared(), &["cluster", "status"]);
    assert_eq!(status["leader"], 1);
    let output = shared().cli(&["cluster", "status"]);
    assert!(
        output.stdout.contains("leader 1") && output.stdout.contains("127.0.0.1"),
        "{output:?}"
    );
}

#[test]
fn exits_1_on_failure_and_2_on_usage_error() {
    let node = shared();
    for args in [
        &["task", "get", "m-none", "nobody"][..],
        &["task", "get", "m none", "x"],
        &["task", "cancel", "m-none", "nobody", "--json"],
        &["task", "submit", "--app", "m-none", "--url", "nonsense"],
        &["task", "submit", "--file", "/nowhere/at/all"],
        &["task", "list", "--stage", "asleep"],
    ] {
        let output = node.cli(args);
        assert_eq!(output.code, Some(1), "{args:?}: {output:?}");
        assert!(
            output.stdout.is_empty() && output.stderr.starts_with("error:"),
            "{output:?}"
        );
    }
    for args in [
        &["task", "get", "x"][..],
        &["task", "submit", "--app", "a"],
        &["task", "nonsense"],
        &["nonsense"],
        &["dev", "--nodes", "0"],
        &["task", "run", "a", "b", "--wait", "soon"],
        &[],
    ] {
        let output = node.cli(args);
        assert_eq!(output.code, Some(2), "{args:?}: {output:?}");
        assert!(output.stdout.is_empty() && !output.stderr.is_empty());
    }
    let unreachable = cli(
        &[
            "cluster",
            "status",
            "--server",
            &format!("http://{}", free_address()),
        ],
        &[],
    );
    assert_eq!(unreachable.code, Some(1));
    assert!(
        unreachable.stderr.contains("is the server running?"),
        "{unreachable:?}"
    );
}

#[test]
fn generates_man_pages() {
    let dir = tempfile::tempdir().unwrap();
    let man = dir.path().join("man");
    let output = cli(&["manual", man.to_str().unwrap()], &[]);
    assert_eq!(output.code, Some(0), "{output:?}");
    let page = std::fs::read_to_string(man.join("horolog-task-submit.1")).unwrap();
    assert!(page.contains(r"\-\-delay"), "{page}");
    let all = std::fs::read_to_string(man.join("horolog.1")).unwrap();
    assert!(all.contains("horolog\\-backup(1)"), "{all}");
}

#[test]
fn prints_completions_version_and_help() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = cli(&["completions", shell], &[]);
        assert_eq!(output.code, Some(0));
        assert!(output.stdout.contains("horolog") && output.stderr.is_empty());
    }
    let output = cli(&["--version"], &[]);
    assert!(
        output.code == Some(0) && output.stdout.starts_with("horolog "),
        "{output:?}"
    );
    let output = cli(&["--help"], &[]);
    assert_eq!(output.code, Some(0));
    for verb in ["dev", "serve", "task", "cluster", "completions"] {
        assert!(output.stdout.contains(verb), "{verb}");
    }
}

/// Labels, reasons and errors come from any client that may submit, so the CLI must escape terminal
/// control characters in them.
#[test]
fn escapes_terminal_control_characters() {
    let node = shared();
    let escapes = "\u{1b}[2J\u{202e}x";
    let extra = json!({ "delay": "1h", "labels": { "a": escapes } });
    node.submit(&with(task("m-terminal", "a", closed_url()), extra));
    let failed = json!({ "ok": false, "error": format!("{escapes}\nforged") });
    let done = "/v1/tasks/m-terminal/a/done";
    node.post(done, &failed).expect(200);
    for args in [
        &["task", "get", "m-terminal", "a"][..],
        &["task", "list", "--app", "m-terminal"],
        &["task", "events", "m-terminal", "a"],
        &["task", "explain", "m-terminal", "a"],
    ] {
        let output = node.cli(args);
        assert!(output.stdout.contains(r"\u001b[2J\u202ex"), "{output:?}");
        let unescaped = ['\u{1b}', '\u{202e}']
            .iter()
            .any(|c| output.stdout.contains(*c));
        assert!(
            !unescaped && !output.stdout.contains("\nforged"),
            "{output:?}"
        );
    }
    let fetched = json(node, &["task", "get", "m-terminal", "a"]);
    assert_eq!(fetched["labels"]["a"], escapes);
}

#[test]
fn uses_the_first_server_that_accepts_a_connection() {
    let servers = format!("{}, {}", closed_url(), shared().url());
    let status = cli(
        &["cluster", "status", "--json"],
        &[("HOROLOG_SERVER", &servers)],
    );
    assert!(status.json()["nodes"].is_array());
}
