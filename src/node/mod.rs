//! One node, assembled: directory, log, replication, executor, API.
//!
//! ```text
//! start:  lock and identity ─► log ─► listeners ─► API (only /livez so far) ─► replication ─► API
//! stop:   API stops accepting ─► the lead is handed over ─► attempts end and report ─► Raft, log
//! ```
//!
//! A program may have one inside, and be called by name ([`Handlers`]):
//!
//! ```no_run
//! use horolog::node::{Config, Handlers, Node, settings::Settings};
//! use std::sync::Arc;
//!
//! # async fn start() -> anyhow::Result<()> {
//! let mut config = Config::new(&Settings::read(None, Vec::new())?).map_err(anyhow::Error::msg)?;
//! config.handlers = Handlers::default().handler("report.send", |call| async move {
//!     let pages: i64 = call.argument(0)?;
//!     Ok(format!("{pages} pages"))
//! })?;
//! // When the node cannot go on, the process must end, and be started again.
//! let node = Node::start(config, Arc::new(|why| {
//!     eprintln!("{why}");
//!     std::process::exit(1)
//! }))
//! .await?;
//! // … a task with `"target": {"invoke": "report.send(3)"}`, posted to `node.http()` …
//! node.stop().await;
//! # Ok(())
//! # }
//! ```

pub(crate) mod backups;
mod clock;
mod config;
pub mod descriptors;
mod numbers;
mod outcomes;
mod part;
mod private;
mod process;
mod repeats;
mod rim;
mod secrets;
pub mod settings;
pub mod telemetry;
mod wires;

use anyhow::Context as _;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::api::{self, AccessLog, AccessRotation, Api, ApiSettings, ServerTls, ServerTlsFiles};
use crate::bridge::{self, Bridges, SinkSettings, SourceSettings, TargetSettings};
use crate::console;
use crate::executor::signing::Keyring;
use crate::executor::{
    BreakerSettings, Executor, Guard, HttpDelivery, Proxy, Settings as ExecutorSettings,
};
use crate::feed::{Feed, Keep};
use crate::log::{DirLock, EngineKind, Identity, LogStore, check_directory};
use crate::model::{Clock, Level, NodeId, Placement, Time};
use crate::raft::{
    self, Cadence, Cluster, Origin, Retention, ScrubPace, Timing, TlsFiles, Watch, Watermark,
};
use crate::supervisor::{Supervisor, essential};

pub use crate::executor::{FromArgument, HandlerError, Handlers, Invocation, RegisterError, Reply};
pub use backups::Backups;
pub use clock::SystemClock;
pub use part::Part;
pub use secrets::SecretFiles;
pub use settings::{keys as settings_keys, load as settings_load};
use wires::Wires;

/// Everything a node is told at its start.
pub struct Config {
    pub id: NodeId,
    pub dir: PathBuf,
    pub http: SocketAddr,
    pub peer: SocketAddr,
    /// How others reach the listeners, where that is not where they listen.
    pub http_advertised: Option<String>,
    pub peer_advertised: Option<String>,
    pub origin: Origin,
    pub engine: EngineKind,
    pub timing: Timing,
    /// What this node is called, for placement.
    pub labels: BTreeMap<String, String>,
    pub retention: Retention,
    pub cadence: Cadence,
    /// How long the change feed keeps events; `None`: there is none.
    pub feed: Option<Keep>,
    /// Regular backups; `None`: this node makes none.
    pub backups: Option<Backups>,
    /// Other systems to which tasks are handed, by name.
    pub targets: BTreeMap<String, TargetSettings>,
    /// Bridges to other systems, by name.
    pub sources: BTreeMap<String, SourceSettings>,
    pub sinks: BTreeMap<String, SinkSettings>,
    pub scrub: ScrubPace,
    pub watch: Watch,
    /// A node that was not heard for so long is listed as dead.
    pub node_timeout: Duration,
    /// The cluster secret.
    pub secret: Option<String>,
    /// The certificates for TLS between nodes.
    pub tls: Option<TlsFiles>,
    pub api: ApiSettings,
    /// The certificate for TLS towards clients.
    pub api_tls: Option<ServerTlsFiles>,
    /// What of the secrets is read anew by [`Node::reload`].
    pub secret_files: SecretFiles,
    pub limits: api::serve::Limits,
    pub guard: Guard,
    /// What calls go through.
    pub proxy: Option<Proxy>,
    /// The authorities that https receivers are trusted by, beside the public ones and the system's.
    pub ca_file: Option<PathBuf>,
    /// Has the master keys, by which the cluster keeps the keys that calls are signed with.
    pub keyring: Arc<Keyring>,
    /// Concurrent calls to one target.
    pub per_target: usize,
    /// Concurrent calls in all.
    pub total: usize,
    /// Where tasks that say nothing are carried out.
    pub placement: Placement,
    /// A node with this load gives work away.
    pub placement_threshold: f64,
    /// Bytes of the tasks that are called at once.
    pub call_bytes: usize,
    pub breaker: BreakerSettings,
    /// Submits a second of one application; 0 for no such bound.
    pub app_rate: u32,
    /// What it knows: that of its version, or a lower one that it is held to.
    pub level: Level,
    pub disk: Watermark,
    /// Where the access log is kept, for how many days, in how long files; `None`: it is not.
    pub access_log: Option<(PathBuf, usize, AccessRotation)>,
    /// Where the spans of attempts go.
    #[cfg(feature = "otlp")]
    pub otlp: settings::Otlp,
    /// What this program does by name: `invoke` targets are given to these.
    pub handlers: Handlers,
}

