//! Tracks whether a leader is alive and whether this node has caught up with it. Readiness, cluster
//! status and metrics all rely on this.
//!
//! Raft keeps naming the last leader when that node is dead, when this node restarts alone, or when
//! this node leads without followers. Here a leader counts only while it responds to heartbeats and
//! has a quorum.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Peers;
use crate::model::NodeId;

/// A node whose state is further behind the leader's than this reports that it is still catching
/// up. Requests to it would have to wait longer than a linearizable read is allowed to.
const MAX_LAG: Duration = Duration::from_secs(5);

/// Why nothing can be committed at present.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoLiveLeader {
    #[error("the cluster is bootstrapping")]
    Bootstrapping,
    #[error("leadership is changing")]
    Changing,
    #[error("no leader: the clocks of this node and the others differ, so it cannot lead")]
    ClockSkew,
    #[error("no leader: this node was elected but cannot reach a majority")]
    NoQuorum,
    #[error("no leader is reachable")]
    Unreachable,
    /// A peer rejects this node, with this message.
    #[error("no leader is reachable: {0}")]
    Rejected(String),
}

/// This node has not yet applied the log up to `target`.
#[derive(Debug, thiserror::Error)]
#[error("catching up from the log or a snapshot: at log index {applied} of {target}")]
pub(crate) struct CatchingUp {
    applied: u64,
    target: u64,
}

/// The latest evidence of a live leader. All times are on the monotonic clock.
#[derive(Default)]
pub(crate) struct LeaderTracker(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// The last peer seen leading a quorum, and when.
    leader: Option<(NodeId, Duration)>,
    /// The reason for the latest rejection by a peer since a leader was last seen.
    rejection: Option<String>,
    /// The log index that this node must apply to count as caught up (the leader's applied index),
    /// and when the leader reported it. A newer index replaces it only once it has been reached.
    target: Option<(u64, Duration)>,
    /// When a leader last reported its applied index.
    reported_at: Duration,
    /// Whether this node has caught up with the leader since it started or was last out of contact.
    has_caught_up: bool,
}

impl LeaderTracker {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that `leader` had a quorum at time `at`.
    pub(super) fn record_leader(&self, leader: NodeId, at: Duration) {
        let mut inner = self.lock();
        inner.leader = Some((leader, at));
        inner.rejection = None;
    }

    /// Records that a peer rejected this node.
    pub(super) fn record_rejection(&self, reason: &str) {
        self.lock().rejection = Some(reason.into());
    }

    /// Records how far the leader and this node had applied the log at time `at`. Once this node reaches
    /// its catch-up target index, the leader's index becomes the new target.
    pub(super) fn record_progress(&self, leader_applied: u64, applied: u64, at: Duration) {
        let mut inner = self.lock();
        let silence = at.saturating_sub(inner.reported_at);
        inner.reported_at = at;
        if inner.target.is_none_or(|(target, _)| applied >= target) {
            // After a long silence, reaching the old target says nothing about the lag.
            inner.has_caught_up = inner.target.is_some() && silence <= MAX_LAG;
            inner.target = Some((leader_applied, at));
        }
    }

    /// Returns the index to apply before this node is ready, or `None` if it has caught up.
    fn catch_up_target(&self, applied: u64, now: Duration) -> Option<u64> {
        let inner = self.lock();
        let (target, since) = inner.target?;
        let late = !inner.has_caught_up || now.saturating_sub(since) > MAX_LAG;
        (applied < target && late).then_some(target)
    }
}

