//! Dispatch leases, as granted by the leader. A shard's owner starts attempts only while it holds a
//! lease.
//!
//! # Safety argument
//!
//! The leader must not reassign a shard while its owner still relies on a lease. Let `L` be the
//! lease length and `M` the margin. Assume that monotonic clocks keep running during suspension and
//! drift apart by less than `M` during `L + M`.
//!
//! 1. The owner requests a lease with each heartbeat, sent at time `s`. The leader responds at `r ≥
//!    s` with the age `a` of its last quorum acknowledgement.
//! 2. The owner's lease ends at `s - a + L`. The leader records the contact `r - a` and revokes no
//!    shard before `r - a + T`, where `T` is `TimingProfile::owner_timeout`:
//!
//! ```text
//! r - a + T  ≥  s - a + L + M  >  s - a + L
//! ```
//!
//! A new leader does not know which leases its predecessor granted. But each of them rests on a
//! quorum that predates the new leader's votes, so all have expired `L` after the election.
//! Moreover, ordinary votes are withheld until those leases have expired
//! (`consensus/vote_hold.rs` has the argument), so a term won without a leadership transfer
//! starts with no valid lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Peers;
use super::node_report::NodeReport;
use crate::bugs::{self, Bug};
use crate::model::NodeId;
use crate::raft::common::timing::TimingProfile;

/// What the leader remembers about one shard owner: its latest request for a dispatch lease (the
/// time-limited right to start attempts), and the latest lease granted to it.
#[derive(Clone, Debug)]
pub(crate) struct OwnerLeaseRequest {
    pub(crate) report: NodeReport,
    pub(crate) at: Duration,
    /// The start of the latest dispatch lease granted to this shard owner, or `None` if it has had
    /// none. A lease counts from the leader's last confirmation of its quorum before the grant.
    pub(crate) contact: Option<Duration>,
}

#[derive(Default)]
struct Inner {
    /// When this leader last confirmed a quorum.
    quorum: Option<Duration>,
    requests: BTreeMap<NodeId, OwnerLeaseRequest>,
    /// Nodes whose dispatch lease is not renewed, because their shards are being reassigned.
    denied: BTreeSet<NodeId>,
    /// Nodes whose dispatch lease is not renewed, because they have not released shards on request.
    withheld: BTreeSet<NodeId>,
}

/// The leader's record of its quorum and of granted leases. All times are on the monotonic clock,
/// which keeps running during suspension.
#[derive(Default)]
pub(crate) struct OwnerLeases(Mutex<Inner>);

impl OwnerLeases {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a quorum had acknowledged this leader at time `at`.
    pub(super) fn record_quorum(&self, at: Duration) {
        let mut inner = self.lock();
        inner.quorum = inner.quorum.max(Some(at));
    }

    /// Returns whether the leader lease is valid: the last quorum is so recent that no other leader
    /// can exist.
    pub(crate) fn is_valid(&self, now: Duration, timing: TimingProfile) -> bool {
        self.quorum_age(now)
            .is_some_and(|age| age < timing.owner_lease())
    }

    /// Returns the time since this leader last confirmed a quorum.
    pub(crate) fn quorum_age(&self, now: Duration) -> Option<Duration> {
        self.lock().quorum.map(|at| now.saturating_sub(at))
    }

    /// Forgets all leases, at the start or end of a term.
    pub(crate) fn clear(&self) {
        *self.lock() = Inner::default();
    }

    /// Records a shard owner's request for a dispatch lease, and grants it if possible. Returns the
    /// time since the leader last confirmed a quorum, which is when the lease starts, or `None` if
    /// it is not granted.
    pub(super) fn try_grant(
        &self,
        report: NodeReport,
        eligible: bool,
        now: Duration,
        timing: TimingProfile,
    ) -> Option<Duration> {
        let mut inner = self.lock();
        let eligible = eligible
            && !inner.denied.contains(&report.node)
            && !inner.withheld.contains(&report.node);
        let fresh = |at: &Duration| now.saturating_sub(*at) < timing.owner_lease();
        let granted = inner.quorum.filter(|at| eligible && fresh(at));
        let before = inner
            .requests
            .get(&report.node)
            .and_then(|request| request.contact);
        let request = OwnerLeaseRequest {
            at: now,
            contact: before.max(granted),
            report,
        };
        inner.requests.insert(request.report.node, request);
        granted.map(|at| now.saturating_sub(at))
    }

    /// Returns the node's latest request for a dispatch lease, if any.
    pub(crate) fn last_request(&self, node: NodeId) -> Option<OwnerLeaseRequest> {
        self.lock().requests.get(&node).cloned()
    }

