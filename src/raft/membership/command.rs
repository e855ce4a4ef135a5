//! Operator-driven membership changes: adding, removing and replacing nodes, and transferring
//! leadership.
//!
//! Any node accepts a request and forwards it to the leader. A leader that is itself being removed
//! transfers leadership first, and its successor makes the change.

use bincode::{Decode, Encode};
use openraft::ChangeMembers;
use std::sync::Arc;
use std::time::Duration;

use super::MembershipManager;
use super::bootstrap::{JoinRequest, JoinResponse, fetch_status};
use super::change::{ChangeStatus, add_learner, apply_change};
use super::error::{MembershipError, WipedNode};
use crate::model::NodeId;
use crate::raft::common::retry_timer::{LEADER_TIMEOUT, OUTCOME_TIMEOUT, RetryTimer};
use crate::raft::consensus::types::Raft;
use crate::rpc::{CallError, kind};

/// How long a command is retried while there is no leader or leadership keeps moving.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the leader waits for a new node to catch up before it tells the caller to retry.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// A replacement fails if the new node is unreachable for this long.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node being removed may take to finish its running attempts. The rest are
/// redispatched.
const FINISH_ATTEMPTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a command waits for a new node to listen, because it may have just been started.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the leader waits for its first commit, or for another change, before it adds a node.
const ADD_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of leadership transfers during one command.
const MAX_TRANSFERS: u32 = 8;

/// An operator's command, executed by the leader.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum AdminCommand {
    Remove { id: NodeId },
    Replace { old: NodeId, new: JoinRequest },
    TransferLeadership { to: Option<NodeId> },
}

impl MembershipManager {
    /// Removes a node permanently and reassigns its shards.
    pub(crate) async fn remove(&self, id: NodeId) -> Result<(), MembershipError> {
        let removal = self.command(AdminCommand::Remove { id });
        self.after_handover(id, removal).await?;
        self.wait_visible(|members| !members.is_member(id)).await;
        Ok(())
    }

    /// Runs `removal` once node `id` has handed over its shards and finished its attempts. An unreachable
    /// node loses them when its lease expires instead.
    async fn after_handover<T>(
        &self,
        id: NodeId,
        removal: impl Future<Output = Result<T, MembershipError>>,
    ) -> Result<T, MembershipError> {
        if !self.peers.is_reachable(id) {
            return removal.await;
        }
        if self.drain(id, true).await.is_ok() {
            let is_idle = |members: &MembershipManager| members.has_no_open_attempts(id);
            self.wait_until(is_idle, FINISH_ATTEMPTS_TIMEOUT).await;
        }
        let result = removal.await;
        if result.is_err() {
            // An error means that the node is down, and a restart ends the drain anyway.
            let _ = self.drain(id, false).await;
        }
        result
    }

    /// Adds the node listening at `peer` and, once it has caught up, swaps it for `old` in one
    /// membership change, so the number of voters never drops.
    ///
    /// # Errors
    /// The new node may already have been added as a learner.
    pub(crate) async fn replace(
        &self,
        old: NodeId,
        id: NodeId,
        peer: String,
    ) -> Result<(), MembershipError> {
        let new = self.probe_new_node(id, peer, false).await?;
        self.command(AdminCommand::Replace { old, new }).await?;
        self.wait_visible(|members| !members.is_member(old)).await;
        Ok(())
    }

    /// Transfers leadership to `to`, or to the healthiest voter, and returns the new leader.
    pub(crate) async fn transfer_leadership(
        &self,
        to: Option<NodeId>,
    ) -> Result<NodeId, MembershipError> {
        let before = self.replica.leader();
        self.command(AdminCommand::TransferLeadership { to })
            .await?;
        let moved = |members: &MembershipManager| {
            let leader = members.peers.live_leader().ok();
            match to {
                Some(to) => leader == Some(to),
                None => leader.is_some() && leader != before,
            }
        };
        // Wait until the new leader is active, which takes a moment after its election.
        if self.wait_until(moved, OUTCOME_TIMEOUT).await {
            self.replica
                .leader()
                .ok_or(MembershipError::NoLeaderAfterTransfer)
        } else {
            Err(MembershipError::TransferTimeout)
        }
    }

