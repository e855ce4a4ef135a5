//! Assembles a complete node: data directory, log, replication, executor and API.
//!
//! ```text
//! start:  lock and identity ─► log ─► listeners ─► API (only /livez) ─► replication ─► full API
//! stop:   stop accepting requests ─► transfer leadership ─► finish attempts ─► stop Raft and log
//! ```
//!
//! A program can embed a node and register [`Handlers`] that tasks invoke by name:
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
//! // After a fatal fault the process must exit and be restarted.
//! let node = Node::start(config, Arc::new(|fault| {
//!     eprintln!("{fault}");
//!     std::process::exit(1)
//! }))
//! .await?;
//! let task = serde_json::json!({ "app": "shop", "target": { "invoke": "report.send(3)" } });
//! node.client().submit(&task).await?;
//! node.stop().await;
//! # Ok(())
//! # }
//! ```

mod adapters;
mod advertised_address;
#[doc(hidden)]
pub mod backups;
mod config;
mod credentials;
pub mod descriptors;
mod file_permissions;
mod local_client;
mod log_limiter;
mod metrics;
mod options;
mod outcome_proposer;
mod part;
mod peer_address;
mod peer_network;
mod runtime_waker;
mod secret_files;
pub mod settings;
mod system_clock;
pub mod telemetry;

use anyhow::Context as _;
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use self::advertised_address::reachable_address;
use self::credentials::NodeCredentials;
use self::runtime_waker::RuntimeWaker;
use crate::api::{self, AccessLog, AccessRotation, ApiState, ServerTls};
use crate::bridge::{self, Bridges};
use crate::console;
use crate::executor::{Executor, HttpDelivery, Settings as ExecutorSettings};
use crate::feed::Feed;
use crate::log::{DirLock, Identity, LogStore, check_directory};
use crate::model::{Clock, Time};
use crate::raft::{self, Cluster, Timing};
use crate::supervisor::{Supervisor, essential};

pub use crate::executor::{FromArgument, HandlerError, Handlers, Invocation, RegisterError, Reply};
pub use backups::Backups;
pub use config::Config;
pub use local_client::{LocalClient, SubmitError, Submitted};
pub use options::Options;
pub use part::Part;
use peer_network::PeerNetwork;
pub use secret_files::SecretFiles;
#[doc(hidden)]
pub use secret_files::credential_values;
pub use settings::{keys as settings_keys, load as settings_load};
pub use system_clock::SystemClock;

/// A running node.
pub struct Node {
    /// Marks the node as running. Must be dropped first, so that essential background tasks that
    /// end during shutdown are not reported as fatal errors.
    running: DropGuard,
    bridges: Bridges,
    member: Part,
    credentials: Arc<NodeCredentials>,
    credential_watcher: AbortOnDropHandle<()>,
    server: JoinHandle<()>,
    stop_server: CancellationToken,
    http: SocketAddr,
    /// The API for [`LocalClient`]s, which hold it weakly.
    embedded_api: Arc<axum::Router>,
    _waker: RuntimeWaker,
    // This field must stay last, so that the data directory is unlocked only after everything that
    // uses it has been dropped.
    _lock: DirLock,
}

impl Node {
    /// Starts a node and returns once it is a member of its cluster.
    ///
    /// `fault` is called on a fatal error, for example when the disk has failed or an essential
    /// task has died. If `fault` returns, the node stops taking part in its cluster, and the
    /// process should exit and be restarted.
    ///
    /// # Errors
    /// Fails if the data directory, a listener or the cluster membership prevents the start. The
    /// message says what to do.
    pub async fn start(
        config: Config,
        fault: Arc<dyn Fn(String) + Send + Sync>,
    ) -> anyhow::Result<Node> {
        let timing = Some(config.timing.profile());
        Node::start_with(
            config,
            Options {
                timing,
                ..Options::default()
            },
            fault,
        )
        .await
    }

