//! Passes the leader's appends to Raft, and keeps heartbeats from waiting for the disk.
//!
//! openraft answers a heartbeat only once all earlier entries are synced. On a slow disk, every
//! lease would then have expired before it is granted.
//!
//! # Safety argument
//!
//! The answer to a request without entries makes two claims, and both can be checked in the log:
//!
//! 1. This node has voted for no later leader. A vote is saved before it is granted, and one that is
//!    saved after the check is withheld (`election_blackout.rs`).
//! 2. Its durable log matches the leader's up to the request's previous entry. That holds if it ends
//!    with this entry, or with a later one of the same leader.

use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::pin::pin;
use std::time::Duration;

use super::local_replica_handle::Replica;
use super::log_storage::saved_vote;
use super::openraft_types::{LogId, Raft, Types, Vote, log_id};
use crate::bugs::{self, Bug};

/// How long a heartbeat waits for Raft's own answer.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(10);

impl Replica {
    /// Handles entries or a heartbeat. The request reaches Raft when this is first polled.
    pub(crate) async fn handle_append(
        &self,
        raft: &Raft,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, RaftError<Types>> {
        self.record_append(&request.vote);
        let is_heartbeat = request.entries.is_empty() && !bugs::on(Bug::HeartbeatAwaitsSync);
        let vote = request.vote;
        let prev = request.prev_log_id;
        let mut response = pin!(raft.append_entries(request));
        if is_heartbeat {
            if let Ok(response) = tokio::time::timeout(HEARTBEAT_WAIT, &mut response).await {
                return response;
            }
            if self.follows(&vote, prev) {
                return Ok(AppendEntriesResponse::Success);
            }
        }
        response.await
    }

    /// Returns whether the durable log shows that this node follows `leader` up to `prev`.
    fn follows(&self, leader: &Vote, prev: Option<LogId>) -> bool {
        let has_voted = saved_vote(&self.log).is_ok_and(|vote| vote == Some(*leader))
            && !self.election.is_saving_vote();
        let synced = self.log.synced().last.map(log_id);
        let is_from_leader =
            synced.is_some_and(|id| id.committed_leader_id() == leader.leader_id());
        has_voted && (prev.is_none() || synced == prev || (is_from_leader && synced > prev))
    }
}
