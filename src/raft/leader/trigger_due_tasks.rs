//! Triggers tasks, that is, dispatches them to their shard's owner, slightly ahead of their due
//! time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Leader;
use crate::model::{Outcome, Span, Time, Trigger};
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;
use crate::raft::proposal::term_scoped_proposer::{LeaderTerm, RETRY_DELAY};

/// Tasks are triggered this long before they are due and held by their owner, so that replication
/// adds no delay. Most fsyncs take a millisecond, but some take a hundred.
const LEAD_TIME: Span = Span::millis(200);
/// Each trigger event dispatches all tasks due within this time from now. It is 50 ms longer than
/// [`LEAD_TIME`], so a steady load needs only one small log entry every 50 ms. It is no longer than
/// that, because a task that has been dispatched to its shard's owner is harder to cancel.
pub(super) const TRIGGER_HORIZON: Span = Span::millis(250);
/// The longest sleep while nothing is due, in case the wall clock jumps.
const MAX_SLEEP: Duration = Duration::from_secs(1);

impl Leader {
    /// Triggers due tasks until the term ends. Steps down if the clock is skewed.
    pub(super) async fn run_triggers(&self, term: &LeaderTerm) {
        let mut more = false;
        while term.is_current() {
            if self.local.is_clock_skewed() {
                self.transfer.step_down_and_wait(term).await;
                return;
            }
            // Put a short timeout on the backpressure wait, so that the loop still notices clock
            // skew or the end of the term.
            let capacity = self.replica.apply_ctx.dirty.wait_to_trigger();
            if more && tokio::time::timeout(RETRY_DELAY, capacity).await.is_err() {
                continue;
            }
            more = trigger(term).await;
        }
    }
}

/// Dispatches the tasks that are about to fall due to their shards' owners or, if there are none,
/// sleeps until there is one. Returns whether more tasks are due than fit into one trigger event.
async fn trigger(term: &LeaderTerm) -> bool {
    let (ctx, state) = (&term.replica.ctx, &term.replica.state);
    let apply_ctx = &term.replica.apply_ctx;
    apply_ctx.trigger_horizon.store(u64::MAX, Ordering::SeqCst);
    let now = ctx.clock.wall();
    if ctx.value_or_fail(state.write(|state| state.has_due(now.plus(LEAD_TIME), now))) {
        let event = Trigger {
            until: now.plus(TRIGGER_HORIZON),
            max: apply_ctx.dirty.max_batch_size() as u32,
        };
        let events = vec![event.into()];
        let results = term.proposer.propose(ProposalClass::Trigger, events).await;
        let Some(ProposalResult::Committed { outcome, .. }) = results.first() else {
            #[allow(clippy::disallowed_methods)] // Retry delay.
            tokio::time::sleep(RETRY_DELAY).await;
            return false;
        };
        return matches!(outcome, Outcome::Counted { more: true, .. });
    }
    let (due, deadline) = ctx.value_or_fail(state.read(|state| state.next_due_and_deadline()));
    let wake = [
        due.map(|at| at.since(Time(LEAD_TIME.0))),
        deadline.map(|at| at.since(Time(0))),
    ];
    let next = wake.into_iter().flatten().min();
    let pause = next.map_or(MAX_SLEEP, |at| Time(at.0).since(now).std().min(MAX_SLEEP));
    let horizon = now.0 + pause.as_millis() as u64 + LEAD_TIME.0;
    apply_ctx.trigger_horizon.store(horizon, Ordering::SeqCst);
    #[allow(clippy::disallowed_methods)] // Sleeps until the next task or deadline is due.
    let sleep = tokio::time::sleep(pause.max(Duration::from_micros(500)));
    tokio::select! {
        () = apply_ctx.due.notified() => {}
        () = sleep => {}
    }
    false
}