    /// Waits briefly until `condition` shows that a change made by the leader has reached this
    /// node, because the operator's next read will come here. Times out only if this node is
    /// partitioned, which its status then shows.
    pub(super) async fn wait_visible(
        &self,
        condition: impl Fn(&MembershipManager) -> bool,
    ) -> bool {
        self.wait_until(condition, LEADER_TIMEOUT).await
    }

    async fn wait_until(
        &self,
        condition: impl Fn(&MembershipManager) -> bool,
        limit: Duration,
    ) -> bool {
        let retry = RetryTimer::start();
        while !condition(self) {
            if !retry.wait_to_retry(limit).await {
                return false;
            }
        }
        true
    }

    fn is_member(&self, id: NodeId) -> bool {
        self.replica.members().contains_key(&id)
    }

    /// Sends a command to the current leader, retrying across leader changes.
    async fn command(&self, command: AdminCommand) -> Result<(), MembershipError> {
        let mut retry = RetryTimer::start();
        let mut transfers = 0;
        loop {
            match self.send_to_leader(&command).await {
                Ok(ChangeStatus::Done) => return Ok(()),
                Ok(status) => {
                    transfers += u32::from(status == ChangeStatus::Transferred);
                    if let AdminCommand::Replace { old, new } = &command {
                        // Keep waiting for the new node to catch up, without a deadline, as long as
                        // it responds.
                        self.wait_reachable(*old, new).await?;
                        retry = RetryTimer::start();
                    }
                }
                Err(MembershipError::NoLeader) if !retry.has_elapsed(OUTCOME_TIMEOUT) => {}
                Err(error) => return Err(error),
            }
            if transfers > MAX_TRANSFERS || !retry.wait_to_retry(COMMAND_TIMEOUT).await {
                return Err(MembershipError::UnstableLeadership);
            }
        }
    }

    async fn send_to_leader(
        &self,
        command: &AdminCommand,
    ) -> Result<ChangeStatus, MembershipError> {
        let leader = self.replica.leader().ok_or(MembershipError::NoLeader)?;
        if leader == self.ctx.node {
            return self.execute(command.clone()).await;
        }
        if !self.is_member(leader) {
            return Ok(ChangeStatus::Retry);
        }
        let limit = match command {
            // A leader of an older release responds only after the new node has caught up.
            AdminCommand::Replace { .. } => COMMAND_TIMEOUT + OUTCOME_TIMEOUT,
            _ => OUTCOME_TIMEOUT,
        };
        let response = self
            .replica
            .request(leader, kind::ADMIN_COMMAND, command, limit);
        let result: Result<_, String> =
            response.await.map_err(MembershipError::from_leader_call)?;
        result.map_err(MembershipError::Remote)
    }

    /// Waits until `new`, the node that is to replace `old`, responds to a status request.
    async fn wait_reachable(&self, old: NodeId, new: &JoinRequest) -> Result<(), MembershipError> {
        let retry = RetryTimer::start();
        while let Err(source) = fetch_status(&self.replica.client, new.id, &new.peer).await {
            // Retry for a while before giving up, because the new node may be restarting.
            if !retry.wait_to_retry(UNREACHABLE_TIMEOUT).await {
                return Err(MembershipError::ReplacementUnreachable {
                    old,
                    new: new.id,
                    source,
                });
            }
        }
        Ok(())
    }

    /// Queries the node at `peer` and builds its join request.
    async fn probe_new_node(
        &self,
        id: NodeId,
        peer: String,
        voter: bool,
    ) -> Result<JoinRequest, MembershipError> {
        let retry = RetryTimer::start();
        let status = loop {
            let status = fetch_status(&self.replica.client, id, &peer).await;
            let may_be_starting = matches!(
                status,
                Err(CallError::Unsent { .. } | CallError::Lost { .. })
            );
            if !may_be_starting || !retry.wait_to_retry(STARTUP_TIMEOUT).await {
                break status?;
            }
        };
        if status.cluster != 0 && !status.members.iter().any(|(member, _)| *member == id) {
            return Err(MembershipError::OtherCluster { id, peer });
        }
        let http = status.http;
        let incarnation = status.incarnation;
        Ok(JoinRequest {
            id,
            peer,
            http,
            incarnation,
            voter,
        })
    }

