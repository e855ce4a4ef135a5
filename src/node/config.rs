//! A node's startup configuration, and how it is built from the settings.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::backups::Backups;
use super::file_permissions::ACCESS_LOG_DIR;
use super::secret_files::SecretFiles;
#[cfg(feature = "otlp")]
use super::settings::Otlp;
use super::settings::validate::listen_addresses;
use super::settings::{InvalidSetting, Keep, Settings};
use crate::api::{AccessRotation, ApiSettings, ServerTlsFiles};
use crate::bridge::{SinkSettings, SourceSettings, TargetSettings};
use crate::executor::signing::Keyring;
use crate::executor::{BreakerSettings, Guard, Handlers, Proxy, Rule};
use crate::log::{EngineKind, check_directory};
use crate::model::{Level, NodeId, Placement};
use crate::raft::{Cadence, Origin, Retention, ScrubPace, Timing, Watch, Watermark};
use crate::rpc::TlsFiles;
use crate::{api, feed};

/// A node's startup configuration, normally built from the settings by `Config::new`.
pub struct Config {
    pub id: NodeId,
    pub dir: PathBuf,
    pub http: SocketAddr,
    pub peer: SocketAddr,
    /// The API address that this node advertises, if it differs from the listen address.
    pub http_advertised: Option<String>,
    /// The peer address that this node advertises, if it differs from the listen address.
    pub peer_advertised: Option<String>,
    pub origin: Origin,
    pub engine: EngineKind,
    /// The cluster's initial timing; see also [`Options::timing`](super::Options::timing).
    pub timing: Timing,
    /// This node's labels. A task can use them to select the nodes that may execute it.
    pub labels: BTreeMap<String, String>,
    pub retention: Retention,
    pub cadence: Cadence,
    /// Retention of the change feed. `None` disables the feed.
    pub feed: Option<feed::Keep>,
    /// Scheduled backups. `None` disables them on this node.
    pub backups: Option<Backups>,
    /// External systems that tasks can be delivered to, by name.
    pub targets: BTreeMap<String, TargetSettings>,
    /// Bridges that read tasks from external systems, by name.
    pub sources: BTreeMap<String, SourceSettings>,
    pub sinks: BTreeMap<String, SinkSettings>,
    pub scrub: ScrubPace,
    pub watch: Watch,
    /// Time without a heartbeat after which a node is listed as dead.
    pub node_timeout: Duration,
    /// The cluster secret.
    pub secret: Option<String>,
    /// The certificates for TLS between nodes.
    pub tls: Option<TlsFiles>,
    pub api: ApiSettings,
    /// The TLS certificate of the client API.
    pub api_tls: Option<ServerTlsFiles>,
    /// The secret files that are read again when they change, and by [`Node::reload`](super::Node::reload).
    pub secret_files: SecretFiles,
    pub limits: api::serve::Limits,
    pub guard: Guard,
    /// Outbound HTTP proxy for deliveries.
    pub proxy: Option<Proxy>,
    /// CA certificates to trust for https receivers, in addition to the bundled and system roots.
    pub ca_file: Option<PathBuf>,
    /// Holds the master keys that encrypt the webhook signing keys at rest.
    pub keyring: Arc<Keyring>,
    /// Concurrency limit for deliveries to one target.
    pub per_target: usize,
    /// Concurrency limit for deliveries across all targets.
    pub total: usize,
    /// The default rule for which node executes a task, for tasks that specify none.
    pub placement: Placement,
    /// Load (0 to 1) at which this node offloads attempts to other nodes.
    pub placement_threshold: f64,
    /// Limit on the total size of the tasks being delivered, in bytes.
    pub call_bytes: usize,
    pub breaker: BreakerSettings,
    /// Rate limit per application, in submits per second. 0 means unlimited.
    pub app_rate: u32,
    /// The highest feature level (cluster protocol version) that this node offers: the newest that
    /// its release supports, unless the settings pin a lower one.
    pub level: Level,
    pub disk: Watermark,
    /// The access log's directory, retention in days and rotation. `None` disables it.
    pub access_log: Option<(PathBuf, usize, AccessRotation)>,
    /// OpenTelemetry export of attempt spans.
    #[cfg(feature = "otlp")]
    pub otlp: Otlp,
    /// In-process handlers for `invoke` targets.
    pub handlers: Handlers,
}

