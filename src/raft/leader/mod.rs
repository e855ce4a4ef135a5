//! Work that only the leader does, and leadership transfer.
//!
//! ```text
//! leader_loop.rs            runs the tasks below for the length of a term
//! trigger_due_tasks.rs      triggers due tasks
//! schedule_planner.rs       plans schedule occurrences
//! notifier.rs               evaluates notification rules
//! purge_finished_tasks.rs   purges expired tasks and history
//! lost_attempt_watchdog.rs  redispatches lost attempts
//! recall_outdated_attempts.rs  recalls attempts after a change of policy
//! feature_level_upgrade.rs  raises the cluster's feature level
//! consistency_check.rs      checks and repairs schedules, runs and tasks
//! step_down.rs              decides when this node is unfit to lead
//! leadership_transfer.rs    transfers leadership to another voter
//! ```

pub(crate) mod consistency_check;
mod feature_level_upgrade;
mod leader_loop;
pub(crate) mod leadership_transfer;
pub(crate) mod lost_attempt_watchdog;
mod notifier;
pub(crate) mod purge_finished_tasks;
mod recall_outdated_attempts;
mod schedule_planner;
mod step_down;
mod trigger_due_tasks;

use std::sync::Arc;

use super::common::node_context::NodeContext;
use super::common::node_health::LocalStatus;
use super::consensus::local_replica_handle::Replica;
use super::forwarding::Forwarder;
use super::node_monitoring::Nodes;
use super::proposal::proposer::Proposer;
use super::shards::ShardContext;
use leadership_transfer::LeadershipTransfer;
use lost_attempt_watchdog::Watchdog;
use purge_finished_tasks::Purger;

/// The components that are active while this node is the leader.
pub(crate) struct Leader {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    nodes: Arc<Nodes>,
    forward: Arc<Forwarder>,
    shards: ShardContext,
    transfer: Arc<LeadershipTransfer>,
    pub(crate) purger: Purger,
    pub(crate) watchdog: Watchdog,
}

impl Leader {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        nodes: Arc<Nodes>,
        forward: Arc<Forwarder>,
        shards: ShardContext,
        transfer: Arc<LeadershipTransfer>,
        purger: Purger,
        watchdog: Watchdog,
    ) -> Leader {
        Leader {
            ctx: transfer.ctx.clone(),
            local,
            replica: transfer.replica.clone(),
            proposer: transfer.proposer.clone(),
            nodes,
            forward,
            shards,
            transfer,
            purger,
            watchdog,
        }
    }
}
