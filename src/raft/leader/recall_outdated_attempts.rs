//! Recalls the attempts that were triggered under a policy that has since changed, or before the
//! cluster had flows, so that their tasks move to the flows where they now belong. Also recalls
//! those that a newer submit replaces.
//!
//! Every node recalls the attempts that its own executor holds. It withdraws each one first, as for
//! a cancel, so no delivery is repeated. The leader also recalls those that wait for a worker; there
//! the log decides between the recall and a lease.

use std::sync::Arc;
use std::time::Duration;

use super::Leader;
use crate::model::{Fence, Recall, Seq};
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::state::{OutdatedAttempt, OutdatedScan, State};

/// How many attempts are read each time the state is locked.
const READ_BATCH: usize = 128;
/// An event is proposed once it has this many attempts.
const RECALL_BATCH: usize = 512;
/// The delay between passes, while attempts remain that other nodes hold or that have just started.
const PASS_INTERVAL: Duration = Duration::from_millis(200);
/// The delay between retries while no leader accepts the event.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Leader {
    /// Recalls outdated attempts until shutdown. Runs on every node.
    pub(crate) async fn run_recalls(self: Arc<Self>) {
        let recalls = async {
            loop {
                while self.replica.state.read(State::has_outdated_attempts) {
                    self.recall_pass().await;
                    #[allow(clippy::disallowed_methods)] // Paces the passes.
                    tokio::time::sleep(PASS_INTERVAL).await;
                }
                self.replica.apply_ctx.may_need_recall.notified().await;
            }
        };
        self.ctx.stop.run_until_cancelled(recalls).await;
    }

    async fn recall_pass(&self) {
        let (mut scan, mut attempts) = (OutdatedScan::default(), Vec::new());
        while !scan.done {
            let read = |state: &State| state.outdated_attempts(&mut scan, READ_BATCH);
            let Some(found) = self.ctx.ok_or_fail(self.replica.state.read(read)) else {
                return;
            };
            let withdrawn = found.iter().filter(|attempt| self.withdraw(attempt));
            attempts.extend(withdrawn.map(|attempt| (attempt.seq, attempt.fence)));
            if attempts.len() >= RECALL_BATCH || (scan.done && !attempts.is_empty()) {
                self.recall(std::mem::take(&mut attempts)).await;
                self.replica.apply_ctx.dirty.wait_to_trigger().await;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether this node may recall the attempt.
    fn withdraw(&self, attempt: &OutdatedAttempt) -> bool {
        let Some(holder) = attempt.holder else {
            return self.proposer.is_open();
        };
        holder == self.ctx.node
            && self.replica.apply_ctx.is_from_this_boot(attempt.fence)
            && self.watchdog.executor.withdraw(attempt.seq, attempt.fence)
    }

    /// Retries until the event is applied here, because withdrawn attempts stay withdrawn.
    async fn recall(&self, attempts: Vec<(Seq, Fence)>) {
        let event = Recall { attempts };
        loop {
            let events = vec![event.clone().into()];
            let mut results = self.forward.commit(ProposalClass::Cancel, events).await;
            if let Some(Ok(committed)) = results.pop() {
                let mut applied = self.replica.apply_ctx.applied.subscribe();
                // This fails only at shutdown.
                let _ = applied.wait_for(|at| *at >= committed.index).await;
                return;
            }
            #[allow(clippy::disallowed_methods)] // Retry delay.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
