//! A peer's profile: its `raft.timing` setting and its stall state.
//!
//! The heartbeat format is frozen, so these travel in a separate request, which is sent only when a
//! heartbeat suggests that they have changed. The setting matters only until the cluster replicates
//! its timing.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Peers;
use super::heartbeat::{CONTROL_TIMEOUT, Heartbeat};
use crate::model::{Boot, Level, NodeId};
use crate::raft::common::node_timing::NodeTiming;
use crate::raft::common::stall::Stall;
use crate::raft::common::timing::{Timing, TimingProfile};
use crate::rpc::kind;

/// A node's timing setting and stall state. The response to [`rpc_kind::PROFILE`].
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
pub(crate) struct NodeProfile {
    boot: Boot,
    /// The node's `raft.timing`, or `None` for an older release that does not report it.
    pub(crate) timing: Option<Timing>,
    /// The Raft term in which the node is the leader, or `None` if it is not leading.
    leads: Option<u64>,
    pub(crate) stall: Option<ProfileStall>,
    /// Whether the node takes work only if no healthy node is left; see `LocalStatus::is_standby`.
    pub(crate) standby: bool,
}

/// The kinds of stall that every release can decode. Health reports carry the exact kind.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) enum ProfileStall {
    DiskFull,
    Append,
    Apply,
}

impl From<Stall> for ProfileStall {
    fn from(stall: Stall) -> ProfileStall {
        match stall {
            Stall::DiskFull => ProfileStall::DiskFull,
            Stall::Append | Stall::SlowDisk => ProfileStall::Append,
            Stall::Apply
            | Stall::Lagging
            | Stall::Commit
            | Stall::Network { .. }
            | Stall::Descriptors { .. }
            | Stall::Hung(_) => ProfileStall::Apply,
        }
    }
}

impl From<ProfileStall> for Stall {
    fn from(stall: ProfileStall) -> Stall {
        match stall {
            ProfileStall::DiskFull => Stall::DiskFull,
            ProfileStall::Append => Stall::Append,
            ProfileStall::Apply => Stall::Apply,
        }
    }
}

/// The latest timing setting and stall state of each peer.
#[derive(Default)]
pub(super) struct PeerProfiles(Mutex<BTreeMap<NodeId, NodeProfile>>);

impl PeerProfiles {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeProfile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peers {
    fn own_setting(&self) -> Timing {
        NodeTiming::unreplicated(self.ctx.timing.setting)
    }

    pub(crate) fn own_profile(&self) -> NodeProfile {
        NodeProfile {
            boot: self.ctx.boot,
            timing: Some(self.own_setting()),
            leads: self.replica.leader_term(),
            stall: self.local.stall().map(ProfileStall::from),
            standby: self.local.is_standby(),
        }
    }

    /// Returns the latest known timing setting and stall state of any node, including this one.
    pub(crate) fn profile(&self, id: NodeId) -> Option<NodeProfile> {
        if id == self.ctx.node {
            Some(self.own_profile())
        } else {
            self.profiles.lock().get(&id).copied()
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
        let profile = if outdated {
            self.fetch_profile(id, boot).await
        } else {
            known
        };
        let Some(profile) = profile else { return };
        self.profiles.lock().insert(id, profile);
        let Some(timing) = profile.timing else { return };
        let timing = timing.profile();
        let own = self.own_setting().profile();
        // A cluster that is about to start at the newest level replicates its timing at once.
        let levels = &self.replica.apply_ctx.levels;
        let is_unreplicated = levels.supported().min(response.report.level) < Level::SCALE
            || (Level::TASKS..Level::SCALE).contains(&levels.current());
        if known.is_none() && timing != own && is_unreplicated {
            tracing::warn!(
                "raft.timing differs: node {id} uses {timing}, this node uses {own}; leases follow \
                 the leader's setting until all nodes agree"
            );
        }
        // A leader that cannot replicate the timing keeps its setting for the whole term.
        if let Some(term) = profile.leads
            && response.report.level < Level::SCALE
        {
            let hold = &self.replica.vote_hold;
            hold.record_promise((term, id), self.lease_bound(timing), Duration::MAX);
        }
    }

    async fn fetch_profile(&self, id: NodeId, boot: Boot) -> Option<NodeProfile> {
        match self
            .replica
            .request(id, kind::PROFILE, &(), CONTROL_TIMEOUT)
            .await
        {
            Ok(profile) => Some(profile),
            Err(error) if error.is_unsupported() => Some(NodeProfile {
                boot,
                ..NodeProfile::default()
            }),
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
    pub(crate) fn lease_bound(&self, leader: TimingProfile) -> TimingProfile {
        if leader != TimingProfile::SLOWEST && self.has_legacy_member() {
            TimingProfile::SLOWEST
        } else {
            leader
        }
    }

    /// Returns the profile of a dispatch lease whose grant does not state one: the setting of the
    /// leader, or the fastest profile until that is known.
    pub(super) fn assumed_lease(&self, leader: NodeId, boot: Boot) -> TimingProfile {
        match self.profile(leader).filter(|known| known.boot == boot) {
            Some(known) => known.timing.unwrap_or(self.own_setting()).profile(),
            None => TimingProfile::FASTEST,
        }
    }

    /// Returns the interval between heartbeats. While each node has its own timing, it is no longer
    /// than the leader's, so that the leases that the leader grants are renewed in time.
    pub(super) fn heartbeat_interval(&self) -> Duration {
        let own = self.ctx.timing.leases();
        let is_replicated = self.replica.apply_ctx.summary.timing().is_some();
        let leader = self.replica.leader().filter(|_| !is_replicated);
        let setting = leader.and_then(|id| self.profile(id)?.timing);
        let timing = setting.map_or(own, |setting| own.min(setting.profile()));
        timing.heartbeat()
    }
}
