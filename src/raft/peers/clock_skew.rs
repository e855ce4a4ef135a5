//! Detects that this node's wall clock is skewed against the other voters.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Peers;

/// A clock further than this from the voters' median is not trusted.
pub(crate) const SKEW_MAX_US: i64 = 500_000;

/// Returns the offset with the larger magnitude.
fn larger_offset(one: i64, other: i64) -> i64 {
    if one.abs() >= other.abs() { one } else { other }
}

impl Peers {
    /// Returns this node's clock skew in microseconds, computed from heartbeats no older than
    /// `fresh`, or `None` unless the clocks of a majority are known.
    ///
    /// Checks two local clocks and returns the larger error: the raw system clock, which is
    /// reported to peers, and the filtered clock that the node itself uses, which follows a jump of
    /// the system clock only after a delay.
    pub(crate) fn measure_skew_us(&self, fresh: Duration) -> Option<i64> {
        let now = self.ctx.now();
        let voters = self.replica.voters();
        let filter_lag = self.ctx.clock.wall_us() as i64 - self.ctx.clock.raw_us() as i64;
        let skew = self.registry.skew_us(self.ctx.node, &voters, now, fresh)?;
        Some(match voters.len() {
            0 | 1 => skew,
            _ => larger_offset(skew, skew + filter_lag),
        })
    }

    /// Returns the most recently computed skew.
    pub(crate) fn skew_us(&self) -> i64 {
        self.skew_us.load(Ordering::Relaxed)
    }

    /// Updates the clock-skew flag and returns whether this node may stand for election. A node
    /// with a skewed clock must neither trigger tasks nor timestamp entries.
    ///
    /// The exception is bootstrap: the node that writes the first membership is the only electable
    /// one until another node has that entry. It stands despite its clock, then transfers
    /// leadership before proposing anything.
    pub(super) fn check_clock(&self, interval: Duration) -> bool {
        let Some(skew) = self.measure_skew_us(interval * 8) else {
            return self.is_electable();
        };
        self.skew_us.store(skew, Ordering::Relaxed);
        let skewed = skew.abs() > SKEW_MAX_US;
        if self.local.set_clock_skewed(skewed) {
            if skewed {
                tracing::error!(
                    "this node's clock is {} ms off the other nodes; it gives up leadership and \
                     its shards until the clock is corrected",
                    skew / 1_000
                )
            } else {
                tracing::info!("this node's clock agrees with the other nodes again")
            }
        }
        self.is_electable()
    }

    pub(super) fn is_electable(&self) -> bool {
        let bootstrapped = self.replica.applied() > 0;
        !(self.local.is_clock_skewed() && bootstrapped)
            && self.is_confirmed_by_majority()
            && !self.leaves_election_to_others()
    }
}
