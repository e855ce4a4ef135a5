//! Settings for node identity, cluster membership, peer TLS and Raft.

use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::Hidden;
use super::error::InvalidSetting;
use crate::model::{Level, NodeId, Span};
use crate::raft::{Cadence, Timing};
use crate::rpc::TlsFiles;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Node {
    pub id: Option<NodeId>,
    pub dir: Option<PathBuf>,
    pub labels: BTreeMap<String, String>,
    pub timeout: Span,
    pub removed_status: u8,
}

impl Default for Node {
    fn default() -> Node {
        Node {
            id: None,
            dir: None,
            labels: BTreeMap::new(),
            timeout: Span::seconds(30),
            removed_status: 1,
        }
    }
}

impl Node {
    /// Returns this node's id.
    ///
    /// # Errors
    /// Fails if `node.id` is unset or 0.
    pub(in crate::node) fn id(&self) -> Result<NodeId, InvalidSetting> {
        match self.id {
            None => Err(InvalidSetting::MissingNodeId),
            Some(0) => Err(InvalidSetting::ZeroNodeId),
            Some(id) => Ok(id),
        }
    }

    /// Returns this node's data directory.
    ///
    /// # Errors
    /// Fails if `node.dir` is unset.
    pub(in crate::node) fn dir(&self) -> Result<&Path, InvalidSetting> {
        self.dir.as_deref().ok_or(InvalidSetting::MissingDataDir)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    pub secret: Option<Hidden>,
    pub secret_file: Option<PathBuf>,
    #[serde(deserialize_with = "deserialize_node_map")]
    pub nodes: BTreeMap<NodeId, String>,
    pub join: Option<String>,
    pub tls: ClusterTls,
    /// Caps the feature level (cluster protocol version) that this node offers. 0 means the newest
    /// level that this release supports.
    pub feature_level: u16,
}

impl Cluster {
    /// Returns the feature level that this node advertises.
    ///
    /// # Errors
    /// Fails if the configured level is newer than this version supports.
    pub fn level(&self) -> Result<Level, String> {
        Ok(self.resolve_level()?)
    }

    /// Like [`Cluster::level`], with a typed error.
    pub(super) fn resolve_level(&self) -> Result<Level, InvalidSetting> {
        match Level(self.feature_level) {
            Level(0) => Ok(Level::NEWEST),
            level if level <= Level::NEWEST => Ok(level),
            level => Err(InvalidSetting::FeatureLevel(level)),
        }
    }
}

/// The certificates for mutual TLS between nodes. Set all three or none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterTls {
    pub ca: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

impl ClusterTls {
    /// Returns the CA, certificate and key paths, if TLS is configured.
    ///
    /// # Errors
    /// Fails if only some are set, and names the missing ones.
    pub fn files(&self) -> Result<Option<TlsFiles>, String> {
        Ok(self.resolve_files()?)
    }

    /// Like [`ClusterTls::files`], with a typed error.
    pub(super) fn resolve_files(&self) -> Result<Option<TlsFiles>, InvalidSetting> {
        match (&self.ca, &self.cert, &self.key) {
            (None, None, None) => Ok(None),
            (Some(ca), Some(cert), Some(key)) => Ok(Some(TlsFiles {
                ca: ca.clone(),
                cert: cert.clone(),
                key: key.clone(),
            })),
            (ca, cert, key) => {
                let all = [("ca", ca), ("cert", cert), ("key", key)];
                let missing: Vec<String> = all
                    .iter()
                    .filter(|(_, path)| path.is_none())
                    .map(|(name, _)| format!("cluster.tls.{name}"))
                    .collect();
                Err(InvalidSetting::IncompleteClusterTls { missing })
            }
        }
    }
}

/// Deserialises a table keyed by node id. TOML keys are strings, so the ids must be parsed.
fn deserialize_node_map<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<NodeId, String>, D::Error> {
    let named = BTreeMap::<String, String>::deserialize(deserializer)?;
    let number = |(id, address): (String, String)| match id.parse() {
        Ok(0) | Err(_) => Err(serde::de::Error::custom(format!("{id:?} is not a node id"))),
        Ok(id) => Ok((id, address)),
    };
    named.into_iter().map(number).collect()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raft {
    pub timing: Timing,
    pub snapshot_entries: u64,
    pub kept_entries: u64,
    pub kept_bytes: u64,
}

impl Default for Raft {
    fn default() -> Raft {
        let cadence = Cadence::default();
        Raft {
            timing: Timing::default(),
            snapshot_entries: cadence.entries,
            kept_entries: cadence.kept,
            kept_bytes: cadence.kept_bytes,
        }
    }
}
