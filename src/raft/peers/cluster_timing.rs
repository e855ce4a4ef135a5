//! Follows the cluster's replicated timing, and carries the leader's timing to the followers.

use std::time::Duration;

use super::Peers;
use super::heartbeat::{Heartbeat, TimedHeartbeat};
use crate::model::{Level, NodeId};
use crate::raft::common::node_timing::{NodeTiming, PROMISE_TIME};
use crate::raft::common::timing::TimingProfile;

impl Peers {
    /// Moves this node towards the cluster's timing. `reported` is the replicated timing that the
    /// previous call saw.
    pub(super) fn follow_cluster_timing(&self, reported: &mut Option<TimingProfile>) {
        let apply_ctx = &self.replica.apply_ctx;
        let timing = &self.ctx.timing;
        // Read the level first: it is published after the timing that the same entry sets.
        let is_new =
            self.replica.index_at_startup() == 0 && apply_ctx.levels.will_start_at(Level::SCALE);
        let replicated = apply_ctx.summary.timing();
        let target = NodeTiming::target(timing.setting, replicated, is_new);
        timing.advance(target, self.ctx.now());
        let changed = std::mem::replace(reported, replicated) != replicated;
        match (replicated.filter(|_| changed), timing.setting) {
            (Some(timing), Some(setting)) if setting != timing => tracing::warn!(
                "raft.timing is {setting}, but this node follows the cluster's timing, {timing}; \
                 remove the setting, or run `horolog cluster timing {setting}`"
            ),
            (Some(timing), _) => tracing::info!("the cluster's timing is {timing}"),
            (None, _) => {}
        }
    }

    /// Responds to a heartbeat from a peer that takes the length of its lease from the response.
    pub(crate) fn handle_timed_heartbeat(&self, from: NodeId, ping: Heartbeat) -> TimedHeartbeat {
        let lease = self.ctx.timing.leases();
        let bound = self.lease_bound(self.ctx.timing.waits());
        TimedHeartbeat {
            heartbeat: self.respond_to_heartbeat(from, ping, Some(lease)),
            lease,
            promise: self.replica.leader_term().map(|term| (term, bound)),
            checkpoints_lag: self.replica.apply_ctx.dirty.is_lagging(),
        }
    }

    /// Responds to a heartbeat from a peer that assumes leases as long as this node's
    /// `raft.timing`. It gets none if the cluster's are shorter.
    pub(crate) fn handle_heartbeat(&self, from: NodeId, ping: Heartbeat) -> Heartbeat {
        let assumed = NodeTiming::unreplicated(self.ctx.timing.setting).profile();
        let lease = Some(assumed).filter(|assumed| *assumed <= self.ctx.timing.leases());
        self.respond_to_heartbeat(from, ping, lease)
    }

    /// Returns whether peer `id` is known to implement `rpc_kind::TIMED_PING`.
    pub(super) fn supports_timed_ping(&self, id: NodeId) -> bool {
        self.replica.apply_ctx.levels.allows(Level::SCALE)
            || (self.registry.report(id)).is_some_and(|(report, _)| report.level >= Level::SCALE)
    }

    /// Records the timing in the response to a heartbeat that was sent to `from` at `sent`.
    pub(super) fn accept_promise(&self, from: NodeId, response: &TimedHeartbeat, sent: Duration) {
        if let Some((term, timing)) = response.promise {
            let hold = &self.replica.vote_hold;
            hold.record_promise((term, from), timing, sent + PROMISE_TIME);
        }
    }
}
