//! What the pages tell a reader to type does what they say: their shell blocks run in their order,
//! against a cluster as `horolog dev` starts it, and no task of theirs ends dead.

use serde_json::{Value, json};
use std::process::{Command, Stdio};

use super::dev::Dev;
use crate::support::http::{Answer, send};
use crate::support::node::program;
use crate::support::{deadline, skip, wait_for};

/// A block below a comment that begins so is left out, for the reason that stands there.
const LEFT_OUT: &str = "<!-- not run: ";

/// A failed command ends the script with its line; nothing that it started stays behind.
const PRELUDE: &str = r#"
set -Eo pipefail
trap 'echo "this failed: $BASH_COMMAND" >&2; exit 1' ERR
trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
curl() { command curl -f "$@"; }
"#;

/// The blocks of a page in a language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let parts: Vec<&str> = page.split("```").collect();
    let block = |pair: &[&'a str]| {
        let above = pair[0].lines().rfind(|line| !line.is_empty());
        let code = pair[1].strip_prefix(language)?.strip_prefix('\n')?;
        (!above.is_some_and(|line| line.starts_with(LEFT_OUT))).then_some(code)
    };
    parts.chunks_exact(2).filter_map(block).collect()
}

/// The text with the ports of this cluster in place of those that everybody has.
fn moved(text: &str, port: u16) -> String {
    let ports = (0..=150).map(|n| (7_400 + n, port + n));
    ports.fold(text.to_owned(), |text, (theirs, here)| {
        text.replace(&format!("127.0.0.1:{theirs}"), &format!("127.0.0.1:{here}"))
    })
}

fn run(page: &str, port: u16) {
    let dir = tempfile::tempdir().unwrap();
    let program = program();
    let programs = program.parent().unwrap().display();
    let path = std::env::var("PATH").unwrap();
    let script = format!("{PRELUDE}{}", moved(&blocks(page, "sh").concat(), port));
    let ran = Command::new("bash")
        .args(["-c", &script])
        .current_dir(&dir)
        .env("PATH", format!("{programs}:{path}"))
        .env("HOROLOG_SERVER", format!("http://127.0.0.1:{port}"))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (out, err) = (text(&ran.stdout), text(&ran.stderr));
    assert!(ran.status.success(), "{err}\n{out}");
}

/// Runs what waits, now: done, if somebody is there to be called.
fn carry_out(post: &dyn Fn(&str, &Value) -> Answer, tasks: &Value) {
    for task in tasks["tasks"].as_array().unwrap() {
        let stage = task["stage"].as_str().unwrap();
        let calls = task["target"]["http"].is_object();
        if calls && !["done", "cancelled"].contains(&stage) {
            let (app, id) = (task["app"].as_str().unwrap(), task["id"].as_str().unwrap());
            let path = format!("/v1/tasks/{app}/{id}/run?wait=30s");
            // A task with a short delay may be running by now, which is a conflict.
            let response = wait_for(&path, || {
                Some(post(&path, &json!({ "again": true }))).filter(|run| run.status != 409)
            });
            let ended = response.expect(200).json();
            assert_eq!(ended["stage"], "done", "{ended}");
        }
    }
}

#[test]
fn what_they_print_works() {
    if Command::new("curl").arg("--version").output().is_err() {
        skip("curl", "apt-get install curl");
        return;
    }
    let port = super::dev::port();
    let dev = Dev::start(port, &[]);
    let one = dev.address(1);
    let post = |path: &str, body: &Value| {
        let json = [("content-type", "application/json")];
        send(one, "POST", path, &json, body.to_string().as_bytes())
    };
    let pages = [
        include_str!("../../README.md"),
        include_str!("../../docs/api.md"),
        include_str!("../../docs/embedding.md"),
    ];
    for page in pages {
        assert!(!blocks(page, "sh").is_empty());
        run(page, port);
        for block in blocks(page, "json") {
            let task: Value = serde_json::from_str(&moved(block, port)).expect(block);
            assert_eq!(post("/v1/tasks", &task).status, 201, "{block}");
        }
    }
    let schedule = "/v1/schedules/shop.tick";
    send(one, "DELETE", schedule, &[], b"").expect(200);
    let tasks = send(one, "GET", "/v1/tasks?limit=1000", &[], b"").expect(200);
    carry_out(&post, &tasks.json());
    let stats = send(one, "GET", "/v1/stats", &[], b"").expect(200).json();
    assert_eq!(stats["tasks"]["dead"], 0, "{stats}");
    // The receiver has shown the README's first call.
    let shown = |line: &String| line.contains("POST /hook  shop/order-17  attempt 1  ");
    let within = |()| dev.lines.recv_timeout(deadline()).expect("the call");
    assert!(std::iter::repeat(()).map(within).any(|line| shown(&line)));
    let body = dev.lines.recv_timeout(deadline()).unwrap();
    assert_eq!(body.trim(), r#"{ "order": 17 }"#);
}
