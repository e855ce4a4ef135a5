//! The openraft type configuration, and conversions between openraft's types and their stored
//! forms.

use bincode::{Decode, Encode};
use bytes::Bytes;
use openraft::EntryPayload;
use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::vote::RaftLeaderId;
use std::fmt;

use super::member::{Member, MembershipBytes};
use super::state_machine::StateMachine;
use crate::log;
use crate::model::{CodecError, NodeId, Outcome, decode, encode};

openraft::declare_raft_types!(
    /// The openraft type configuration.
    pub(crate) Types:
        D = Payload,
        R = EntryOutcomes,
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
pub(crate) struct EntryOutcomes(pub(crate) Vec<Outcome>);

impl fmt::Display for EntryOutcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} outcomes", self.0.len())
    }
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