/// A running node.
pub struct Node {
    /// Dropped first: from then on, essential tasks may end.
    running: DropGuard,
    bridges: Bridges,
    part: Part,
    wires: Wires,
    clock: Arc<dyn Clock>,
    api_tls: Option<Arc<ServerTls>>,
    calls: Arc<HttpDelivery>,
    /// Its credentials are those that the API asks for.
    api: ApiSettings,
    secret_files: SecretFiles,
    keyring: Arc<Keyring>,
    server: JoinHandle<()>,
    stop_server: CancellationToken,
    http: SocketAddr,
    // Given up last, when nothing of this process touches the directory any more.
    _lock: DirLock,
}

impl Node {
    /// Starts a node; returns when it is a member of its cluster.
    ///
    /// `fault` is called when the node cannot go on, for example because its disk has failed or one of
    /// its essential tasks has died. If `fault` returns, the node stops taking part in its cluster; the
    /// process should end and start again.
    ///
    /// # Errors
    /// When directory, listeners or membership stand against it; the text says what to do.
    pub async fn start(
        config: Config,
        fault: Arc<dyn Fn(String) + Send + Sync>,
    ) -> anyhow::Result<Node> {
        let supervisor = Supervisor::new(fault);
        supervisor
            .scope(Box::pin(Node::assemble(config, &supervisor)))
            .await
    }