impl Peers {
    /// Returns the leader if it is alive and has a quorum.
    ///
    /// # Errors
    /// Returns the reason why nothing can be committed at present.
    pub(crate) fn live_leader(&self) -> Result<NodeId, NoLiveLeader> {
        self.replica.raft().ok_or(NoLiveLeader::Bootstrapping)?;
        let now = self.ctx.now();
        let timing = self.ctx.timing.waits();
        if self.replica.leader_term().is_some() && self.replica.leader() == Some(self.ctx.node) {
            return if self.has_quorum(now, timing.unready_after()) {
                Ok(self.ctx.node)
            } else if self.local.is_clock_skewed() {
                Err(NoLiveLeader::ClockSkew)
            } else if self.proposer.is_open() || !self.is_majority(|id| self.is_reachable(id)) {
                Err(NoLiveLeader::NoQuorum)
            } else {
                Err(NoLiveLeader::Changing)
            };
        }
        let inner = self.leader_tracker.lock();
        let last = inner.leader;
        let fresh = |at: Duration| now.saturating_sub(at) < timing.unready_after();
        match last.filter(|(leader, at)| self.replica.leader() == Some(*leader) && fresh(*at)) {
            Some((leader, _)) => Ok(leader),
            None => Err(match &inner.rejection {
                Some(reason) => NoLiveLeader::Rejected(reason.clone()),
                None if self.local.is_clock_skewed() => NoLiveLeader::ClockSkew,
                None => NoLiveLeader::Unreachable,
            }),
        }
    }

    /// Returns the peer that leads a quorum according to recent heartbeats, regardless of the local
    /// Raft state.
    pub(crate) fn remote_leader(&self) -> Option<NodeId> {
        let now = self.ctx.now();
        let timing = self.ctx.timing.waits();
        let (leader, at) = self.leader_tracker.lock().leader?;
        let fresh = now.saturating_sub(at) < timing.unready_after();
        let leads_here = leader == self.ctx.node || self.has_quorum(now, timing.owner_lease());
        (fresh && !leads_here).then_some(leader)
    }

    /// Returns whether this node is the leader and has confirmed a quorum within `max_age`.
    pub(super) fn has_quorum(&self, now: Duration, max_age: Duration) -> bool {
        let quorum = self.leases.quorum_age(now).is_some_and(|age| age < max_age);
        self.proposer.is_open() && (quorum || self.replica.voters() == [self.ctx.node])
    }

    /// Checks that this node has replayed its own log and caught up with the leader.
    pub(crate) fn check_caught_up(&self, applied: u64) -> Result<(), CatchingUp> {
        let replay_end = self.replica.index_at_startup();
        let behind = match () {
            () if applied < replay_end => Some(replay_end),
            () if self.replica.leader_term().is_some() => None,
            () => self.leader_tracker.catch_up_target(applied, self.ctx.now()),
        };
        match behind {
            None => Ok(()),
            Some(target) => Err(CatchingUp { applied, target }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn node_is_behind_after_start_or_prolonged_lag() {
        let tracker = LeaderTracker::default();
        assert_eq!(
            tracker.catch_up_target(0, S),
            None,
            "no leader has reported its index"
        );
        tracker.record_progress(100, 10, S);
        assert_eq!(
            tracker.catch_up_target(10, S),
            Some(100),
            "behind immediately after startup"
        );
        tracker.record_progress(150, 99, S * 20);
        assert_eq!(
            tracker.catch_up_target(99, S * 20),
            Some(100),
            "the first target is kept"
        );
        tracker.record_progress(200, 100, S * 21);
        assert_eq!(
            tracker.catch_up_target(100, S * 21),
            None,
            "a brief lag is tolerated after catching up"
        );
        tracker.record_progress(900, 199, S * 26);
        assert_eq!(tracker.catch_up_target(199, S * 26), None);
        assert_eq!(
            tracker.catch_up_target(199, S * 27),
            Some(200),
            "the lag lasted too long"
        );
        assert_eq!(tracker.catch_up_target(200, S * 27), None);
    }

    #[test]
    fn node_is_behind_at_once_after_a_long_silence() {
        let tracker = LeaderTracker::default();
        tracker.record_progress(100, 100, S);
        tracker.record_progress(100, 100, S * 2);
        tracker.record_progress(120, 100, S * 4);
        assert_eq!(
            tracker.catch_up_target(100, S * 4),
            None,
            "after an election"
        );
        tracker.record_progress(900, 120, S * 30);
        assert_eq!(tracker.catch_up_target(120, S * 30), Some(900));
        tracker.record_progress(910, 900, S * 31);
        assert_eq!(tracker.catch_up_target(900, S * 31), None);
    }
}
