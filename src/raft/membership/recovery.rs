//! Disaster recovery after the permanent loss of a quorum: one survivor becomes a single-node
//! cluster.
//!
//! The survivor gets a membership of only itself, in a term above any that it has seen, and a new
//! cluster id so that returning nodes of the old cluster cannot connect. Writes held only by the
//! lost nodes are lost even if they were acknowledged, which is why this never happens
//! automatically.
//!
//! The lost nodes may have issued feed positions and fencing tokens that the survivor never saw.
//! Its log is therefore replayed into a checkpoint whose index and epoch jump ahead, as in a
//! restore.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, mpsc};

use openraft::{Membership, StoredMembership};

use super::replay::BoxError;
use super::replay::{check_level, replay};
use crate::log::{Identity, LogEntryKind, LogPosition, LogStore};
use crate::model::{NodeId, Time, decode, encode};
use crate::raft::common::store_dir::FsStoreDir;
use crate::raft::consensus::checkpoint_metadata::CheckpointMetadata;
use crate::raft::consensus::member::Member;
use crate::raft::consensus::snapshot::store::SnapshotStore;
use crate::raft::consensus::types::{Vote, VoteBytes, from_log, log_id};
use crate::raft::peers::heartbeat::REMOVED;
use crate::state::State;

/// Approximate bytes of log read at a time.
const READ_BYTES: usize = 8 << 20;

/// The log position and membership of a stopped node that survived the loss of a quorum. If several
/// nodes survived, the one with the highest `last` has lost the fewest writes.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// The position of the last log entry or, if the log is empty, of the last entry that was
    /// purged.
    pub last: LogPosition,
    /// The peer address of each member that the node knows.
    pub members: BTreeMap<NodeId, String>,
    known: BTreeMap<NodeId, Member>,
    term: u64,
}

/// Reads the log position and membership from a stopped node's files.
///
/// # Errors
/// The files are unreadable, or the node is not a member of a cluster.
pub fn inspect_survivor(
    dir: &Path,
    identity: &Identity,
    log: &LogStore,
) -> Result<Survivor, BoxError> {
    let (_, stored) =
        SnapshotStore::open(Arc::new(FsStoreDir::open(dir.join("state"))?))?.open_state()?;
    let mut members = stored.members().membership().clone();
    let bounds = log.bounds();
    let mut next = bounds.purged.map_or(0, |purged| purged.index + 1);
    loop {
        let entries = log.read(next..u64::MAX, READ_BYTES)?;
        let Some(end) = entries.last() else { break };
        next = end.at.index + 1;
        for entry in entries {
            if entry.kind == LogEntryKind::Membership
                && let openraft::EntryPayload::Membership(changed) = from_log(entry)?.payload
            {
                members = changed;
            }
        }
    }
    let last = bounds.last.or(bounds.purged);
    let last = last.ok_or("this node has no log: it has not run in a cluster yet")?;
    let known: BTreeMap<NodeId, Member> = members
        .nodes()
        .map(|(id, member)| (*id, member.clone()))
        .collect();
    if !known.contains_key(&identity.node) {
        return Err(format!("this node {REMOVED}").into());
    }
    let vote: Option<VoteBytes> = log.vote().map(|bytes| decode(&bytes)).transpose()?;
    let voted = vote.map_or(0, |vote| Vote::from(vote).leader_id.term);
    Ok(Survivor {
        last,
        members: known
            .iter()
            .map(|(id, member)| (*id, member.peer.clone()))
            .collect(),
        known,
        term: voted.max(last.term),
    })
}

/// Makes a stopped node the only member of a new cluster, keeping all its data.
///
/// # Errors
/// The files cannot be written. It is safe to retry.
pub fn force_single_node(
    dir: &Path,
    identity: &Identity,
    log: &LogStore,
    survivor: &Survivor,
    now: Time,
) -> Result<(), BoxError> {
    let node = identity.node;
    let at = LogPosition {
        term: survivor.term + 1,
        node,
        index: survivor.last.index + 1,
    };
    // Change the cluster id first, so that the node cannot rejoin the old cluster even after a
    // crash.
    Identity {
        cluster: new_cluster_id(identity, at),
        ..*identity
    }
    .store(dir)?;
    let member = survivor
        .known
        .get(&node)
        .cloned()
        .ok_or("this node is not a member")?;
    let membership = Membership::new(vec![[node].into()], BTreeMap::from([(node, member)]))?;
    let mut state = replay_log(dir, log)?;
    state.recover_as_new_cluster((node, identity.boot), &"recover".into(), now)?;
    force_term(log, at)?;
    // The checkpoint completes the recovery. It names no leader, so that after a crash before the
    // purge it counts as an installed snapshot, not as entries that this node's log has lost.
    let start = LogPosition {
        term: at.term,
        node: 0,
        index: state.applied(),
    };
    let membership = StoredMembership::new(Some(log_id(start)), membership);
    state.checkpoint_now(encode(&CheckpointMetadata::new(
        Some(&log_id(start)),
        &membership,
    )))?;
    let (sender, purged) = mpsc::channel();
    log.purge(start, Box::new(move |result| drop(sender.send(result))));
    purged.recv()??;
    log.close();
    Ok(())
}

/// Applies the whole log to the store. Every checkpoint on the way is valid, so it can be repeated.
fn replay_log(dir: &Path, log: &LogStore) -> Result<State, BoxError> {
    let store_dir = Arc::new(FsStoreDir::open(dir.join("state"))?);
    let (mut state, stored) = SnapshotStore::open(store_dir)?.open_state()?;
    let mut applied = stored.applied();
    let mut members = stored.members();
    loop {
        check_level(state.level())?;
        let next = applied.map_or(0, |id| id.index() + 1);
        let entries = log.read(next..u64::MAX, READ_BYTES)?;
        // Entries of an older term were superseded by a snapshot just before the node stopped.
        let Some(first) = entries
            .first()
            .filter(|entry| Some(log_id(entry.at)) > applied)
        else {
            return Ok(state);
        };
        if first.at.index != next {
            return Err(format!("log entry {next} is missing; use another node").into());
        }
        for entry in entries {
            replay(&mut state, &entry)?;
            applied = Some(log_id(entry.at));
            if entry.kind == LogEntryKind::Membership
                && let openraft::EntryPayload::Membership(changed) = from_log(entry)?.payload
            {
                members = StoredMembership::new(applied, changed);
            }
        }
        state.checkpoint_now(encode(&CheckpointMetadata::new(applied.as_ref(), &members)))?;
    }
}

/// Writes a committed vote for the term of `at`.
pub(super) fn force_term(log: &LogStore, at: LogPosition) -> Result<(), BoxError> {
    let vote = Vote {
        leader_id: openraft::vote::RaftLeaderId::new(at.term, at.node),
        committed: true,
    };
    let (sender, saved) = mpsc::channel();
    log.save_vote(
        encode(&VoteBytes::from(&vote)).into(),
        Box::new(move |result| drop(sender.send(result))),
    );
    saved.recv()??;
    Ok(())
}

/// Derives the id of the recovered cluster.
fn new_cluster_id(identity: &Identity, at: LogPosition) -> u128 {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(&identity.cluster.to_le_bytes())
        .update(&identity.incarnation.to_le_bytes())
        .update(&at.term.to_le_bytes())
        .update(&at.index.to_le_bytes());
    let mut half = [0; 16];
    half.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    u128::from_le_bytes(half).max(1)
}
