//! Operator-driven membership changes: adding, removing and replacing nodes, and transferring
//! leadership.
//!
//! Any node accepts a request and forwards it to the leader. A leader that is itself being removed
//! transfers leadership first, and its successor makes the change.

use bincode::{Decode, Encode};
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use std::sync::Arc;
use std::time::Duration;

use super::bootstrap::{JoinRequest, JoinResponse, fetch_status};
use super::{MembershipManager, wiped_message};
use crate::model::NodeId;
use crate::raft::base::retry::{LEADER_TIMEOUT, OUTCOME_TIMEOUT, RetryTimer};
use crate::raft::consensus::types::{Member, Raft, Types};
use crate::raft::peer::rpc_kind;

/// How long a command is retried while there is no leader or leadership keeps moving.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the leader waits for a new node to catch up before it tells the caller to retry.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// A replacement fails if the new node is unreachable for this long.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node being removed may take to finish its running attempts. The rest are
/// redispatched.
const FINISH_ATTEMPTS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of leadership transfers during one command.
const MAX_TRANSFERS: u32 = 8;

/// An operator's command, executed by the leader.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum AdminCommand {
    Remove { id: NodeId },
    Replace { old: NodeId, new: JoinRequest },
    TransferLeadership { to: Option<NodeId> },
}

/// The status of a command that was not rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum CommandStatus {
    Done,
    /// Leadership was transferred; send the command to the new leader.
    Transferred,
    /// The command is not complete; retry with the current leader.
    Retry,
}

