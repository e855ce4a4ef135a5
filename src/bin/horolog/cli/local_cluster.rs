//! Spawns and controls a cluster on loopback, one process per node, for `dev` and `bench`.

use anyhow::{Context as _, Result, anyhow, bail};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

use super::client::{ApiClient, ClientArgs};

/// How often readiness and process exit are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The peer port of node `i` is `port + PEER_PORT_OFFSET + i - 1`.
pub(super) const PEER_PORT_OFFSET: u16 = 100;
/// A node that has not stopped within this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Environment variable with a node's HTTPS certificate.
const TLS_CERT_ENV: &str = "HOROLOG_API_TLS_CERT";
/// Environment variable with a node's HTTPS private key.
const TLS_KEY_ENV: &str = "HOROLOG_API_TLS_KEY";

/// Environment variable that enables the change feed.
const FEED_KEEP_ENV: &str = "HOROLOG_FEED_KEEP";

pub(super) struct NodeProcess {
    pub(super) id: u16,
    pub(super) url: String,
    pub(super) log: PathBuf,
    dir: PathBuf,
    child: Child,
}

/// The node processes of a local cluster.
pub(super) struct LocalCluster {
    pub(super) nodes: Vec<NodeProcess>,
    port: u16,
    /// Nodes reach node `i` at `port + advertised_offset + i - 1`: its peer port, or a relay.
    advertised_offset: u16,
    scheme: &'static str,
    program: PathBuf,
    /// Environment variables set for every node.
    settings: Vec<(&'static str, String)>,
}

impl LocalCluster {
    /// Starts `count` nodes with their data under `dir`. They inherit this process's environment.
    pub(super) fn start(dir: &Path, port: u16, count: u16) -> Result<LocalCluster> {
        let is_set = |name| std::env::var_os(name).is_some();
        let scheme = if is_set(TLS_CERT_ENV) {
            "https"
        } else {
            "http"
        };
        // Enable the change feed by default, so that `task tail` works in a development cluster.
        let feed = (!is_set(FEED_KEEP_ENV)).then(|| (FEED_KEEP_ENV, "1d".to_owned()));
        let ports = (port, PEER_PORT_OFFSET);
        LocalCluster::start_inner(None, scheme, dir, ports, count, Vec::from_iter(feed))
    }

    /// Starts a benchmark cluster: without TLS, with extra settings, and optionally from another
    /// binary. `ports` is the first HTTP port, and the offset from a node's HTTP port to the port
    /// at which other nodes reach it.
    pub(super) fn start_with(
        program: Option<&Path>,
        dir: &Path,
        ports: (u16, u16),
        count: u16,
        settings: Vec<(&'static str, String)>,
    ) -> Result<LocalCluster> {
        LocalCluster::start_inner(program, "http", dir, ports, count, settings)
    }

    fn start_inner(
        program: Option<&Path>,
        scheme: &'static str,
        dir: &Path,
        (port, advertised_offset): (u16, u16),
        count: u16,
        mut settings: Vec<(&'static str, String)>,
    ) -> Result<LocalCluster> {
        // Webhook receivers run on this machine, so allow deliveries to private IP addresses unless
        // the user has configured this setting.
        const ALLOW_PRIVATE_ENV: &str = "HOROLOG_CALLBACKS_PRIVATE";
        if std::env::var_os(ALLOW_PRIVATE_ENV).is_none() {
            settings.push((ALLOW_PRIVATE_ENV, "true".into()));
        }
        let last = port
            .checked_add(PEER_PORT_OFFSET)
            .and_then(|p| p.checked_add(count));
        if last.is_none() {
            bail!("--port {port} is too high: peer ports start {PEER_PORT_OFFSET} above it");
        }
        let mut nodes = LocalCluster {
            nodes: Vec::new(),
            port,
            advertised_offset,
            scheme,
            program: match program {
                Some(program) => program.to_owned(),
                None => std::env::current_exe()
                    .context("cannot determine the path of this executable")?,
            },
            settings,
        };
        for id in 1..=count {
            ensure_port_free(port + id - 1)?;
            ensure_port_free(port + PEER_PORT_OFFSET + id - 1)?;
        }
        let members = nodes.cluster_flag(count);
        for id in 1..=count {
            nodes.add(dir, id, &members)?;
        }
        Ok(nodes)
    }

    /// Creates a node's data directory and starts the node.
    fn add(&mut self, dir: &Path, id: u16, bootstrap_args: &[String; 2]) -> Result<()> {
        let node_dir = dir.join(format!("node-{id}"));
        std::fs::create_dir_all(&node_dir)
            .with_context(|| format!("cannot create {}", node_dir.display()))?;
        let log = dir.join(format!("node-{id}.log"));
        let child = self.spawn(id, bootstrap_args, &node_dir, &log)?;
        self.nodes.push(NodeProcess {
            id,
            url: format!("{}://127.0.0.1:{}", self.scheme, self.port + id - 1),
            log,
            dir: node_dir,
            child,
        });
        Ok(())
    }

    fn peer(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.port + PEER_PORT_OFFSET + id - 1)
    }

    fn advertised(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.port + self.advertised_offset + id - 1)
    }

