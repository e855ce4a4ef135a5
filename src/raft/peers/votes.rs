//! Answers requests for votes and pre-votes.
//!
//! A node refuses both while the leader's lease lasts. That lease follows the cluster's timing
//! (`consensus/vote_hold.rs`). openraft's own lease is always that of the slowest profile, so
//! it is bypassed once ours has ended.

use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use std::io;
use std::time::Duration;

use super::Peers;
use crate::raft::common::timing::TimingProfile;
use crate::raft::consensus::log_storage::saved_vote;
use crate::raft::consensus::messages::Candidacy;
use crate::raft::consensus::types::{Raft, Types, Vote};

/// Why a vote request got no answer from Raft.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoVote {
    #[error("no vote yet: a lease of the previous leader may still be valid")]
    Leased,
    #[error("no vote yet: an election is under way")]
    Electing,
    #[error("the saved vote is unreadable: {0}")]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    Stopped(#[from] RaftError<Types>),
}

impl Peers {
    /// Answers a pre-vote, which changes nothing on this node.
    ///
    /// # Errors
    /// This node refuses, or Raft has stopped.
    pub(crate) async fn handle_pre_vote(
        &self,
        raft: &Raft,
        request: Candidacy,
    ) -> Result<VoteResponse<Types>, NoVote> {
        self.check_leader_is_gone()?;
        if self.replica.election.is_electing() {
            return Err(NoVote::Electing);
        }
        let mut response = raft
            .pre_vote(VoteRequest::new(request.vote, request.last_log))
            .await?;
        // Apply Raft's rules for the log and the term again, in case openraft stopped at its lease.
        response.vote_granted |=
            request.last_log >= response.last_log_id && request.vote >= response.vote;
        Ok(response)
    }

    /// Answers a vote request. A leadership transfer need not wait for the leader's lease.
    ///
    /// # Errors
    /// This node refuses, or Raft has stopped.
    pub(crate) async fn handle_vote(
        &self,
        raft: &Raft,
        request: Candidacy,
    ) -> Result<VoteResponse<Types>, NoVote> {
        let own_vote = saved_vote(&self.replica.log)?;
        // openraft skips its lease if the request names the leader that the voter follows.
        let without_lease = VoteRequest {
            leadership_transfer_from: own_vote,
            ..VoteRequest::new(request.vote, request.last_log)
        };
        if is_current_transfer(&request, own_vote) {
            return Ok(raft.vote(without_lease).await?);
        }
        self.check_leader_is_gone()?;
        self.record_election();
        let response = raft.vote(without_lease).await?;
        // An append may have arrived in the meantime, and Raft may have acknowledged it.
        if self.is_holding_votes(self.ctx.now()) {
            Err(NoVote::Leased)
        } else {
            Ok(response)
        }
    }

    fn check_leader_is_gone(&self) -> Result<(), NoVote> {
        let lease = self.ctx.timing.waits().election_lease();
        let leads = self.quorum_age().is_some_and(|age| age < lease);
        if leads || self.ctx.now() < self.replica.vote_hold.election_lease_end() {
            Err(NoVote::Leased)
        } else {
            Ok(())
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

/// Returns whether `request` is a leadership transfer that no other election has overtaken. A
/// transfer comes from the leader of the previous term, and cannot waive the lease of a later one.
fn is_current_transfer(request: &Candidacy, own_vote: Option<Vote>) -> bool {
    let term = request.vote.leader_id().term;
    let follows_later_leader =
        own_vote.is_some_and(|own| own.is_committed() && own.leader_id().term >= term);
    request.is_transfer && !follows_later_leader
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_transfer_does_not_waive_the_lease_of_a_later_leader() {
        let request = |is_transfer| Candidacy {
            vote: Vote::new(5, 3),
            last_log: None,
            is_transfer,
        };
        let old_leader = Some(Vote::new_committed(4, 1));
        assert!(is_current_transfer(&request(true), old_leader));
        assert!(!is_current_transfer(&request(false), old_leader));
        let rival = Some(Vote::new(5, 2));
        assert!(is_current_transfer(&request(true), rival));
        let new_leader = Some(Vote::new_committed(5, 2));
        assert!(!is_current_transfer(&request(true), new_leader));
    }
}
