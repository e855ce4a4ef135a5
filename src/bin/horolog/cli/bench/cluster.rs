//! The cluster under test: either started by the benchmark or already running.

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::args::BenchArgs;
use super::load::Load;
use super::load::request_template::RequestSpec;
use super::load::token_issuer::TokenIssuer;
use super::load::workload::Workload;
use super::receiver::BenchReceiver;
use super::relay;
use super::report::accounting::TaskAccounting;
use super::report::system_info::{ResourceUsage, cpu_time, peak_resident_bytes};
use super::server_thread::ServerThread;
use super::slow_disk::SlowDisk;
use super::wait::{poll_until, sleep_until};
use crate::cli::client::{ApiClient, ClientArgs};
use crate::cli::local_cluster::{LocalCluster, PEER_PORT_OFFSET};
use crate::cli::output::plural;
use horolog::api::response_types::{ClusterDto, NodeDto, TaskStats};
use horolog::model::{Span, Stage};

/// Port range for benchmark clusters, below the ephemeral ports.
const PORTS: std::ops::Range<u16> = 12_000..22_000;
const PORTS_STEP: u16 = 10;
/// With `--peer-delay`, nodes reach each other at this offset from their HTTP ports.
const RELAY_PORT_OFFSET: u16 = 2 * PEER_PORT_OFFSET;
/// Size to which a cluster may grow during a benchmark.
const NODES_MAX: u16 = 4;
/// Time allowed after the last due time for tasks to arrive and be recorded as done.
const GRACE: Duration = Duration::from_secs(15);
/// Extra request timeout for a checkpoint.
const CHECKPOINT_TIMEOUT: Span = Span::minutes(2);
/// The nodes are idle if, for this long, they use less CPU than `IDLE_CPU` and write less than
/// `IDLE_WRITTEN_BYTES` each.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
const IDLE_CPU: Duration = Duration::from_millis(150);
const IDLE_WRITTEN_BYTES: u64 = 256 << 10;
/// How long the nodes may take to finish their background work.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A cluster under test.
pub struct BenchCluster {
    pub servers: Vec<SocketAddr>,
    pub voters: usize,
    /// The operator's token, if the cluster requires one.
    pub token: Option<String>,
    issuer: Option<Arc<TokenIssuer>>,
    pub server: ApiClient,
    pub workload: Workload,
    nodes: Option<LocalCluster>,
    /// The parent of the nodes' data directories.
    dir: PathBuf,
    disk: SlowDisk,
    _relay: Option<ServerThread>,
}

