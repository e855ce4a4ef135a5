//! The cluster under test: processes of the real binary, connected through fault-injecting proxies
//! or network namespaces.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock, Weak};
use std::time::{Duration, Instant};

use crate::access::Access;
use crate::fault::{DISK_FAMILIES, FaultError};
use crate::fault_plan::Plan;
use crate::loop_device_disk::LoopDisk;
use crate::network_namespaces::NetnsNetwork;
use crate::rng::Rng;
use crate::support::http_client::HttpResponse;
use crate::support::node_process::Node;
use crate::support::{deadline, now_ms, seconds, sleep_for};
use crate::tcp_proxy::{LinkMode, Proxies};
use crate::webhook_sink::Sink;
use crate::workload::{self, LoadControl, WorkloadClient};

/// Initial size of the cluster.
pub const INITIAL_NODES: u64 = 3;
/// Environment variable that sets the nodes' log filter.
const LOG_FILTER_VAR: &str = "JEPSEN_LOG";
/// Size of a node's disk in MiB: a base size, and an increment per minute of the run. The image is
/// a sparse file.
const DISK_MIB: (u64, u64) = (512, 64);
/// Timeout of the harness's own requests to a node.
const REQUEST_TIMEOUT: Duration = seconds(2);
/// Some faults send client requests of their own. Those appear in the recorded history under this
/// Jepsen process id.
const FAULT_PROCESS: u64 = 901;
/// If the harness has waited this long for the cluster, it slows the workload down, so that the
/// cluster can recover on an overloaded machine.
const THROTTLE_AFTER: Duration = seconds(5);
const API_TOKEN: &str = "what-clients-of-the-harness-say";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The id and proxied HTTP address of each node, for clients. Updated when the membership changes.
pub type Endpoints = Arc<RwLock<Vec<(u64, SocketAddr)>>>;

/// The nodes of a run, with their network, disks and webhook sink.
pub struct TestCluster {
    pub nodes: Vec<Node>,
    pub proxies: Proxies,
    pub sink: Arc<Sink>,
    pub endpoints: Endpoints,
    /// The operator's access to the nodes.
    pub access: Access,
    pub root: PathBuf,
    /// Loop-device disks by node, if the plan needs them.
    pub disks: BTreeMap<u64, LoopDisk>,
    /// Why the nodes have no loop-device disks. Reported when a disk fault is requested and `disks`
    /// is empty.
    pub disk_error: FaultError,
    disk_mib: Option<u64>,
    /// Path of libfaketime.
    pub faketime: Option<PathBuf>,
    /// Controls the intensity of the workload.
    pub load: Arc<LoadControl>,
    /// The network namespaces of the nodes, or the reason why none are used.
    pub net: Result<NetnsNetwork, FaultError>,
    /// Peer addresses of all nodes, including removed ones.
    peers: BTreeMap<u64, SocketAddr>,
    /// Ids of the nodes that were removed from the cluster.
    removed: Vec<u64>,
    /// The workload, once it has started.
    pub workload: Weak<workload::WorkloadState>,
    pub settings: Vec<(String, String)>,
    /// Descriptions of node exits that no fault explains.
    pub crashes: Vec<String>,
}

/// Returns the settings needed on a non-loopback network: a node requires credentials there, and
/// delivers to a private address only if it is allowed.
fn non_loopback_settings(net: &NetnsNetwork) -> [(String, String); 3] {
    [
        ("HOROLOG_API_TOKEN".into(), API_TOKEN.into()),
        (
            "HOROLOG_CLUSTER_SECRET".into(),
            "what-nodes-of-the-harness-say".into(),
        ),
        ("HOROLOG_CALLBACKS_ALLOW".into(), net.host().to_string()),
    ]
}

impl TestCluster {
    /// Sets up the initial nodes without starting them.
    pub fn new(
        root: &Path,
        plan: &Plan,
        proxies: Proxies,
        sink: Arc<Sink>,
        net: Result<NetnsNetwork, FaultError>,
    ) -> TestCluster {
        let mut cluster = TestCluster {
            nodes: Vec::new(),
            proxies,
            sink,
            endpoints: Endpoints::default(),
            access: Access::default(),
            root: root.to_owned(),
            disks: BTreeMap::new(),
            disk_error: FaultError::Skipped("not needed by the plan".into()),
            disk_mib: None,
            faketime: None,
            load: Arc::default(),
            net,
            peers: BTreeMap::new(),
            removed: Vec::new(),
            workload: Weak::new(),
            settings: plan.settings.clone(),
            crashes: Vec::new(),
        };
        if let Ok(filter) = std::env::var(LOG_FILTER_VAR) {
            let name = "HOROLOG_TELEMETRY_FILTER".into();
            cluster.settings.push((name, filter));
        }
        if let Ok(net) = &cluster.net {
            cluster.settings.extend(non_loopback_settings(net));
            cluster.access.set_token(API_TOKEN);
        }
        if DISK_FAMILIES.iter().any(|family| plan.has_family(family)) {
            let (first, per_minute) = DISK_MIB;
            cluster.disk_mib = Some(first + plan.options.seconds / 60 * per_minute);
        }
        if plan.has_family("clock") {
            cluster.faketime = crate::fault::clock::find_libfaketime();
        }
        for id in 1..=INITIAL_NODES {
            cluster.new_node(id);
        }
        let list = cluster.peer_list();
        for node in &mut cluster.nodes {
            node.args = vec!["--cluster".into(), list.clone()];
        }
        cluster
    }

