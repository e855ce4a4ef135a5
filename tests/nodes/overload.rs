//! A node under stress: a burst of tasks due together, exhausted file descriptors, and a lost peer.
//! Unrelated clients are unaffected and the log is not flooded.

use serde_json::json;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::background_load::StopOnDrop;
use crate::support::cluster::Cluster;
use crate::support::http_client::{Client, HttpResponse};
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::node_process::{Node, binary, without_settings};
use crate::support::ports::closed_url;
use crate::support::task_helpers::{submit_all, task};
use crate::support::{now_ms, seconds, sleep_for, sleep_until, wait_for};

/// Number of tasks per batch request.
const BATCH_SIZE: usize = 1_000;
/// Interval between the requests of a background client.
const PACE: Duration = Duration::from_millis(20);

/// The results of a background client's requests.
#[derive(Debug, Default)]
struct ClientStats {
    requests: usize,
    errors: Vec<String>,
    latencies: Vec<Duration>,
}

impl ClientStats {
    fn p99(&self) -> Duration {
        let mut latencies = self.latencies.clone();
        latencies.sort_unstable();
        latencies[(latencies.len() - 1) * 99 / 100]
    }
}

/// Sends requests at a steady pace until `stop` is set.
fn run_client(
    stop: &AtomicBool,
    mut request: impl FnMut(usize) -> io::Result<HttpResponse>,
) -> ClientStats {
    let mut stats = ClientStats::default();
    while stats.requests == 0 || !stop.load(Ordering::Relaxed) {
        #[allow(clippy::disallowed_methods)] // Latency is measured on the real clock.
        let started = Instant::now();
        match request(stats.requests) {
            Ok(response) if response.is_ok() => {}
            Ok(response) => stats.errors.push(response.text()),
            Err(error) => stats.errors.push(error.to_string()),
        }
        stats.latencies.push(started.elapsed());
        stats.requests += 1;
        sleep_for(PACE);
    }
    stats
}

/// Submits a burst of tasks with the same due time and returns that time. On a slow machine some
/// are overdue on arrival.
fn load(client: &mut Client, url: &str, herd: usize) -> u64 {
    let due_ms = now_ms() + herd as u64;
    for first in (0..herd).step_by(BATCH_SIZE) {
        let line = |n: usize| {
            let target = json!({ "http": { "url": url } });
            json!({ "app": "herd", "id": n.to_string(), "due_at": due_ms, "target": target })
        };
        let lines: Vec<String> = (first..first + BATCH_SIZE)
            .map(|n| line(n).to_string())
            .collect();
        let body = lines.join("\n");
        let response = client.send(
            "POST",
            "/v1/tasks/batch",
            "application/x-ndjson",
            body.as_bytes(),
        );
        let results = response.unwrap().lines();
        assert!(results.iter().all(|line| line["status"] == 201), "loaded");
    }
    due_ms
}

#[test]
fn thundering_herd_does_not_block_other_clients() {
    serve_during_herd(2_000);
}

#[test]
#[ignore = "soak"]
fn soak_serve_during_herd() {
    serve_during_herd(20_000);
}

fn serve_during_herd(herd: usize) {
    let cluster = Cluster::new(1).start();
    let receiver = Receiver::start();
    let due_ms = load(&mut cluster.client(1), &receiver.url, herd);
    sleep_until(due_ms - 300);
    let stop = AtomicBool::new(false);
    let (reads, submits) = std::thread::scope(|scope| {
        let reads = scope.spawn(|| {
            let mut client = cluster.client(1);
            run_client(&stop, |n| {
                client.get(&format!("/v1/tasks/herd/{}", n * 37 % herd))
            })
        });
        let submits = scope.spawn(|| {
            let mut client = cluster.client(1);
            run_client(&stop, |n| {
                let target = json!({ "http": { "url": closed_url() } });
                let task =
                    json!({ "app": "calm", "id": n.to_string(), "delay": "1h", "target": target });
                client.post("/v1/tasks", &task)
            })
        });
        let guard = StopOnDrop(&stop);
        receiver.wait_tasks(herd);
        drop(guard);
        (reads.join().unwrap(), submits.join().unwrap())
    });
    for (kind, stats) in [("reads", &reads), ("submits", &submits)] {
        eprintln!("{kind}: {} requests, p99 {:?}", stats.requests, stats.p99());
        assert!(stats.errors.is_empty(), "{kind}: {:?}", stats.errors);
    }
    let logs = cluster.nodes[0].logs();
    assert_eq!(
        logs.matches("this node is now the leader").count(),
        1,
        "{logs}"
    );
}