    /// If the node has not renewed its dispatch lease in time, stops granting it leases until
    /// [`OwnerLeases::allow`] is called, so that its shards can be reassigned. Returns whether the node
    /// is now denied.
    pub(crate) fn deny(&self, node: NodeId, now: Duration, timing: TimingProfile) -> bool {
        let mut inner = self.lock();
        let contact = inner
            .requests
            .get(&node)
            .and_then(|request| request.contact);
        let expired = contact.is_none_or(|at| now >= at + timing.owner_timeout())
            || bugs::on(Bug::DeniedWithLease);
        if expired {
            inner.denied.insert(node);
        }
        expired
    }

    /// Lets the leases of exactly these nodes run out.
    pub(crate) fn withhold(&self, nodes: BTreeSet<NodeId>) {
        if !bugs::on(Bug::ReleaseAwaitedForever) {
            self.lock().withheld = nodes;
        }
    }

    pub(crate) fn allow(&self, node: NodeId) {
        self.lock().denied.remove(&node);
    }
}

impl Peers {
    /// Handles a shard owner's heartbeat, which may request a dispatch lease of the profile `lease`.
    /// If that is granted, returns the time since the leader last confirmed a quorum.
    ///
    /// The owner must be up to date with all shard assignments that the leader has applied.
    /// Otherwise it could start attempts that now belong to another node.
    pub(super) fn grant_lease(
        &self,
        report: NodeReport,
        lease: Option<TimingProfile>,
    ) -> Option<Duration> {
        let is_leader = self.proposer.is_open() && !self.local.is_clock_skewed();
        if !is_leader || !self.replica.members().contains_key(&report.node) {
            return None;
        }
        let up_to_date = report.applied
            >= self
                .replica
                .apply_ctx
                .last_assignment
                .load(Ordering::SeqCst);
        let changed = self.leases.last_request(report.node).is_none_or(|request| {
            (request.report.boot, request.report.declines_shards)
                != (report.boot, report.declines_shards)
        });
        let granted = self.leases.try_grant(
            report,
            lease.is_some() && up_to_date,
            self.ctx.now(),
            lease.unwrap_or(TimingProfile::FASTEST),
        );
        if changed {
            self.replica.apply_ctx.owners_changed.notify_one();
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: TimingProfile = TimingProfile::Steady;

    fn report(node: NodeId) -> NodeReport {
        NodeReport {
            node,
            ..NodeReport::default()
        }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn leader_lease_expires_with_time_or_term() {
        let leases = OwnerLeases::default();
        assert!(!leases.is_valid(ms(10_000), T));
        leases.record_quorum(ms(9_000));
        assert!(leases.is_valid(ms(10_000), T));
        assert!(!leases.is_valid(ms(9_000) + T.owner_lease(), T));
        leases.record_quorum(ms(12_000));
        leases.clear();
        assert!(!leases.is_valid(ms(12_000), T), "the term has ended");
    }

    #[test]
    fn grant_requires_recent_quorum() {
        let leases = OwnerLeases::default();
        assert_eq!(leases.try_grant(report(2), true, ms(9_000), T), None);
        leases.record_quorum(ms(9_000));
        leases.record_quorum(ms(8_000));
        assert_eq!(
            leases.try_grant(report(2), true, ms(9_200), T),
            Some(ms(200))
        );
        assert_eq!(leases.try_grant(report(2), false, ms(9_200), T), None);
        assert_eq!(leases.try_grant(report(2), true, ms(10_500), T), None);
        leases.clear();
        assert_eq!(leases.try_grant(report(2), true, ms(9_200), T), None);
    }

    #[test]
    fn deny_waits_for_expiry_and_blocks_grants() {
        let leases = OwnerLeases::default();
        leases.record_quorum(ms(9_000));
        leases.try_grant(report(2), true, ms(9_200), T);
        // A rejected request does not end an earlier lease.
        leases.try_grant(report(2), false, ms(9_300), T);
        let expired = ms(9_000) + T.owner_timeout();
        assert!(!leases.deny(2, expired - ms(1), T));
        assert!(leases.deny(2, expired, T));
        leases.record_quorum(expired);
        assert_eq!(leases.try_grant(report(2), true, expired, T), None);
        leases.allow(2);
        assert_eq!(leases.try_grant(report(2), true, expired, T), Some(ms(0)));
        assert!(leases.deny(3, ms(0), T), "the node never had a lease");
    }
}
