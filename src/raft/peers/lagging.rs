//! Holds bulk submits back while a follower's checkpoints lag behind.
//!
//! A follower cannot slow its input down. Without this, it would accumulate changes up to its hard
//! limit and then stop applying entries, which delays the tasks in its shards. So it reports the lag
//! in its heartbeat responses.
//!
//! The wait is bounded, so that a follower with a failing disk costs a bulk load at most a tenth of
//! its time.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::Peers;
use crate::model::NodeId;

/// The longest that submits wait for a follower. Below the timeout of a forwarded submit.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// How long a follower is ignored after it has exceeded [`WAIT_MAX`].
const IGNORE_FOR: Duration = Duration::from_secs(72);

#[derive(Clone, Copy)]
enum Lag {
    WaitingSince(Duration),
    IgnoredUntil(Duration),
}

/// The peers that have reported lagging checkpoints.
#[derive(Default)]
pub(super) struct LaggingPeers(Mutex<BTreeMap<NodeId, Lag>>);

impl LaggingPeers {
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeId, Lag>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a peer's heartbeat response.
    pub(super) fn record(&self, node: NodeId, is_lagging: bool, now: Duration) {
        let mut peers = self.lock();
        match (peers.get(&node), is_lagging) {
            (None, true) => drop(peers.insert(node, Lag::WaitingSince(now))),
            (Some(Lag::WaitingSince(_)), false) => drop(peers.remove(&node)),
            _ => {}
        }
    }

    /// Returns whether bulk submits must wait for one of the peers for which `counts` is true.
    fn must_wait(&self, counts: impl Fn(NodeId) -> bool, now: Duration) -> bool {
        let mut peers = self.lock();
        peers.retain(|&node, lag| match *lag {
            Lag::IgnoredUntil(until) => now < until,
            Lag::WaitingSince(_) if !counts(node) => false,
            Lag::WaitingSince(since) => {
                if now >= since + WAIT_MAX {
                    tracing::warn!(
                        "a checkpoint on node {node} has held bulk submits back for {WAIT_MAX:?}; \
                         ignoring its checkpoints for {IGNORE_FOR:?}"
                    );
                    *lag = Lag::IgnoredUntil(now + IGNORE_FOR);
                }
                true
            }
        });
        (peers.values()).any(|lag| matches!(lag, Lag::WaitingSince(_)))
    }
}

impl Peers {
    /// Tells the proposer whether bulk submits must wait for a follower.
    pub(super) fn check_follower_checkpoints(&self) {
        let counts = |node| {
            self.proposer.is_open()
                && self.is_reachable(node)
                && self.replica.voters().contains(&node)
        };
        let must_wait = self.lagging_peers.must_wait(counts, self.ctx.now());
        self.proposer.hold_bulk_submits(must_wait);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn submits_wait_for_every_lagging_follower() {
        let peers = LaggingPeers::default();
        peers.record(2, false, at(0));
        assert!(!peers.must_wait(|_| true, at(0)));
        peers.record(2, true, at(1));
        peers.record(3, true, at(1));
        peers.record(2, false, at(2));
        assert!(peers.must_wait(|_| true, at(8)));
        peers.record(3, false, at(8));
        assert!(!peers.must_wait(|_| true, at(8)));
        peers.record(3, true, at(9));
        assert!(peers.must_wait(|_| true, at(16)), "a new wait");
        assert!(!peers.must_wait(|_| false, at(16)), "it is unreachable");
    }

    #[test]
    fn stuck_follower_costs_a_tenth_of_the_time() {
        let peers = LaggingPeers::default();
        let waits = (0..810).filter(|second| {
            peers.record(2, true, at(*second));
            peers.must_wait(|_| true, at(*second))
        });
        assert_eq!(waits.count(), 80);
    }
}
