//! Keeps this node out of elections while a lease that it helped to grant may still be valid.
//!
//! This replaces openraft's leader lease, whose length is fixed at startup, and which does not
//! survive a restart or a leadership transfer.
//!
//! # Safety argument
//!
//! Each timing profile has a lease length `L` and a margin `M`. "Longest" below is over all
//! profiles. Let a quorum `Q` acknowledge appends that the leader sent at time `t` or later. Assume
//! that clocks drift apart by less than `M` during `L + M`.
//!
//! 1. Every lease based on `Q`, for reads or dispatch, ends by `t + L`, where the *leader* chooses
//!    `L`.
//! 2. A follower in `Q` received its append at `r ≥ t`. It neither grants nor requests a vote before
//!    `r + H`. `H` is the `L + M` that the leader has promised not to exceed
//!    (`common/node_timing.rs`), or the longest one if no promise covers the append or the follower
//!    has restarted. The leader itself does not vote before `t + L + M`.
//! 3. Every election quorum intersects `Q`. So a successor is elected at a time `e` with
//!
//! ```text
//! e  ≥  t + L + M  >  t + L
//! ```
//!
//! A leadership transfer bypasses step 2. The old leader stops serving reads and granting leases
//! first, and the new one revokes no shard for the longest `L + M`.
//!
//! A *legacy* node (an older version) makes no promise and always uses its own timing. While there
//! is one, `H` and the wait before revoking a shard are the longest, and reads use a quorum round
//! instead of the lease. Nothing here can restrain a legacy node that is *faster* than its peers.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::model::NodeId;
use crate::raft::common::timing::TimingProfile;

/// A term and its leader. openraft can elect two nodes in one term, the higher id last.
pub(crate) type Leadership = (u64, NodeId);

/// Tracks until when this node must stay out of elections. All times are on the monotonic clock.
#[derive(Default)]
pub(crate) struct VoteHold(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// Stay out of elections until this time because of an earlier leader, this node's own
    /// leadership, a restart or a leadership transfer.
    until: Duration,
    /// The newest leader from which an append was received.
    leader: Leadership,
    last_append: Option<Duration>,
    /// The slowest profile by which `leader` grants leases, for appends received up to that time.
    promise: Option<(TimingProfile, Duration)>,
}

impl Inner {
    /// Returns the later of `until` and the last append plus a duration of the leader's profile.
    fn end(&self, length: fn(TimingProfile) -> Duration) -> Duration {
        let Some(at) = self.last_append else {
            return self.until;
        };
        let promise = self.promise.filter(|(_, covered)| at <= *covered);
        let timing = promise.map_or(TimingProfile::SLOWEST, |(timing, _)| timing);
        self.until.max(at + length(timing))
    }
}

impl VoteHold {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that an AppendEntries request from `leader` arrived at `now`, which extends the time
    /// for which this node withholds its votes. Must be called before Raft can acknowledge the
    /// request.
    pub(crate) fn record_append(&self, leader: Leadership, now: Duration) {
        let mut inner = self.lock();
        if leader > inner.leader {
            inner.until = inner.end(TimingProfile::lease_with_margin);
            inner.leader = leader;
            inner.promise = None;
        }
        if leader == inner.leader {
            inner.last_append = inner.last_append.max(Some(now));
        } else {
            // This append is from an older leader, but Raft may still acknowledge it before it sees
            // the newer one. That would help to renew the old leader's lease, so withhold votes for
            // the longest possible lease duration.
            let longest = TimingProfile::SLOWEST.lease_with_margin();
            inner.until = inner.until.max(now + longest);
        }
    }

    /// Records that `leader` bases no lease longer than that of `timing` on the appends that this
    /// node receives up to the time `covered`.
    pub(crate) fn record_promise(
        &self,
        leader: Leadership,
        timing: TimingProfile,
        covered: Duration,
    ) {
        let mut inner = self.lock();
        if leader == inner.leader {
            inner.promise = Some((timing, covered));
        }
    }

    /// Withholds votes until a lease of the profile `timing` that starts at `from` has expired.
    pub(crate) fn hold(&self, from: Duration, timing: TimingProfile) {
        let mut inner = self.lock();
        inner.until = inner.until.max(from + timing.lease_with_margin());
    }

    /// Returns whether a lease that this node helped to grant may still be valid.
    pub(crate) fn is_active(&self, now: Duration) -> bool {
        now < self.lock().end(TimingProfile::lease_with_margin)
    }

    /// Returns when this node gives up on the leader and is ready for an election. That is never
    /// while [`VoteHold::is_active`]; any time beyond it tolerates a slow leader.
    pub(crate) fn election_lease_end(&self) -> Duration {
        self.lock().end(TimingProfile::election_lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TimingProfile::{Fast, Steady};

    const T: Duration = Duration::from_secs(10);
    const LEADER: Leadership = (1, 1);

    #[test]
    fn hold_outlasts_the_leaders_lease() {
        for timing in TimingProfile::ALL {
            let hold = VoteHold::default();
            hold.record_append(LEADER, T);
            assert!(hold.is_active(T + TimingProfile::SLOWEST.owner_lease()));
            hold.record_promise(LEADER, *timing, T);
            assert!(hold.is_active(T + timing.owner_lease()));
            assert_eq!(hold.election_lease_end(), T + timing.election_lease());
            assert!(!hold.is_active(hold.election_lease_end()));
        }
    }

    #[test]
    fn promise_does_not_cover_later_appends() {
        let hold = VoteHold::default();
        hold.record_append(LEADER, T);
        hold.record_promise(LEADER, Fast, T);
        hold.record_append(LEADER, T + Fast.heartbeat());
        assert!(hold.is_active(T + Steady.lease_with_margin()));
    }

    #[test]
    fn fast_leader_does_not_shorten_the_hold_of_another() {
        for leaders in [[LEADER, (2, 1)], [LEADER, (1, 2)]] {
            for fast in leaders {
                let hold = VoteHold::default();
                for leader in leaders {
                    hold.record_append(leader, T);
                    hold.record_promise(fast, Fast, T);
                }
                assert!(hold.is_active(T + Steady.owner_lease()));
            }
        }
    }
}
