//! A term of leadership: preparing it, driving the shard assigner and the scheduler, and ending it
//! by stepping down or transferring leadership.

pub(crate) mod check_report;
mod consistency_check;
mod feature_level_upgrade;
mod leader_loop;
pub(crate) mod leadership_transfer;
pub(crate) mod lost_attempt_watchdog;
mod notifier;
mod purge_finished_tasks;
mod recall_outdated_attempts;
mod schedule_planner;
pub(crate) mod scheduler;
pub(crate) mod scheduler_context;
pub(crate) mod scheduler_hooks;
mod step_down;
mod trigger_due_tasks;

use std::sync::Arc;

use super::common::node_context::NodeContext;
use super::common::node_health::LocalStatus;
use super::consensus::local_replica_handle::Replica;
use super::node_monitoring::Nodes;
use super::proposal::proposer::Proposer;
use super::shards::ShardContext;
use leadership_transfer::LeadershipTransfer;
use scheduler_hooks::SchedulerHooks;

/// The components that are active while this node is the leader.
pub(crate) struct Leader {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    nodes: Arc<Nodes>,
    shards: ShardContext,
    transfer: Arc<LeadershipTransfer>,
    scheduler: Arc<dyn SchedulerHooks>,
}

impl Leader {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        nodes: Arc<Nodes>,
        shards: ShardContext,
        transfer: Arc<LeadershipTransfer>,
    ) -> Leader {
        Leader {
            ctx: transfer.ctx.clone(),
            local,
            scheduler: transfer.scheduler.clone(),
            replica: transfer.replica.clone(),
            proposer: transfer.proposer.clone(),
            nodes,
            shards,
            transfer,
        }
    }
}