    /// Adds the node listening at `peer` to the cluster, as a voter or a learner.
    pub(crate) async fn add(
        self: &Arc<Self>,
        id: NodeId,
        peer: String,
        voter: bool,
    ) -> Result<(), MembershipError> {
        let join = self.probe_new_node(id, peer, voter).await?;
        let retry = RetryTimer::start();
        while let Err(error) = self.add_node(join.clone()).await {
            let awaits_election = matches!(error, MembershipError::NoLeader);
            if !awaits_election || !retry.wait_to_retry(OUTCOME_TIMEOUT).await {
                return Err(error);
            }
        }
        self.wait_visible(|members| members.is_member(id)).await;
        Ok(())
    }

    /// Adds a node as a learner, through the leader, and starts its promotion if it is to vote.
    pub(crate) async fn add_node(
        self: &Arc<Self>,
        join: JoinRequest,
    ) -> Result<(), MembershipError> {
        let replica = &self.replica;
        let leader = replica.leader();
        let leader = leader.ok_or(MembershipError::NoLeader)?;
        if leader != self.ctx.node {
            let response = replica.request(leader, kind::JOIN, &join, OUTCOME_TIMEOUT);
            let joined: JoinResponse = response.await.map_err(MembershipError::from_leader_call)?;
            return joined.map(drop).map_err(MembershipError::Remote);
        }
        let raft = replica.raft().ok_or(MembershipError::NotRunning)?;
        let id = join.id;
        let voter = join.voter;
        match replica.members().get(&id) {
            Some(existing) if existing.incarnation != join.incarnation => {
                return Err(WipedNode(id).into());
            }
            Some(_) if !voter || replica.voters().contains(&id) => return Ok(()),
            Some(_) => {}
            None => {
                let retry = RetryTimer::start();
                while add_learner(raft, &join).await? == ChangeStatus::Retry {
                    if !retry.wait_to_retry(ADD_TIMEOUT).await {
                        return Err(MembershipError::ChangeInProgress);
                    }
                }
            }
        }
        if voter {
            // Promotion continues in the background.
            self.promote(join);
        }
        Ok(())
    }

    /// Handles a join request: either a node asks to be added, or the leader tells this node to
    /// become a voter. Returns the cluster id.
    pub(crate) async fn join(
        self: &Arc<Self>,
        request: JoinRequest,
    ) -> Result<u128, MembershipError> {
        if request.id == self.ctx.node && self.is_member(request.id) {
            self.want_promotion();
            return Ok(self.me().cluster);
        }
        self.add_node(request).await.map(|()| self.me().cluster)
    }

    /// Executes an operator's command if this node is the leader.
    pub(crate) async fn execute(
        &self,
        command: AdminCommand,
    ) -> Result<ChangeStatus, MembershipError> {
        let raft = self.replica.raft().ok_or(MembershipError::NotRunning)?;
        if self.replica.leader() != Some(self.ctx.node) {
            return Ok(ChangeStatus::Retry);
        }
        match command {
            AdminCommand::Remove { id } => self.remove_as_leader(raft, id).await,
            AdminCommand::Replace { old, new } => self.replace_as_leader(raft, old, new).await,
            AdminCommand::TransferLeadership { to } => self.transfer_as_leader(to).await,
        }
    }

    async fn remove_as_leader(
        &self,
        raft: &Raft,
        id: NodeId,
    ) -> Result<ChangeStatus, MembershipError> {
        let voters = self.replica.voters();
        if !self.is_member(id) {
            return Err(MembershipError::NotMember(id));
        }
        if !voters.contains(&id) {
            let change = ChangeMembers::RemoveNodes([id].into());
            return apply_change(raft, change).await;
        }
        let remaining: Vec<NodeId> = voters
            .iter()
            .copied()
            .filter(|other| *other != id)
            .collect();
        if remaining.is_empty() {
            return Err(MembershipError::OnlyVoter(id));
        }
        self.check_quorum(&remaining)?;
        if id == self.ctx.node {
            let transferred = self.transfer_to(self.transfer.successor()).await;
            return transferred.map(|_| ChangeStatus::Transferred);
        }
        let status = apply_change(raft, ChangeMembers::RemoveVoters([id].into())).await?;
        if status == ChangeStatus::Done {
            tracing::warn!(node = id, "removed a node from the cluster");
        }
        Ok(status)
    }

