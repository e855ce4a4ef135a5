//! Proposes membership changes to Raft, within a deadline.

use bincode::{Decode, Encode};
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError};
use std::time::Duration;

use super::bootstrap::JoinRequest;
use super::error::{ChangeError, MembershipError};
use crate::model::NodeId;
use crate::raft::consensus::member::Member;
use crate::raft::consensus::types::Raft;

/// How long a membership change may take to commit. It needs up to two entries.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The leader's response to an operator's membership command that it did not reject: done, or to be
/// sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum ChangeStatus {
    Done,
    /// Leadership was transferred; send the command to the new leader.
    Transferred,
    /// The command is not complete; retry with the current leader.
    Retry,
}

fn member(join: &JoinRequest) -> Member {
    Member {
        peer: join.peer.clone(),
        http: join.http.clone(),
        incarnation: join.incarnation,
    }
}

/// Waits for a membership change, which never completes on a leader that has lost its quorum.
async fn await_change<T>(change: impl Future<Output = T>) -> Result<T, MembershipError> {
    let result = tokio::time::timeout(CHANGE_TIMEOUT, change).await;
    result.map_err(|_| MembershipError::ChangeTimeout)
}

/// Proposes a membership change and waits for it. It continues after a timeout, because cancelling
/// it between its two entries would leave a joint configuration.
pub(super) async fn change_members(
    raft: &Raft,
    change: ChangeMembers<NodeId, Member>,
    retain: bool,
) -> Result<Result<(), ChangeError>, MembershipError> {
    let raft = raft.clone();
    let task = tokio::spawn(async move { raft.change_membership(change, retain).await.map(drop) });
    Ok(await_change(task).await??)
}

pub(super) async fn add_learner(
    raft: &Raft,
    join: &JoinRequest,
) -> Result<ChangeStatus, MembershipError> {
    let added = await_change(raft.add_learner(join.id, member(join), false)).await?;
    status_of(added.map(drop))
}

/// Applies a membership change. Removed voters are not retained as learners.
pub(super) async fn apply_change(
    raft: &Raft,
    change: ChangeMembers<NodeId, Member>,
) -> Result<ChangeStatus, MembershipError> {
    status_of(change_members(raft, change, false).await?)
}

fn status_of(change: Result<(), ChangeError>) -> Result<ChangeStatus, MembershipError> {
    match change {
        Ok(()) => Ok(ChangeStatus::Done),
        Err(e) if is_retryable(&e) => Ok(ChangeStatus::Retry),
        Err(e) => Err(Box::new(e).into()),
    }
}

/// Returns whether a membership change failed without effect and can be retried: this node is not
/// the leader, it has not committed an entry of its term yet, or another change is in progress.
pub(crate) fn is_retryable(e: &ChangeError) -> bool {
    matches!(
        e.api_error(),
        Some(
            ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_)
                        | ChangeMembershipError::UncommittedLeaderLog(_)
                )
        )
    )
}
