//! Triggers tasks, that is, dispatches them to their shard's owner, slightly ahead of their due
//! time. Only one trigger is in flight at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Leader;
use crate::model::limits::{TRIGGER_LEAD, TRIGGER_STEP};
use crate::model::{LogEvent, Outcome, Time, Trigger};
use crate::raft::common::control_loops::{BEAT_INTERVAL, ControlLoop};
use crate::raft::consensus::local_replica_handle::Replica;
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;
use crate::raft::proposal::term_scoped_proposer::{LeaderTerm, RETRY_DELAY};
use crate::state::{State, StoreFault, TriggerLimits};

/// The longest sleep while nothing is due, in case the wall clock jumps.
const MAX_SLEEP: Duration = BEAT_INTERVAL;
/// The shortest sleep, so that planning never spins.
const MIN_SLEEP: Duration = Duration::from_micros(500);

impl Leader {
    /// Triggers due tasks until the term ends or the clock is skewed.
    pub(super) async fn run_triggers(&self, term: &LeaderTerm) {
        let mut more = false;
        let monitor = self.ctx.loops.watch(ControlLoop::Trigger);
        while term.is_current() && !self.local.is_clock_skewed() {
            monitor.beat().await;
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

/// Returns the event that triggers the tasks that are about to fall due, if there are any.
pub(super) fn plan_trigger(replica: &Replica) -> Option<LogEvent> {
    let (now, dirty) = (replica.ctx.clock.wall(), &replica.apply_ctx.dirty);
    let limits = TriggerLimits {
        now,
        max: dirty.max_batch_size(),
        throttled: dirty.throttles_triggers(),
    };
    let plan = |state: &mut State| -> Result<_, StoreFault> {
        if state.has_flows() {
            return Ok(state.plan_trigger(limits)?.map(LogEvent::from));
        }
        let event = Trigger {
            until: now.plus(TRIGGER_LEAD).plus(TRIGGER_STEP),
            max: limits.max as u32,
        };
        let has_due = state.has_due(now.plus(TRIGGER_LEAD), now)?;
        Ok(has_due.then(|| event.into()))
    };
    replica.ctx.value_or_fail(replica.state.write(plan))
}

/// Proposes one trigger or, if there is nothing to do, sleeps until there may be. Returns whether
/// more was due than one event may handle, apart from the backlogs of flows, whose planner applies
/// backpressure itself.
async fn trigger(term: &LeaderTerm) -> bool {
    let (ctx, state) = (&term.replica.ctx, &term.replica.state);
    let apply_ctx = &term.replica.apply_ctx;
    apply_ctx.trigger_wakeup.store(u64::MAX, Ordering::SeqCst);
    if let Some(event) = plan_trigger(&term.replica) {
        let results = term.proposer.propose(ProposalClass::Trigger, [event]).await;
        let Some(ProposalResult::Committed { outcome, .. }) = results.first() else {
            #[allow(clippy::disallowed_methods)] // Retry delay.
            tokio::time::sleep(RETRY_DELAY).await;
            return false;
        };
        return matches!(outcome, Outcome::Counted { more: true, .. });
    }

    let next = ctx.value_or_fail(state.read(next_trigger_at));
    let now = ctx.clock.wall();
    let pause = next.map_or(MAX_SLEEP, |at| at.since(now).std().min(MAX_SLEEP));
    let wakeup = now.0 + pause.as_millis() as u64;
    apply_ctx.trigger_wakeup.store(wakeup, Ordering::SeqCst);
    #[allow(clippy::disallowed_methods)] // Sleeps until the next task or deadline is due.
    let sleep = tokio::time::sleep(pause.max(MIN_SLEEP));
    tokio::select! {
        () = apply_ctx.due.notified() => {}
        () = sleep => {}
    }
    false
}

fn next_trigger_at(state: &State) -> Result<Option<Time>, StoreFault> {
    if state.has_flows() {
        return Ok(state.next_trigger_at());
    }
    let (due, deadline) = state.next_due_and_deadline()?;
    let trigger = due.map(|at| Time(at.0.saturating_sub(TRIGGER_LEAD.0)));
    Ok(trigger.into_iter().chain(deadline).min())
}
