//! Finds the paths on which a receiver fails this node's requests, but accepts those of the others.
//!
//! Retries are sent from other nodes, so their results show the difference.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::executor::flow::{AttemptKind, FlowKey, ScopeId};
use crate::raft::DeliveryHold;

/// It takes this many failures here and successes elsewhere to conclude that this node is refused.
const EVIDENCE_MIN: u32 = 5;
const EVIDENCE_MAX: u32 = 20;
/// A failure elsewhere outweighs this many successes there.
const FAILURE_WEIGHT: u32 = 3;
/// While this node is refused, one attempt per interval still tries from here.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// For this long after another node has succeeded, attempts wait for it rather than start here.
const CERTAIN_FOR: Duration = Duration::from_secs(5);
/// A path is forgotten after this long without a result.
const MEMORY: Duration = Duration::from_secs(600);
/// On further paths, only retries are sent from other nodes.
const PATHS_MAX: usize = 4_096;

/// What has happened on a path since this node last succeeded there.
struct Suspicion {
    key: FlowKey,
    failures: u32,
    last_error: Arc<str>,
    successes_elsewhere: u32,
    /// Set by a failure that follows those successes, which the end of an outage cannot explain.
    is_refused: bool,
    /// When a first attempt last succeeded elsewhere. Some receivers fail every first attempt.
    confirmed_at: Option<Duration>,
    next_recheck: Duration,
    last_result: Duration,
}

/// Times are on the monotonic clock.
#[derive(Default)]
pub struct Refusals {
    by_path: BTreeMap<ScopeId, Suspicion>,
}

impl Refusals {
    /// Returns whether this node's latest request on the flow's path has failed.
    pub fn is_suspected(&self, key: &FlowKey) -> bool {
        self.by_path.contains_key(&key.class())
    }

    pub fn is_refused(&self, key: &FlowKey) -> bool {
        let suspicion = self.by_path.get(&key.class());
        suspicion.is_some_and(|suspicion| suspicion.is_refused) && !bugs::on(Bug::RefusalUnnoticed)
    }

    /// Returns whether this node is refused, and another has just shown that it is not.
    pub fn is_certain(&self, key: &FlowKey, now: Duration) -> bool {
        let confirmed_at = self
            .by_path
            .get(&key.class())
            .and_then(|suspicion| suspicion.confirmed_at);
        self.is_refused(key) && confirmed_at.is_some_and(|at| now < at + CERTAIN_FOR)
    }

    /// Returns whether this attempt should find out if this node is still refused.
    pub fn take_recheck(&mut self, key: &FlowKey, now: Duration) -> bool {
        let Some(suspicion) = self.by_path.get_mut(&key.class()) else {
            return false;
        };
        let is_due = match key.kind() {
            AttemptKind::First => now >= suspicion.next_recheck,
            // A recheck may kill such a task, but there may be no other kind.
            AttemptKind::Only => now >= suspicion.next_recheck + MEMORY,
            AttemptKind::Retry | AttemptKind::LastRetry => false,
        };
        if is_due {
            suspicion.next_recheck = now + RECHECK_INTERVAL;
        }
        is_due
    }

    /// Records the result of a request from this node.
    pub fn record_here(&mut self, key: &FlowKey, error: Option<&Arc<str>>, now: Duration) {
        let Some(error) = error else {
            self.by_path.remove(&key.class());
            return;
        };
        if self.by_path.len() >= PATHS_MAX && !self.is_suspected(key) {
            return;
        }

        let suspicion = self
            .by_path
            .entry(key.class())
            .or_insert_with(|| Suspicion {
                key: key.clone(),
                failures: 0,
                last_error: error.clone(),
                successes_elsewhere: 0,
                is_refused: false,
                confirmed_at: None,
                next_recheck: now,
                last_result: now,
            });
        suspicion.failures = suspicion.failures.saturating_add(1);
        suspicion.last_error = error.clone();
        suspicion.last_result = now;
        suspicion.is_refused =
            suspicion.failures.min(suspicion.successes_elsewhere) >= EVIDENCE_MIN;
    }

    /// Records the result of a request that another node has sent for this one.
    pub fn record_elsewhere(&mut self, key: &FlowKey, succeeded: bool, now: Duration) {
        let Some(suspicion) = self.by_path.get_mut(&key.class()) else {
            return;
        };
        suspicion.last_result = now;
        if succeeded {
            suspicion.successes_elsewhere = EVIDENCE_MAX.min(suspicion.successes_elsewhere + 1);
            if !key.kind().is_retry() {
                suspicion.confirmed_at = Some(now);
            }
        } else {
            suspicion.successes_elsewhere =
                suspicion.successes_elsewhere.saturating_sub(FAILURE_WEIGHT);
            suspicion.is_refused &= suspicion.successes_elsewhere >= EVIDENCE_MIN;
        }
    }

    pub fn holds(&self) -> impl Iterator<Item = DeliveryHold> {
        let suspicions = self.by_path.values();
        let confirmed =
            suspicions.filter(|suspicion| suspicion.is_refused && suspicion.confirmed_at.is_some());
        confirmed.map(|Suspicion { key, failures, last_error, .. }| {
            let url = key.display_url();
            DeliveryHold {
                target: key.target.to_string(),
                scope: "path".into(),
                subject: format!("{url} (application {})", key.app),
                cause: DeliveryHold::NODE_REFUSED.into(),
                evidence: format!("{failures} of its requests in a row have failed ({last_error}), while theirs succeed"),
                remedy: "Check the receiver's allow list, and this node's address and proxy.".into(),
                queued: 0,
            }
        })
    }

    pub fn sweep(&mut self, now: Duration) {
        self.by_path
            .retain(|_, suspicion| now < suspicion.last_result + MEMORY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_beyond_the_limit_are_not_watched_until_others_are_forgotten() {
        let path = |class: usize| {
            FlowKey::new(
                "shop".into(),
                ("http://shop.example".into(), class as u64),
                None,
                AttemptKind::First,
            )
        };
        let error = Arc::from("HTTP 403");
        let mut refusals = Refusals::default();

        for class in 0..=PATHS_MAX {
            refusals.record_here(&path(class), Some(&error), Duration::ZERO);
        }
        assert!(refusals.is_suspected(&path(PATHS_MAX - 1)));
        assert!(!refusals.is_suspected(&path(PATHS_MAX)));

        refusals.sweep(MEMORY);
        refusals.record_here(&path(PATHS_MAX), Some(&error), MEMORY);
        assert!(refusals.is_suspected(&path(PATHS_MAX)));
    }
}
