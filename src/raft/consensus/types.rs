//! The openraft type configuration, and conversions between openraft's types and their stored
//! forms.

use bincode::{Decode, Encode};
use bytes::Bytes;
use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership, StoredMembership};
use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

use super::state_machine::StateMachine;
use crate::log;
use crate::model::{CodecError, NodeId, Outcome, decode, encode};

openraft::declare_raft_types!(
    /// The openraft type configuration.
    pub(crate) Types:
        D = Payload,
        R = Reply,
        Node = Member,
        AsyncRuntime = crate::raft::common::runtime::Runtime,
);

pub(crate) type Raft = openraft::Raft<Types, StateMachine>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type Entry = EntryOf<Types>;
pub(crate) type RaftMembership = StoredMembershipOf<Types>;
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;

/// The payload of a Raft log entry: an encoded `LogBatch` of events. The same bytes are stored,
/// replicated and applied.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Payload(pub(crate) Bytes);

impl Payload {
    /// Stands in for a payload that was left in the log. No encoded batch is empty.
    pub(super) const UNLOADED: Payload = Payload(Bytes::new());
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The state machine's response to applying a log entry: one outcome for each event in the entry.
#[derive(Debug, Default)]
pub(crate) struct Reply(pub(crate) Vec<Outcome>);

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} outcomes", self.0.len())
    }
}

/// A member's addresses and incarnation (the random id of its data directory). The same node id
/// with another incarnation is a different node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Member {
    pub(crate) peer: String,
    pub(crate) http: String,
    pub(crate) incarnation: u128,
}

pub(crate) fn position(id: &LogId) -> log::LogPosition {
    let leader = id.committed_leader_id();
    log::LogPosition {
        term: leader.term,
        node: leader.node_id,
        index: id.index(),
    }
}

pub(crate) fn log_id(at: log::LogPosition) -> LogId {
    LogId::new(
        LeaderId {
            term: at.term,
            node_id: at.node,
        },
        at.index,
    )
}

/// The serialised form of a vote.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct VoteBytes {
    term: u64,
    node: NodeId,
    committed: bool,
}

impl From<&Vote> for VoteBytes {
    fn from(vote: &Vote) -> VoteBytes {
        VoteBytes {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<VoteBytes> for Vote {
    fn from(vote: VoteBytes) -> Vote {
        Vote {
            leader_id: RaftLeaderId::new(vote.term, vote.node),
            committed: vote.committed,
        }
    }
}

/// The serialised form of a log id: term, leader and index.
pub(crate) type PositionBytes = (u64, NodeId, u64);

pub(crate) fn position_bytes(id: &LogId) -> PositionBytes {
    let at = position(id);
    (at.term, at.node, at.index)
}

pub(crate) fn from_position_bytes((term, node, index): PositionBytes) -> LogId {
    log_id(log::LogPosition { term, node, index })
}

/// The serialised form of a membership.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct MembershipBytes {
    configs: Vec<BTreeSet<NodeId>>,
    nodes: BTreeMap<NodeId, Member>,
}

impl From<&Membership<u64, Member>> for MembershipBytes {
    fn from(membership: &Membership<u64, Member>) -> MembershipBytes {
        MembershipBytes {
            configs: membership.get_joint_config().clone(),
            nodes: membership
                .nodes()
                .map(|(id, node)| (*id, node.clone()))
                .collect(),
        }
    }
}

/// A membership log entry, decoded for display.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct MembershipView {
    /// The voters. There are two sets during joint consensus.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// All nodes, including learners.
    pub nodes: BTreeMap<NodeId, MemberAddresses>,
}

/// The addresses of one member, for display.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct MemberAddresses {
    pub peer: String,
    pub http: String,
}

/// Decodes the payload of a membership entry.
///
/// # Errors
/// The payload is malformed.
pub fn decode_membership(payload: &[u8]) -> Result<MembershipView, CodecError> {
    let MembershipBytes { configs, nodes } = decode(payload)?;
    let addresses = |(id, member): (NodeId, Member)| {
        let Member { peer, http, .. } = member;
        (id, MemberAddresses { peer, http })
    };
    Ok(MembershipView {
        voters: configs,
        nodes: nodes.into_iter().map(addresses).collect(),
    })
}

impl MembershipBytes {
    fn into_membership(self) -> Result<Membership<u64, Member>, CodecError> {
        if self.configs.is_empty() && self.nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(self.configs, self.nodes).map_err(|e| CodecError::Malformed(e.to_string()))
    }
}

/// The Raft metadata stored with a checkpoint: the last applied log id and the membership.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct CheckpointMetadata {
    pub(crate) applied: Option<PositionBytes>,
    pub(crate) members_at: Option<PositionBytes>,
    pub(crate) members: Option<MembershipBytes>,
}

impl CheckpointMetadata {
    pub(crate) fn new(applied: Option<&LogId>, members: &RaftMembership) -> CheckpointMetadata {
        CheckpointMetadata {
            applied: applied.map(position_bytes),
            members_at: members.log_id().as_ref().map(position_bytes),
            members: Some(members.membership().into()),
        }
    }

    pub(crate) fn applied(&self) -> Option<LogId> {
        self.applied.map(from_position_bytes)
    }

    pub(crate) fn members(&self) -> RaftMembership {
        let members = self
            .members
            .clone()
            .and_then(|members| members.into_membership().ok());
        let at = self.members_at.map(from_position_bytes);
        members.map_or_else(RaftMembership::default, |members| {
            StoredMembership::new(at, members)
        })
    }
}

/// Converts an openraft entry to its stored form.
pub(crate) fn to_log(entry: &Entry) -> log::Entry {
    let at = position(&entry.log_id);
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => (log::LogEntryKind::Blank, Bytes::new()),
        EntryPayload::Normal(payload) => (log::LogEntryKind::Batch, payload.0.clone()),
        EntryPayload::Membership(membership) => (
            log::LogEntryKind::Membership,
            encode(&MembershipBytes::from(membership)).into(),
        ),
    };
    log::Entry { at, kind, payload }
}

/// The inverse of [`to_log`].
pub(crate) fn from_log(entry: log::Entry) -> Result<Entry, CodecError> {
    let payload = match entry.kind {
        log::LogEntryKind::Blank => EntryPayload::Blank,
        log::LogEntryKind::Batch => EntryPayload::Normal(Payload(entry.payload)),
        log::LogEntryKind::Membership => {
            EntryPayload::Membership(decode::<MembershipBytes>(&entry.payload)?.into_membership()?)
        }
    };
    Ok(Entry {
        log_id: log_id(entry.at),
        payload,
    })
}

/// Decodes the Raft metadata stored with a checkpoint.
pub(crate) fn decode_metadata(bytes: &[u8]) -> io::Result<CheckpointMetadata> {
    decode(bytes).map_err(io::Error::other)
}
