//! The Raft metadata that is stored with a checkpoint.

use bincode::{Decode, Encode};
use openraft::StoredMembership;
use std::io;

use super::member::MembershipBytes;
use super::types::{LogId, PositionBytes, RaftMembership, from_position_bytes, position_bytes};
use crate::model::decode;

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

/// Decodes the Raft metadata stored with a checkpoint.
pub(crate) fn decode_metadata(bytes: &[u8]) -> io::Result<CheckpointMetadata> {
    decode(bytes).map_err(io::Error::other)
}