impl BenchCluster {
    /// Connects to `--server`, or starts `count` nodes with their data in `dir` and the given
    /// settings.
    pub async fn new(
        args: &BenchArgs,
        dir: &Path,
        count: u16,
        mut settings: Vec<(&'static str, String)>,
    ) -> Result<BenchCluster> {
        let disk = SlowDisk::new(args, dir);
        settings.extend(disk.environment()?);
        let mut token = args.token.clone();
        if args.operator_token {
            let secret = format!("{:x}{:x}", getrandom::u64()?, getrandom::u64()?);
            settings.push(("HOROLOG_API_TOKEN", token.get_or_insert(secret).clone()));
        }
        let mut nodes = None;
        let mut relay = None;
        let urls: Vec<String> = match &args.server {
            Some(urls) => urls.split(',').map(str::to_owned).collect(),
            None => {
                let mut ports = (free_ports(count)?, PEER_PORT_OFFSET);
                if let Some(delay) = args.peer_delay {
                    relay = Some(start_relay(ports.0, count, delay)?);
                    ports.1 = RELAY_PORT_OFFSET;
                }
                let started = nodes.insert(LocalCluster::start_with(
                    args.binary.as_deref(),
                    dir,
                    ports,
                    count,
                    settings,
                )?);
                started.wait_ready().await?;
                started.handles().into_iter().map(|p| p.url).collect()
            }
        };
        let operator = new_client(&urls.join(","), &token)?;
        let mut target = BenchCluster {
            servers: Vec::new(),
            voters: 0,
            server: new_client(&urls[0], &token)?,
            token,
            issuer: (args.uses_stored_tokens()).then(|| Arc::new(TokenIssuer::new(operator))),
            workload: args.workload,
            nodes,
            dir: dir.to_owned(),
            disk,
            _relay: relay,
        };
        target.discover(&urls, args.leader_only).await?;
        Ok(target)
    }

    /// Counts the voters, and resolves the addresses that requests go to.
    async fn discover(&mut self, urls: &[String], leader_only: bool) -> Result<()> {
        let cluster = self.status().await?;
        self.voters = cluster.nodes.iter().filter(|node| is_voter(node)).count();
        let leader = cluster.nodes.iter().find(|n| Some(n.id) == cluster.leader);
        let leader = leader.map(|n| n.http.as_str());
        let addresses: Vec<&str> = match (leader_only, leader) {
            (true, Some(leader)) => vec![leader],
            _ => urls.iter().map(String::as_str).collect(),
        };
        for address in addresses {
            let authority = address.trim_start_matches("http://").trim_end_matches('/');
            let mut found = tokio::net::lookup_host(authority)
                .await
                .with_context(|| format!("{address}: expected http://HOST:PORT"))?;
            self.servers.push(
                found
                    .next()
                    .with_context(|| format!("{address} has no address"))?,
            );
        }
        Ok(())
    }

    /// Returns a load generator configuration that submits tasks of application `app`, to be
    /// delivered to `url`. See [`Load::new`].
    pub fn load(&self, app: &str, url: &str) -> Load {
        let spec = RequestSpec::new(self.workload, app, url, self.token.clone());
        Load {
            issuer: self.issuer.clone(),
            ..Load::new(self.servers.clone(), spec)
        }
    }

    /// Applies `--cold` and `--read-latency` from now on.
    pub fn slow_down_reads(&mut self) -> Result<()> {
        let node = self.first_node();
        node.map_or(Ok(()), |(pid, _)| self.disk.start(pid))
    }

    /// Returns the cluster status as the first node reports it.
    pub async fn status(&self) -> Result<ClusterDto> {
        self.server.get("/v1/cluster").await?.parse()
    }

    /// Returns the Raft term, which each election increments.
    pub async fn term(&self) -> Result<u64> {
        Ok(self.status().await?.term)
    }

    /// Returns the report's durability label: `D2` if an acknowledged task is fsynced on one disk,
    /// `D3` if on a quorum.
    pub fn durability(&self) -> &'static str {
        if self.voters > 1 { "D3" } else { "D2" }
    }

    /// Formats the cluster size, such as "3 nodes".
    pub fn size_label(&self) -> String {
        plural(self.voters, "node")
    }

    /// Returns an application's task counts by stage.
    pub async fn stats(&self, app: &str) -> Result<TaskStats> {
        let stats = self.server.get("/v1/stats").query("app", Some(app));
        stats.await?.parse()
    }

    /// Waits until `tasks` tasks are done. A timeout is not an error, because the final task count
    /// check reports any that are missing.
    pub async fn wait_until_done(&self, app: &str, tasks: u64, timeout: Duration) -> Result<()> {
        let done = async || {
            let stats = self.stats(app).await?;
            let done = stats.tasks.get(Stage::Done.name()) >= Some(&tasks);
            Ok(done.then_some(()))
        };
        poll_until(timeout, done).await.map(drop)
    }

    /// Waits until all submitted tasks have reached the benchmark's webhook receiver and are
    /// recorded as done. The last task is due `due_to_ms` milliseconds after it was submitted.
    pub async fn wait_for_completion(
        &self,
        accounting: &TaskAccounting,
        sink: &BenchReceiver,
        due_to_ms: u64,
    ) -> Result<()> {
        let end = Instant::now() + Span(due_to_ms).std() + GRACE;
        sink.wait_for_tasks(accounting.submitted, end - Instant::now())
            .await;
        self.wait_until_done(&accounting.app, accounting.submitted, end - Instant::now())
            .await
    }

