//! Errors of membership changes and bootstrap. The messages are written for operators.

use openraft::errors::{ClientWriteError, RaftError};
use tokio::task::JoinError;

use crate::model::NodeId;
use crate::raft::consensus::types::Types;
use crate::raft::leader::transfer::SuccessorLagging;
use crate::rpc::CallError;

/// openraft's error for a membership change.
pub(super) type ChangeError = RaftError<Types, ClientWriteError<Types>>;

/// The cluster knows this node id with a different data directory, typically because the node's
/// disk was wiped.
///
/// Peers that speak version 1 of the peer protocol, including older releases, recognise this error
/// by the phrase "a disk that was wiped must not vote", so that phrase must not change.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {0} is known with another data directory: a disk that was wiped must not vote under its \
     old id. Give back the old directory, or start with a new --id and --join; then remove the \
     old node from the cluster"
)]
pub struct WipedNode(pub(crate) NodeId);

/// Why a node with an empty data directory cannot become a member.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error("--cluster does not list this node ({0})")]
    NotListed(NodeId),
    #[error(transparent)]
    Wiped(#[from] WipedNode),
    /// A peer refused the connection, with this message.
    #[error("{0}")]
    Rejected(String),
    #[error("gave up waiting for the other nodes")]
    BootstrapTimeout,
    #[error("gave up joining")]
    JoinTimeout,
}

/// Why a change of the members, their addresses or the leader failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MembershipError {
    #[error("Raft is not running yet")]
    NotRunning,
    #[error("no leader is known at the moment; try again")]
    NoLeader,
    #[error("no leader is known at the moment")]
    NoLeaderForAddressChange,
    #[error("no leader is known")]
    NoLeaderAfterTransfer,
    #[error("leadership kept changing; check `cluster status`")]
    UnstableLeadership,
    #[error("a leader or membership change is in progress; try again")]
    ChangeInProgress,
    #[error("the change was not committed in time, but may still be: check `cluster status`")]
    ChangeTimeout,

    #[error("node {0} is not a member")]
    NotMember(NodeId),
    #[error("node {id} at {peer} belongs to another cluster already")]
    OtherCluster { id: NodeId, peer: String },
    #[error(transparent)]
    Wiped(#[from] WipedNode),
    #[error("node {0} is the only voter and holds all the data; add another voter first")]
    OnlyVoter(NodeId),
    #[error(
        "only {reachable} of the {remaining} remaining voters would be reachable, but a quorum \
         needs {needed}; restart a node or add one first"
    )]
    WouldLoseQuorum {
        reachable: usize,
        remaining: usize,
        needed: usize,
    },
    #[error("the replacement needs a different id, because it has a different data directory")]
    ReplacementHasSameId,
    #[error("{source}; node {old} is still a member; repeat the command once node {new} responds")]
    ReplacementUnreachable {
        old: NodeId,
        new: NodeId,
        source: CallError,
    },

    #[error("node {0} is not a voter")]
    NotVoter(NodeId),
    #[error("node {0} is not responding")]
    NotResponding(NodeId),
    #[error("node {0} is drained, stalled or about to stop")]
    DeclinesLeadership(NodeId),
    #[error("no other voter is reachable")]
    NoSuccessor,
    #[error(transparent)]
    SuccessorLagging(#[from] SuccessorLagging),
    #[error("leadership was not transferred in time; check `cluster status`")]
    TransferTimeout,
    #[error(transparent)]
    TransferTask(#[from] JoinError),

    #[error(transparent)]
    Raft(#[from] Box<ChangeError>),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{0}; the change may have taken effect: check `cluster status`")]
    OutcomeUnknown(#[source] CallError),
    /// The node that the request was forwarded to failed with this message.
    #[error("{0}")]
    Remote(String),
}

impl MembershipError {
    /// Converts the failure of a request to the leader.
    pub(super) fn from_leader_call(error: CallError) -> MembershipError {
        match error {
            // Raft keeps naming a dead leader until the next one is elected.
            CallError::Unsent { .. } => MembershipError::NoLeader,
            CallError::Lost { .. } => MembershipError::OutcomeUnknown(error),
            CallError::Failed { .. } | CallError::Rejected { .. } => MembershipError::Call(error),
        }
    }
}

/// Why a node was not drained.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DrainError {
    #[error("node {0} is not in this cluster")]
    NotMember(NodeId),
    #[error("the node still owns shards and keeps draining; check that another node can take them")]
    Timeout,
    #[error(transparent)]
    Call(#[from] CallError),
    /// The node that was asked to drain returned this error message.
    #[error("{0}")]
    Remote(String),
}
