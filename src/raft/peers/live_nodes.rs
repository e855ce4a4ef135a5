//! Lists the nodes that are available to deliver task attempts, so that a shard's owner can choose
//! where an attempt runs.

use std::collections::BTreeMap;

use super::Peers;
use crate::model::NodeId;
use crate::raft::common::executor_hooks::HandlerNames;

/// A node that is available to deliver task attempts on behalf of other nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LiveNode {
    pub node: NodeId,
    /// The number of task attempts running on the node divided by its capacity, from 0 to 1.
    pub load: f64,
    pub labels: BTreeMap<String, String>,
    /// Names of the in-process task handlers on this node, registered by the program that embeds
    /// horolog as a library.
    pub handlers: HandlerNames,
}

/// The leader and the available nodes, according to recent heartbeats.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LiveNodes {
    pub leader: Option<NodeId>,
    /// This node, plus every peer that is not draining and has responded to a heartbeat within the
    /// length of a dispatch lease. Ordered by id.
    pub live: Vec<LiveNode>,
}

impl Peers {
    /// Returns the other members that have reported lately, including those that are draining.
    pub(crate) fn responsive_peers(&self) -> Vec<NodeId> {
        let now = self.ctx.now();
        let lease = self.ctx.timing.waits().owner_lease();
        let is_responsive = |node: &NodeId| {
            let silence = self.registry.time_since_report(*node, now);
            *node != self.ctx.node && silence.is_some_and(|silence| silence < lease)
        };

        let members = self.replica.members().into_keys();
        members.filter(is_responsive).collect()
    }

    /// Returns the leader and the nodes that are available to deliver task attempts.
    pub(crate) fn live_nodes(&self) -> LiveNodes {
        let now = self.ctx.now();
        let lease = self.ctx.timing.waits().owner_lease();
        let live_node = |node: NodeId| {
            if node == self.ctx.node {
                return Some(LiveNode {
                    node,
                    load: self.executor.load(),
                    labels: self.labels.clone(),
                    handlers: self.handlers.clone(),
                });
            }
            let silent = self.registry.time_since_report(node, now)?;
            let (report, _) = self.registry.report(node)?;
            (silent < lease && !report.declines_shards).then(|| LiveNode {
                node,
                load: f64::from(report.load) / 1_000.0,
                labels: report.labels,
                handlers: report.handlers,
            })
        };
        LiveNodes {
            leader: self.replica.leader(),
            live: self
                .replica
                .members()
                .into_keys()
                .filter_map(live_node)
                .collect(),
        }
    }
}
