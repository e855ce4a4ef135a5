//! `horolog top`: a single page when piped, and a full-screen view in a terminal.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use super::task_helpers::task;
use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::{Node, shared};
use crate::support::{skip, wait_for};

#[test]
fn prints_one_page_when_piped() {
    // Use a dedicated node, because `top` shows only the busiest applications.
    let node = Node::single(&[]);
    let url = receiver().url("/top");
    node.post("/v1/tasks", &task("top-app", "a", &url))
        .expect(201);
    let output = node.cli(&["top"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(
        output.stdout.contains("leader: node 1   1 of 1 node alive"),
        "{output:?}"
    );
    assert!(!output.stdout.contains('\x1b'));
    assert!(
        output.stdout.lines().all(|line| line.chars().count() <= 80),
        "{output:?}"
    );
    let report = node.cli(&["top", "--json"]).json();
    assert_eq!(
        (&report["leader"], &report["nodes"][0]["answers"]),
        (&json!(1), &json!(true))
    );
    let apps = report["apps"].as_array().unwrap();
    assert!(apps.iter().any(|app| app["app"] == "top-app"), "{report:#}");
    assert!(report["nodes"][0]["disk_free_bytes"].as_u64().unwrap() > 0);
}

/// A pseudo-terminal in which a shell runs `horolog top` and then prints its exit status.
struct Terminal {
    child: Process,
    screen: Arc<Mutex<Vec<u8>>>,
    dir: tempfile::TempDir,
}

impl Terminal {
    /// Returns `None` if `script`, which provides the pseudo-terminal, is not installed.
    fn open(node: &Node) -> Option<Terminal> {
        let dir = tempfile::tempdir().unwrap();
        let run = format!(
            "tty > tty; stty cols 80 rows 24; stty -g > before; \
             sh -c 'echo $$ > pid; exec \"$@\"' sh '{}' top --every 200ms --server {}; \
             echo ended $?; stty -g > after",
            env!("CARGO_BIN_EXE_horolog"),
            node.url()
        );
        let mut script = Command::new("script");
        script
            .args(["-qefc", &run, "/dev/null"])
            .current_dir(dir.path());
        script.env("TERM", "xterm").env("SHELL", "/bin/sh");
        let piped = script.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.spawn_guarded().ok()?;
        let screen = Arc::new(Mutex::new(Vec::new()));
        let mut out = child.stdout.take().unwrap();
        let sink = Arc::clone(&screen);
        std::thread::spawn(move || {
            let mut bytes = [0; 4_096];
            while let Ok(count @ 1..) = out.read(&mut bytes) {
                sink.lock().unwrap().extend(&bytes[..count]);
            }
        });
        Some(Terminal { child, screen, dir })
    }

    fn press(&mut self, keys: &[u8]) {
        let stdin = self.child.stdin.as_mut().unwrap();
        stdin.write_all(keys).and_then(|()| stdin.flush()).unwrap();
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.screen.lock().unwrap()).into_owned()
    }

    /// Waits until the latest frame contains `expected` and returns the frame.
    fn wait(&self, expected: &str) -> String {
        wait_for(expected, || {
            let text = self.text();
            let page = text.rsplit("\x1b[H").next()?.to_owned();
            page.contains(expected).then_some(page)
        })
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(Path::new(self.dir.path()).join(name)).unwrap_or_default()
    }

    /// Asserts that `top` exited with status 0 and restored the terminal.
    fn assert_restored(&mut self) {
        wait_for("top to exit", || {
            self.text().contains("ended 0").then_some(())
        });
        let text = self.text();
        let (_, after) = text
            .rsplit_once("\x1b[?1049l")
            .expect("the main screen is restored");
        assert!(after.contains("ended 0"));
        assert!(text.contains("\x1b[?25h") && text.contains("\x1b[?7h"));
        let _ = self.child.wait();
        assert_eq!(self.file("before"), self.file("after"));
    }
}

#[test]
fn handles_keys_and_resize_and_restores_terminal() {
    let node = shared();
    let Some(mut terminal) = Terminal::open(node) else {
        return skip("script", "apt-get install bsdutils");
    };
    let page = terminal.wait("sort: busiest");
    assert!(
        page.contains("\x1b[24;1H"),
        "the keys are in the last row: {page:?}"
    );
    terminal.press(b"s");
    terminal.wait("sort: pending");
    terminal.press(b"p");
    terminal.wait("PAUSED");
    // An arrow key must not be taken for Escape.
    terminal.press(b"\x1b[A");
    let tty = terminal.file("tty");
    let resize = ["-F", tty.trim(), "cols", "120", "rows", "40"];
    assert!(
        Command::new("stty")
            .args(resize)
            .status()
            .unwrap()
            .success()
    );
    terminal.wait("\x1b[40;1H");
    terminal.press(b"q");
    terminal.assert_restored();
}

#[test]
fn restores_terminal_on_ctrl_c_and_sigterm() {
    let node = shared();
    for signal in [false, true] {
        let Some(mut terminal) = Terminal::open(node) else {
            return skip("script", "apt-get install bsdutils");
        };
        terminal.wait("q quit");
        if signal {
            let pid = terminal.file("pid").trim().parse().unwrap();
            kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
        } else {
            terminal.press(&[3])
        }
        terminal.assert_restored();
    }
}
