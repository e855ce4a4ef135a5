//! All settings of a node, in one struct that defines the config file, environment variables, flags
//! and documentation.
//!
//! Flags override the environment, which overrides the TOML file (`load`). The keys, their types
//! and their descriptions are in one table (`keys/table.rs`), which a test compares with the
//! struct.

mod api;
mod callbacks;
mod cluster;
mod error;
pub mod keys;
pub mod load;
mod logging;
mod otlp;
mod storage;
pub(super) mod validate;
mod warnings;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

pub(super) use self::error::InvalidSetting;
use crate::api::Compat;
use crate::bridge::{SinkSettings, SourceSettings, TargetSettings};

pub use crate::log::EngineKind as Engine;
pub use crate::raft::{ScrubPace as Scrub, Timing, TimingProfile, Watch as Watchdog};
pub use api::{Api, ApiTls, Limits};
pub use callbacks::{Breaker, Callbacks, PlacementSettings};
pub use cluster::{Cluster, ClusterTls, Node, Raft};
pub use logging::{AccessLog, Format, Telemetry};
pub use otlp::Otlp;
pub use storage::{Backup, Disk, Feed, History, Keep, Log, Retention, Store};

/// The settings of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    pub http: String,
    pub peer: String,
    pub node: Node,
    pub cluster: Cluster,
    pub api: Api,
    pub raft: Raft,
    pub log: Log,
    pub store: Store,
    pub scrub: Scrub,
    pub disk: Disk,
    pub callbacks: Callbacks,
    pub placement: PlacementSettings,
    pub retention: Retention,
    pub history: History,
    pub feed: Feed,
    pub backup: Backup,
    pub targets: BTreeMap<String, TargetSettings>,
    pub sources: BTreeMap<String, SourceSettings>,
    pub sinks: BTreeMap<String, SinkSettings>,
    pub watchdog: Watchdog,
    pub compat: Compat,
    pub access_log: AccessLog,
    pub telemetry: Telemetry,
    pub limits: Limits,
    /// Warnings about settings that are valid but probably unintended.
    #[serde(skip)]
    pub doubts: Vec<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            http: "127.0.0.1:7400".into(),
            peer: "127.0.0.1:7500".into(),
            node: Node::default(),
            cluster: Cluster::default(),
            api: Api::default(),
            raft: Raft::default(),
            log: Log::default(),
            store: Store::default(),
            scrub: Scrub::default(),
            disk: Disk::default(),
            callbacks: Callbacks::default(),
            placement: PlacementSettings::default(),
            retention: Retention::default(),
            history: History::default(),
            feed: Feed::default(),
            backup: Backup::default(),
            targets: BTreeMap::new(),
            sources: BTreeMap::new(),
            sinks: BTreeMap::new(),
            watchdog: Watchdog::default(),
            compat: Compat::default(),
            access_log: AccessLog::default(),
            telemetry: Telemetry::default(),
            limits: Limits::default(),
            doubts: Vec::new(),
        }
    }
}

/// A secret that is redacted in debug and serialised output.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Hidden(pub String);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Serialize for Hidden {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }
}