    /// Sets up a node with its disk, network and proxies, without starting it.
    pub fn new_node(&mut self, id: u64) {
        let mut node = Node::new(&self.root, id);
        node.env = self.settings.clone();
        if let Some(library) = &self.faketime {
            node.env
                .extend(crate::fault::clock::faketime_env(&self.root, id, library));
        }
        if let Some(mib) = self.disk_mib {
            match LoopDisk::create(&node.dir, mib) {
                Ok(disk) => drop(self.disks.insert(id, disk)),
                Err(error) => self.disk_error = error,
            }
        }
        match &mut self.net {
            Ok(net) => {
                net.add_node(id)
                    .expect("failed to create the node's network namespace");
                node.net = Some(net.namespace_path(id));
                node.http.set_ip(net.node_address(id));
                node.peer.set_ip(net.node_address(id));
                self.peers.insert(id, node.peer);
            }
            Err(_) => {
                self.peers
                    .insert(id, self.proxies.proxy_peer_port(id, node.peer));
            }
        }
        let endpoint = self.proxies.proxy_http_port(id, node.http);
        self.endpoints.write().unwrap().push((id, endpoint));
        self.nodes.push(node);
    }

    /// Cuts each `(from, to)` link, in the namespace network if there is one, otherwise in the
    /// proxies.
    ///
    /// # Errors
    /// If the namespace network could not be changed.
    pub fn partition(&mut self, links: Vec<(u64, u64)>) -> Result<(), String> {
        match &mut self.net {
            Ok(net) => net.cut(&links),
            Err(_) => {
                self.proxies.set(links, LinkMode::Cut);
                Ok(())
            }
        }
    }

    /// Restores all links that `partition` cut.
    ///
    /// # Errors
    /// If the namespace network could not be changed.
    pub fn heal_partition(&mut self) -> Result<(), String> {
        self.proxies.clear();
        self.net.as_mut().map_or(Ok(()), NetnsNetwork::heal)
    }

    /// Returns the current members' peer addresses in the format of `--cluster`.
    pub fn peer_list(&self) -> String {
        let current = self
            .peers
            .iter()
            .filter(|(id, _)| !self.removed.contains(id));
        let entries = current.map(|(id, address)| format!("{id}={address}"));
        entries.collect::<Vec<_>>().join(",")
    }

    /// Returns a node id that has never been used.
    pub fn next_id(&self) -> u64 {
        self.peers.keys().max().map_or(1, |last| last + 1)
    }

    /// Kills a node that was removed from the cluster, and stops sending requests to it.
    pub fn remove_node(&mut self, id: u64) {
        if self.node(id).is_started() {
            self.node(id).kill();
        }
        self.nodes.retain(|node| node.id != id);
        self.endpoints
            .write()
            .unwrap()
            .retain(|(node, _)| *node != id);
        self.removed.push(id);
    }

    /// Returns the address at which other nodes reach node `id`.
    pub fn peer(&self, id: u64) -> SocketAddr {
        self.peers[&id]
    }

    /// Returns a client with which a fault can send its own operations and record them in the
    /// history.
    pub fn fault_client(&self, rng: &mut Rng) -> WorkloadClient {
        let workload = self.workload.upgrade().expect("the workload is running");
        WorkloadClient::new(workload, FAULT_PROCESS, rng.fork(), Arc::default())
    }

    pub fn ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub fn running(&self) -> Vec<u64> {
        let running = self.nodes.iter().filter(|node| node.is_started());
        running.map(|node| node.id).collect()
    }

    pub fn node(&mut self, id: u64) -> &mut Node {
        let found = self.nodes.iter_mut().find(|node| node.id == id);
        found.expect("unknown node id")
    }