    /// Like [`Node::start`], with the options that [`Settings::read_with_options`] returns.
    ///
    /// [`Settings::read_with_options`]: settings::Settings::read_with_options
    ///
    /// # Errors
    /// See [`Node::start`].
    pub async fn start_with(
        config: Config,
        options: Options,
        fault: Arc<dyn Fn(String) + Send + Sync>,
    ) -> anyhow::Result<Node> {
        let supervisor = Supervisor::new(fault);
        supervisor
            .scope(Node::assemble_boxed(config, options, &supervisor))
            .await
    }

    /// An `async fn` is compiled in each crate that awaits it, with every task that it spawns. Behind
    /// a trait object, the node is compiled once, in this library.
    fn assemble_boxed(
        config: Config,
        options: Options,
        supervisor: &Arc<Supervisor>,
    ) -> BoxFuture<'_, anyhow::Result<Node>> {
        Box::pin(Node::assemble(config, options, supervisor))
    }

    async fn assemble(
        mut config: Config,
        options: Options,
        supervisor: &Arc<Supervisor>,
    ) -> anyhow::Result<Node> {
        let running = supervisor.running();
        let fault = supervisor.fault_handler();
        let waker = RuntimeWaker::start(tokio::runtime::Handle::current())
            .context("cannot start a thread")?;
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
        let handlers = std::mem::take(&mut config.handlers);
        let handlers = bridge::add_targets(&config.targets, handlers);
        config.handlers = handlers.map_err(anyhow::Error::msg)?;
        let (lock, identity) = open_dir(&config)?;
        secret_files::check_strength(&config, &identity)?;
        let peer_network = PeerNetwork::new(&config, clock.clone())?;
        let settings = executor_settings(&config).map_err(anyhow::Error::msg)?;
        let delivery = Arc::new(HttpDelivery::new(&settings));
        if config.ca_file.is_some() {
            delivery
                .load_ca_certificates()
                .map_err(anyhow::Error::msg)?;
        }
        let log = LogStore::open_for_boot(&config.dir, config.engine, identity.boot)?;
        let api_tls = config.api_tls.clone();
        let api_tls = api_tls.map(|files| ServerTls::load(files, clock.wall()).map(Arc::new));
        let api_tls = api_tls.transpose()?;
        let peers = listen(config.peer).await?;
        let listener = listen(config.http).await?;
        let http = listener.local_addr()?;
        let listener = api::serve::HttpListener {
            listener,
            tls: api_tls.clone(),
        };
        let listed = config.peer_advertised.as_deref();
        let peer_address = peer_address::choose(&config.dir, listed, peers.local_addr()?).await;

        let cluster = Arc::new(OnceLock::new());
        let executor = Arc::new(OnceLock::new());
        let stop_server = CancellationToken::new();
        let certificate_expiry = peer_network.certificate_expiry();
        let mut credentials = NodeCredentials::default();
        credentials.add_certificates(
            &config,
            peer_network.tls(),
            api_tls.clone(),
            delivery.clone(),
            &clock,
        );
        credentials.add_secrets(&config, &cluster);
        let credentials = Arc::new(credentials);
        let shared = (&cluster, &executor);
        let shared_api = api_state(
            (&config, &settings),
            &clock,
            shared,
            certificate_expiry,
            credentials.clone(),
            &stop_server,
        )?;
        let names = config.api.hosts.clone();
        let router = api::router(shared_api.clone());
        let router = console::with_console(router, clock.clone(), names, api_tls.is_some());
        let limits = config.limits;
        let stop = stop_server.clone();
        let server = tokio::spawn(essential("the API listener", async move {
            api::serve::serve(listener, router, limits, stop.cancelled_owned()).await;
        }));

        // `Steady` is also what `Config` holds if the setting is absent.
        let fast = (config.timing == Timing::Fast).then(|| config.timing.profile());
        let source_options = options.sources;
        let http_address = config.http_advertised.clone().unwrap_or(http.to_string());
        let http_address = reachable_address(http_address, &peer_address);
        let options = raft::RaftOptions {
            dir: config.dir.clone(),
            identity,
            log,
            peer_address,
            http_address,
            listener: peer_network.listen(peers),
            network: peer_network.network(),
            store_dir: Arc::new(raft::FsStoreDir::open(config.dir.join("state"))?),
            runner: Arc::new(raft::TokioRunner),
            secret: config.secret.clone(),
            origin: config.origin.clone(),
            timing: options.timing.or(fast),
            labels: config.labels.clone(),
            handlers: config.handlers.all_names(),
            retention: config.retention,
            cadence: config.cadence,
            feed: open_feed(&config)?,
            scrub: config.scrub,
            watchdog: config.watch,
            app_rate: config.app_rate,
            level: config.level,
            disk: config.disk,
            node_timeout: config.node_timeout,
            clock: clock.clone(),
            fault,
        };
        // The log and store files exist now, so their permissions can be restricted.
        file_permissions::restrict(&options.dir);
        let member = Part::start(options, settings, delivery.clone(), &executor).await?;
        // Publish the cluster handle, which makes the full API available. This cannot fail, because
        // it is set only here.
        let _ = cluster.set(member.cluster().clone());
        if let Some(backups) = config.backups {
            let cluster = member.cluster().clone();
            let clock = clock.clone();
            let backups = backups.run(cluster, clock, stop_server.clone());
            tokio::spawn(essential("the backup loop", backups));
        }
        let watcher = credentials.clone().watch(member.cluster().clone());
        let watcher = tokio::spawn(essential("the credential watcher", watcher));
        let embedded_api = api::internal_router(shared_api.clone(), local_client::EMBEDDED_ACTOR);
        let context = bridge::BridgeContext {
            cluster: member.cluster().clone(),
            clock: clock.clone(),
            api: api::internal_router(shared_api, bridge::BRIDGE_ACTOR),
            compat: config.api.compat.clone(),
            stop: CancellationToken::new(),
        };
        Ok(Node {
            running,
            bridges: Bridges::start(context, &config.sources, &source_options, config.sinks),
            member,
            credentials,
            credential_watcher: AbortOnDropHandle::new(watcher),
            server,
            stop_server,
            http,
            embedded_api: Arc::new(embedded_api),
            _waker: waker,
            _lock: lock,
        })
    }

    /// Returns this node's handle to the cluster.
    pub fn cluster(&self) -> &Cluster {
        self.member.cluster()
    }

    /// Returns the address that the API listens on.
    pub fn http(&self) -> SocketAddr {
        self.http
    }

    /// Returns a handle with which the embedding program submits tasks.
    pub fn client(&self) -> LocalClient {
        LocalClient::new(&self.embedded_api)
    }

    /// Reloads certificates and secrets from their files, and logs the result.
    pub fn reload(&self) {
        self.credentials.reload();
    }

    /// Like [`Node::reload`], without waiting for files that may hang.
    #[doc(hidden)]
    pub fn reload_in_background(&self) {
        let credentials = self.credentials.clone();
        tokio::task::spawn_blocking(move || credentials.reload());
    }

    /// Shuts down gracefully, handing leadership and shards to other nodes. No task is lost.
    pub async fn stop(self) {
        drop(self.running);
        drop(self.embedded_api);
        self.stop_server.cancel();
        self.credential_watcher.abort();
        let _ = self.credential_watcher.await;
        if self.server.await.is_err() {
            tracing::warn!("the API server panicked");
        }
        self.bridges.stop().await;
        self.member.stop().await;
        telemetry::flush();
    }
}

