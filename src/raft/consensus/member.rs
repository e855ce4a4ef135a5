//! A member of the cluster, and the stored and displayed forms of a membership.

use bincode::{Decode, Encode};
use openraft::Membership;
use std::collections::{BTreeMap, BTreeSet};

use crate::model::{CodecError, NodeId, decode};

/// A member's addresses and incarnation (the random id of its data directory). The same node id
/// with another incarnation is a different node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Member {
    pub(crate) peer: String,
    pub(crate) http: String,
    pub(crate) incarnation: u128,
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
    pub(super) fn into_membership(self) -> Result<Membership<u64, Member>, CodecError> {
        if self.configs.is_empty() && self.nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(self.configs, self.nodes).map_err(|e| CodecError::Malformed(e.to_string()))
    }
}
