//! A term of leadership: preparing it, driving the shard assigner and the scheduler, and ending it
//! by stepping down or transferring leadership.

pub(crate) mod check_report;
mod feature_level;
pub(crate) mod scheduler_context;
pub(crate) mod scheduler_hooks;
mod step_down;
mod term_loop;
pub(crate) mod transfer;

use std::sync::Arc;

use super::common::context::NodeContext;
use super::common::local_status::LocalStatus;
use super::consensus::replica::Replica;
use super::peers::Peers;
use super::proposal::proposer::Proposer;
use super::shards::ShardContext;
use scheduler_hooks::SchedulerHooks;
use transfer::LeadershipTransfer;

/// The components that are active while this node is the leader.
pub(crate) struct Leader {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    peers: Arc<Peers>,
    shards: ShardContext,
    transfer: Arc<LeadershipTransfer>,
    scheduler: Arc<dyn SchedulerHooks>,
}

impl Leader {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        peers: Arc<Peers>,
        shards: ShardContext,
        transfer: Arc<LeadershipTransfer>,
    ) -> Leader {
        Leader {
            ctx: transfer.ctx.clone(),
            local,
            scheduler: transfer.scheduler.clone(),
            replica: transfer.replica.clone(),
            proposer: transfer.proposer.clone(),
            peers,
            shards,
            transfer,
        }
    }
}
