//! Builds a backup from a copy of a stopped node's files: its checkpoint, then its log.
//!
//! The log is replayed to its end, not just to the commit index that the node recorded. A follower
//! learns of a commit after the client does, so any of its entries may have been acknowledged.

use std::path::Path;
use std::sync::Arc;

use serde::Serialize;

use super::recover::Failed;
use crate::log::{EngineKind, Entry, Identity, Kind, LogStore};
use crate::model::{Batch, Level, NodeId};
use crate::raft::base::folder::Directory;
use crate::raft::consensus::snapshots::Snapshots;
use crate::raft::consensus::types::position;
use crate::state::{Backup, State};

/// Log bytes replayed between two checkpoints, which bounds memory.
const REPLAY_BYTES: usize = 8 << 20;

/// The part of a node's log that a backup covers.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Coverage {
    pub node: NodeId,
    /// Term and index of the last entry. Among nodes, the highest pair is the most complete.
    pub term: u64,
    pub index: u64,
    /// Entries replayed on top of the checkpoint.
    pub replayed: u64,
    /// Entries that the node did not know to be committed.
    pub unconfirmed: u64,
}

/// Replays the log in `copy` into the store there, which leaves `copy` unfit to start a node.
///
/// # Errors
/// Files are missing, corrupt or from a newer version, or the disk is full.
pub fn backup_offline(copy: &Path, version: &str) -> Result<(Backup, Coverage), Failed> {
    const EMPTY: &str = "this node has no data: it never joined a cluster";
    let identity = Identity::load(copy)?.ok_or(EMPTY)?;
    let log = LogStore::open(copy, EngineKind::Auto)?;
    let folder = Arc::new(Directory::open(copy.join("state"))?);
    let (mut state, attachment) = Snapshots::open(folder)?.state()?;
    let checkpoint = attachment.applied().map(|id| position(&id));
    let first = checkpoint.map_or(0, |at| at.index + 1);
    if let Some(purged) = log.bounds().purged.filter(|at| at.index >= first) {
        return Err(format!(
            "entries {first} to {} are in neither the checkpoint nor the log; use another node",
            purged.index
        )
        .into());
    }

    let (mut last, mut next) = (checkpoint, first);
    loop {
        let entries = log.read(next..u64::MAX, REPLAY_BYTES)?;
        // Entries of an older term were superseded by a snapshot just before the node stopped.
        let continues = |entry: &Entry| last.is_none_or(|at| at.term <= entry.at.term);
        if !entries.first().is_some_and(continues) {
            break;
        }
        for entry in entries {
            if entry.at.index != next {
                return Err(format!("log entry {next} is missing; use another node").into());
            }
            replay(&mut state, &entry)?;
            (last, next) = (Some(entry.at), next + 1);
        }
        state.checkpoint_now(Vec::new())?;
    }
    check_level(state.level())?;

    let last = last.ok_or(EMPTY)?;
    let confirmed = log.committed().map_or(0, |at| at.index + 1).max(first);
    let coverage = Coverage {
        node: identity.node,
        term: last.term,
        index: last.index,
        replayed: next - first,
        unconfirmed: next.saturating_sub(confirmed),
    };
    let (image, ..) = state.image()?.ok_or(EMPTY)?;
    let backup = Backup::new(image, version, format!("{:032x}", identity.cluster))?;
    Ok((backup.ok_or(EMPTY)?, coverage))
}

fn replay(state: &mut State, entry: &Entry) -> Result<(), Failed> {
    match entry.kind {
        Kind::Batch => {
            let batch = Batch::decode(&entry.payload)?;
            state.prepare(&batch)?;
            state.apply(entry.at.index, batch, &mut Vec::new());
        }
        Kind::Blank | Kind::Membership => state.advance(entry.at.index),
    }
    Ok(())
}

/// Rejects a state whose rules this version does not know.
pub(super) fn check_level(level: Level) -> Result<(), Failed> {
    if level > Level::NEWEST {
        return Err(format!("the data is at feature level {level}: use a newer horolog").into());
    }
    Ok(())
}
