//! Defers the deliveries that cannot start while other flows wait for their room.
//!
//! Every node does this for the attempts that its own executor holds, as it does for recalls.

use std::time::Duration;

use super::recall::{commit_withdrawn, withdraw_own};
use crate::model::{Defer, Span, Time};
use crate::raft::{SchedulerContext, TargetProblem};
use crate::state::{Crowding, CrowdingFlow, CrowdingScan, FlowClass, State};

/// A flow behind an open circuit breaker is deferred once it has been stalled for this long.
const TRIPPED_STALL: Span = Span::seconds(2);
/// The same for any other flow, which may just be waiting for a slow receiver.
const OTHER_STALL: Span = Span::seconds(10);
/// Unless it is known when a flow can continue, it sleeps for as long as it is late, within these
/// bounds.
const SLEEP: (Span, Span) = (Span::seconds(2), Span::minutes(1));
/// The log mentions deferrals at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Defers blocked attempts, forever.
pub(crate) async fn run(ctx: &SchedulerContext) {
    let mut scan = CrowdingScan::new(FlowClass::Delivery, ctx.node());
    let mut warned_at: Option<tokio::time::Instant> = None;
    loop {
        let find = |state: &State| state.crowding_flows(&mut scan, ctx.wall(), |_| false);
        let found = ctx.value_or_fail(ctx.state().read(find));
        if defer(ctx, &found).await && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned_at = Some(tokio::time::Instant::now());
            tracing::warn!(
                "so many keys or receivers are blocked that their attempts are deferred to make room \
                 for others; see `horolog cluster targets` and the endpoints' limits"
            );
        }
        #[allow(clippy::disallowed_methods)] // Paces the steps.
        tokio::time::sleep(scan.pause()).await;
    }
}

/// Returns whether any attempt was deferred.
async fn defer(ctx: &SchedulerContext, flows: &[CrowdingFlow]) -> bool {
    let mut attempts = Vec::new();
    for flow in flows {
        let Some(until) = blocked_until(ctx, flow) else {
            continue;
        };
        let held = |state: &State| state.attempts_to_defer(flow.id, ctx.node());
        let held = ctx.value_or_fail(ctx.state().read(held)).into_iter();
        let withdrawn = held.filter(|(seq, fence)| withdraw_own(ctx, *seq, *fence));
        attempts.extend(withdrawn.map(|(seq, fence)| (seq, fence, until)));
    }
    if attempts.is_empty() {
        return false;
    }
    for attempts in attempts.chunks(Defer::ATTEMPTS_MAX) {
        let attempts = attempts.to_vec();
        commit_withdrawn(ctx, Defer { attempts }.into()).await;
    }
    ctx.wait_for_capacity().await;
    true
}

fn blocked_until(ctx: &SchedulerContext, flow: &CrowdingFlow) -> Option<Time> {
    let now = ctx.wall();
    let task = &flow.task;
    let endpoint = ctx.state().read(|state| state.endpoint_for(task).cloned());
    let wait = Span::from(ctx.executor.key_rate_wait(task, endpoint.clone()));
    if wait >= Defer::SHORTEST {
        return Some(now.plus(wait));
    }
    let stall = match ctx.executor.target_problem(task, endpoint) {
        Some(TargetProblem::BreakerOpen { .. }) => TRIPPED_STALL,
        _ => OTHER_STALL,
    };
    (flow.crowding == Crowding::OtherGroups && flow.stalled_for >= stall)
        .then(|| now.plus(now.since(task.at).clamp(SLEEP.0, SLEEP.1)))
}
