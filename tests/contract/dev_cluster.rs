//! `horolog dev`: starting, stopping and restarting a local cluster.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use tempfile::NamedTempFile;

use super::task_helpers::{task, with};
use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::http_client::{HttpResponse, send};
use crate::support::node_process::{binary, cli};
use crate::support::ports::{closed_url, free_ports};
use crate::support::{deadline, wait_for};

pub struct DevCluster {
    /// The `dev` process. Its nodes exit with it, because their standard input closes.
    child: Process,
    port: u16,
    /// The lines that `horolog dev` prints to stdout after its `ready` line.
    pub lines: Receiver<String>,
    /// The lines that `horolog dev` printed to stdout before its `ready` line.
    startup_lines: Vec<String>,
    /// Captured stderr.
    log: NamedTempFile,
}

impl DevCluster {
    /// Starts `horolog dev` and waits until it prints `ready`.
    pub fn start(port: u16, args: &[&str]) -> DevCluster {
        let log = NamedTempFile::new().unwrap();
        let mut child = binary()
            .args(["dev", "--port", &port.to_string()])
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log.reopen().unwrap())
            .spawn_guarded()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            out.lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        let mut dev = DevCluster {
            child,
            port,
            lines,
            startup_lines: Vec::new(),
            log,
        };
        loop {
            let line = dev.lines.recv_timeout(deadline()).expect("a line");
            if line == "ready" {
                return dev;
            }
            dev.startup_lines.push(line);
        }
    }

    pub fn address(&self, node: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port + node - 1))
    }

    fn get(&self, node: u16, path: &str) -> HttpResponse {
        send(self.address(node), "GET", path, &[], b"")
    }

    fn submit(&self, task: &Value) -> HttpResponse {
        send(
            self.address(1),
            "POST",
            "/v1/tasks",
            &[],
            task.to_string().as_bytes(),
        )
    }

    /// Returns the PIDs of the node processes.
    fn nodes(&self) -> Vec<Pid> {
        let own = self.child.id().to_string();
        let parent_and_pid = |entry: std::fs::DirEntry| {
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            let rest = stat.rsplit_once(')')?.1;
            let mut fields = rest.split_whitespace();
            let state = fields.next()?;
            let parent = fields.next()?;
            let pid = entry.file_name().to_str()?.parse().ok()?;
            (parent == own && state != "Z").then(|| Pid::from_raw(pid))?
        };
        std::fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .filter_map(parent_and_pid)
            .collect()
    }

    /// Sends `signal`, asserts that all nodes exit, and returns the exit code.
    fn stop(mut self, signal: Signal) -> Option<i32> {
        let nodes = self.nodes();
        assert!(!nodes.is_empty());
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        let status = wait_for("dev to exit", || self.child.try_wait().unwrap());
        assert!(
            nodes.iter().all(|pid| is_gone(*pid)),
            "no node is left behind"
        );
        assert!(TcpStream::connect(self.address(1)).is_err());
        status.code()
    }
}

fn is_gone(pid: Pid) -> bool {
    let stat = Path::new("/proc")
        .join(pid.as_raw_nonzero().to_string())
        .join("stat");
    let stat = std::fs::read_to_string(stat).unwrap_or_default();
    stat.is_empty()
        || stat
            .rsplit_once(") ")
            .is_some_and(|(_, rest)| rest.starts_with('Z'))
}

/// Reserves the API, peer and receiver ports for one `horolog dev` cluster.
pub fn port() -> u16 {
    free_ports(151)
}

