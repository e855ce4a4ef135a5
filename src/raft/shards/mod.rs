//! Assigns shards to nodes and keeps them balanced.

pub(crate) mod assigner;
pub(crate) mod plan;

use std::sync::Arc;

use super::common::context::NodeContext;
use super::common::executor_hooks::ExecutorHooks;
use super::common::local_status::LocalStatus;
use super::consensus::replica::Replica;
use super::peers::Peers;

/// The components that shard assignment depends on.
pub(crate) struct ShardContext {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    peers: Arc<Peers>,
    executor: Arc<dyn ExecutorHooks>,
}

impl ShardContext {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        replica: Arc<Replica>,
        peers: Arc<Peers>,
        executor: Arc<dyn ExecutorHooks>,
    ) -> ShardContext {
        ShardContext {
            ctx: replica.ctx.clone(),
            local,
            replica,
            peers,
            executor,
        }
    }
}
