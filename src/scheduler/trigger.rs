//! Triggers tasks, that is, dispatches them to their shard's owner, slightly ahead of their due
//! time. Only one trigger is in flight at a time.

use std::time::Duration;

use crate::model::limits::{TRIGGER_LEAD, TRIGGER_STEP};
use crate::model::{LogEvent, Outcome, Time, Trigger};
use crate::raft::{
    BEAT_INTERVAL, ControlLoop, LeaderTerm, ProposalClass, ProposalResult, RETRY_DELAY,
    SchedulerContext,
};
use crate::state::{State, StoreFault, TriggerLimits};

/// The longest sleep while nothing is due, in case the wall clock jumps.
const MAX_SLEEP: Duration = BEAT_INTERVAL;
/// The shortest sleep, so that planning never spins.
const MIN_SLEEP: Duration = Duration::from_micros(500);

/// Triggers due tasks until the term ends or the clock is skewed.
pub(crate) async fn run(ctx: &SchedulerContext, term: &LeaderTerm) {
    let mut more = false;
    let monitor = ctx.watch_loop(ControlLoop::Trigger);
    while term.is_current() && !ctx.is_clock_skewed() {
        monitor.beat().await;
        // Put a short timeout on the backpressure wait, so that the loop still notices clock
        // skew or the end of the term.
        let capacity = ctx.wait_for_capacity();
        if more && tokio::time::timeout(RETRY_DELAY, capacity).await.is_err() {
            continue;
        }
        more = trigger(ctx).await;
    }
}

/// Returns the event that triggers the tasks that are about to fall due, if there are any.
pub(crate) fn plan(ctx: &SchedulerContext) -> Option<LogEvent> {
    let now = ctx.wall();
    let limits = TriggerLimits {
        now,
        max: ctx.max_batch_size(),
        throttled: ctx.is_throttled(),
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
    ctx.value_or_fail(ctx.state().write(plan))
}

/// Proposes one trigger or, if there is nothing to do, sleeps until there may be. Returns whether
/// more was due than one event may handle, apart from the backlogs of flows, whose planner applies
/// backpressure itself.
async fn trigger(ctx: &SchedulerContext) -> bool {
    ctx.set_trigger_wakeup(Time(u64::MAX));
    if let Some(event) = plan(ctx) {
        let results = ctx.propose(ProposalClass::Trigger, vec![event]).await;
        let Some(ProposalResult::Committed { outcome, .. }) = results.first() else {
            #[allow(clippy::disallowed_methods)] // Retry delay.
            tokio::time::sleep(RETRY_DELAY).await;
            return false;
        };
        return matches!(outcome, Outcome::Counted { more: true, .. });
    }

    let next = ctx.value_or_fail(ctx.state().read(next_trigger_at));
    let now = ctx.wall();
    let pause = next.map_or(MAX_SLEEP, |at| at.since(now).std().min(MAX_SLEEP));
    ctx.set_trigger_wakeup(Time(now.0 + pause.as_millis() as u64));
    #[allow(clippy::disallowed_methods)] // Sleeps until the next task or deadline is due.
    let sleep = tokio::time::sleep(pause.max(MIN_SLEEP));
    tokio::select! {
        () = ctx.task_due_earlier() => {}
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