impl MembershipManager {
    /// Removes a node permanently and reassigns its shards.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub(crate) async fn remove(&self, id: NodeId) -> Result<(), String> {
        // Drain first if possible. An unreachable node loses its shards when its lease expires.
        let drained = self.drain(id, true).await.is_ok();
        if drained {
            let is_idle = |members: &MembershipManager| members.has_no_open_attempts(id);
            self.wait_until(is_idle, FINISH_ATTEMPTS_TIMEOUT).await;
        }
        if let Err(error) = self.command(AdminCommand::Remove { id }).await {
            if drained {
                // Fails only if the node is down, and a restart clears the drain flag anyway.
                let _ = self.drain(id, false).await;
            }
            return Err(error);
        }
        self.wait_visible(|members| !members.is_member(id)).await;
        Ok(())
    }

    /// Adds the node listening at `peer` and, once it has caught up, swaps it for `old` in one
    /// membership change, so the number of voters never drops.
    ///
    /// # Errors
    /// Returns a message for the operator. The new node may already have been added as a learner.
    pub(crate) async fn replace(
        &self,
        old: NodeId,
        id: NodeId,
        peer: String,
    ) -> Result<(), String> {
        let new = self.probe_new_node(id, peer, false).await?;
        self.command(AdminCommand::Replace { old, new }).await?;
        self.wait_visible(|members| !members.is_member(old)).await;
        Ok(())
    }

    /// Transfers leadership to `to`, or to the healthiest voter, and returns the new leader.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub(crate) async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<NodeId, String> {
        let before = self.replica.leader();
        self.command(AdminCommand::TransferLeadership { to })
            .await?;
        let moved = |members: &MembershipManager| {
            let leader = members.nodes.live_leader().ok();
            match to {
                Some(to) => leader == Some(to),
                None => leader.is_some() && leader != before,
            }
        };
        // Wait until the new leader is active, which takes a moment after its election.
        match self.wait_until(moved, OUTCOME_TIMEOUT).await {
            true => self.replica.leader().ok_or("no leader is known".into()),
            false => Err("leadership was not transferred in time; check `cluster status`".into()),
        }
    }

    /// Waits briefly until the leader's change is visible on this node, because the caller will
    /// read from here next. Times out only if this node is partitioned, which its status then
    /// shows.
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
    async fn command(&self, command: AdminCommand) -> Result<(), String> {
        let (mut retry, mut transfers) = (RetryTimer::start(), 0);
        loop {
            let progress = match self.replica.leader() {
                Some(leader) if leader == self.ctx.node => self.execute(command.clone()).await?,
                Some(leader) => self.forward_command(leader, &command).await?,
                None if !retry.has_elapsed(OUTCOME_TIMEOUT) => CommandStatus::Retry,
                None => return Err("no leader is known at the moment; try again".into()),
            };
            match progress {
                CommandStatus::Done => return Ok(()),
                CommandStatus::Transferred => transfers += 1,
                CommandStatus::Retry => {}
            }
            if let AdminCommand::Replace { old, new } = &command
                && self.replica.leader().is_some()
            {
                // Catching up has no deadline as long as the new node responds.
                self.wait_reachable(*old, new).await?;
                retry = RetryTimer::start();
            }
            if transfers > MAX_TRANSFERS || !retry.wait_to_retry(COMMAND_TIMEOUT).await {
                return Err("leadership kept changing; check `cluster status`".into());
            }
        }
    }

    async fn forward_command(
        &self,
        leader: NodeId,
        command: &AdminCommand,
    ) -> Result<CommandStatus, String> {
        if !self.is_member(leader) {
            return Ok(CommandStatus::Retry);
        }
        let limit = match command {
            // A leader of an older release responds only after the new node has caught up.
            AdminCommand::Replace { .. } => COMMAND_TIMEOUT + OUTCOME_TIMEOUT,
            _ => OUTCOME_TIMEOUT,
        };
        let response = self
            .replica
            .request(leader, rpc_kind::ADMIN_COMMAND, command, limit);
        let unknown = "; the change may have taken effect: check `cluster status`";
        response.await.map_err(|e| format!("{e}{unknown}"))?
    }

    /// Waits until the new node of a replacement responds to a status request.
    async fn wait_reachable(&self, old: NodeId, new: &JoinRequest) -> Result<(), String> {
        let retry = RetryTimer::start();
        while let Err(e) = fetch_status(&self.replica.peers, new.id, &new.peer).await {
            // The node may be restarting.
            if !retry.wait_to_retry(UNREACHABLE_TIMEOUT).await {
                return Err(format!(
                    "{e}; node {old} is still a member; repeat the command once node {} responds",
                    new.id
                ));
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
    ) -> Result<JoinRequest, String> {
        let status = fetch_status(&self.replica.peers, id, &peer)
            .await
            .map_err(|e| e.to_string())?;
        if status.cluster != 0 && !status.members.iter().any(|(member, _)| *member == id) {
            return Err(format!(
                "node {id} at {peer} belongs to another cluster already"
            ));
        }
        let (http, incarnation) = (status.http, status.incarnation);
        Ok(JoinRequest {
            id,
            peer,
            http,
            incarnation,
            voter,
        })
    }

    /// Adds the node listening at `peer` to the cluster, as a voter or a learner.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub(crate) async fn add(
        self: &Arc<Self>,
        id: NodeId,
        peer: String,
        voter: bool,
    ) -> Result<(), String> {
        let join = self.probe_new_node(id, peer, voter).await?;
        self.add_node(join).await?;
        self.wait_visible(|members| members.is_member(id)).await;
        Ok(())
    }

    /// Adds a node as a learner, through the leader, and starts its promotion if it is to vote.
    pub(crate) async fn add_node(self: &Arc<Self>, join: JoinRequest) -> Result<(), String> {
        let replica = &self.replica;
        let leader = replica.leader();
        let leader = leader.ok_or("no leader is known at the moment; try again")?;
        if leader != self.ctx.node {
            let response = replica.request(leader, rpc_kind::JOIN, &join, OUTCOME_TIMEOUT);
            let joined: JoinResponse = response.await.map_err(|e| e.to_string())?;
            return joined.map(drop);
        }
        let raft = replica.raft().ok_or("Raft is not running yet")?;
        let (id, voter) = (join.id, join.voter);
        match replica.members().get(&id) {
            Some(existing) if existing.incarnation != join.incarnation => {
                return Err(wiped_message(id));
            }
            Some(_) if !voter || replica.voters().contains(&id) => return Ok(()),
            Some(_) => {}
            None => {
                let member = member(&join);
                let added = raft.add_learner(id, member, false).await;
                added.map_err(|e| match is_retryable(&e) {
                    true => "a leader or membership change is in progress; try again".into(),
                    false => to_message(e),
                })?;
            }
        }
        if voter {
            // Promotion continues in the background.
            self.promote(join);
        }
        Ok(())
    }

    /// Handles a join request: either a node asks to be added, or the leader tells this node to
    /// become a voter.
    pub(crate) async fn join(self: &Arc<Self>, request: JoinRequest) -> JoinResponse {
        if request.id == self.ctx.node && self.is_member(request.id) {
            self.want_promotion();
            return Ok(self.me().cluster);
        }
        self.add_node(request).await.map(|()| self.me().cluster)
    }

    /// Executes an operator's command if this node is the leader.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub(crate) async fn execute(&self, command: AdminCommand) -> Result<CommandStatus, String> {
        let raft = self.replica.raft().ok_or("Raft is not running yet")?;
        if self.replica.leader() != Some(self.ctx.node) {
            return Ok(CommandStatus::Retry);
        }
        match command {
            AdminCommand::Remove { id } => self.remove_as_leader(raft, id).await,
            AdminCommand::Replace { old, new } => self.replace_as_leader(raft, old, new).await,
            AdminCommand::TransferLeadership { to } => self.transfer_as_leader(to).await,
        }
    }

    async fn remove_as_leader(&self, raft: &Raft, id: NodeId) -> Result<CommandStatus, String> {
        let voters = self.replica.voters();
        if !self.is_member(id) {
            return Err(format!("node {id} is not a member"));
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
            return Err(format!(
                "node {id} is the only voter and holds all the data; add another voter first"
            ));
        }
        self.check_quorum(&remaining)?;
        if id == self.ctx.node {
            let transferred = self.transfer_to(self.transfer.successor()).await;
            return transferred.map(|_| CommandStatus::Transferred);
        }
        let done = apply_change(raft, ChangeMembers::RemoveVoters([id].into())).await?;
        tracing::warn!(node = id, "removed a node from the cluster");
        Ok(done)
    }

    /// Checks that a quorum of the remaining voters is reachable. Otherwise the cluster could
    /// commit nothing after the change.
    fn check_quorum(&self, remaining: &[NodeId]) -> Result<(), String> {
        let reachable = remaining.iter().filter(|id| self.nodes.is_reachable(**id));
        let (reachable, needed) = (reachable.count(), remaining.len() / 2 + 1);
        match reachable >= needed {
            true => Ok(()),
            false => Err(format!(
                "only {reachable} of the {} remaining voters would be reachable, but a quorum \
                 needs {needed}; restart a node or add one first",
                remaining.len()
            )),
        }
    }

    async fn replace_as_leader(
        &self,
        raft: &Raft,
        old: NodeId,
        new: JoinRequest,
    ) -> Result<CommandStatus, String> {
        let id = new.id;
        if old == id {
            return Err(
                "the replacement needs a different id, because it has a different data directory"
                    .into(),
            );
        }
        let members = self.replica.members();
        if !members.contains_key(&old) {
            return match members.contains_key(&id) {
                // A retry after a lost response.
                true => Ok(CommandStatus::Done),
                false => Err(format!("node {old} is not a member")),
            };
        }
        if members
            .get(&id)
            .is_some_and(|existing| existing.incarnation != new.incarnation)
        {
            return Err(wiped_message(id));
        }
        let voters = self.replica.voters();
        if !members.contains_key(&id) {
            match raft.add_learner(id, member(&new), false).await {
                Ok(_) => {}
                Err(e) if is_retryable(&e) => return Ok(CommandStatus::Retry),
                Err(e) => return Err(to_message(e)),
            }
        }
        if !self.has_caught_up(raft, id, CATCH_UP_TIMEOUT).await {
            return Ok(CommandStatus::Retry);
        }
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
            return transferred.map(|_| CommandStatus::Transferred);
        }
        let done = apply_change(
            raft,
            ChangeMembers::ReplaceAllVoters(remaining.into_iter().collect()),
        )
        .await?;
        tracing::warn!(node = old, by = id, "replaced a node");
        Ok(done)
    }

    async fn transfer_as_leader(&self, to: Option<NodeId>) -> Result<CommandStatus, String> {
        match to {
            Some(to) if to == self.ctx.node => return Ok(CommandStatus::Done),
            Some(to) if !self.replica.voters().contains(&to) => {
                return Err(format!("node {to} is not a voter"));
            }
            Some(to) if !self.nodes.is_reachable(to) => {
                return Err(format!("node {to} is not responding"));
            }
            Some(to) if self.nodes.declines_shards(to) => {
                return Err(format!("node {to} is drained, stalled or about to stop"));
            }
            _ => {}
        }
        let any_target = to.is_none();
        let to = to.or_else(|| self.transfer.successor());
        // A slow target may have taken over by now. If not, the command is retried.
        Ok(match self.transfer_to(to).await? || any_target {
            true => CommandStatus::Done,
            false => CommandStatus::Transferred,
        })
    }

    /// Transfers leadership to `to` and returns whether that node took over.
    async fn transfer_to(&self, to: Option<NodeId>) -> Result<bool, String> {
        let to = to.ok_or("no other voter is reachable")?;
        let transfer = self.transfer.clone();
        // Spawned, because a transfer must not be cancelled halfway.
        let transferred = tokio::spawn(async move { transfer.transfer_to(to).await });
        transferred.await.map_err(|e| e.to_string())?
    }
}

fn member(join: &JoinRequest) -> Member {
    Member {
        peer: join.peer.clone(),
        http: join.http.clone(),
        incarnation: join.incarnation,
    }
}

/// Applies a membership change. Removed voters are not retained as learners.
async fn apply_change(
    raft: &Raft,
    change: ChangeMembers<NodeId, Member>,
) -> Result<CommandStatus, String> {
    match raft.change_membership(change, false).await {
        Ok(_) => Ok(CommandStatus::Done),
        Err(e) if is_retryable(&e) => Ok(CommandStatus::Retry),
        Err(e) => Err(to_message(e)),
    }
}

/// Returns whether a membership change failed without effect and can be retried: this node is not
/// the leader, or another change is in progress.
pub(crate) fn is_retryable(e: &ChangeError) -> bool {
    matches!(
        e.api_error(),
        Some(
            ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_))
        )
    )
}

type ChangeError = RaftError<Types, ClientWriteError<Types>>;

fn to_message(e: ChangeError) -> String {
    e.to_string()
}
