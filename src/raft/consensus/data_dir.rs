//! Checks that a node's identity, log and checkpoint fit together. Starting a node and `log verify`
//! share these rules, and no crash violates them.
//!
//! A checkpoint beyond the end of the log is not an error in itself: a follower applies committed
//! entries before its own log has synced them, and installs a snapshot before it purges the log.

use std::io;

use super::checkpoint_metadata::CheckpointMetadata;
use super::checkpoint_metadata::decode_metadata;
use super::types::{Vote, VoteBytes};
use crate::bugs::{self, Bug};
use crate::log::{Identity, LogFault, LogStore};
use crate::model::decode;

/// Checks the files of a stopped node. `checkpoint` is the Raft metadata stored with its last
/// checkpoint, and is empty if there is none.
///
/// # Errors
/// One of the files is empty, or older than the others.
pub fn check_consistency(identity: &Identity, log: &LogStore, checkpoint: &[u8]) -> io::Result<()> {
    let checkpoint = if checkpoint.is_empty() {
        CheckpointMetadata::default()
    } else {
        decode_metadata(checkpoint)?
    };
    Ok(check(identity, log, &checkpoint)?)
}

pub(crate) fn check(
    identity: &Identity,
    log: &LogStore,
    checkpoint: &CheckpointMetadata,
) -> Result<(), LogFault> {
    if bugs::on(Bug::MissingLogAccepted) {
        return Ok(());
    }
    let corrupt = |reason: &str| Err(LogFault::corrupt("the data directory", reason));
    let vote = log
        .vote()
        .map(|bytes| decode::<VoteBytes>(&bytes))
        .transpose();
    let vote = vote
        .map_err(|e| LogFault::corrupt("the vote", e.to_string()))?
        .map(Vote::from);
    let last = log.bounds().last;
    let applied = checkpoint.applied();

    // A member whose log has never been written to has lost its log file: a joining node writes an
    // empty record (frame) to its log before it stores the cluster id or starts Raft.
    if log.frame() == 0 && (identity.cluster != 0 || applied.is_some()) {
        return corrupt("its log is empty, although the node has joined a cluster");
    }
    if identity.cluster == 0 && (last.is_some() || vote.is_some()) {
        return corrupt(
            "its identity file is an older copy, from before the node joined a cluster",
        );
    }
    let Some(applied) = applied else {
        // There is no checkpoint. That is an error if the node was leader but has an empty log:
        // only a restore from backup leaves such a log, and a restore always includes a checkpoint.
        let was_leader =
            vote.is_some_and(|vote| vote.committed && vote.leader_id.node_id == identity.node);
        return if was_leader && last.is_none() {
            corrupt("the store that was restored from a backup is missing")
        } else {
            Ok(())
        };
    };
    // A node persists its vote before it applies any entry of that term, so the log must know the
    // checkpoint's term.
    let leader = applied.committed_leader_id();
    let term = vote
        .map(|vote| vote.leader_id.term)
        .max(last.map(|last| last.term));
    let lacks_term = term.unwrap_or(0) < leader.term;
    // A sole voter commits only what its own log has synced, so its log must reach the checkpoint.
    let members = checkpoint.members();
    let sole_voter = leader.node_id == identity.node && members.voter_ids().eq([identity.node]);
    let lacks_entries = sole_voter && last.is_some_and(|last| last.index < applied.index());
    if lacks_term || lacks_entries {
        return corrupt(&format!(
            "its log is an older copy: it does not reach the checkpoint at index {}",
            applied.index()
        ));
    }
    Ok(())
}
