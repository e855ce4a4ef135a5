//! `horolog top`: one page in a pipe, and a screen of its own in a terminal.

use serde_json::json;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use super::task::task;
use crate::support::node::{Node, shared};
use crate::support::process::{Process, SpawnGuarded};
use crate::support::receiver::receiver;
use crate::support::{skip, wait_for};

#[test]
fn in_a_pipe_it_prints_one_page_and_ends() {
    // Of its own: it shows the busiest applications only.
    let node = Node::single(&[]);
    let url = receiver().url("/top");
    node.post("/v1/tasks", &task("top-app", "a", &url))
        .expect(201);
    let ran = node.cli(&["top"]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(
        ran.out.contains("node 1 leads   1 of 1 nodes alive"),
        "{ran:?}"
    );
    assert!(!ran.out.contains('\x1b'));
    assert!(
        ran.out.lines().all(|line| line.chars().count() <= 80),
        "{ran:?}"
    );
    let told = node.cli(&["top", "--json"]).json();
    assert_eq!(
        (&told["leader"], &told["nodes"][0]["answers"]),
        (&json!(1), &json!(true))
    );
    let apps = told["apps"].as_array().unwrap();
    assert!(apps.iter().any(|app| app["app"] == "top-app"), "{told:#}");
    assert!(told["nodes"][0]["disk_free_bytes"].as_u64().unwrap() > 0);
}

/// A terminal in which a shell runs `horolog top` and then says how that ended.
struct Terminal {
    child: Process,
    shown: Arc<Mutex<Vec<u8>>>,
    dir: tempfile::TempDir,
}

impl Terminal {
    /// `None`: this machine has no `script`, which makes the terminal.
    fn open(node: &Node) -> Option<Terminal> {
        let dir = tempfile::tempdir().unwrap();
        let run = format!(
            "tty > tty; stty cols 80 rows 24; stty -g > before; '{}' top --every 200ms --server {}; \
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
        let shown = Arc::new(Mutex::new(Vec::new()));
        let (mut out, sink) = (child.stdout.take().unwrap(), Arc::clone(&shown));
        std::thread::spawn(move || {
            let mut bytes = [0; 4_096];
            while let Ok(count @ 1..) = out.read(&mut bytes) {
                sink.lock().unwrap().extend(&bytes[..count]);
            }
        });
        Some(Terminal { child, shown, dir })
    }

    fn press(&mut self, keys: &[u8]) {
        let stdin = self.child.stdin.as_mut().unwrap();
        stdin.write_all(keys).and_then(|()| stdin.flush()).unwrap();
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.shown.lock().unwrap()).into_owned()
    }

    /// Waits until the newest page says something.
    fn wait(&self, what: &str) -> String {
        wait_for(what, || {
            let text = self.text();
            let page = text.rsplit("\x1b[H").next()?.to_owned();
            page.contains(what).then_some(page)
        })
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(Path::new(self.dir.path()).join(name)).unwrap_or_default()
    }

    /// It has ended so, and left the terminal as it was.
    fn assert_restored(&mut self) {
        wait_for("the end", || self.text().contains("ended 0").then_some(()));
        let text = self.text();
        let (_, after) = text
            .rsplit_once("\x1b[?1049l")
            .expect("the first screen is back");
        assert!(after.contains("ended 0"));
        assert!(text.contains("\x1b[?25h") && text.contains("\x1b[?7h"));
        let _ = self.child.wait();
        assert_eq!(self.file("before"), self.file("after"));
    }
}

#[test]
fn in_a_terminal_it_takes_keys_and_sizes_and_leaves_it_as_it_was() {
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
    terminal.wait("sort: waiting");
    terminal.press(b"p");
    terminal.wait("PAUSED");
    // An arrow key is no escape.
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
fn ctrl_c_and_a_signal_leave_the_terminal_as_it_was() {
    let node = shared();
    for signal in [false, true] {
        let Some(mut terminal) = Terminal::open(node) else {
            return skip("script", "apt-get install bsdutils");
        };
        terminal.wait("q quit");
        match signal {
            false => terminal.press(&[3]),
            true => {
                let tty = terminal.file("tty");
                let name = tty.trim().trim_start_matches("/dev/").to_owned();
                let listed = Command::new("ps")
                    .args(["-t", &name, "-o", "pid=,comm="])
                    .output();
                let listed = String::from_utf8(listed.unwrap().stdout).unwrap();
                let own = listed
                    .lines()
                    .find(|line| line.ends_with("horolog"))
                    .unwrap();
                let pid = own.split_whitespace().next().unwrap();
                assert!(
                    Command::new("kill")
                        .args(["-TERM", pid])
                        .status()
                        .unwrap()
                        .success()
                );
            }
        }
        terminal.assert_restored();
    }
}