impl Config {
    /// Builds the configuration from validated settings, and logs their warnings.
    ///
    /// # Errors
    /// The error names the invalid setting.
    pub fn new(settings: &Settings) -> Result<Config, String> {
        let id = settings.node.id()?;
        for warning in &settings.doubts {
            tracing::warn!("{warning}");
        }
        let origin = match (&settings.cluster.join, settings.cluster.nodes.is_empty()) {
            (Some(address), _) => Origin::Join(address.clone()),
            (None, false) => Origin::Listed(settings.cluster.nodes.clone()),
            (None, true) => Origin::Alone,
        };
        Ok(Config {
            id,
            dir: settings.node.dir()?.to_owned(),
            http: listen_addresses("http", &settings.http)?[0],
            peer: listen_addresses("peer", &settings.peer)?[0],
            http_advertised: Some(settings.http.clone()).filter(|text| !text.ends_with(":0")),
            peer_advertised: settings.cluster.nodes.get(&id).cloned(),
            origin,
            engine: settings.log.engine,
            timing: settings.raft.timing,
            labels: settings.node.labels.clone(),
            retention: Retention {
                finished: settings.retention.done,
                dead: settings.retention.dead,
                marks: settings.retention.done,
                failures_only: settings.retention.keep == Keep::Failures,
                period: settings.retention.period,
                history: settings.history.retention,
                history_bytes: settings.history.max_bytes,
            },
            cadence: Cadence {
                entries: settings.raft.snapshot_entries,
                tasks: settings.store.checkpoint_tasks,
                bytes: settings.store.checkpoint_bytes,
                age: settings.store.checkpoint_age,
                window: settings.store.window,
                window_bytes: settings.store.window_bytes,
                kept: settings.raft.kept_entries,
                kept_bytes: settings.raft.kept_bytes,
                load_period: settings.store.load_period,
            },
            feed: settings.feed.keep(),
            backups: settings.backup.backups()?,
            targets: settings.targets.clone(),
            sources: settings.sources.clone(),
            sinks: settings.sinks.clone(),
            scrub: settings.scrub,
            watch: settings.watchdog,
            node_timeout: settings.node.timeout.std(),
            secret: settings
                .cluster
                .secret
                .as_ref()
                .map(|secret| secret.0.clone()),
            tls: settings.cluster.tls.files()?,
            api_tls: settings.api.tls.files()?,
            secret_files: SecretFiles {
                secret: settings.cluster.secret_file.clone(),
                token: settings.api.token_file.clone(),
                internal_token: settings.api.internal_token_file.clone(),
                metrics_token: settings.api.metrics_token_file.clone(),
                master_key: settings.callbacks.master_key_file.clone(),
            },
            api: settings.api_settings(),
            limits: settings.serve_limits(),
            guard: guard(settings)?,
            proxy: settings.callbacks.proxy()?,
            ca_file: settings.callbacks.ca_file.clone(),
            keyring: settings.callbacks.keyring().into(),
            per_target: settings.callbacks.per_target as usize,
            total: settings.callbacks.total as usize,
            placement: settings.placement.placement()?,
            placement_threshold: settings.placement.threshold,
            call_bytes: usize::try_from(settings.callbacks.max_bytes).unwrap_or(usize::MAX),
            breaker: settings.callbacks.breaker.settings(),
            app_rate: settings.limits.app_submits_per_second,
            level: settings.cluster.level()?,
            disk: settings.disk.watermark()?,
            access_log: access_log(settings),
            #[cfg(feature = "otlp")]
            otlp: settings.telemetry.otlp.clone(),
            handlers: Handlers::default(),
        })
    }
}

/// A node whose id is not 1 was started with an empty data directory and no setting that says which
/// cluster to join.
#[derive(Debug, thiserror::Error)]
#[error(
    "{dir} is empty, and no setting says which cluster node {id} belongs to. If it should contain \
     data, check that its volume is mounted. To join a running cluster, pass --join ADDRESS (the \
     peer address of any of its nodes). To start a new cluster, pass --cluster \
     1=ADDRESS,2=ADDRESS,… on each of its nodes. To run node {id} as a single-node cluster, pass \
     --cluster {id}={peer}"
)]
pub struct ImplicitBootstrap {
    dir: PathBuf,
    id: NodeId,
    peer: SocketAddr,
}

impl Config {
    /// Fails if a node whose id is not 1 would create a new cluster just because it has no data and
    /// was not told to join one. That usually means a missing volume or a missing `--cluster`.
    /// Nodes embedded in another program skip this check.
    #[doc(hidden)]
    pub fn check_implicit_bootstrap(&self) -> Result<(), ImplicitBootstrap> {
        // Only check whether the directory already holds a node's data. Other problems with it are
        // reported later, when it is opened.
        let existing = check_directory(&self.dir);
        let new =
            existing.is_ok_and(|existing| existing.is_none_or(|identity| identity.cluster == 0));
        let Config { id, peer, .. } = *self;
        match (&self.origin, id) {
            (Origin::Alone, 2..) if new => Err(ImplicitBootstrap {
                dir: self.dir.clone(),
                id,
                peer,
            }),
            _ => Ok(()),
        }
    }
}

/// Returns the access log configuration. The log goes into the data directory by default, and `off`
/// disables it.
fn access_log(settings: &Settings) -> Option<(PathBuf, usize, AccessRotation)> {
    let log = &settings.access_log;
    let dir = match &log.dir {
        Some(dir) if dir.as_os_str() == "off" => return None,
        Some(dir) => dir.clone(),
        None => settings.node.dir.as_ref()?.join(ACCESS_LOG_DIR),
    };
    Some((dir, log.keep_days as usize, log.rotation))
}

/// Builds the SSRF guard for deliveries.
fn guard(settings: &Settings) -> Result<Guard, InvalidSetting> {
    let rules = |key: &'static str, texts: &[String]| -> Result<Vec<Rule>, InvalidSetting> {
        texts
            .iter()
            .map(|text| {
                Rule::parse(text).map_err(|reason| InvalidSetting::GuardRule { key, reason })
            })
            .collect()
    };
    Ok(Guard {
        allow: rules("callbacks.allow", &settings.callbacks.allow)?,
        deny: rules("callbacks.deny", &settings.callbacks.deny)?,
        open: settings.allows_private_targets()?,
    })
}
