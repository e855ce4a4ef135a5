//! Workload: tasks that arrive through a Redis list, and whose outcomes go to a Redis stream.

use serde_json::Value;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};

use crate::check::Verdict;
use crate::clients::BRIDGED_APP;
use crate::support::external_servers::{Server, start_redis};
use crate::support::now_ms;
use crate::test_cluster::TestCluster;
use crate::workload::{WorkloadClient, task};

const LIST: &str = "tasks";
const STREAM: &str = "outcomes";
const TASKS_PER_PUSH: usize = 15;
const INTERVAL_MS: u64 = 1_000;
/// Long enough that a task is submitted before it is due.
const DELAY_MS: (u64, u64) = (3_000, 4_500);

/// Returns the settings of the source and the sink.
pub fn settings(redis: SocketAddr) -> [(String, String); 2] {
    let redis = format!("redis.servers = ['redis://{redis}']");
    let source = format!("type = 'redis-list', {redis}, list = '{LIST}', allow = ['https://']");
    let from = format!("app = '{BRIDGED_APP}', kinds = ['done', 'dead'], begin = 'oldest'");
    let sink = format!("type = 'redis-stream', {redis}, stream = '{STREAM}', from = {{ {from} }}");
    [
        ("HOROLOG_SOURCES".into(), format!("tasks = {{ {source} }}")),
        ("HOROLOG_SINKS".into(), format!("outcomes = {{ {sink} }}")),
    ]
}

/// The Redis server, and the ids of the tasks that were pushed to it.
pub struct Bridge {
    server: Server,
    pushed: Arc<Mutex<Vec<String>>>,
}

impl Bridge {
    pub fn start() -> Bridge {
        Bridge {
            server: start_redis(vec!["--appendonly".into(), "no".into()]),
            pushed: Arc::default(),
        }
    }

    pub fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.server.port).into()
    }

    /// Returns a function that pushes a batch of tasks and then waits.
    pub fn client(&self) -> impl FnMut(&mut WorkloadClient) + use<> {
        let port = self.server.port;
        let pushed = self.pushed.clone();
        move |client| {
            let url = client.shared.sink.url("ok");
            let ids = [(); TASKS_PER_PUSH].map(|()| client.shared.unique_id("m"));
            let records = ids.each_ref().map(|id| {
                let due = now_ms() + client.rng.between(DELAY_MS.0, DELAY_MS.1);
                task(BRIDGED_APP, id, due, &url).to_string()
            });
            let records = records.each_ref().map(String::as_str);
            redis(port, &[&["LPUSH", LIST], &records[..]].concat());
            pushed.lock().unwrap().extend(ids);
            client.shared.sleep(INTERVAL_MS);
        }
    }

    /// Waits until the stream has the outcome of every task.
    pub fn check_outcomes(&self, cluster: &mut TestCluster) -> Verdict {
        let mut verdict = None;
        cluster.wait(|_| {
            let entries = redis(self.server.port, &["XRANGE", STREAM, "-", "+"]);
            let events = entries.lines().flat_map(serde_json::from_str::<Value>);
            let ids = events.filter_map(|event| Some(event["data"]["id"].as_str()?.to_owned()));
            let verdict = verdict.insert(self.check("bridge sink", &ids.collect()));
            verdict.ok.then_some(())
        });
        verdict.expect("the stream was read at least once")
    }

    /// Checks that every task reached the receiver.
    pub fn check_deliveries(&self, deliveries: &[Value]) -> Verdict {
        let own = deliveries.iter().filter(|d| d["app"] == BRIDGED_APP);
        let ids = own.filter_map(|delivery| Some(delivery["id"].as_str()?.to_owned()));
        self.check("bridge source", &ids.collect())
    }

    fn check(&self, name: &'static str, arrived: &BTreeSet<String>) -> Verdict {
        let pushed = self.pushed.lock().unwrap();
        let missing = pushed.iter().filter(|id| !arrived.contains(*id));
        let violations = missing.map(|id| format!("{BRIDGED_APP}/{id} never arrived"));
        let summary = format!("{} tasks", pushed.len());
        Verdict::from_violations(name, pushed.len() as u64, violations.collect(), summary)
    }
}

/// Runs a command, and returns the values of its reply, one per line.
fn redis(port: u16, command: &[&str]) -> String {
    let mut cli = Command::new("redis-cli");
    cli.args(["-e", "--raw", "-p", &port.to_string()]);
    let output = cli.args(command).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}