    async fn assemble(mut config: Config, supervisor: &Arc<Supervisor>) -> anyhow::Result<Node> {
        let (running, fault) = (supervisor.running(), supervisor.fault_handler());
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
        let handlers = std::mem::take(&mut config.handlers);
        let handlers = bridge::add_targets(&config.targets, handlers);
        config.handlers = handlers.map_err(anyhow::Error::msg)?;
        let (lock, identity) = open_dir(&config)?;
        secrets::check_strength(&config, &identity).map_err(|e| anyhow::anyhow!(e))?;
        let wires = Wires::new(&config, clock.clone()).map_err(|e| anyhow::anyhow!(e))?;
        let settings = executor_settings(&config).map_err(anyhow::Error::msg)?;
        let calls = Arc::new(HttpDelivery::new(&settings));
        if config.ca_file.is_some() {
            calls.read_authorities().map_err(|e| anyhow::anyhow!(e))?;
        }
        let log = LogStore::open_for_boot(&config.dir, config.engine, identity.boot)?;
        let api_tls = config.api_tls.clone();
        let api_tls = api_tls.map(|files| ServerTls::load(files, clock.wall()).map(Arc::new));
        let api_tls = api_tls.transpose().map_err(|e| anyhow::anyhow!(e))?;
        let peers = listen(config.peer).await?;
        let listener = listen(config.http).await?;
        let http = listener.local_addr()?;
        let listener = api::serve::Port {
            listener,
            tls: api_tls.clone(),
        };
        let peer_address = config.peer_advertised.clone();
        let peer_address = peer_address.unwrap_or(peers.local_addr()?.to_string());

        let cluster = Arc::new(OnceLock::new());
        let executor = Arc::new(OnceLock::new());
        let stop_server = CancellationToken::new();
        let ends = wires.ends();
        let shared = (&cluster, &executor);
        let shown = shown(&config, &clock, shared, ends, &stop_server)?;
        let names = config.api.hosts.clone();
        let router = api::router(shown.clone());
        let router = console::beside(router, clock.clone(), names, api_tls.is_some());
        let (limits, stop) = (config.limits, stop_server.clone());
        let server = tokio::spawn(essential("the API listener", async move {
            api::serve::serve(listener, router, limits, stop.cancelled_owned()).await;
        }));

        let options = raft::Options {
            dir: config.dir.clone(),
            identity,
            log,
            peer_address,
            http_address: config.http_advertised.clone().unwrap_or(http.to_string()),
            listener: wires.listen(peers),
            network: wires.network(),
            folder: Arc::new(raft::Directory::open(config.dir.join("state"))?),
            runner: Arc::new(raft::Threads),
            secret: config.secret.clone(),
            origin: config.origin.clone(),
            timing: config.timing,
            labels: config.labels.clone(),
            handlers: config.handlers.all_names(),
            retention: config.retention,
            cadence: config.cadence,
            feed: feed(&config)?,
            scrub: config.scrub,
            watch: config.watch,
            app_rate: config.app_rate,
            level: config.level,
            disk: config.disk,
            node_timeout: config.node_timeout,
            clock: clock.clone(),
            fault,
        };
        // Log and store are there now.
        private::close(&options.dir);
        let part = Part::start(options, settings, calls.clone(), &executor).await?;
        // Set once, here; the API waits for it.
        let _ = cluster.set(part.cluster().clone());
        if let Some(backups) = config.backups {
            let (cluster, clock) = (part.cluster().clone(), clock.clone());
            let backups = backups.keep(cluster, clock, stop_server.clone());
            tokio::spawn(essential("the backup loop", backups));
        }
        let context = bridge::Context {
            cluster: part.cluster().clone(),
            clock: clock.clone(),
            api: api::inner(shown, bridge::BY),
            old: config.api.compat.clone(),
            stop: CancellationToken::new(),
        };
        Ok(Node {
            running,
            bridges: Bridges::start(context, config.sources, config.sinks),
            part,
            wires,
            clock,
            api_tls,
            calls,
            api: config.api,
            secret_files: config.secret_files,
            keyring: config.keyring,
            server,
            stop_server,
            http,
            _lock: lock,
        })
    }

    /// The node's part in the cluster.
    pub fn cluster(&self) -> &Cluster {
        self.part.cluster()
    }

    /// Where the API listens.
    pub fn http(&self) -> SocketAddr {
        self.http
    }

    /// Reads certificates and secrets anew; says in the log what came of it.
    pub fn reload(&self) {
        self.wires.reload();
        if let Some(tls) = &self.api_tls {
            match tls.reload(self.clock.wall()) {
                Ok(()) => tracing::info!("clients are shown the new certificate"),
                Err(why) => tracing::error!("the certificate in use stays in use: {why}"),
            }
        }
        match self.calls.read_authorities() {
            Ok(()) => {
                tracing::info!("https receivers are trusted by the authorities that are there now")
            }
            Err(why) => tracing::error!("the authorities in use stay in use: {why}"),
        }
        self.secret_files
            .renew(&self.api, self.cluster(), &self.keyring);
    }

    /// Hands over what it holds and ends; loses nothing.
    pub async fn stop(self) {
        drop(self.running);
        self.stop_server.cancel();
        if self.server.await.is_err() {
            tracing::warn!("the API server ended with a panic");
        }
        self.bridges.stop().await;
        self.part.stop().await;
    }
}

