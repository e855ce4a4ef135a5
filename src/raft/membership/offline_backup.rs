//! Builds a backup from a copy of a stopped node's files: its checkpoint, then its log.
//!
//! The log is replayed to its end, not just to the commit index that the node recorded. A follower
//! learns of a commit after the client does, so any of its entries may have been acknowledged.
//!
//! Salvage mode, for corrupt files, stops at the first unreadable entry. Later entries refer to the
//! results of earlier ones, so replaying across a gap would produce a state that never existed.

use std::path::Path;
use std::sync::Arc;

use serde::Serialize;

use super::replay::{BoxError, check_level, replay};
use crate::log::{EngineKind, Entry, Identity, LogFault, LogStore, SalvagedLog};
use crate::model::NodeId;
use crate::raft::common::store_dir::FsStoreDir;
use crate::raft::consensus::data_dir;
use crate::raft::consensus::snapshot::store::SnapshotStore;
use crate::raft::consensus::types::position;
use crate::state::BackupEncoder;

/// While the log is replayed for a backup, a checkpoint is written after every this many bytes,
/// which bounds memory use.
const REPLAY_BYTES: usize = 8 << 20;

/// The part of a node's log that a backup covers.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct BackupCoverage {
    /// The node's id, or `None` if a corrupt directory was salvaged without its identity file.
    pub node: Option<NodeId>,
    /// The term of the last entry. Among nodes, the one with the highest term and index has the
    /// most complete log.
    pub term: u64,
    pub index: u64,
    /// Entries replayed on top of the checkpoint.
    pub replayed: u64,
    /// Number of replayed entries that the node did not know to be committed. When salvaging
    /// corrupt files, that is all of them.
    pub unconfirmed: u64,
    /// When salvaging corrupt files, the highest index found in the log. The log may have been
    /// longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_found: Option<u64>,
}

enum OfflineLog {
    Intact(LogStore),
    Salvaged(SalvagedLog),
}

impl OfflineLog {
    fn read(&self, from: u64) -> Result<Vec<Entry>, LogFault> {
        match self {
            OfflineLog::Intact(log) => log.read(from..u64::MAX, REPLAY_BYTES),
            OfflineLog::Salvaged(log) => log.read(from, REPLAY_BYTES),
        }
    }
}

/// Builds a backup from `copy`, a copy of a stopped node's data directory, by replaying its log
/// into its store. No node can be started from `copy` afterwards. With `salvage`, the log and the
/// identity file may be missing, stale or corrupt.
///
/// # Errors
/// Files are missing, corrupt or from a newer version, or the disk is full.
pub fn backup_offline(
    copy: &Path,
    identity: Option<Identity>,
    salvage: bool,
    version: &str,
) -> Result<(BackupEncoder, BackupCoverage), BoxError> {
    const EMPTY: &str = "this node has no data: it never joined a cluster";
    let store_dir = Arc::new(FsStoreDir::open(copy.join("state"))?);
    let (mut state, metadata) = SnapshotStore::open(store_dir)?.open_state()?;
    let checkpoint = metadata.applied().map(|id| position(&id));
    let first = checkpoint.map_or(0, |at| at.index + 1);
    let log = if salvage {
        OfflineLog::Salvaged(SalvagedLog::open(copy, first)?)
    } else {
        let log = LogStore::open(copy, EngineKind::Auto)?;
        data_dir::check(&identity.ok_or(EMPTY)?, &log, &metadata)?;
        if let Some(purged) = log.bounds().purged.filter(|at| at.index >= first) {
            return Err(format!(
                "entries {first} to {} are in neither the checkpoint nor the log; use another node",
                purged.index
            )
            .into());
        }
        OfflineLog::Intact(log)
    };

    let mut last = checkpoint;
    let mut next = first;
    loop {
        let entries = log.read(next)?;
        // Do not replay entries whose term is older than that of the last applied entry: a snapshot
        // superseded them just before the node stopped.
        let continues = |entry: &Entry| last.is_none_or(|at| at.term <= entry.at.term);
        if !entries.first().is_some_and(continues) {
            break;
        }
        for entry in entries {
            if entry.at.index != next {
                return Err(format!("log entry {next} is missing; use another node").into());
            }
            replay(&mut state, &entry)?;
            last = Some(entry.at);
            next += 1;
        }
        state.checkpoint_now(Vec::new())?;
    }
    check_level(state.level())?;

    let last = last.ok_or(if salvage {
        "there is no checkpoint, and the beginning of the log is missing or corrupt"
    } else {
        EMPTY
    })?;
    let (committed, last_found) = match &log {
        OfflineLog::Intact(log) => (log.committed(), None),
        OfflineLog::Salvaged(log) => (None, log.last_index()),
    };
    let confirmed = committed.map_or(0, |at| at.index + 1).max(first);
    let coverage = BackupCoverage {
        node: identity.map(|identity| identity.node),
        term: last.term,
        index: last.index,
        replayed: next - first,
        unconfirmed: next.saturating_sub(confirmed),
        last_found,
    };
    let (image, ..) = state.image()?.ok_or(EMPTY)?;
    let cluster = identity.map_or(0, |identity| identity.cluster);
    let backup = BackupEncoder::new(image, version, format!("{cluster:032x}"))?;
    Ok((backup.ok_or(EMPTY)?, coverage))
}
