//! A node under strain: a herd due at one instant, too few descriptors, a peer that is gone. Nobody who
//! has nothing to do with it notices, and the log stays short.

use serde_json::json;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::cluster::Cluster;
use crate::support::http::{Answer, Client};
use crate::support::load::StopOnDrop;
use crate::support::node::{Node, binary, without_settings};
use crate::support::ports::closed_url;
use crate::support::receiver::{Receiver, Reply};
use crate::support::work::{submit_all, task};
use crate::support::{now_ms, pass, pass_until, seconds, wait_for};

/// Tasks that are submitted together.
const LINES: usize = 1_000;
/// Between two requests of one who uses the node meanwhile.
const PACE: Duration = Duration::from_millis(20);

/// What a client of the node saw.
#[derive(Debug, Default)]
struct Seen {
    asked: usize,
    refused: Vec<String>,
    took: Vec<Duration>,
}

impl Seen {
    fn p99(&self) -> Duration {
        let mut took = self.took.clone();
        took.sort_unstable();
        took[(took.len() - 1) * 99 / 100]
    }
}

/// Asks at a steady pace until told to stop.
fn ask(stop: &AtomicBool, mut one: impl FnMut(usize) -> io::Result<Answer>) -> Seen {
    let mut seen = Seen::default();
    while seen.asked == 0 || !stop.load(Ordering::Relaxed) {
        #[allow(clippy::disallowed_methods)] // as a client counts
        let begun = Instant::now();
        match one(seen.asked) {
            Ok(answer) if answer.is_ok() => {}
            Ok(answer) => seen.refused.push(answer.text()),
            Err(error) => seen.refused.push(error.to_string()),
        }
        seen.took.push(begun.elapsed());
        seen.asked += 1;
        pass(PACE);
    }
    seen
}

/// Submits a herd and returns its due time. On a slow machine part of it is overdue on arrival.
fn load(client: &mut Client, url: &str, herd: usize) -> u64 {
    let due_ms = now_ms() + herd as u64;
    for first in (0..herd).step_by(LINES) {
        let line = |n: usize| {
            let target = json!({ "http": { "url": url } });
            json!({ "app": "herd", "id": n.to_string(), "due_at": due_ms, "target": target })
        };
        let lines: Vec<String> = (first..first + LINES)
            .map(|n| line(n).to_string())
            .collect();
        let body = lines.join("\n");
        let answer = client.send(
            "POST",
            "/v1/tasks/batch",
            "application/x-ndjson",
            body.as_bytes(),
        );
        let results = answer.unwrap().lines();
        assert!(results.iter().all(|line| line["status"] == 201), "loaded");
    }
    due_ms
}

#[test]
fn a_herd_holds_up_nobody_else() {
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
    pass_until(due_ms - 300);
    let stop = AtomicBool::new(false);
    let (reads, submits) = std::thread::scope(|scope| {
        let reads = scope.spawn(|| {
            let mut client = cluster.client(1);
            ask(&stop, |n| {
                client.get(&format!("/v1/tasks/herd/{}", n * 37 % herd))
            })
        });
        let submits = scope.spawn(|| {
            let mut client = cluster.client(1);
            ask(&stop, |n| {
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
    for (who, seen) in [("reads", &reads), ("submits", &submits)] {
        eprintln!("{who}: {} asked, p99 {:?}", seen.asked, seen.p99());
        assert!(seen.refused.is_empty(), "{who}: {:?}", seen.refused);
    }
    let said = cluster.nodes[0].said();
    assert_eq!(said.matches("this node leads").count(), 1, "{said}");
}

/// Files that a node with few of them may open.
const FEW: &str = "160";
/// Connections that others hold open to each of its ports.
const CROWD: usize = 300;
/// Tasks that fall due meanwhile.
const DUE: usize = 60;

/// The node as it is started otherwise, by a shell that has lowered the hard limit.
fn with_few_files(node: &Node) -> Command {
    let mut command = without_settings(Command::new("sh"));
    command
        .args(["-c", "ulimit -n $0 && exec \"$@\"", FEW])
        .arg(binary().get_program())
        .args(["serve", "--id", "1", "--dir"])
        .arg(&node.dir)
        .args(["--http", &node.http.to_string()])
        .args(["--peer", &node.peer.to_string()]);
    command
}

/// As many connections as the other side's queue takes; nothing is said on them.
fn crowd(to: SocketAddr) -> Vec<TcpStream> {
    let connect = |_| TcpStream::connect_timeout(&to, Duration::from_millis(100)).ok();
    (0..CROWD).filter_map(connect).collect()
}

#[test]
fn a_node_without_descriptors_loses_no_try() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].embedded = Some(with_few_files);
    let cluster = cluster.start();
    let (receiver, node) = (Receiver::start(), &cluster.nodes[0]);
    let mut client = node.client();
    // Without keep-alive every call needs a new descriptor.
    receiver.on("/", |_| Reply::With(200, "connection", "close".into()));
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
            &(0..DUE).map(single_try).collect::<Vec<_>>(),
        );
        submitted += DUE;
        let _crowds = (crowd(node.peer), crowd(node.http));
        pass_until(from + 30 * DUE as u64);
        let said = node.said();
        (said.contains("cannot accept a peer") && said.contains("no try is lost")).then_some(())
    });
    receiver.wait_tasks(submitted);
    wait_for("all are done at the first try", || {
        let stats = client.get("/v1/stats?app=test").ok()?.json();
        (stats["tasks"]["done"] == submitted).then_some(())
    });
    assert!(receiver.arrivals().iter().all(|call| call.attempt == 1));
    let said = node.said();
    assert!(said.contains("may open 160 files"), "{said}");
    assert!(said.lines().count() < 30, "{said}");
}

#[test]
fn a_node_that_is_gone_is_told_once_and_once_when_it_is_back() {
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let lost = leader % 3 + 1;
    let before = cluster.node(leader).said();
    cluster.node(lost).kill();
    let text = format!("node {lost} at {}", cluster.node(lost).peer);
    wait_for("the loss to be logged", || {
        cluster.node(leader).said()[before.len()..]
            .contains(&text)
            .then_some(())
    });
    // Many reconnection attempts fail meanwhile.
    pass(seconds(4));
    let meanwhile = cluster.node(leader).said().split_off(before.len());
    assert_eq!(meanwhile.matches(&text).count(), 1, "{meanwhile}");
    assert!(meanwhile.lines().count() <= 6, "{meanwhile}");
    cluster.node(lost).start();
    wait_for("it is told that it is back", || {
        let said = cluster.node(leader).said();
        said.contains(&format!("{text} answers again"))
            .then_some(())
    });
}
