//! Runs the shell examples of the README and docs, in order, against `horolog dev`. Every command
//! must succeed and no task may end up dead.

use serde_json::{Value, json};
use std::process::{Command, Stdio};

use super::dev_cluster::DevCluster;
use crate::support::http_client::{HttpResponse, send};
use crate::support::node_process::program;
use crate::support::{deadline, has_program, wait_for};

/// A Markdown code block is not run if it follows an HTML comment with this prefix. The rest of
/// that comment gives the reason.
const SKIP_MARKER: &str = "<!-- not run: ";

/// Shell prelude: a failing command is printed and ends the script, and background jobs are killed
/// on exit.
const PRELUDE: &str = r#"
set -Eo pipefail
trap 'echo "this failed: $BASH_COMMAND" >&2; exit 1' ERR
trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
curl() { command curl -f "$@"; }
"#;

/// Returns the page's fenced code blocks in `language`.
pub fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let parts: Vec<&str> = page.split("```").collect();
    let block = |pair: &[&'a str]| {
        let above = pair[0].lines().rfind(|line| !line.is_empty());
        let code = pair[1].strip_prefix(language)?.strip_prefix('\n')?;
        (!above.is_some_and(|line| line.starts_with(SKIP_MARKER))).then_some(code)
    };
    parts.chunks_exact(2).filter_map(block).collect()
}

/// Replaces the default ports in `text` with those of the test cluster.
pub fn with_ports(text: &str, port: u16) -> String {
    let ports = (0..=150).map(|n| (7_400 + n, port + n));
    ports.fold(text.to_owned(), |text, (documented, actual)| {
        text.replace(&format!(":{documented}"), &format!(":{actual}"))
    })
}

fn run(page: &str, port: u16) {
    let dir = tempfile::tempdir().unwrap();
    let program = program();
    let programs = program.parent().unwrap().display();
    let path = std::env::var("PATH").unwrap();
    let script = format!(
        "{PRELUDE}{}",
        with_ports(&blocks(page, "sh").concat(), port)
    );
    let output = Command::new("bash")
        .args(["-c", &script])
        .current_dir(&dir)
        .env("PATH", format!("{programs}:{path}"))
        .env("HOROLOG_SERVER", format!("http://127.0.0.1:{port}"))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let out = text(&output.stdout);
    let err = text(&output.stderr);
    assert!(output.status.success(), "{err}\n{out}");
}

/// Runs every unfinished webhook task immediately and asserts that it succeeds.
fn run_pending_tasks(post: &dyn Fn(&str, &Value) -> HttpResponse, tasks: &Value) {
    for task in tasks["tasks"].as_array().unwrap() {
        let stage = task["stage"].as_str().unwrap();
        let is_webhook = task["target"]["http"].is_object();
        if is_webhook && !["done", "cancelled"].contains(&stage) {
            let app = task["app"].as_str().unwrap();
            let id = task["id"].as_str().unwrap();
            let path = format!("/v1/tasks/{app}/{id}/run?wait=30s");
            // A task with a short delay may already be running. The request to run it then fails
            // with a conflict, so retry.
            let response = wait_for(&path, || {
                Some(post(&path, &json!({ "again": true }))).filter(|run| run.status != 409)
            });
            let ended = response.expect(200).json();
            assert_eq!(ended["stage"], "done", "{ended}");
        }
    }
}

#[test]
fn documented_examples_work() {
    if !has_program("curl") {
        return;
    }
    let port = super::dev_cluster::port();
    let dev = DevCluster::start(port, &[]);
    let one = dev.address(1);
    let post = |path: &str, body: &Value| {
        let json = [("content-type", "application/json")];
        send(one, "POST", path, &json, body.to_string().as_bytes())
    };
    let pages = [
        include_str!("../../README.md"),
        include_str!("../../docs/guides/tasks.md"),
        include_str!("../../docs/reference/api.md"),
        include_str!("../../docs/guides/embedding.md"),
    ];
    for page in pages {
        assert!(!blocks(page, "sh").is_empty());
        run(page, port);
        for block in blocks(page, "json") {
            let task: Value = serde_json::from_str(&with_ports(block, port)).expect(block);
            assert_eq!(post("/v1/tasks", &task).status, 201, "{block}");
        }
    }
    let schedule = "/v1/schedules/shop.tick";
    send(one, "DELETE", schedule, &[], b"").expect(200);
    let tasks = send(one, "GET", "/v1/tasks?limit=1000", &[], b"").expect(200);
    run_pending_tasks(&post, &tasks.json());
    let stats = send(one, "GET", "/v1/stats", &[], b"").expect(200).json();
    assert_eq!(stats["tasks"]["dead"], 0, "{stats}");
    // The webhook receiver built into `horolog dev` must have printed the delivery from the
    // README's first example.
    let is_first_delivery = |line: &String| line.contains("POST /hook  shop/order-17  attempt 1  ");
    let next_line = |()| dev.lines.recv_timeout(deadline()).expect("the call");
    assert!(
        std::iter::repeat(())
            .map(next_line)
            .any(|line| is_first_delivery(&line))
    );
    let body = dev.lines.recv_timeout(deadline()).unwrap();
    assert_eq!(body.trim(), r#"{ "order": 17 }"#);
}

/// Later pages use what earlier ones have created, such as the schedule `shop.report`.
#[test]
fn commands_of_the_guides_succeed() {
    let port = super::dev_cluster::port();
    let _dev = DevCluster::start(port, &[]);
    let pages = [
        include_str!("../../docs/guides/schedules.md"),
        include_str!("../../docs/guides/calendars.md"),
        include_str!("../../docs/guides/queues.md"),
        include_str!("../../docs/guides/endpoints.md"),
        include_str!("../../docs/guides/notifications.md"),
        include_str!("../../docs/guides/securing.md"),
        include_str!("../../docs/guides/backup.md"),
        include_str!("../../docs/guides/upgrading.md"),
        include_str!("../../docs/reference/security.md"),
        include_str!("../../docs/reference/metrics.md"),
        include_str!("../../docs/guides/operating.md"),
    ];
    for page in pages {
        assert!(!blocks(page, "sh").is_empty());
        run(page, port);
    }
}
