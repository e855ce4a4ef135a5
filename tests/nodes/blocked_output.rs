//! A node whose standard error is a full pipe keeps working, reports it, and can exit.

use rustix::fs::{Mode, OFlags, open};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;

use crate::support::cluster::Cluster;
use crate::support::node_process::{Node, program, without_settings};
use crate::support::ports::closed_url;
use crate::support::task_helpers::{metric, submit_until_acked, task};
use crate::support::{now_ms, wait_for};

fn make_pipe(path: &Path) {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
}

fn serve_into_pipe(node: &Node) -> Command {
    let script = r#"exec "$0" serve --id 1 --dir "$1" --http "$2" --peer "$3" 2>"$1.pipe""#;
    let mut command = without_settings(Command::new("sh"));
    command.args(["-c", script]).arg(program()).arg(&node.dir);
    command.args([node.http.to_string(), node.peer.to_string()]);
    command
}

/// Starts a node and then fills its standard error. Returns the pipe as well.
fn blocked_node(filter: &str) -> (Cluster, File) {
    let mut cluster = Cluster::new(1).set("HOROLOG_TELEMETRY_FILTER", filter);
    let path = cluster.node(1).dir.with_extension("pipe");
    make_pipe(&path);
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut pipe = File::from(open(&path, flags, Mode::empty()).unwrap());
    cluster.node(1).embedded = Some(serve_into_pipe);
    let cluster = cluster.start();
    while pipe.write(b"\n").is_ok() {}
    (cluster, pipe)
}

fn blocked_seconds(node: &Node) -> f64 {
    let page = node.get("/metrics").text();
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix("horolog_stderr_blocked_seconds "));
    value.unwrap().parse().unwrap()
}

#[test]
fn drops_lines_and_keeps_serving() {
    let (mut cluster, mut pipe) = blocked_node("trace");
    let mut client = cluster.client(1);
    let mut ids = 0..;
    wait_for("dropped lines", || {
        for id in ids.by_ref().take(10) {
            let task = task(&format!("t-{id}"), now_ms() + 3_600_000, closed_url());
            submit_until_acked(&mut client, &task);
        }
        (metric(&mut client, "horolog_stderr_lines_dropped_total") > 0).then_some(())
    });
    let mut output = Vec::new();
    wait_for("the notice in the log", || {
        pipe.read_to_end(&mut output)
            .expect_err("the pipe stays open");
        String::from_utf8_lossy(&output)
            .contains("log lines were dropped")
            .then_some(())
    });
    while pipe.write(b"\n").is_ok() {}
    assert!(cluster.node(1).terminate().success());
}

#[test]
fn reports_a_full_pipe_while_nothing_is_logged() {
    let (mut cluster, mut pipe) = blocked_node("off");
    let node = cluster.node(1);
    wait_for("the gauge to rise", || {
        (blocked_seconds(node) > 1.0).then_some(())
    });
    while pipe.read(&mut [0; 4_096]).is_ok() {}
    wait_for("the gauge to fall", || {
        (blocked_seconds(node) < 1.0).then_some(())
    });
}

#[test]
fn exits_after_a_failed_start() {
    let (mut cluster, _pipe) = blocked_node("off");
    let node = cluster.node(1);
    node.kill();
    fs::write(node.dir.join("identity"), "corrupt").unwrap();
    node.start();
    assert_eq!(node.wait_exit().code(), Some(1));
}

#[test]
#[ignore = "waits for the stop deadline"]
fn soak_stops_although_a_read_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    fs::write(&file, "token").unwrap();
    let mut node = Node::single(&[("HOROLOG_API_TOKEN_FILE", file.to_str().unwrap())]);
    fs::remove_file(&file).unwrap();
    make_pipe(&file);
    node.signal(Signal::HUP);
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let _writer = wait_for("the node to open the file", || {
        open(&file, flags, Mode::empty()).ok()
    });
    assert_eq!(node.terminate().code(), Some(1));
    assert!(node.logs().contains("did not stop in time"));
}
