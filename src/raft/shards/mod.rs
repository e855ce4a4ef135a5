//! Assigns shards to nodes and keeps them balanced.

pub(crate) mod assigner;
pub(crate) mod plan_shard_moves;

use std::sync::Arc;

use super::common::executor_hooks::ExecutorHooks;
use super::common::node_context::NodeContext;
use super::common::node_health::LocalStatus;
use super::consensus::local_replica_handle::Replica;
use super::node_monitoring::Nodes;

/// The components that shard assignment depends on.
pub(crate) struct ShardContext {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    nodes: Arc<Nodes>,
    executor: Arc<dyn ExecutorHooks>,
}

impl ShardContext {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        replica: Arc<Replica>,
        nodes: Arc<Nodes>,
        executor: Arc<dyn ExecutorHooks>,
    ) -> ShardContext {
        ShardContext {
            ctx: replica.ctx.clone(),
            local,
            replica,
            nodes,
            executor,
        }
    }
}
