//! The timing that this node uses at present, and its change from one profile to another.
//!
//! Nodes learn of a change at different times, or not at all while they are cut off. So safety does
//! not rest on their agreement. The leader alone decides how long its leases last, and its heartbeat
//! responses promise the followers an upper bound, which tells them how long to withhold their votes
//! (`consensus/vote_hold.rs`).
//!
//! A change at time `c` takes [`SWITCH_TIME`]. Meanwhile the node grants leases by the faster
//! profile, and promises and waits by the slower one.
//!
//! # Safety argument
//!
//! Let `L` and `M` be the longest lease and margin of any profile, `P` be [`PROMISE_TIME`], and
//! `SWITCH_TIME ≥ P + L + M`. No lease may be longer than a promise that a follower relies on.
//!
//! * To a faster profile: the last long lease was granted before `c`, so it has expired before the
//!   first short promise is made at `c + SWITCH_TIME`.
//! * To a slower profile: the last short promise was requested before `c`, so it covers only appends
//!   received by `c + P`. The first long lease is granted at `c + SWITCH_TIME`, on appends sent after
//!
//! ```text
//! c + SWITCH_TIME - L  ≥  c + P + M
//! ```

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::timing::{Timing, TimingProfile};
use crate::bugs::{self, Bug};

/// A leader's promise covers the appends that arrive within this time of the heartbeat request.
pub(crate) const PROMISE_TIME: Duration = Duration::from_secs(1);
/// How long a change of profile takes.
const SWITCH_TIME: Duration = Duration::from_secs(3);

/// The timing of one node.
pub(crate) struct NodeTiming {
    /// The `raft.timing` setting, if it is set.
    pub(crate) setting: Option<TimingProfile>,
    switch: Mutex<Switch>,
}

struct Switch {
    target: TimingProfile,
    fastest: TimingProfile,
    slowest: TimingProfile,
    /// When the change is complete, on the monotonic clock.
    ends: Duration,
}

impl NodeTiming {
    /// Starts with the profile `initial`. No change is needed to reach it, because a process never
    /// continues the term, and hence the promises, of an earlier one.
    pub(crate) fn new(setting: Option<TimingProfile>, initial: TimingProfile) -> NodeTiming {
        let switch = Switch {
            target: initial,
            fastest: initial,
            slowest: initial,
            ends: Duration::ZERO,
        };
        NodeTiming {
            setting,
            switch: Mutex::new(switch),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Switch> {
        self.switch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the profile that a node with this setting uses while the cluster has no replicated
    /// timing. It is one that earlier releases know.
    pub(crate) fn unreplicated(setting: Option<TimingProfile>) -> Timing {
        match setting {
            Some(TimingProfile::Fast) => Timing::Fast,
            _ => Timing::Steady,
        }
    }

    /// Returns the profile of a new cluster whose first leader has this setting.
    pub(crate) fn of_new_cluster(setting: Option<TimingProfile>) -> TimingProfile {
        setting.unwrap_or(TimingProfile::Balanced)
    }

    /// Returns the profile that a node should use, given the cluster's replicated one. `is_new`
    /// anticipates that of a new cluster, so that such a cluster does not start with a change.
    pub(crate) fn target(
        setting: Option<TimingProfile>,
        replicated: Option<TimingProfile>,
        is_new: bool,
    ) -> TimingProfile {
        replicated.unwrap_or(if is_new {
            NodeTiming::of_new_cluster(setting)
        } else {
            NodeTiming::unreplicated(setting).profile()
        })
    }

    /// Returns the profile for waits, timeouts and promises: the slower one during a change.
    pub(crate) fn waits(&self) -> TimingProfile {
        self.lock().slowest
    }

    /// Returns the profile for the leases that this node grants, and for the heartbeats that renew
    /// them: the faster one during a change.
    pub(crate) fn leases(&self) -> TimingProfile {
        self.lock().fastest
    }

    /// Starts a change if `target` is new, or completes the current change if its time is over.
    pub(crate) fn advance(&self, target: TimingProfile, now: Duration) {
        let mut switch = self.lock();
        if target != switch.target {
            *switch = Switch {
                target,
                fastest: switch.fastest.min(target),
                slowest: switch.slowest.max(target),
                ends: now + SWITCH_TIME,
            };
        }
        if now >= switch.ends || bugs::on(Bug::TimingSwitchedAtOnce) {
            switch.fastest = target;
            switch.slowest = target;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TimingProfile::{Balanced, Fast, Steady};

    const STEP: Duration = Duration::from_millis(50);

    #[test]
    fn change_uses_both_profiles_until_it_ends() {
        for (from, to) in [(Steady, Fast), (Fast, Steady)] {
            let timing = NodeTiming::new(None, from);
            timing.advance(to, STEP);
            timing.advance(to, SWITCH_TIME);
            assert_eq!((timing.leases(), timing.waits()), (Fast, Steady));
            timing.advance(to, STEP + SWITCH_TIME);
            assert_eq!((timing.leases(), timing.waits()), (to, to));
        }
    }

    /// Checks the safety argument for any two changes, at several distances in time.
    #[test]
    fn no_lease_outlasts_a_promise() {
        let all = [Fast, Balanced, Steady];
        let triples = all.map(|a| all.map(|b| all.map(|c| [a, b, c])));
        for profiles in triples.as_flattened().as_flattened() {
            for gap in [1, 20, 59, 61, 70] {
                let timing = NodeTiming::new(None, profiles[0]);
                let at_step = |step: u32| {
                    let changes = usize::from(step >= 40) + usize::from(step >= 40 + gap);
                    timing.advance(profiles[changes], STEP * step);
                    (STEP * step, timing.leases(), timing.waits())
                };
                let steps: Vec<_> = (0..200).map(at_step).collect();
                for (promised_at, _, promise) in &steps {
                    for (granted_at, lease, _) in &steps {
                        // The lease may still be valid, or may rest on an append that the promise
                        // covers.
                        let reach = lease.lease_with_margin();
                        let overlaps = *promised_at < *granted_at + reach
                            && *granted_at < *promised_at + PROMISE_TIME + reach;
                        assert!(!overlaps || lease <= promise, "{profiles:?}, gap {gap}");
                    }
                }
            }
        }
    }
}
