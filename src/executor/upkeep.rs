//! Records the start of long-running attempts in the Raft log, and cleans up tracked attempts whose
//! end the log never reported.
//!
//! Starts are not logged individually: most deliveries finish within milliseconds, and the log
//! would double in size. Attempts that keep running are reported in batches, so that operators can
//! see them and their deadlines survive a failure of this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::context::{ExecutorContext, LOOKUP_BATCH_SIZE};
use crate::model::{Fence, NodeId, Seq, Started, Time};

/// How long an attempt must run before its start is recorded in the log.
const REPORT_AGE: Duration = Duration::from_secs(1);
/// Interval between checks for long-running attempts, while any start is not yet recorded in the
/// log.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// Maximum number of attempts per `Started` event.
const REPORT_MAX: usize = 1024;
/// Interval between clean-ups of attempts that the executor still tracks because the Raft log never
/// reported their end.
const SWEEP_EVERY: Duration = Duration::from_secs(60);
/// The executor tracks a finished or held-back attempt until the Raft log reports its end. If that
/// has not happened after this long, it checks the replicated state to see whether the attempt can
/// be forgotten.
const STALE_AGE: Duration = Duration::from_secs(600);

impl ExecutorContext {
    /// Records the starts of long-running attempts in the Raft log, in batches. Sleeps while there
    /// are none.
    pub(super) async fn run_reporter(self: &Arc<Self>) {
        loop {
            self.attempt_started.notified().await;
            while self.lock().attempts.has_unreported() {
                #[allow(clippy::disallowed_methods)] // Paces the periodic check.
                tokio::time::sleep(REPORT_EVERY).await;
                self.report_running().await;
            }
        }
    }

    async fn report_running(&self) {
        loop {
            let monotonic = self.clock.steady();
            let attempts = self
                .lock()
                .attempts
                .take_long_running(monotonic, REPORT_AGE, REPORT_MAX);
            let more = attempts.len() == REPORT_MAX;
            if !attempts.is_empty() {
                for (node, attempts) in self.group_by_node(attempts) {
                    let _ = self.outcomes.send(Started { node, attempts }.into()).await;
                }
            }
            if !more {
                return;
            }
        }
    }

    /// Groups attempts by the node that executes them.
    fn group_by_node(
        &self,
        attempts: Vec<(Seq, Fence, Time)>,
    ) -> BTreeMap<NodeId, Vec<(Seq, Fence, Time)>> {
        let mut by_node: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        let core = self.lock();
        for attempt in attempts {
            let node = core.attempts.remote_executor((attempt.0, attempt.1));
            let node = node.unwrap_or(self.settings.node);
            by_node.entry(node).or_default().push(attempt);
        }
        by_node
    }

    /// Periodically forgets tracked attempts whose end the state machine will never report. This
    /// happens, for example, if a request to hold an attempt back for a cancel arrives after the
    /// attempt has ended.
    pub(super) async fn run_sweeper(&self) {
        loop {
            #[allow(clippy::disallowed_methods)] // Paces the periodic sweep.
            tokio::time::sleep(SWEEP_EVERY).await;
            if let Some(before) = self.clock.steady().checked_sub(STALE_AGE) {
                self.remove_stale(before);
            }
        }
    }

    /// Forgets attempts that finished or were withdrawn (for a cancel or update) before the time
    /// `before`. Keeps those that the replicated state still shows as unfinished.
    pub(super) fn remove_stale(&self, before: Duration) {
        let ids = self.lock().attempts.stale(before, LOOKUP_BATCH_SIZE);
        if ids.is_empty() {
            return;
        }
        let found = (self.source.dispatch)(&ids);
        let mut core = self.lock();
        for (id, _) in ids.iter().zip(found).filter(|(_, found)| found.is_none()) {
            core.attempts.close(*id);
        }
    }
}
