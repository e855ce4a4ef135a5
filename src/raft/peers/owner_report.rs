//! Reports which node owns each shard, for operators. A node whose disk or state machine is stuck
//! has outdated assignments, so it asks the leader.

use super::Peers;
use super::heartbeat::CONTROL_TIMEOUT;
use crate::model::NodeId;
use crate::rpc::kind;

/// Owner (0 for none) and epoch, by shard number. The response to [`rpc_kind::OWNERS`].
pub(crate) type ShardOwners = Vec<(NodeId, u64)>;

impl Peers {
    /// The owners according to this node's state machine.
    pub(crate) fn applied_owners(&self) -> ShardOwners {
        self.replica.state.read(|state| {
            let shards = state.shards();
            shards
                .map(|(_, ownership)| (ownership.node, ownership.epoch.0.into()))
                .collect()
        })
    }

    /// Returns the current shard owners. A stalled node asks the leader, because its own state is
    /// out of date.
    pub(crate) async fn current_owners(&self) -> ShardOwners {
        if let Some(leader) = self.local.stall().and_then(|_| self.remote_leader())
            && let Ok(owners) = self
                .replica
                .request(leader, kind::OWNERS, &(), CONTROL_TIMEOUT)
                .await
        {
            return owners;
        }
        self.applied_owners()
    }
}