/// Locks the directory and counts this start in its identity.
fn open_dir(config: &Config) -> anyhow::Result<(DirLock, Identity)> {
    private::make(&config.dir)
        .with_context(|| format!("cannot create the data directory {}", config.dir.display()))?;
    let lock = DirLock::acquire(&config.dir)?;
    backups::Staging::ensure_finished(&config.dir)?;
    let identity = match check_directory(&config.dir)? {
        Some(identity) => {
            identity.belongs_to(config.id, &config.dir)?;
            Identity {
                boot: identity.boot + 1,
                ..identity
            }
        }
        None => Identity {
            cluster: 0,
            node: config.id,
            incarnation: random()?,
            boot: 1,
        },
    };
    identity.store(&config.dir)?;
    Ok((lock, identity))
}

/// What tells directories and clusters apart.
pub(crate) fn random() -> anyhow::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|e| anyhow::anyhow!("no random numbers: {e}"))?;
    Ok(u128::from_le_bytes(bytes))
}

/// The change feed, if there is to be one. What is left of one that was turned off goes: nothing will
/// follow upon it.
fn feed(config: &Config) -> anyhow::Result<Option<Feed>> {
    let dir = config.dir.join("feed");
    match config.feed {
        Some(keep) => Feed::open(&dir, keep)
            .with_context(|| format!("cannot open the change feed in {}", dir.display()))
            .map(Some),
        None if dir.exists() => std::fs::remove_dir_all(&dir)
            .with_context(|| format!("feed.keep is 0; cannot delete {}", dir.display()))
            .map(|()| None),
        None => Ok(None),
    }
}

async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address}"))
}

fn executor_settings(config: &Config) -> Result<ExecutorSettings, String> {
    Ok(ExecutorSettings {
        per_target: config.per_target,
        total: config.total,
        placement: config.placement.clone(),
        placement_threshold: config.placement_threshold,
        bytes: config.call_bytes,
        breaker: config.breaker,
        lease: config.timing.owner_lease(),
        handlers: config.handlers.clone(),
        proxy: config.proxy.clone(),
        ca_file: config.ca_file.clone(),
        keyring: config.keyring.clone(),
        #[cfg(feature = "otlp")]
        spans: config.otlp.start(config.id, config.ca_file.clone())?,
        ..ExecutorSettings::new(config.id, config.guard.clone())
    })
}

/// What the API needs; until the node is a member it answers `/livez` and says that it is starting.
fn shown(
    config: &Config,
    clock: &Arc<dyn Clock>,
    (cluster, executor): (&Arc<OnceLock<Cluster>>, &Arc<OnceLock<Executor>>),
    certificate_ends: impl Fn() -> Option<Time> + Send + Sync + 'static,
    stop: &CancellationToken,
) -> anyhow::Result<Arc<Api>> {
    let open = |(dir, days, rotation): &(PathBuf, usize, AccessRotation)| {
        AccessLog::open(dir, *days, *rotation)
            .with_context(|| format!("cannot open the access log in {}", dir.display()))
    };
    let access = config.access_log.as_ref().map(open).transpose()?;
    let mut metrics = Registry::default();
    let seen = executor.clone();
    let (member, executor, log) = (cluster.clone(), executor.clone(), access.clone());
    let for_ages = clock.clone();
    let backups = config.backups.clone();
    let source = move || {
        let mut list = numbers::always(member.get());
        if let Some((cluster, executor)) = member.get().zip(executor.get()) {
            let (ends, now) = (certificate_ends(), for_ages.wall());
            list.extend(numbers::of_member(
                cluster,
                executor,
                log.as_ref(),
                ends,
                now,
            ));
            list.extend(
                backups
                    .iter()
                    .flat_map(|backups| numbers::backups(backups, now)),
            );
        }
        list
    };
    api::metrics::register(&mut metrics, Box::new(source));
    let guard = config.guard.clone();
    Ok(Arc::new(Api {
        cluster: cluster.clone(),
        clock: clock.clone(),
        settings: config.api.clone(),
        metrics: Arc::new(metrics),
        check_target: Arc::new(move |http| guard.check_url(http)),
        new_id: Arc::new(new_id),
        targets: Arc::new(move || seen.get().map(Executor::targets).unwrap_or_default()),
        keyring: config.keyring.clone(),
        leaving: stop.clone(),
        access,
    }))
}

#[allow(clippy::disallowed_methods)] // The one place where ids are made.
fn new_id() -> String {
    uuid::Uuid::now_v7().to_string()
}
