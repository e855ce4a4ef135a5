//! Recalls the attempts that were triggered under a policy that has since changed, or before the
//! cluster had flows, so that their tasks move to the flows where they now belong. Also recalls
//! those that a newer submit replaces.
//!
//! Every node recalls the attempts that its own executor holds. It withdraws each one first, as for
//! a cancel, so no delivery is repeated. The leader also recalls those that wait for a worker; there
//! the log decides between the recall and a lease.

use std::time::Duration;

use crate::model::{Fence, LogEvent, Recall, Seq};
use crate::raft::{ProposalClass, SchedulerContext};
use crate::state::{OutdatedAttempt, OutdatedScan, State};

/// How many attempts are read each time the state is locked.
const READ_BATCH: usize = 128;
/// An event is proposed once it has this many attempts.
const RECALL_BATCH: usize = 512;
/// The delay between passes, while attempts remain that other nodes hold or that have just started.
const PASS_INTERVAL: Duration = Duration::from_millis(200);
/// The delay between retries while no leader accepts the event.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Recalls outdated attempts, forever.
pub(crate) async fn run(ctx: &SchedulerContext) {
    loop {
        while ctx.state().read(State::has_outdated_attempts) {
            recall_pass(ctx).await;
            #[allow(clippy::disallowed_methods)] // Paces the passes.
            tokio::time::sleep(PASS_INTERVAL).await;
        }
        ctx.may_need_recall().await;
    }
}

async fn recall_pass(ctx: &SchedulerContext) {
    let mut scan = OutdatedScan::default();
    let mut attempts = Vec::new();
    while !scan.done {
        let read = |state: &State| state.outdated_attempts(&mut scan, READ_BATCH);
        let Some(found) = ctx.ok_or_fail(ctx.state().read(read)) else {
            return;
        };
        let withdrawn = found.iter().filter(|attempt| withdraw(ctx, attempt));
        attempts.extend(withdrawn.map(|attempt| (attempt.seq, attempt.fence)));
        if attempts.len() >= RECALL_BATCH || (scan.done && !attempts.is_empty()) {
            let attempts = std::mem::take(&mut attempts);
            commit_withdrawn(ctx, Recall { attempts }.into()).await;
            ctx.wait_for_capacity().await;
        }
        tokio::task::yield_now().await;
    }
}

/// Returns whether this node may recall the attempt.
fn withdraw(ctx: &SchedulerContext, attempt: &OutdatedAttempt) -> bool {
    let Some(holder) = attempt.holder else {
        return ctx.is_leader();
    };
    holder == ctx.node() && withdraw_own(ctx, attempt.seq, attempt.fence)
}

/// Takes an attempt back from this node's executor, unless it may have started.
pub(super) fn withdraw_own(ctx: &SchedulerContext, seq: Seq, fence: Fence) -> bool {
    ctx.is_from_this_boot(fence) && ctx.executor.withdraw(seq, fence)
}

/// Retries until the event is applied here, because withdrawn attempts stay withdrawn.
pub(super) async fn commit_withdrawn(ctx: &SchedulerContext, event: LogEvent) {
    loop {
        if let Ok(committed) = ctx.commit(ProposalClass::Cancel, event.clone()).await {
            ctx.wait_applied(committed.index).await;
            return;
        }
        #[allow(clippy::disallowed_methods)] // Retry delay.
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
