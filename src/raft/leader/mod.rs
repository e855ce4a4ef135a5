//! Work that only the leader does, and leadership transfer.
//!
//! ```text
//! leader_loop.rs        runs the tasks below for the length of a term
//! triggers.rs           triggers due tasks
//! planner.rs            plans schedule occurrences
//! retention.rs          purges expired tasks and history
//! watchdog.rs           redispatches lost attempts
//! feature_level.rs      raises the cluster's feature level
//! consistency_check.rs  checks and repairs schedules, runs and tasks
//! transfer.rs           transfers leadership to another voter
//! ```

pub(crate) mod consistency_check;
mod feature_level;
mod leader_loop;
mod planner;
pub(crate) mod retention;
pub(crate) mod transfer;
mod triggers;
pub(crate) mod watchdog;

use std::sync::Arc;

use super::base::local_status::LocalStatus;
use super::base::node_context::NodeContext;
use super::consensus::replica::Replica;
use super::forward::Forwarder;
use super::nodes::Nodes;
use super::proposal::proposer::Proposer;
use super::shards::ShardContext;
use retention::Purger;
use transfer::LeadershipTransfer;
use watchdog::Watchdog;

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
