//! Makes a leader step down when it is unfit to lead. This is a task of its own, because the leader
//! loop may be what hangs.

use std::sync::Arc;
use std::time::Duration;

use super::Leader;
use crate::raft::common::control_loop::ticker;
use crate::raft::common::stall::Stall;
use crate::raft::proposal::leader_term::LeaderTerm;

const CHECK_INTERVAL: Duration = Duration::from_millis(125);
/// A stalled leader waits this long to learn whether its peers are stalled too.
const STALL_GRACE: Duration = Duration::from_millis(750);
/// How long a leader that cannot commit waits if the others cannot do without it. The usual cause
/// is then a follower that is catching up, which a new term would only interrupt.
const COMMIT_GRACE: Duration = Duration::from_secs(10);
/// How often a leader that is low on disk space looks for a successor that has more.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Leader {
    /// Gives up each term in which this node is stalled, has a skewed clock or lacks disk space,
    /// until shutdown.
    pub(crate) async fn step_down_when_unfit(self: Arc<Self>) {
        let checks = async {
            let mut ticks = ticker(CHECK_INTERVAL);
            let mut stalled_for = Duration::ZERO;
            let mut next_disk_check = Duration::ZERO;
            loop {
                ticks.tick().await;
                let Some(term) = LeaderTerm::current(&self.replica, &self.proposer) else {
                    stalled_for = Duration::ZERO;
                    next_disk_check = self.ctx.now() + DISK_CHECK_INTERVAL;
                    continue;
                };
                stalled_for = self
                    .local
                    .stall()
                    .map_or(Duration::ZERO, |_| stalled_for + CHECK_INTERVAL);
                if self.is_unfit(&term, stalled_for) {
                    self.transfer.abandon_term(&term).await;
                    stalled_for = Duration::ZERO;
                } else if self.proposer.is_open() && self.ctx.now() >= next_disk_check {
                    self.transfer.transfer_if_disk_low().await;
                    next_disk_check = self.ctx.now() + DISK_CHECK_INTERVAL;
                }
            }
        };
        self.ctx.stop.run_until_cancelled(checks).await;
    }

    fn is_unfit(&self, term: &LeaderTerm, stalled_for: Duration) -> bool {
        let grace = match self.local.stall() {
            Some(Stall::Commit) if !self.peers.can_be_replaced() => COMMIT_GRACE,
            _ => STALL_GRACE,
        };
        // The successor needs the latest membership, which may have been written in this term.
        let is_skewed = self.local.is_clock_skewed() && term.has_applied_entry();
        is_skewed || stalled_for >= grace
    }
}
