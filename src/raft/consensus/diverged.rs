//! Detects a leader whose log lacks entries that this node knows to be committed.
//!
//! Raft rules that out, unless a voter has lost acknowledged entries without anybody noticing, as
//! when its disk was rolled back while the other nodes were down. openraft assumes that committed
//! entries match, so this node would keep them and serve a state that differs from the leader's.

use openraft::raft::AppendEntriesRequest;

use super::types::{Types, Vote, VoteBytes, position};
use crate::log::LogStore;
use crate::model::{NodeId, decode};

#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster has lost committed log entries: leader {leader} has a different entry at index \
     {index}, and this node has committed up to {committed}. Another node was probably started from an \
     older copy of its directory. Keep this directory, which may hold the only copy of acknowledged \
     writes: save it with `horolog backup save FILE --dir DIR` before you replace this node"
)]
pub(crate) struct Diverged {
    leader: NodeId,
    index: u64,
    committed: u64,
}

/// Fails if an append request conflicts with an entry that this node knows to be committed. Runs
/// before Raft sees the request.
pub(crate) fn check(log: &LogStore, request: &AppendEntriesRequest<Types>) -> Result<(), Diverged> {
    let Some(committed) = log.committed() else {
        return Ok(());
    };
    let entries = request.entries.iter().map(|entry| &entry.log_id);
    // (term, leader) pairs never decrease along a log, so an entry at or before the committed index
    // with a higher pair is a conflict.
    let conflict = (request.prev_log_id.iter().chain(entries))
        .map(position)
        .find(|at| {
            at.index <= committed.index && (at.term, at.node) > (committed.term, committed.node)
        });
    let Some(conflict) = conflict else {
        return Ok(());
    };
    // A conflict with a deposed leader is not an error: it may hold uncommitted entries of any
    // term, and Raft will reject its request anyway.
    let vote = log
        .vote()
        .and_then(|bytes| decode::<VoteBytes>(&bytes).ok());
    if vote.is_some_and(|vote| request.vote < Vote::from(vote)) {
        return Ok(());
    }
    Err(Diverged {
        leader: request.vote.leader_id.node_id,
        index: conflict.index,
        committed: committed.index,
    })
}