/// Locks the data directory, and increments the count of node starts in its identity file.
fn open_dir(config: &Config) -> anyhow::Result<(DirLock, Identity)> {
    file_permissions::create_private_dir(&config.dir)
        .with_context(|| format!("cannot create the data directory {}", config.dir.display()))?;
    let lock = DirLock::acquire(&config.dir)?;
    backups::RestoreStaging::ensure_finished(&config.dir)?;
    let identity = match check_directory(&config.dir)? {
        Some(identity) => {
            identity.check_owner(config.id, &config.dir)?;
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

/// Generates a random id for a data directory or cluster.
#[doc(hidden)]
pub fn random() -> anyhow::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|e| anyhow::anyhow!("cannot generate random numbers: {e}"))?;
    Ok(u128::from_le_bytes(bytes))
}

/// Opens the change feed if it is enabled. Otherwise deletes any old feed files: events are missed
/// while the feed is disabled, so it could never be continued from them.
fn open_feed(config: &Config) -> anyhow::Result<Option<Feed>> {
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

fn executor_settings(config: &Config) -> Result<ExecutorSettings, settings::InvalidSetting> {
    Ok(ExecutorSettings {
        per_target: config.per_target,
        total: config.total,
        placement: config.placement.clone(),
        placement_threshold: config.placement_threshold,
        bytes: config.call_bytes,
        breaker: config.breaker,
        handlers: config.handlers.clone(),
        proxy: config.proxy.clone(),
        ca_file: config.ca_file.clone(),
        keyring: config.keyring.clone(),
        #[cfg(feature = "otlp")]
        spans: config
            .otlp
            .start_exporter(config.id, config.ca_file.clone())?,
        ..ExecutorSettings::new(config.id, config.guard.clone())
    })
}

/// Builds the API's shared state. Until the node has joined its cluster, the API serves `/livez`
/// and reports that it is starting.
fn api_state(
    (config, executor_settings): (&Config, &ExecutorSettings),
    clock: &Arc<dyn Clock>,
    (cluster, executor): (&Arc<OnceLock<Cluster>>, &Arc<OnceLock<Executor>>),
    certificate_expiry: impl Fn() -> Option<Time> + Send + Sync + 'static,
    credentials: Arc<NodeCredentials>,
    stop: &CancellationToken,
) -> anyhow::Result<Arc<ApiState>> {
    let open = |(dir, days, rotation): &(PathBuf, usize, AccessRotation)| {
        AccessLog::open(dir, *days, *rotation)
            .with_context(|| format!("cannot open the access log in {}", dir.display()))
    };
    let access = config.access_log.as_ref().map(open).transpose()?;
    let mut metrics = Registry::default();
    let targets_executor = executor.clone();
    let member = cluster.clone();
    let executor = executor.clone();
    let log = access.clone();
    let metrics_clock = clock.clone();
    let backups = config.backups.clone();
    let source = move || {
        let mut list = metrics::process_metrics(member.get());
        list.extend(telemetry::metrics());
        list.extend(credentials.metrics());
        if let Some((cluster, executor)) = member.get().zip(executor.get()) {
            let expiry = certificate_expiry();
            let now = metrics_clock.wall();
            list.extend(metrics::member_metrics(
                cluster,
                executor,
                log.as_ref(),
                expiry,
                now,
            ));
            list.extend(
                backups
                    .iter()
                    .flat_map(|backups| metrics::backup_metrics(backups, now)),
            );
        }
        list
    };
    api::metrics::register(&mut metrics, Box::new(source));
    let guard = config.guard.clone();
    Ok(Arc::new(ApiState {
        cluster: cluster.clone(),
        clock: clock.clone(),
        settings: config.api.clone(),
        https: config.api_tls.is_some(),
        metrics: Arc::new(metrics),
        check_target: Arc::new(move |url| guard.check_url(url)),
        new_id: Arc::new(new_id),
        tracer: adapters::attempt_tracer(executor_settings),
        delivery_permits: executor_settings.total,
        targets: Arc::new(move || {
            targets_executor
                .get()
                .map(Executor::targets)
                .unwrap_or_default()
        }),
        keyring: config.keyring.clone(),
        shutdown: stop.clone(),
        access_log: access,
    }))
}

#[allow(clippy::disallowed_methods)] // The only place that generates task ids.
fn new_id() -> String {
    uuid::Uuid::now_v7().to_string()
}
