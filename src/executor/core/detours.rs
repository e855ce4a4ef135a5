//! Remembers the routes that have failed, so that not every attempt has to find out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::executor::AttemptId;
use crate::model::{NodeId, Seq};

/// While a target has a detour, one attempt per interval still tries the direct route.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After the other nodes have declined to help with a target, they are not asked for this long.
const DECLINED_FOR: Duration = Duration::from_secs(2);
/// How long the repeat of a lost request avoids the node that lost it. The repeat may have to queue.
const LOSS_MEMORY: Duration = Duration::from_secs(600);
/// How long that repeat waits for other nodes that decline it, before it uses the node that lost it.
const PEER_WAIT: Duration = Duration::from_secs(2);

/// A request that was lost on an open connection.
struct Loss {
    node: NodeId,
    at: Duration,
    /// When the other nodes first declined the repeat.
    declined_at: Option<Duration>,
}

/// The maps hold only recent failures. Times are on the monotonic clock.
#[derive(Default)]
pub struct Detours {
    next_recheck: BTreeMap<Arc<str>, Duration>,
    declined_until: BTreeMap<Arc<str>, Duration>,
    /// By task and the attempt number of the repeat.
    losses: BTreeMap<(Seq, u32), Loss>,
}

impl Detours {
    /// Returns whether an attempt should go to another node at once.
    pub fn applies(&mut self, target: &str, now: Duration) -> bool {
        let Some(next_recheck) = self.next_recheck.get_mut(target) else {
            return false;
        };
        let applies = now < *next_recheck;
        if !applies {
            *next_recheck = now + RECHECK_INTERVAL;
        }
        applies
    }

    pub fn contains(&self, target: &str) -> bool {
        self.next_recheck.contains_key(target)
    }

    /// Starts a detour, and returns whether it is new.
    pub fn start(&mut self, target: &Arc<str>, now: Duration) -> bool {
        let is_new = !self.contains(target);
        if is_new {
            self.next_recheck
                .insert(target.clone(), now + RECHECK_INTERVAL);
        }
        is_new
    }

    pub fn end(&mut self, target: &str) {
        self.next_recheck.remove(target);
    }

    pub fn record_declined(&mut self, target: &Arc<str>, now: Duration) {
        self.declined_until
            .insert(target.clone(), now + DECLINED_FOR);
    }

    pub fn was_declined(&self, target: &str) -> bool {
        self.declined_until.contains_key(target)
    }

    /// Records that `node` has lost the request of an attempt.
    pub fn record_loss(&mut self, (seq, fence): AttemptId, node: NodeId, now: Duration) {
        let loss = Loss {
            node,
            at: now,
            declined_at: None,
        };
        self.losses
            .insert((seq, fence.attempt.saturating_add(1)), loss);
    }

    /// If this attempt repeats a lost request, returns the node that lost it.
    pub fn lost_by(&self, (seq, fence): AttemptId) -> Option<NodeId> {
        self.losses.get(&(seq, fence.attempt)).map(|loss| loss.node)
    }

    /// Records that the other nodes have declined an attempt. Returns whether it repeats a lost request
    /// and may still wait for them.
    pub fn may_wait_for_peers(&mut self, (seq, fence): AttemptId, now: Duration) -> bool {
        self.losses
            .get_mut(&(seq, fence.attempt))
            .is_some_and(|loss| now < *loss.declined_at.get_or_insert(now) + PEER_WAIT)
    }

    /// Forgets what has expired or is no longer used.
    pub fn sweep(&mut self, now: Duration) {
        self.next_recheck
            .retain(|_, at| now < *at + RECHECK_INTERVAL);
        self.declined_until.retain(|_, until| now < *until);
        self.losses.retain(|_, loss| now < loss.at + LOSS_MEMORY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Epoch, Fence};

    #[test]
    fn one_attempt_per_interval_rechecks_and_unused_detours_end() {
        let mut detours = Detours::default();
        let target = Arc::from("http://shop");
        assert!(detours.start(&target, Duration::ZERO));
        assert!(!detours.start(&target, RECHECK_INTERVAL / 2));
        assert!(detours.applies(&target, RECHECK_INTERVAL / 2));
        assert!(!detours.applies(&target, RECHECK_INTERVAL));
        assert!(detours.applies(&target, RECHECK_INTERVAL));
        detours.sweep(RECHECK_INTERVAL * 3);
        assert!(!detours.contains(&target));
    }

    #[test]
    fn repeat_avoids_the_losing_node_until_the_loss_is_forgotten() {
        let attempt = |attempt| {
            (
                Seq(7),
                Fence {
                    epoch: Epoch(1),
                    attempt,
                },
            )
        };
        let mut detours = Detours::default();
        detours.record_loss(attempt(1), 2, Duration::ZERO);
        detours.sweep(LOSS_MEMORY - Duration::from_millis(1));
        assert_eq!(detours.lost_by(attempt(2)), Some(2));
        assert_eq!(detours.lost_by(attempt(3)), None);
        detours.sweep(LOSS_MEMORY);
        assert_eq!(detours.lost_by(attempt(2)), None);
    }
}