    /// Sends a GET request directly to a node, bypassing the proxies.
    pub fn get(&self, id: u64, path: &str) -> Option<HttpResponse> {
        let node = self.nodes.iter().find(|node| node.id == id)?;
        node.is_started().then_some(())?;
        self.access
            .client(node.http, REQUEST_TIMEOUT)
            .send("GET", path, "", b"")
            .ok()
    }

    fn reported_leader(&self, id: u64) -> Option<u64> {
        let view = self.get(id, "/v1/cluster")?.json();
        view["leader"].as_u64()
    }

    /// Returns the leader if all running nodes agree on it.
    pub fn agreed_leader(&self) -> Option<u64> {
        let mut reported: Vec<Option<u64>> = self
            .running()
            .into_iter()
            .map(|id| self.reported_leader(id))
            .collect();
        reported.dedup();
        match reported[..] {
            [leader] => leader,
            _ => None,
        }
    }

    /// Returns the leader that the largest number of running nodes report.
    pub fn leader(&self) -> Option<u64> {
        let mut votes: BTreeMap<u64, usize> = BTreeMap::new();
        for leader in self
            .running()
            .into_iter()
            .filter_map(|id| self.reported_leader(id))
        {
            *votes.entry(leader).or_default() += 1;
        }
        let top = votes.into_iter().max_by_key(|(_, votes)| *votes);
        top.map(|(leader, _)| leader)
    }

    /// Chooses the target of a fault: the leader with a probability of 75%, otherwise any running
    /// node.
    pub fn choose_target(&self, rng: &mut Rng) -> u64 {
        let biased = rng.percent(75);
        let any = *rng.pick(&self.running());
        match self.leader() {
            Some(leader) if biased => leader,
            _ => any,
        }
    }

    /// Reaps exited nodes. Those not in `expected` are recorded as crashes, with their last log
    /// lines, and restarted.
    pub fn reap_exited(&mut self, expected: &[u64]) {
        let exited: Vec<u64> = self
            .nodes
            .iter()
            .filter(|node| node.is_started() && !node.is_alive())
            .map(|node| node.id)
            .collect();
        for id in exited {
            self.node(id).reap();
            let log = self.node(id).logs();
            let last_lines: Vec<&str> = log.lines().rev().take(3).collect();
            if expected.contains(&id) {
                continue;
            }
            // Do not count the exit as a crash if the node's log blames a full disk. Such an exit
            // may come shortly after the disk fault has ended.
            let has_disk = self.disks.contains_key(&id);
            let full = last_lines
                .iter()
                .any(|line| line.contains("No space left on device"));
            if !(has_disk && full) {
                let crash = format!("node {id} exited unexpectedly: {}", last_lines.join(" / "));
                println!("    {crash}");
                self.crashes.push(crash);
            }
            // Restart the node, as a process supervisor would.
            self.node(id).start();
        }
    }

    /// Sleeps for `time`. Restarts any node that exits in the meantime, unless its id is in
    /// `expected`.
    pub fn sleep(&mut self, time: Duration, expected: &[u64]) {
        let end = now_ms() + time.as_millis() as u64;
        while now_ms() < end {
            self.reap_exited(expected);
            sleep_for(POLL_INTERVAL.min(Duration::from_millis(end.saturating_sub(now_ms()))));
        }
    }

    /// Polls until `poll` returns a value. Returns `None` after the test deadline.
    pub fn wait<T>(&mut self, poll: impl FnMut(&mut TestCluster) -> Option<T>) -> Option<T> {
        self.wait_tolerating(&[], poll)
    }

    /// Like [`TestCluster::wait`], but allows the `expected` nodes to exit.
    pub fn wait_tolerating<T>(
        &mut self,
        expected: &[u64],
        mut poll: impl FnMut(&mut TestCluster) -> Option<T>,
    ) -> Option<T> {
        let start = Instant::now();
        loop {
            let found = poll(self);
            if found.is_some() || start.elapsed() >= deadline() {
                self.load.throttle(false);
                return found;
            }
            self.load.throttle(start.elapsed() > THROTTLE_AFTER);
            self.sleep(POLL_INTERVAL, expected);
        }
    }

    /// Returns whether all nodes are running, are ready, and agree on the leader.
    pub fn is_ready(&self) -> bool {
        let ready = |id: u64| self.get(id, "/readyz").is_some_and(|a| a.status == 200);
        self.running().len() == self.nodes.len()
            && self.ids().into_iter().all(ready)
            && self.agreed_leader().is_some()
    }

    /// Returns a node's `/v1/cluster` and `/v1/stats` responses.
    pub fn status(&self, id: u64) -> Value {
        let get_json = |path: &str| {
            self.get(id, path)
                .map_or(Value::Null, |response| response.json())
        };
        json!({ "cluster": get_json("/v1/cluster"), "stats": get_json("/v1/stats") })
    }
}
