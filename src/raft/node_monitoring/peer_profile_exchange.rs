//! A peer's profile: its `raft.timing` setting and its stall state.
//!
//! The heartbeat format is frozen, so these travel in a separate request, which is sent only when a
//! heartbeat suggests that they have changed. `consensus/election_blackout.rs` explains how the
//! timing is used.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Nodes;
use super::heartbeat::{CONTROL_TIMEOUT, Heartbeat};
use crate::model::{Boot, Level, NodeId};
use crate::raft::common::node_health::Stall;
use crate::raft::common::timing_profiles::Timing;
use crate::raft::peer_rpc::{CallError, rpc_kind};

/// The suffix of the error that every released version returns for an RPC kind that it does not
/// implement. Must not change.
const UNKNOWN_KIND: &str = "is unknown here";

/// A node's timing setting and stall state. The response to [`rpc_kind::PROFILE`].
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
pub(crate) struct NodeProfile {
    boot: Boot,
    /// The node's `raft.timing`, or `None` for an older release that does not report it.
    pub(crate) timing: Option<Timing>,
    /// The Raft term in which the node is the leader, or `None` if it is not leading.
    leads: Option<u64>,
    pub(crate) stall: Option<Stall>,
    /// Whether the node takes work only if no healthy node is left; see `LocalStatus::is_standby`.
    pub(crate) standby: bool,
}

/// The latest timing setting and stall state of each peer.
#[derive(Default)]
pub(super) struct PeerProfiles(Mutex<BTreeMap<NodeId, NodeProfile>>);

impl PeerProfiles {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeProfile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Nodes {
    pub(crate) fn own_profile(&self) -> NodeProfile {
        NodeProfile {
            boot: self.ctx.boot,
            timing: Some(self.ctx.timing),
            leads: self.replica.leader_term(),
            stall: self.local.stall(),
            standby: self.local.is_standby(),
        }
    }

    /// Returns the latest known timing setting and stall state of any node, including this one.
    pub(crate) fn profile(&self, id: NodeId) -> Option<NodeProfile> {
        match id == self.ctx.node {
            true => Some(self.own_profile()),
            false => self.profiles.lock().get(&id).copied(),
        }
    }

    /// Fetches a peer's timing setting and stall state again if its heartbeat response suggests a
    /// change.
    pub(super) async fn refresh_profile(&self, id: NodeId, response: &Heartbeat) {
        let boot = response.report.boot;
        let known = self.profile(id).filter(|known| known.boot == boot);
        let outdated = known.is_none_or(|known| {
            let new_term =
                response.wants_lease_or_leads && known.leads != Some(self.replica.term());
            let degraded =
                response.report.declines_shards || known.stall.is_some() || known.standby;
            known.timing.is_some() && (new_term || degraded)
        });
        let profile = match outdated {
            true => self.fetch_profile(id, boot).await,
            false => known,
        };
        let Some(profile) = profile else { return };
        self.profiles.lock().insert(id, profile);
        let Some(timing) = profile.timing else { return };
        if known.is_none() && timing != self.ctx.timing {
            tracing::warn!(
                "raft.timing differs: node {id} uses {}, this node uses {}; leases follow the \
                 leader's setting until all nodes agree",
                timing.name(),
                self.ctx.timing.name()
            );
        }
        if let Some(term) = profile.leads {
            self.replica
                .vote_hold
                .set_timing(term, self.lease_bound(timing));
        }
    }

    async fn fetch_profile(&self, id: NodeId, boot: Boot) -> Option<NodeProfile> {
        match self
            .replica
            .request(id, rpc_kind::PROFILE, &(), CONTROL_TIMEOUT)
            .await
        {
            Ok(profile) => Some(profile),
            Err(CallError::Failed { reason: why, .. }) if why.ends_with(UNKNOWN_KIND) => {
                Some(NodeProfile {
                    boot,
                    ..NodeProfile::default()
                })
            }
            Err(_) => None,
        }
    }

    /// Returns whether any member may run an older release, which uses its own `raft.timing` for
    /// leases instead of the leader's.
    pub(crate) fn has_legacy_member(&self) -> bool {
        let unreported = |id| self.profile(id).is_none_or(|known| known.timing.is_none());
        !self.replica.apply_ctx.levels.allows(Level::SAFETY)
            && self.replica.members().into_keys().any(unreported)
    }

    /// Returns the timing profile that bounds how long any shard owner's dispatch lease can last,
    /// given that the leader uses the profile `leader`.
    pub(crate) fn lease_bound(&self, leader: Timing) -> Timing {
        match leader != Timing::SLOWEST && self.has_legacy_member() {
            true => Timing::SLOWEST,
            false => leader,
        }
    }

    /// Passes a dispatch lease granted by `leader` on to this node's executor. The lease starts at
    /// the monotonic time `contact`. Its length comes from the leader's timing profile, not this
    /// node's.
    pub(super) fn accept_lease(&self, (leader, boot): (NodeId, Boot), contact: Duration) {
        let own = self.ctx.timing;
        let known = self.profile(leader).filter(|known| known.boot == boot);
        let granted = known.map_or(Timing::FASTEST, |known| known.timing.unwrap_or(own));
        // The dispatch lease must end at `contact` plus the leader's lease length. The executor
        // adds this node's own lease length to the start, and the two lengths may differ. So shift
        // the start by the difference.
        if let Some(start) = (contact + granted.owner_lease()).checked_sub(own.owner_lease()) {
            self.executor.renew_lease(start);
        }
    }

    /// Returns the shorter of this node's and the leader's heartbeat interval, so that the leases
    /// that the leader grants are renewed in time.
    pub(super) fn heartbeat_interval(&self) -> Duration {
        let own = self.ctx.timing.heartbeat();
        let leader = self
            .replica
            .leader()
            .and_then(|id| self.profile(id)?.timing);
        leader.map_or(own, |timing| own.min(timing.heartbeat()))
    }
}
