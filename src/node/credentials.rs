//! Reloads certificates, tokens and secrets when their files change, or on request.
//!
//! The files are polled and compared by content. Unlike change notifications, that works through
//! the symlinks that Kubernetes swaps, and on network file systems. A change is loaded once two polls
//! agree, which skips a file that is being written. A credential that fails to load, such as a
//! certificate whose key has not arrived yet, keeps its previous value and is tried at every poll.

use parking_lot::Mutex;
use std::error::Error;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::MissedTickBehavior;

use super::Config;
use super::secret_files::{check_master_keys, check_not_weaker, read};
use crate::api::ServerTls;
use crate::api::metrics::{Metric, gauge, gauges};
use crate::executor::HttpDelivery;
use crate::model::Clock;
use crate::raft::Cluster;
use crate::rpc::PeerTls;
use crate::supervisor::guarded_blocking;

/// How often the files are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CLUSTER_SECRET: &str = "cluster.secret";
const CLUSTER_TLS: &str = "cluster.tls";

type LoadResult = Result<(), Box<dyn Error>>;
/// The hash of each file of a credential, or `None` for one that cannot be read.
type Fingerprint = Vec<Option<blake3::Hash>>;

/// The credentials that a node has read from files.
#[derive(Default)]
pub(super) struct NodeCredentials {
    all: Vec<Credential>,
    api_tls: Option<Arc<ServerTls>>,
    /// Whether some member has yet to accept the peer credentials that were last reloaded.
    needs_peer_check: AtomicBool,
    rejecting_peers: AtomicU64,
}

/// Files that are loaded together.
struct Credential {
    setting: &'static str,
    files: Vec<PathBuf>,
    load: Box<dyn Fn(Cause) -> LoadResult + Send + Sync>,
    /// Locked during a load, so that older content cannot replace newer.
    seen: Mutex<Seen>,
    has_failed: AtomicBool,
}

struct Seen {
    last_poll: Fingerprint,
    last_load: Fingerprint,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Poll,
    Request,
}

impl NodeCredentials {
    fn add(
        &mut self,
        setting: &'static str,
        files: Vec<PathBuf>,
        load: impl Fn(Cause) -> LoadResult + Send + Sync + 'static,
    ) {
        let current = fingerprint(&files);
        self.all.push(Credential {
            setting,
            files,
            load: Box::new(load),
            seen: Mutex::new(Seen {
                last_poll: current.clone(),
                last_load: current,
            }),
            has_failed: AtomicBool::new(false),
        });
    }

    pub(super) fn add_certificates(
        &mut self,
        config: &Config,
        peer_tls: Option<Arc<PeerTls>>,
        api_tls: Option<Arc<ServerTls>>,
        delivery: Arc<HttpDelivery>,
        clock: &Arc<dyn Clock>,
    ) {
        if let Some((tls, files)) = peer_tls.zip(config.tls.clone()) {
            let clock = clock.clone();
            self.add(
                CLUSTER_TLS,
                vec![files.ca, files.cert, files.key],
                move |_| {
                    let ends_at = tls.reload(clock.wall())?;
                    tracing::info!(%ends_at, "reloaded {CLUSTER_TLS}; new connections use the new certificates");
                    Ok(())
                },
            );
        }
        self.api_tls = api_tls.clone();
        if let Some((tls, files)) = api_tls.zip(config.api_tls.clone()) {
            let clock = clock.clone();
            self.add("api.tls", vec![files.cert, files.key], move |_| {
                tls.reload(clock.wall())?;
                tracing::info!("reloaded the API certificate");
                Ok(())
            });
        }
        // Without a file, a requested reload still reads the system's certificates.
        let files = config.ca_file.iter().cloned().collect();
        self.add("callbacks.ca_file", files, move |_| {
            delivery.load_ca_certificates()?;
            tracing::info!("reloaded the CA certificates for https receivers");
            Ok(())
        });
    }

    pub(super) fn add_secrets(&mut self, config: &Config, cluster: &Arc<OnceLock<Cluster>>) {
        let files = config.secret_files.clone();
        let api = &config.api;
        for (key, file, secret) in [
            (CLUSTER_SECRET, files.secret, &api.secret),
            ("api.token", files.token, &api.token),
            (
                "api.internal_token",
                files.internal_token,
                &api.internal_token,
            ),
            ("api.metrics_token", files.metrics_token, &api.metrics_token),
        ] {
            let Some((file, secret)) = file.zip(secret.clone()) else {
                continue;
            };
            let cluster = cluster.clone();
            self.add(key, vec![file.clone()], move |cause| {
                let text = read(key, &file)?;
                if cause == Cause::Poll {
                    check_not_weaker(&text, &secret)?;
                }
                secret.renew(&text);
                if key == CLUSTER_SECRET
                    && let Some(cluster) = cluster.get()
                {
                    cluster.renew_secret(&text);
                }
                let values = text.split_ascii_whitespace().count();
                tracing::info!(values, "reloaded {key}");
                Ok(())
            });
        }
        if let Some(file) = files.master_key {
            let key = "callbacks.master_key";
            let keyring = config.keyring.clone();
            self.add(key, vec![file.clone()], move |_| {
                let text = read(key, &file)?;
                check_master_keys(&text)?;
                keyring.renew(&text);
                tracing::info!("reloaded {key}");
                Ok(())
            });
        }
    }