    /// Returns the `--cluster` flag that lists nodes 1 to `count`.
    fn cluster_flag(&self, count: u16) -> [String; 2] {
        let list = (1..=count).map(|id| format!("{id}={}", self.advertised(id)));
        ["--cluster".into(), list.collect::<Vec<_>>().join(",")]
    }

    /// Starts a new node that joins the cluster via node `through`.
    pub(super) fn join(&mut self, id: u16, through: u16) -> Result<()> {
        let bootstrap_args = ["--join".into(), self.peer(through)];
        self.add(&self.root_dir()?, id, &bootstrap_args)
    }

    /// Starts a new node that waits to be added to the cluster, and returns its peer address.
    pub(super) fn start_standby(&mut self, id: u16) -> Result<String> {
        self.add(&self.root_dir()?, id, &self.cluster_flag(id))?;
        Ok(self.advertised(id))
    }

    /// Returns the parent of the nodes' data directories.
    fn root_dir(&self) -> Result<PathBuf> {
        let first = self.nodes.first().and_then(|node| node.dir.parent());
        first.map(Path::to_owned).context("there is no node yet")
    }

    fn spawn(
        &self,
        id: u16,
        bootstrap_args: &[String; 2],
        dir: &Path,
        log: &Path,
    ) -> Result<Child> {
        let output = File::options()
            .create(true)
            .append(true)
            .open(log)
            .with_context(|| format!("cannot write {}", log.display()))?;
        let mut command = Command::new(&self.program);
        if self.scheme == "http" {
            command.env_remove(TLS_CERT_ENV).env_remove(TLS_KEY_ENV);
        }
        command
            .arg("serve")
            .args(["--id", &id.to_string()])
            .arg("--dir")
            .arg(dir)
            .args(["--http", &format!("127.0.0.1:{}", self.port + id - 1)])
            .args(["--peer", &self.peer(id)])
            .args(bootstrap_args)
            .arg("--stop-with-stdin")
            .envs(self.settings.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(output)
            // Use a separate process group, so that Ctrl-C reaches only the parent, which then
            // stops the nodes gracefully.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start a node")
    }

    /// Waits until every node knows a leader.
    pub(super) async fn wait_ready(&mut self) -> Result<()> {
        let handles = self.handles();
        let all_ready = async {
            for handle in &handles {
                let server = handle.client()?;
                while server.get("/readyz").await.is_err() {
                    #[allow(clippy::disallowed_methods)]
                    // Readiness is polled over HTTP, so there is no event to wait for.
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
            Ok(())
        };
        // Also fail if a node exits, because another process could then respond at its address and
        // look ready.
        tokio::select! {
            ready = tokio::time::timeout(READY_TIMEOUT, all_ready) => match ready {
                Ok(ready) => ready,
                Err(_) => Err(anyhow!("the nodes did not elect a leader within {READY_TIMEOUT:?}")),
            },
            failed = self.wait_for_exit() => Err(failed),
        }
    }

    /// Waits until a node exits, and returns an error with the end of its log.
    async fn wait_for_exit(&mut self) -> anyhow::Error {
        loop {
            for node in &mut self.nodes {
                match node.child.try_wait() {
                    Ok(None) => {}
                    Ok(Some(status)) => {
                        let log_tail = tail(&node.log);
                        return anyhow!("node {} exited with {status}:\n{log_tail}", node.id);
                    }
                    Err(error) => return error.into(),
                }
            }
            #[allow(clippy::disallowed_methods)]
            // This sleep is the interval between checks for exited processes.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the nodes that have exited since the last call, and restarts them if `restart` is
    /// set.
    pub(super) fn reap_exited(&mut self, restart: bool) -> Result<Vec<u16>> {
        let mut exited = Vec::new();
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            if node.child.id().is_none() || node.child.try_wait()?.is_none() {
                continue;
            }
            exited.push(node.id);
            if restart {
                let id = node.id;
                self.restart(id)?;
            }
        }
        Ok(exited)
    }

    /// Kills a node, and waits until its process is gone.
    pub(super) async fn kill(&mut self, id: u16) -> Result<()> {
        let index = self.index_of(id)?;
        Ok(self.nodes[index].child.kill().await?)
    }

    /// Restarts a node that has exited.
    pub(super) fn restart(&mut self, id: u16) -> Result<()> {
        let index = self.index_of(id)?;
        let node = &self.nodes[index];
        let members = self.cluster_flag(self.nodes.len() as u16);
        self.nodes[index].child = self.spawn(id, &members, &node.dir, &node.log)?;
        Ok(())
    }

    fn index_of(&self, id: u16) -> Result<usize> {
        let index = self.nodes.iter().position(|node| node.id == id);
        index.with_context(|| format!("there is no node {id}"))
    }

    /// Stops all nodes gracefully, and kills any that exceed `STOP_TIMEOUT`.
    pub(super) async fn stop(mut self) {
        for node in &mut self.nodes {
            // Closing standard input stops a node (`--stop-with-stdin`).
            drop(node.child.stdin.take());
        }
        for node in &mut self.nodes {
            let exited = tokio::time::timeout(STOP_TIMEOUT, node.child.wait()).await;
            if exited.is_err() {
                // The process may have exited in the meantime.
                let _ = node.child.kill().await;
            }
        }
    }

    /// Returns the address, process id and data directory of each node.
    pub(super) fn handles(&self) -> Vec<LocalNodeHandle> {
        let handle = |node: &NodeProcess| LocalNodeHandle {
            id: u64::from(node.id),
            url: node.url.clone(),
            pid: node.child.id(),
            dir: node.dir.clone(),
        };
        self.nodes.iter().map(handle).collect()
    }
}

/// Address, process id and data directory of a local node.
pub(super) struct LocalNodeHandle {
    pub(super) id: u64,
    pub(super) url: String,
    pub(super) pid: Option<u32>,
    pub(super) dir: PathBuf,
}

impl LocalNodeHandle {
    /// Returns a client for the node, using `HOROLOG_TOKEN` and `HOROLOG_CA` from the environment.
    pub(super) fn client(&self) -> Result<ApiClient> {
        let token = std::env::var_os("HOROLOG_TOKEN").and_then(|token| token.into_string().ok());
        ApiClient::new(&ClientArgs {
            ca: std::env::var_os("HOROLOG_CA").map(PathBuf::from),
            ..ClientArgs::for_url(&self.url, token)
        })
    }
}

/// Fails if `port` is in use, because another cluster there would be mistaken for the new one.
fn ensure_port_free(port: u16) -> Result<()> {
    std::net::TcpListener::bind(("127.0.0.1", port))
        .map(drop)
        .with_context(|| format!("cannot listen on 127.0.0.1:{port}; choose another --port"))
}

/// Returns the last lines of a file.
fn tail(path: &Path) -> String {
    const LINES: usize = 5;
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}
