//! Disaster recovery after the permanent loss of a quorum: one survivor becomes a single-node
//! cluster.
//!
//! The survivor gets a membership of only itself, in a term above any that it has seen, and a new
//! cluster id so that returning nodes of the old cluster cannot connect. Writes held only by the
//! lost nodes are lost even if they were acknowledged, which is why this never happens
//! automatically.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, mpsc};

use openraft::Membership;

use crate::log::{Identity, LogEntryKind, LogPosition, LogStore};
use crate::model::{NodeId, decode, encode};
use crate::raft::common::store_directory_trait::FsStoreDir;
use crate::raft::consensus::openraft_types::{Member, Vote, VoteBytes, from_log, log_id, to_log};
use crate::raft::consensus::stage_and_install_snapshots::SnapshotStore;
use crate::raft::node_monitoring::heartbeat::REMOVED;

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

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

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
    let last = last.ok_or("this node has no log: it never joined a cluster")?;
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
    let entry = openraft::Entry {
        log_id: log_id(at),
        payload: openraft::EntryPayload::Membership(membership),
    };
    force_term(log, at, vec![to_log(&entry)])
}

/// Writes a committed vote for the term of `at`, appends `entries` and closes the log.
pub(super) fn force_term(
    log: &LogStore,
    at: LogPosition,
    entries: Vec<crate::log::Entry>,
) -> Result<(), BoxError> {
    let vote = Vote {
        leader_id: openraft::vote::RaftLeaderId::new(at.term, at.node),
        committed: true,
    };
    let (tx, rx) = mpsc::channel();
    let vote_tx = tx.clone();
    log.save_vote(
        encode(&VoteBytes::from(&vote)).into(),
        Box::new(move |result| drop(vote_tx.send(result))),
    );
    if !entries.is_empty() {
        log.append(entries, Box::new(move |result| drop(tx.send(result))));
    } else {
        drop(tx);
    }
    for result in rx {
        result?;
    }
    log.close();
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
