//! Runs the shared clients of `clients/` against real nodes, one thread each, and restores their
//! backups with the real binary.

use futures::FutureExt;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::clients::backup::{self, Backup};
use crate::clients::{Env, Phase, Request, Response, Role};
use crate::history_recorder::NdjsonWriter;
use crate::rng::Rng;
use crate::support::node_process::{Node, binary};
use crate::support::{deadline, now_us};
use crate::test_cluster::TestCluster;
use crate::workload::{WorkloadClient, WorkloadState};

/// The Jepsen process id of the first queue worker, change-feed consumer or backup client in the
/// recorded history.
const FIRST_PROCESS: u64 = 800;

struct Control {
    phase: Mutex<Phase>,
    changed: Condvar,
    records: NdjsonWriter,
}

pub struct ClientDriver {
    shared: Arc<WorkloadState>,
    control: Arc<Control>,
    threads: Vec<JoinHandle<Vec<Backup>>>,
}

impl ClientDriver {
    pub fn start(
        cluster: &TestCluster,
        roles: &[Role],
        shared: Arc<WorkloadState>,
        mut rng: Rng,
    ) -> ClientDriver {
        let control = Arc::new(Control {
            phase: Mutex::default(),
            changed: Condvar::new(),
            records: NdjsonWriter::create(&cluster.root.join("clients.ndjson")),
        });
        let mut driver = ClientDriver {
            shared,
            control,
            threads: Vec::new(),
        };
        for (process, role) in (FIRST_PROCESS..).zip(roles.iter().copied()) {
            let env = driver.env(process, rng.fork(), None);
            driver
                .threads
                .push(std::thread::spawn(move || run_to_completion(role.run(env))));
        }
        driver
    }

    fn env(&self, process: u64, rng: Rng, node: Option<(u64, SocketAddr)>) -> RealEnv {
        RealEnv {
            caller: WorkloadClient::new(self.shared.clone(), process, rng, Arc::default()),
            control: self.control.clone(),
            node,
        }
    }

    pub fn set_phase(&self, phase: Phase) {
        *self.control.phase.lock().unwrap() = phase;
        self.control.changed.notify_all();
    }

    /// Stops the clients, and restores the backups that they took.
    pub fn finish(mut self, cluster: &TestCluster) {
        self.set_phase(Phase::Stop);
        let results = self.threads.drain(..).map(JoinHandle::join);
        let backups: Vec<_> = results
            .flat_map(|r| r.expect("a client panicked"))
            .collect();
        // Restore each backup under a node id that no cluster member has, so that data directories
        // and log files do not collide.
        for (id, backup) in (cluster.next_id()..).zip(backups) {
            let restored = self.restore(cluster, id, &backup);
            self.control.records.write_now(backup.record(restored));
        }
        self.control.records.flush();
    }

    fn restore(
        &self,
        cluster: &TestCluster,
        id: u64,
        backup: &Backup,
    ) -> Result<(u64, Value), String> {
        let file = cluster.root.join(format!("node-{id}.backup"));
        std::fs::write(&file, &backup.bytes).unwrap();
        let mut node = Node::new(&cluster.root, id);
        node.env.clone_from(&cluster.settings);
        let bug = node
            .env
            .iter()
            .filter(|(name, _)| name == horolog::bugs::VARIABLE);
        let output = binary()
            .args([
                "backup",
                "restore",
                "--json",
                "--id",
                &id.to_string(),
                "--dir",
            ])
            .args([&node.dir, &file])
            .envs(bug.cloned())
            .output()
            .unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let index = report["backup"]["index"]
            .as_u64()
            .filter(|_| output.status.success());
        let index = index.ok_or_else(|| String::from_utf8_lossy(&output.stderr))?;
        node.start();
        let mut env = self.env(FIRST_PROCESS, Rng::new(id), Some((id, node.http)));
        // The backup may be older than the workload's token.
        env.caller.access = cluster.access.clone();
        let found = run_to_completion(backup::inspect(&mut env, deadline().as_millis() as u64))?;
        Ok((index, found))
    }
}

impl Drop for ClientDriver {
    fn drop(&mut self) {
        self.set_phase(Phase::Stop);
    }
}

fn run_to_completion<T>(client: impl Future<Output = T>) -> T {
    client
        .now_or_never()
        .expect("RealEnv blocks instead of yielding")
}

struct RealEnv {
    caller: WorkloadClient,
    control: Arc<Control>,
    /// If set, all requests go to this node instead of the cluster.
    node: Option<(u64, SocketAddr)>,
}

impl Env for RealEnv {
    fn phase(&self) -> Phase {
        *self.control.phase.lock().unwrap()
    }

    fn generation(&self) -> u64 {
        self.caller.shared.load.generation.load(Ordering::Relaxed)
    }

    fn now_us(&self) -> u64 {
        now_us()
    }

    fn url(&self, _: &str, script: &str) -> String {
        self.caller.shared.sink.url(script)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.caller.rng.below(end)
    }

    async fn sleep(&mut self, ms: u64) {
        let Control { phase, changed, .. } = &*self.control;
        drop(changed.wait_timeout(phase.lock().unwrap(), Duration::from_millis(ms)));
    }

    async fn send(&mut self, request: Request) -> Option<Response> {
        let (node, address) = self.node.unwrap_or_else(|| self.caller.random_endpoint());
        let timeout = match self.phase() {
            Phase::Load => Duration::from_millis(request.timeout_ms),
            Phase::Drain | Phase::Stop => deadline(),
        };
        let (media_type, body) = match request.body {
            Some(body) => ("application/json", body.to_string()),
            None => ("", String::new()),
        };
        let mut client = self.caller.access.client(address, timeout);
        client.idempotency_key = request.idempotency_key;
        let response = client.send(request.method, &request.path, media_type, body.as_bytes());
        response.ok().map(|response| Response {
            node,
            status: response.status,
            body: response.body,
        })
    }

    fn submit(&mut self, task: Value) {
        self.caller.submit(&task);
    }

    fn cancel(&mut self, app: &str, id: &str) {
        self.caller.cancel(app, id);
    }

    fn record(&mut self, record: Value) {
        let granted = u64::from(record["type"] == "grant");
        self.control.records.write_now(record);
        self.caller
            .shared
            .grants
            .fetch_add(granted, Ordering::Relaxed);
    }
}
