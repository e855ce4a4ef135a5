//! Keeps this node out of elections while a lease that it helped to grant may still be valid.
//!
//! Raft's own leader lease does this only if all nodes have the same timing, and not across a
//! restart or a leadership transfer. This module makes leases safe when `raft.timing` differs
//! between nodes.
//!
//! # Safety argument
//!
//! `raft.timing` selects one of a fixed set of profiles, each with a lease length `L` and a margin
//! `M`. "Shortest" and "longest" below are over all profiles. Let a quorum `Q` acknowledge appends
//! that the leader sent at time `t` or later. Assume that clocks drift apart by less than `M`
//! during `L + M`.
//!
//! 1. Every lease based on `Q`, for reads or dispatch, ends by `t + L`: a shard owner uses the
//!    *leader's* `L`, or the shortest `L` until it knows the leader's profile.
//! 2. A member of `Q` received its append at `r ≥ t`. It neither grants nor requests a vote before
//!    `r + H`, where `H` is the *leader's* `L + M`, or the longest one if it does not know the timing
//!    of that term or has restarted.
//! 3. Every election quorum intersects `Q`. So a successor is elected at a time `e` with
//!
//! ```text
//! e  ≥  r + H  ≥  t + L + M  >  t + L
//! ```
//!
//! A leadership transfer bypasses step 2. The old leader stops serving reads and granting leases
//! first, and the new one revokes no shard for the longest `L + M`.
//!
//! A *legacy* node (an older version) does not report its timing and always uses its own. While
//! there is one, `H` and the wait before revoking a shard are the longest, and reads use a quorum
//! round instead of the lease. Nothing here can restrain a legacy node that is *faster* than its
//! peers.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::raft::common::timing_profiles::Timing;

/// Tracks until when this node must stay out of elections. All times are on the monotonic clock.
#[derive(Default)]
pub(crate) struct VoteHold(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// Stay out of elections until this time because of an earlier term, a restart or a leadership
    /// transfer.
    until: Duration,
    /// The newest term from which an append was received.
    term: u64,
    last_append: Option<Duration>,
    /// The timing profile of the leader of `term`, once known.
    timing: Option<Timing>,
}

impl Inner {
    fn end(&self) -> Duration {
        let hold = self.timing.unwrap_or(Timing::SLOWEST).lease_with_margin();
        self.last_append
            .map_or(self.until, |at| self.until.max(at + hold))
    }
}

impl VoteHold {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that an AppendEntries request from the leader of `term` arrived at `now`, which
    /// extends the time for which this node withholds its votes. Must be called before Raft can
    /// acknowledge the request.
    pub(crate) fn record_append(&self, term: u64, now: Duration) {
        let mut inner = self.lock();
        if term > inner.term {
            inner.until = inner.end();
            (inner.term, inner.timing) = (term, None);
        }
        if term == inner.term {
            inner.last_append = inner.last_append.max(Some(now));
        } else {
            // This append is from an older term, but Raft may still acknowledge it before it sees
            // the newer term. That would help to renew the old leader's lease, so withhold votes
            // for the longest possible lease duration.
            inner.until = inner.until.max(now + Timing::SLOWEST.lease_with_margin());
        }
    }

    /// Records the timing profile of a term's leader. It cannot change within the term, because a
    /// restarted leader never resumes its term.
    pub(crate) fn set_timing(&self, term: u64, timing: Timing) {
        let mut inner = self.lock();
        if term == inner.term {
            inner.timing = Some(timing);
        }
    }

    /// Withholds votes until even the longest possible lease, starting now, has expired.
    pub(crate) fn hold_longest(&self, now: Duration) {
        let mut inner = self.lock();
        inner.until = inner.until.max(now + Timing::SLOWEST.lease_with_margin());
    }

    pub(crate) fn is_active(&self, now: Duration) -> bool {
        now < self.lock().end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: Duration = Duration::from_secs(10);

    #[test]
    fn hold_outlasts_the_leaders_lease() {
        for timing in [Timing::Steady, Timing::Fast] {
            let hold = VoteHold::default();
            hold.record_append(1, T);
            assert!(hold.is_active(T + Timing::SLOWEST.owner_lease()));
            hold.set_timing(1, timing);
            assert!(hold.is_active(T + timing.owner_lease()));
            assert!(
                !hold.is_active(T + timing.election_timeout().1),
                "failover is not delayed"
            );
        }
    }

    #[test]
    fn fast_term_does_not_shorten_the_hold_of_another_term() {
        for fast_term in [1, 2] {
            let hold = VoteHold::default();
            for term in [1, 2] {
                hold.record_append(term, T);
                hold.set_timing(fast_term, Timing::Fast);
            }
            assert!(hold.is_active(T + Timing::Steady.owner_lease()));
        }
    }
}