/// The lowered limit on open files.
const FD_LIMIT: &str = "160";
/// Number of idle connections to open to each of the node's ports.
const IDLE_CONNECTIONS: usize = 300;
/// Number of tasks that become due while descriptors are exhausted.
const DUE_TASKS: usize = 60;

/// Builds the node's usual command, run through a shell that lowers the hard limit on open files.
fn with_fd_limit(node: &Node) -> Command {
    let mut command = without_settings(Command::new("sh"));
    command
        .args(["-c", "ulimit -n $0 && exec \"$@\"", FD_LIMIT])
        .arg(binary().get_program())
        .args(["serve", "--id", "1", "--dir"])
        .arg(&node.dir)
        .args(["--http", &node.http.to_string()])
        .args(["--peer", &node.peer.to_string()]);
    command
}

/// Opens up to `IDLE_CONNECTIONS` idle connections, as many as the listen backlog allows.
fn open_idle(to: SocketAddr) -> Vec<TcpStream> {
    let connect = |_| TcpStream::connect_timeout(&to, Duration::from_millis(100)).ok();
    (0..IDLE_CONNECTIONS).filter_map(connect).collect()
}

#[test]
fn fd_exhaustion_costs_no_attempt() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].embedded = Some(with_fd_limit);
    let cluster = cluster.start();
    let receiver = Receiver::start();
    let node = &cluster.nodes[0];
    let mut client = node.client();
    // Make the receiver close each connection, so that the node needs a new file descriptor for
    // every delivery.
    receiver.on("/", |_| {
        Reply::WithHeader(200, "connection", "close".into())
    });
    let mut submitted = 0;
    wait_for("a call to run out of descriptors", || {
        let from = now_ms() + 500;
        let single_try = |n: usize| {
            let mut task = task(
                &(submitted + n).to_string(),
                from + 30 * n as u64,
                &receiver.url,
            );
            task["retry"] = json!({ "attempts": 1 });
            task
        };
        submit_all(
            &mut node.client(),
            &(0..DUE_TASKS).map(single_try).collect::<Vec<_>>(),
        );
        submitted += DUE_TASKS;
        let _idle = (open_idle(node.peer), open_idle(node.http));
        sleep_until(from + 30 * DUE_TASKS as u64);
        let logs = node.logs();
        (logs.contains("cannot accept a peer") && logs.contains("no retry is used up"))
            .then_some(())
    });
    receiver.wait_tasks(submitted);
    wait_for("all tasks to succeed on their first attempt", || {
        let stats = client.get("/v1/stats?app=test").ok()?.json();
        (stats["tasks"]["done"] == submitted).then_some(())
    });
    assert!(receiver.arrivals().iter().all(|call| call.attempt == 1));
    let logs = node.logs();
    assert!(logs.contains("the open file limit is 160,"), "{logs}");
    assert!(logs.lines().count() < 30, "{logs}");
}

#[test]
fn logs_peer_loss_and_return_once() {
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let lost = leader % 3 + 1;
    let before = wait_for("the last log lines of startup", || {
        let logs = cluster.node(leader).logs();
        let lines = [
            "the scrub found no corruption",
            "the cluster's timing is",
            "node started",
        ];
        lines.iter().all(|line| logs.contains(line)).then_some(logs)
    });
    cluster.node(lost).kill();
    let text = format!("node {lost} at {}", cluster.node(lost).peer);
    wait_for("the loss to be logged", || {
        cluster.node(leader).logs()[before.len()..]
            .contains(&text)
            .then_some(())
    });
    // Let many reconnection attempts fail. The lost peer must still be logged only once.
    sleep_for(seconds(4));
    let meanwhile = cluster.node(leader).logs().split_off(before.len());
    assert_eq!(meanwhile.matches(&text).count(), 1, "{meanwhile}");
    assert!(meanwhile.lines().count() <= 6, "{meanwhile}");
    cluster.node(lost).start();
    wait_for("the peer's return to be logged", || {
        let logs = cluster.node(leader).logs();
        logs.contains(&format!("{text} is responding again"))
            .then_some(())
    });
}
