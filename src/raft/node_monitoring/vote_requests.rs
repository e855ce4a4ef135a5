//! Answers requests for votes and pre-votes.
//!
//! A node refuses both while the leader's lease lasts. That lease follows the cluster's timing
//! (`consensus/election_blackout.rs`). openraft's own lease is always that of the slowest profile, so
//! it is bypassed once ours has ended.

use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use std::time::Duration;

use super::Nodes;
use crate::raft::common::timing_profiles::TimingProfile;
use crate::raft::consensus::openraft_types::{Raft, Types};

/// Why a vote request got no answer from Raft.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoVote {
    #[error("no vote yet: a lease of the previous leader may still be valid")]
    Leased,
    #[error("no vote yet: an election is under way")]
    Electing,
    #[error(transparent)]
    Stopped(#[from] RaftError<Types>),
}

impl Nodes {
    /// Answers a pre-vote, which changes nothing on this node.
    ///
    /// # Errors
    /// This node refuses, or Raft has stopped.
    pub(crate) async fn handle_pre_vote(
        &self,
        raft: &Raft,
        request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, NoVote> {
        self.check_leader_is_gone()?;
        if self.replica.election.is_electing() || self.replica.election.outranks(&request) {
            return Err(NoVote::Electing);
        }
        let mut response = raft.pre_vote(request.clone()).await?;
        // Apply Raft's rules for the log and the term again, in case openraft stopped at its lease.
        response.vote_granted |=
            request.last_log_id >= response.last_log_id && request.vote >= response.vote;
        Ok(response)
    }

    /// Answers a vote request. A leadership transfer need not wait for the leader's lease.
    ///
    /// # Errors
    /// This node refuses, or Raft has stopped.
    pub(crate) async fn handle_vote(
        &self,
        raft: &Raft,
        mut request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, NoVote> {
        if request.leadership_transfer {
            return Ok(raft.vote(request).await?);
        }
        self.check_leader_is_gone()?;
        // Two candidates that voted for each other would both lose.
        if self.replica.election.outranks(&request) {
            return Err(NoVote::Electing);
        }
        self.record_election();
        // The only effect of this flag on the voter is that openraft skips its lease.
        request.leadership_transfer = true;
        let response = raft.vote(request).await?;
        // An append may have arrived in the meantime, and Raft may have acknowledged it.
        match self.is_holding_votes(self.ctx.now()) {
            true => Err(NoVote::Leased),
            false => Ok(response),
        }
    }

    fn check_leader_is_gone(&self) -> Result<(), NoVote> {
        let lease = self.ctx.timing.waits().election_lease();
        let leads = self.quorum_age().is_some_and(|age| age < lease);
        match leads || self.ctx.now() < self.replica.vote_hold.election_lease_end() {
            true => Err(NoVote::Leased),
            false => Ok(()),
        }
    }

    pub(super) fn record_election(&self) {
        let shortest = self.heartbeat_interval() * 2;
        self.replica.election.record_campaign(shortest);
    }

    /// Makes this node refuse to vote until any lease has expired that a leader may have granted on
    /// the strength of its acknowledgements. Votes for a leadership transfer are exempt.
    pub(crate) fn hold_votes(&self) {
        let hold = &self.replica.vote_hold;
        hold.hold(self.ctx.now(), TimingProfile::SLOWEST);
    }

    /// Returns whether a lease of the previous leader may still be valid at `now`.
    pub(crate) fn is_holding_votes(&self, now: Duration) -> bool {
        self.replica.vote_hold.is_active(now)
    }
}