    /// Reloads every credential, changed or not.
    pub(super) fn reload(&self) {
        self.refresh(Cause::Request);
    }

    fn refresh(&self, cause: Cause) {
        for credential in &self.all {
            if credential.refresh(cause)
                && [CLUSTER_SECRET, CLUSTER_TLS].contains(&credential.setting)
            {
                self.needs_peer_check.store(true, Relaxed);
            }
        }
    }

    /// Reloads credentials as they change, until the future is dropped.
    pub(super) async fn watch(self: Arc<Self>, cluster: Cluster) {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let credentials = self.clone();
            let poll = guarded_blocking("a credential reload", move || {
                credentials.refresh(Cause::Poll)
            });
            // The supervisor reports a panic.
            let _ = tokio::task::spawn_blocking(poll).await;
            if self.needs_peer_check.swap(false, Relaxed) {
                self.check_peers(&cluster).await;
            }
        }
    }

    /// Open connections outlive a reload, so a mismatch would otherwise show only when one breaks.
    async fn check_peers(&self, cluster: &Cluster) {
        let failures = cluster.failed_handshakes().await;
        self.needs_peer_check
            .fetch_or(!failures.is_empty(), Relaxed);
        let rejections = failures
            .iter()
            .filter(|(_, error)| error.kind() == std::io::ErrorKind::PermissionDenied);
        let count = rejections.clone().count() as u64;
        if self.rejecting_peers.swap(count, Relaxed) == count {
            return;
        }
        for (node, error) in rejections {
            tracing::warn!(
                "since the reload, no new connection to node {node} is possible: {error}; give all \
                 nodes a common cluster secret and CA before one restarts"
            );
        }
    }

    pub(super) fn metrics(&self) -> Vec<Metric> {
        let failed = self.all.iter().map(|credential| {
            let has_failed = credential.has_failed.load(Relaxed);
            ([("setting", credential.setting)], u64::from(has_failed))
        });
        let mut list = vec![
            (
                "horolog_credential_reload_failed",
                "1 while a credential's files are unusable and its previous value is in use",
                gauges(failed),
            ),
            (
                "horolog_peers_rejecting_credentials",
                "Members that reject the cluster secret or peer certificate that this node reloaded",
                gauge(self.rejecting_peers.load(Relaxed)),
            ),
        ];
        if let Some(expiry) = self.api_tls.as_ref().and_then(|tls| tls.expires_at()) {
            list.push((
                "horolog_api_certificate_end_seconds",
                "Expiry of this node's API certificate, in Unix time",
                gauge(expiry.0 / 1_000),
            ));
        }
        list
    }
}

impl Credential {
    /// Loads the files if necessary, and returns whether the credential was replaced.
    fn refresh(&self, cause: Cause) -> bool {
        let mut seen = self.seen.lock();
        let current = fingerprint(&self.files);
        let is_settled = current == seen.last_poll;
        let is_new = current != seen.last_load;
        seen.last_poll = current.clone();
        // Opening a pipe can block, and reading it consumes its content.
        let has_pipe = self
            .files
            .iter()
            .any(|file| file.exists() && !file.is_file());
        let is_due = is_settled && !has_pipe && (is_new || self.has_failed.load(Relaxed));
        if cause == Cause::Poll && !is_due {
            return false;
        }
        seen.last_load = current;
        let result = (self.load)(cause);
        self.has_failed.store(result.is_err(), Relaxed);
        if let Err(error) = &result
            && (is_new || cause == Cause::Request)
        {
            tracing::error!(
                setting = self.setting,
                "reload failed, keeping the current credential: {error}"
            );
        }
        result.is_ok()
    }
}

fn fingerprint(files: &[PathBuf]) -> Fingerprint {
    let hash = |file: &PathBuf| {
        let content = file.is_file().then(|| std::fs::read(file))?;
        Some(blake3::hash(&content.ok()?))
    };
    files.iter().map(hash).collect()
}