    /// Returns the metrics page of the first node.
    pub async fn metrics(&self) -> Result<String> {
        Ok(self.server.get("/metrics").await?.text)
    }

    /// Makes the node write a checkpoint of its state to disk.
    pub async fn checkpoint(&self) -> Result<()> {
        let request = self.server.post("/v1/lifecycle/checkpoint");
        request.extend_timeout(CHECKPOINT_TIMEOUT).await.map(drop)
    }

    /// Returns the total CPU time of the nodes, or `None` if the benchmark did not start them.
    pub fn cpu_time_used(&self) -> Option<Duration> {
        let handles = self.nodes.as_ref()?.handles();
        handles.iter().map(|node| cpu_time(node.pid?)).sum()
    }

    /// Returns the total resource usage of the nodes, or `None` if the benchmark did not start
    /// them.
    pub fn usage(&self) -> Option<ResourceUsage> {
        let handles = self.nodes.as_ref()?.handles();
        let usage = handles.iter().map(|node| ResourceUsage::of(node.pid?));
        usage.reduce(|one, other| Some(one?.plus(other?)))?
    }

    /// Returns the highest peak memory of any running node, in bytes.
    pub fn peak_memory(&self) -> Option<u64> {
        let handles = self.nodes.as_ref()?.handles();
        handles
            .iter()
            .filter_map(|node| peak_resident_bytes(node.pid?))
            .max()
    }

    /// Waits until the nodes have finished their background work, such as checkpoints and merges.
    /// Returns at once if their resource usage is unknown.
    pub async fn wait_until_idle(&self) -> Result<()> {
        let deadline = Instant::now() + IDLE_TIMEOUT;
        while let Some(before) = self.usage() {
            sleep_until(Instant::now() + IDLE_PERIOD).await;
            let used = self.usage().context("a node has exited")?.since(before);
            let nodes = self.voters as u32;
            if used.cpu < IDLE_CPU * nodes && used.written < IDLE_WRITTEN_BYTES * u64::from(nodes) {
                break;
            }
            if Instant::now() > deadline {
                bail!("the nodes are still busy {IDLE_TIMEOUT:?} after the last submit");
            }
        }
        Ok(())
    }

    /// Returns the process id and data directory of the first node, or `None` if the benchmark did
    /// not start it.
    pub fn first_node(&self) -> Option<(u32, PathBuf)> {
        let node = self.nodes.as_ref()?.handles().into_iter().next()?;
        Some((node.pid?, node.dir))
    }

    /// Creates a new client for the first node.
    pub fn client(&self) -> Result<ApiClient> {
        new_client(&format!("http://{}", self.servers[0]), &self.token)
    }

    /// Waits until every node knows a leader.
    pub async fn wait_ready(&mut self) -> Result<()> {
        self.local_nodes()?.wait_ready().await
    }

    /// Kills a node, and waits until its process is gone.
    pub async fn kill(&mut self, id: u16) -> Result<()> {
        self.local_nodes()?.kill(id).await
    }

    /// Restarts a killed node.
    pub fn restart(&mut self, id: u16) -> Result<()> {
        self.local_nodes()?.restart(id)
    }

    /// Kills and restarts the first node, and returns the time until it is ready.
    pub async fn kill_and_restart(&mut self) -> Result<Duration> {
        let begin = Instant::now();
        self.kill(1).await?;
        self.restart(1)?;
        self.wait_ready().await?;
        Ok(begin.elapsed())
    }

    /// Sends a signal to the process of a node.
    pub fn signal(&mut self, id: u16, signal: Signal) -> Result<()> {
        let handles = self.local_nodes()?.handles();
        let node = handles.into_iter().find(|node| node.id == u64::from(id));
        let pid = node.and_then(|node| Pid::from_raw(node.pid? as i32));
        kill_process(pid.context("the node is not running")?, signal)?;
        Ok(())
    }