    /// Checks that a quorum of the remaining voters is reachable. Otherwise the cluster could
    /// commit nothing after the change.
    fn check_quorum(&self, remaining: &[NodeId]) -> Result<(), MembershipError> {
        let reachable = remaining.iter().filter(|id| self.peers.is_reachable(**id));
        let reachable = reachable.count();
        let needed = remaining.len() / 2 + 1;
        if reachable >= needed {
            Ok(())
        } else {
            Err(MembershipError::WouldLoseQuorum {
                reachable,
                remaining: remaining.len(),
                needed,
            })
        }
    }

    async fn replace_as_leader(
        &self,
        raft: &Raft,
        old: NodeId,
        new: JoinRequest,
    ) -> Result<ChangeStatus, MembershipError> {
        let id = new.id;
        if old == id {
            return Err(MembershipError::ReplacementHasSameId);
        }
        let members = self.replica.members();
        if !members.contains_key(&old) {
            return if members.contains_key(&id) {
                // Already done: this is a retry after a lost response.
                Ok(ChangeStatus::Done)
            } else {
                Err(MembershipError::NotMember(old))
            };
        }
        if members
            .get(&id)
            .is_some_and(|existing| existing.incarnation != new.incarnation)
        {
            return Err(WipedNode(id).into());
        }
        if !members.contains_key(&id) && add_learner(raft, &new).await? == ChangeStatus::Retry {
            return Ok(ChangeStatus::Retry);
        }
        if !self.has_caught_up(raft, id, CATCH_UP_TIMEOUT).await {
            return Ok(ChangeStatus::Retry);
        }
        self.after_handover(old, self.swap(raft, old, id)).await
    }

    /// Removes `old` and, if it was a voter, promotes the learner `id` in the same change.
    async fn swap(
        &self,
        raft: &Raft,
        old: NodeId,
        id: NodeId,
    ) -> Result<ChangeStatus, MembershipError> {
        let voters = self.replica.voters();
        if !voters.contains(&old) {
            return apply_change(raft, ChangeMembers::RemoveNodes([old].into())).await;
        }
        let mut remaining: Vec<NodeId> = voters
            .iter()
            .copied()
            .filter(|other| *other != old)
            .collect();
        if !remaining.contains(&id) {
            remaining.push(id);
        }
        self.check_quorum(&remaining)?;
        if old == self.ctx.node {
            let transferred = self.transfer_to(self.transfer.successor()).await;
            return transferred.map(|_| ChangeStatus::Transferred);
        }
        let status = apply_change(
            raft,
            ChangeMembers::ReplaceAllVoters(remaining.into_iter().collect()),
        )
        .await?;
        if status == ChangeStatus::Done {
            tracing::warn!(node = old, by = id, "replaced a node");
        }
        Ok(status)
    }

    async fn transfer_as_leader(
        &self,
        to: Option<NodeId>,
    ) -> Result<ChangeStatus, MembershipError> {
        match to {
            Some(to) if to == self.ctx.node => return Ok(ChangeStatus::Done),
            Some(to) if !self.replica.voters().contains(&to) => {
                return Err(MembershipError::NotVoter(to));
            }
            Some(to) if !self.peers.is_reachable(to) => {
                return Err(MembershipError::NotResponding(to));
            }
            Some(to) if self.peers.declines_shards(to) => {
                return Err(MembershipError::DeclinesLeadership(to));
            }
            _ => {}
        }
        let any_target = to.is_none();
        let to = to.or_else(|| self.transfer.successor());
        // If the requested node has not taken over yet, tell the caller to send the command again.
        // If the node was merely slow, the retry finds it leading. If not, the retry repeats the
        // transfer.
        Ok(if self.transfer_to(to).await? || any_target {
            ChangeStatus::Done
        } else {
            ChangeStatus::Transferred
        })
    }

    /// Transfers leadership to `to` and returns whether that node took over.
    async fn transfer_to(&self, to: Option<NodeId>) -> Result<bool, MembershipError> {
        let to = to.ok_or(MembershipError::NoSuccessor)?;
        let transfer = self.transfer.clone();
        // Spawned, because a transfer must not be cancelled halfway.
        let transferred = tokio::spawn(async move { transfer.transfer_to(to).await });
        transferred.await?.map_err(|lagging| {
            if self.peers.is_reachable(to) {
                lagging.into()
            } else {
                MembershipError::NotResponding(to)
            }
        })
    }
}
