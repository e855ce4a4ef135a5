//! Determines, from leases and reports, which nodes may receive shards and which must lose them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::ShardAssigner;
use crate::model::{Boot, NodeId};
use crate::raft::common::timing::TimingProfile;
use crate::raft::peers::owner_leases::OwnerLeaseRequest;
use crate::raft::shards::plan::{self, OwnerCandidate};
use crate::state::Ownership;

/// A node that lags by more than this many entries gets no new shards.
const MAX_LAG_ENTRIES: u64 = 10_000;

/// The leader's assessment of a node as a shard owner.
#[derive(Clone, Debug)]
pub(super) struct OwnerStatus {
    /// How many times the node has started, as reported in a recent request for a dispatch lease.
    /// An increase reveals a restart.
    pub(super) boot: Option<Boot>,
    /// Whether the node holds a dispatch lease (the time-limited right to start attempts), as far
    /// as the leader knows.
    pub(super) has_lease: bool,
    /// Whether the node's dispatch lease has certainly expired, so that it starts no more attempts
    /// and its shards can be reassigned.
    pub(super) lease_expired: bool,
    pub(super) draining: bool,
    /// The node may receive more shards.
    pub(super) eligible: bool,
    /// The node has a full disk or a recent stall, and takes shards only if no other node does.
    pub(super) standby: bool,
    pub(super) load: f64,
}

impl ShardAssigner<'_> {
    /// Returns each node's fitness to own shards. Covers members, current shard owners, and removed
    /// nodes with unfinished attempts.
    pub(super) fn owner_statuses(&self, owned: &[Ownership]) -> BTreeMap<NodeId, OwnerStatus> {
        let owners = owned
            .iter()
            .map(|ownership| ownership.node)
            .filter(|node| *node != 0);
        let members = self.deps.replica.members().into_keys();
        let removed = self.removed.iter().copied();
        let nodes: BTreeSet<NodeId> = owners.chain(members).chain(removed).collect();
        let voters = self.deps.replica.voters();
        let status = |node: NodeId| (node, self.owner_status(node, voters.contains(&node)));
        nodes.into_iter().map(status).collect()
    }

    fn owner_status(&self, node: NodeId, voter: bool) -> OwnerStatus {
        let deps = self.deps;
        let ctx = &self.deps.ctx;
        let now = ctx.now();
        let timing = deps.peers.lease_bound(ctx.timing.waits());
        if node == ctx.node {
            let draining = deps.local.declines_shards();
            return OwnerStatus {
                boot: Some(ctx.boot),
                has_lease: true,
                lease_expired: false,
                draining,
                eligible: voter && !draining,
                standby: voter && deps.local.is_standby(),
                load: deps.executor.load(),
            };
        }
        let request = deps.peers.leases.last_request(node);
        let contact = request.as_ref().and_then(|request| request.contact);
        let has_lease = contact.is_some_and(|at| now < at + timing.owner_lease());
        let lease_expired = match contact {
            Some(at) => now >= at + timing.owner_timeout(),
            None => now >= self.lease_deadline(node),
        };
        // After a leadership transfer, the node may still hold a dispatch lease from the previous
        // leader that lasts longer than this leader's leases, so wait for that one to expire too.
        let lease_expired = lease_expired
            && (self.prior_leases_expired
                || now >= self.term_start + TimingProfile::SLOWEST.lease_with_margin());
        let fresh =
            |request: &&OwnerLeaseRequest| now.saturating_sub(request.at) < timing.owner_timeout();
        let report = request
            .as_ref()
            .filter(fresh)
            .map(|request| &request.report);
        let draining =
            report.is_some_and(|report| report.declines_shards) || deps.peers.blames_link_on(node);
        let behind = |applied: u64| deps.replica.applied() > applied + MAX_LAG_ENTRIES;
        let able = voter && has_lease && report.is_some_and(|report| !behind(report.applied));
        OwnerStatus {
            boot: report.map(|report| report.boot),
            has_lease,
            lease_expired,
            draining,
            eligible: able && !draining,
            standby: able && deps.peers.profile(node).is_some_and(|peer| peer.standby),
            load: report.map_or(0.0, |report| f64::from(report.load) / 1_000.0),
        }
    }

    /// For a node to which this leader has granted no dispatch lease, returns the time by which any
    /// lease from an earlier leader has certainly expired.
    fn lease_deadline(&self, node: NodeId) -> Duration {
        let timing = self.deps.peers.lease_bound(self.deps.ctx.timing.waits());
        if self.prior_leases_expired && self.was_silent(node) {
            self.term_start + timing.lease_margin()
        } else {
            self.term_start + timing.owner_timeout()
        }
    }

    /// Returns whether the node had already been silent for a full dispatch lease duration when
    /// this leader's term started, judging by its last status report. If so, the leader may be able
    /// to reassign its shards sooner.
    pub(super) fn was_silent(&self, node: NodeId) -> bool {
        let now = self.deps.ctx.now();
        let lease = self.deps.ctx.timing.waits().owner_lease();
        let silent = self.deps.peers.registry.time_since_report(node, now);
        silent.is_some_and(|silent| silent >= now.saturating_sub(self.term_start) + lease)
    }

    /// Updates the exponential moving average of each node's load.
    pub(super) fn update_loads(&mut self, statuses: &BTreeMap<NodeId, OwnerStatus>) {
        let now = self.deps.ctx.now();
        let elapsed = now.saturating_sub(self.last_run).as_secs_f64();
        let weight = (elapsed / plan::LOAD_AVERAGE_WINDOW.as_secs_f64()).min(1.0);
        self.last_run = now;
        self.loads.retain(|node, _| statuses.contains_key(node));
        for (node, status) in statuses {
            let load = self.loads.entry(*node).or_insert(status.load);
            *load += (status.load - *load) * weight;
        }
    }

    /// Returns the nodes that may receive shards: the healthy ones or, if there are none, those
    /// with a full disk or a recent stall.
    pub(super) fn candidates(
        &self,
        statuses: &BTreeMap<NodeId, OwnerStatus>,
    ) -> Vec<OwnerCandidate> {
        let any_healthy = statuses.values().any(|status| status.eligible);
        let receivers = statuses
            .iter()
            .filter(|(_, status)| status.eligible || (status.standby && !any_healthy));
        receivers
            .map(|(node, status)| OwnerCandidate {
                node: *node,
                load: self.loads.get(node).copied().unwrap_or(status.load),
            })
            .collect()
    }
}