    /// Returns the leader's id as the first node reports it.
    pub async fn leader(&self) -> Result<u16> {
        let leader = self.status().await?.leader;
        let leader = leader.context("the cluster has no leader")?;
        Ok(u16::try_from(leader)?)
    }

    /// Transfers leadership to another node.
    pub async fn transfer_leadership(&self) -> Result<()> {
        let request = self.server.post("/v1/cluster/lead").raw_json("{}");
        request.await.map(drop)
    }

    /// Starts a new node that joins via node `through`.
    pub fn join(&mut self, id: u16, through: u16) -> Result<()> {
        self.local_nodes()?.join(id, through)
    }

    /// Starts a new node that waits to be added, and returns its peer address.
    pub fn start_standby(&mut self, id: u16) -> Result<String> {
        self.local_nodes()?.start_standby(id)
    }

    /// Returns a client for each running node.
    pub fn clients(&self) -> Result<Vec<(u64, ApiClient)>> {
        let handles = self
            .nodes
            .as_ref()
            .map(LocalCluster::handles)
            .unwrap_or_default();
        let running = handles.into_iter().filter(|node| node.pid.is_some());
        running
            .map(|node| Ok((node.id, new_client(&node.url, &self.token)?)))
            .collect()
    }

    fn local_nodes(&mut self) -> Result<&mut LocalCluster> {
        self.nodes
            .as_mut()
            .context("the benchmark did not start these nodes")
    }

    /// Stops the nodes and deletes their data, if the benchmark started them.
    pub async fn stop(self) {
        if let Some(nodes) = self.nodes {
            nodes.stop().await;
            // Free the disk for the next cluster. Whatever remains is deleted when the run ends.
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

pub fn is_voter(node: &NodeDto) -> bool {
    node.role != "learner"
}

fn new_client(url: &str, token: &Option<String>) -> Result<ApiClient> {
    ApiClient::new(&ClientArgs::for_url(url, token.clone()))
}

/// Starts a relay in front of the peer port of each node that the cluster may come to have.
fn start_relay(base: u16, count: u16, delay: Span) -> Result<ServerThread> {
    let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let route = |port| {
        let address = loopback(port + RELAY_PORT_OFFSET);
        let listener = TcpListener::bind(address);
        let listener = listener.with_context(|| format!("cannot listen on {address}"))?;
        Ok((listener, loopback(port + PEER_PORT_OFFSET)))
    };
    let routes = (base..base + count.max(NODES_MAX)).map(route);
    relay::start(routes.collect::<Result<_>>()?, delay.std())
}

/// Finds a base port for which the HTTP, peer and relay ports of all nodes are free.
fn free_ports(count: u16) -> Result<u16> {
    let candidates: Vec<u16> = PORTS.step_by(usize::from(PORTS_STEP)).collect();
    // Start the search at a per-process offset, so that concurrent benchmarks pick different ports.
    let begin = std::process::id() as usize * 37 % candidates.len();
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let count = count.max(NODES_MAX);
    let offsets = [0, PEER_PORT_OFFSET, RELAY_PORT_OFFSET];
    let all_free = |base: u16| (base..base + count).all(|p| offsets.iter().all(|o| free(p + o)));
    let mut candidates = candidates.iter().cycle().skip(begin).take(candidates.len());
    match candidates.find(|base| all_free(**base)) {
        Some(base) => Ok(*base),
        None => bail!("no free ports between {} and {}", PORTS.start, PORTS.end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_ports_in_use() {
        let base = free_ports(3).unwrap();
        let taken = TcpListener::bind(("127.0.0.1", base + PEER_PORT_OFFSET + 1));
        let next = free_ports(3).unwrap();
        assert!(taken.is_err() || next != base);
    }
}