#[test]
fn single_node_keeps_tasks_across_restart() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["--nodes", "1", "--dir", dir.path().to_str().unwrap()];
    let port = port();
    let dev = DevCluster::start(port, &args);
    let url = format!("http://127.0.0.1:{port}");
    assert!(
        dev.startup_lines.iter().any(|line| line.contains(&url)),
        "{:?}",
        dev.startup_lines
    );
    assert_eq!(dev.nodes().len(), 1);
    let peer = dev.get(1, "/v1/cluster").expect(200).json()["nodes"][0]["peer"].clone();
    assert_eq!(peer, format!("127.0.0.1:{}", port + 100));
    let created = dev
        .submit(&with(
            task("dev", "a", closed_url()),
            json!({ "delay": "1h" }),
        ))
        .expect(201)
        .json();
    let seen = cli(
        &["task", "get", "dev", "a", "--json"],
        &[("HOROLOG_SERVER", &url)],
    )
    .json();
    assert_eq!(seen, created);
    assert_eq!(dev.stop(Signal::TERM), Some(0));
    let dev = DevCluster::start(port, &args);
    assert_eq!(dev.get(1, "/v1/tasks/dev/a").expect(200).json(), created);
    assert_eq!(dev.stop(Signal::INT), Some(0));
}

#[test]
fn restart_flag_restarts_killed_node() {
    let dev = DevCluster::start(port(), &["--restart"]);
    assert_eq!(
        dev.startup_lines
            .iter()
            .filter(|line| line.contains("http://127.0.0.1:"))
            .count(),
        3
    );
    let nodes = dev.nodes();
    assert_eq!(nodes.len(), 3);
    // Any node serves any request.
    dev.submit(&with(
        task("dev3", "a", closed_url()),
        json!({ "delay": "1h" }),
    ))
    .expect(201);
    for node in 1..=3 {
        dev.get(node, "/v1/tasks/dev3/a").expect(200);
    }
    let cluster = dev.get(2, "/v1/cluster").expect(200).json();
    let roles: Vec<&Value> = (0..3).map(|n| &cluster["nodes"][n]["role"]).collect();
    assert_eq!(
        roles.iter().filter(|role| **role == "leader").count(),
        1,
        "{cluster}"
    );
    kill_process(nodes[0], Signal::KILL).unwrap();
    wait_for("the node to be restarted", || {
        (dev.nodes().len() == 3 && is_gone(nodes[0])).then_some(())
    });
    for node in 1..=3 {
        wait_for("ready again", || {
            TcpStream::connect(dev.address(node)).ok()?;
            (dev.get(node, "/readyz").status == 200).then_some(())
        });
    }
    assert_eq!(dev.stop(Signal::TERM), Some(0));
}

#[test]
fn killed_node_stays_down_by_default() {
    let dev = DevCluster::start(port(), &["--nodes", "1"]);
    kill_process(dev.nodes()[0], Signal::KILL).unwrap();
    wait_for("dev to notice the exit", || {
        let log = std::fs::read_to_string(dev.log.path()).unwrap();
        log.contains("node 1 exited; use --restart to restart nodes automatically")
            .then_some(())
    });
    // With `--restart`, a new node process would already be running by now.
    assert!(dev.nodes().is_empty());
    assert!(TcpStream::connect(dev.address(1)).is_err());
}

#[test]
fn nodes_exit_when_dev_is_killed() {
    let mut dev = DevCluster::start(port(), &["--nodes", "1"]);
    let nodes = dev.nodes();
    dev.child.kill().unwrap();
    wait_for("the node to exit", || {
        nodes.iter().all(|pid| is_gone(*pid)).then_some(())
    });
}

#[test]
fn reports_port_in_use() {
    let port = port();
    let _one = DevCluster::start(port, &["--nodes", "1"]);
    // Start a second cluster on the port of the first. It must not mistake the first cluster's
    // responses for its own and print `ready`.
    let output = cli(&["dev", "--nodes", "1", "--port", &port.to_string()], &[]);
    assert_eq!(output.code, Some(1));
    assert!(output.stdout.is_empty(), "{output:?}");
    assert!(
        output
            .stderr
            .contains(&format!("cannot listen on 127.0.0.1:{port}")),
        "{output:?}"
    );
}
