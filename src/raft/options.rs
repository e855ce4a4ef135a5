//! What the replication layer needs in order to start.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::common::cadence::Cadence;
use super::common::executor_hooks::HandlerNames;
use super::common::retention::Retention;
use super::common::runner::BlockingRunner;
use super::common::store_dir::StoreDir;
use super::common::timing::TimingProfile;
use super::common::watch::Watch;
use super::disk::scrub::ScrubPace;
use super::disk::watermark::Watermark;
use super::membership::origin::Origin;
use crate::feed::Feed;
use crate::log::{Identity, LogStore};
use crate::model::{Clock, Level};
use crate::rpc::{Listener, Network};

/// Configuration and dependencies of the replication layer.
pub struct RaftOptions {
    pub dir: PathBuf,
    /// The ids of the cluster, the node and its data directory, and the number of process starts on
    /// that directory, including the current one.
    pub identity: Identity,
    pub log: LogStore,
    /// The peer address advertised to other nodes.
    pub peer_address: String,
    pub http_address: String,
    pub listener: Box<dyn Listener>,
    pub network: Arc<dyn Network>,
    /// Holds the store and partially received snapshots.
    pub store_dir: Arc<dyn StoreDir>,
    pub runner: Arc<dyn BlockingRunner>,
    pub secret: Option<String>,
    pub origin: Origin,
    /// The `raft.timing` setting, if it is set: the timing until the cluster has a replicated one.
    pub timing: Option<TimingProfile>,
    /// Node labels, matched by task placement rules.
    pub labels: BTreeMap<String, String>,
    /// Names of the in-process task handlers on this node, registered by the program that embeds
    /// horolog as a library.
    pub handlers: HandlerNames,
    pub retention: Retention,
    pub cadence: Cadence,
    pub scrub: ScrubPace,
    pub watchdog: Watch,
    /// Rate limit per application, in submits per second; 0 disables it.
    pub app_rate: u32,
    /// The change feed, or `None` to disable it.
    pub feed: Option<Feed>,
    /// The highest feature level that this node supports: its release's, or a lower configured one.
    pub level: Level,
    pub disk: Watermark,
    /// A node that has missed heartbeats for this long is reported as dead.
    pub node_timeout: Duration,
    pub clock: Arc<dyn Clock>,
    /// Called on a fatal error, after which the node must stop.
    pub fault: Arc<dyn Fn(String) + Send + Sync>,
}
