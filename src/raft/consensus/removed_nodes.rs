//! Tracks nodes removed from the membership, so that their requests can be rejected even without a
//! leader.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::types::RaftMembership;
use crate::model::NodeId;

/// The node id and incarnation (data directory id) of each node removed by an entry applied since
/// startup.
#[derive(Default)]
pub(crate) struct RemovedNodes(Mutex<BTreeSet<(NodeId, u128)>>);

impl RemovedNodes {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<(NodeId, u128)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a committed membership change.
    pub(super) fn record_change(&self, before: &RaftMembership, after: &RaftMembership) {
        let nodes = |membership: &RaftMembership| -> BTreeSet<(NodeId, u128)> {
            let nodes = membership.nodes();
            nodes.map(|(id, node)| (*id, node.incarnation)).collect()
        };
        let before = nodes(before);
        let after = nodes(after);
        let mut removed = self.lock();
        removed.extend(before);
        removed.retain(|node| !after.contains(node));
    }

    pub(crate) fn contains(&self, node: (NodeId, u128)) -> bool {
        self.lock().contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::consensus::member::Member;
    use openraft::Membership;
    use std::collections::BTreeMap;

    #[test]
    fn tracks_removed_nodes_by_incarnation() {
        let members = |ids: &[(NodeId, u128)]| {
            let node = |(id, incarnation): &(NodeId, u128)| {
                let member = Member {
                    incarnation: *incarnation,
                    ..Member::default()
                };
                (*id, member)
            };
            let nodes: BTreeMap<NodeId, Member> = ids.iter().map(node).collect();
            let voters = vec![nodes.keys().copied().collect()];
            RaftMembership::new(None, Membership::new(voters, nodes).unwrap())
        };
        let removed = RemovedNodes::default();
        let three = members(&[(1, 1), (2, 2), (3, 3)]);
        let two = members(&[(1, 1), (2, 2)]);
        removed.record_change(&three, &two);
        assert!(removed.contains((3, 3)) && !removed.contains((2, 2)));
        assert!(
            !removed.contains((3, 4)),
            "another incarnation is another node"
        );
        removed.record_change(&two, &three);
        assert!(!removed.contains((3, 3)), "the node was added again");
    }
}
