//! Looks across all flows: for the API, and for expired attempts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::controller::{Admission, Allowance, BreakerState};
use super::gates::Scope;
use super::key::ScopeId;
use super::{AttemptRef, DeliveryPermit, FlowKey, Flows};
use crate::model::{Time, Wait};
use crate::raft::TargetProblem;

/// A scope is abandoned only after this long without a delivery.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// A snapshot of one target, for the API and metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetView {
    pub target: String,
    /// The most restrictive state among the circuit breakers of the target and the scopes in it.
    pub breaker: BreakerState,
    /// Number of deliveries in the circuit breaker's sliding window.
    pub calls: u32,
    /// Number of failed deliveries in the circuit breaker's sliding window.
    pub failed: u32,
    /// The lowest concurrency limit of those scopes.
    pub concurrency_limit: usize,
    pub in_flight: usize,
    pub queued: usize,
}

fn severity(state: &BreakerState) -> Option<Duration> {
    match state {
        BreakerState::Closed => None,
        BreakerState::HalfOpen => Some(Duration::ZERO),
        BreakerState::Open { until } => Some(*until),
    }
}

impl Flows {
    /// Returns the active and recently used targets, sorted by name.
    pub fn target_views(&self, now: Duration) -> Vec<TargetView> {
        let idle = |name: &str| TargetView {
            target: name.to_owned(),
            breaker: BreakerState::Closed,
            calls: 0,
            failed: 0,
            concurrency_limit: self.limits.per_target,
            in_flight: 0,
            queued: 0,
        };

        let mut views: BTreeMap<&str, TargetView> = BTreeMap::new();
        for (id, scope) in &self.gates.scopes {
            if self.is_abandoned(*id, scope, now) {
                continue;
            }

            let view = views
                .entry(&scope.target)
                .or_insert_with(|| idle(&scope.target));
            let breaker = &scope.controller.breaker;
            view.breaker = std::cmp::max_by_key(breaker.state(), view.breaker, severity);
            if let Some(Admission::At(until)) = breaker.takeover.admission(true, now)
                && self.waiters.range(id.gates()).next().is_some()
            {
                view.breaker =
                    std::cmp::max_by_key(BreakerState::Open { until }, view.breaker, severity);
            }
            if let Some(Allowance::InFlight(limit) | Allowance::QueuePlaces(limit)) =
                scope.controller.throttle.allowance(now)
            {
                view.concurrency_limit = view.concurrency_limit.min(limit as usize);
            }
            if let Some(queue) = &scope.accept_queue
                && let Some(limit) = queue.limit(now)
            {
                view.concurrency_limit = view.concurrency_limit.min(limit as usize);
            }
            if let Some(limit) = scope.wait_limit.as_ref().and_then(|limit| limit.size(now)) {
                view.concurrency_limit = view.concurrency_limit.min(limit as usize);
            }
            if *id == scope.origin {
                (view.calls, view.failed) = breaker.window_counts(&self.limits.breaker, now);
                view.in_flight = scope.in_flight;
            }
        }

        for flow in self
            .flows
            .values()
            .filter(|flow| !self.is_paused(&flow.key))
        {
            let view = views.entry(&flow.key.target);
            view.or_insert_with(|| idle(&flow.key.target)).queued += flow.queue.len();
        }
        views.into_values().collect()
    }

    /// Returns whether a scope's tasks are gone, and its origin has answered others since. No probe will
    /// close its breaker, which therefore says nothing about the target.
    fn is_abandoned(&self, id: ScopeId, scope: &Scope, now: Duration) -> bool {
        let origin = self.gates.scopes.get(&scope.origin);
        let last_success = origin.and_then(|origin| origin.controller.last_success);
        scope.in_flight == 0
            && now >= scope.last_used + ABANDONED_AFTER
            && last_success.is_some_and(|success| success.ended > scope.last_used)
            && self.waiters.range(id.gates()).next().is_none()
    }

    /// Returns why an attempt has had to wait until `wall`: a pause, an open circuit breaker or ordinary queueing.
    pub fn wait_reason(&self, key: &FlowKey, reference: AttemptRef, wall: Time) -> Wait {
        // A breaker that has closed early in a long wait does not explain it.
        let halfway = Time(reference.released_at.0.midpoint(wall.0)).max(reference.released_at);
        let mut scopes = key
            .scopes()
            .iter()
            .filter_map(|id| self.gates.scopes.get(id));
        let was_tripped = scopes.any(|scope| {
            scope.last_tripped >= Some(halfway)
                || scope.controller.breaker.state() != BreakerState::Closed
        });

        if self.resumed.get(&key.app) >= Some(&reference.at) {
            Wait::Paused
        } else if was_tripped {
            Wait::Breaker
        } else {
            Wait::Turn
        }
    }

    /// Returns what the receiver has done to make this flow wait.
    pub fn target_problem(&self, key: &FlowKey, now: Duration) -> Option<TargetProblem> {
        let target = key.target.clone();
        if self.gates.is_tripped(key, &self.limits, now) {
            return Some(TargetProblem::BreakerOpen { target });
        }
        let is_throttled = !self
            .gates
            .controller_gates(key, &self.limits, now)
            .is_empty();
        is_throttled.then_some(TargetProblem::Paced { target })
    }

    /// Returns for how long the rate limit of its key holds a flow back.
    pub fn key_rate_wait(&mut self, key: &FlowKey, now: Duration) -> Duration {
        let until = self.gates.key_closed_until(key, now);
        until.map_or(Duration::ZERO, |until| until - now)
    }

    /// Returns whether a 429 for this flow is an ordinary sign of a rate limit, and not of a
    /// receiver that accepts nothing.
    pub fn makes_progress(&self, key: &FlowKey, now: Duration) -> bool {
        self.gates.makes_progress(key, now)
    }

    /// Returns whether new connections to the flow's origin time out in its accept queue.
    pub fn is_slow_to_accept(&self, key: &FlowKey, now: Duration) -> bool {
        self.gates.connection_limit(key, now).is_some()
    }

    /// Returns whether this node holds the flow back, and gets no response on new connections.
    pub fn lacks_connections(&self, key: &FlowKey, now: Duration) -> bool {
        let origin = self.gates.scopes.get(&key.origin());
        let Some(queue) = origin.and_then(|origin| origin.accept_queue.as_ref()) else {
            return false;
        };
        let is_held = || {
            !self
                .gates
                .controller_gates(key, &self.limits, now)
                .is_empty()
        };
        self.is_slow_to_accept(key, now) || (queue.is_unanswered(now) && is_held())
    }

    pub fn may_hang(&self, key: &FlowKey) -> bool {
        self.gates.is_suspect(key)
    }

    /// Dequeues the attempts that must fail without a delivery: those past `expires_at`, and those
    /// past `max_age` behind a circuit breaker. Each takes a permit, so the number is limited by
    /// both `max` and the free permits.
    pub fn dequeue_overdue(
        &mut self,
        (wall, now): (Time, Duration),
        max: usize,
    ) -> Vec<(Arc<FlowKey>, AttemptRef, DeliveryPermit)> {
        let max = max.min(self.free_permits());
        let mut overdue = Vec::new();
        for flow in self.flows.values_mut() {
            if flow.first_deadline.is_none_or(|first| first > wall) {
                continue;
            }
            let is_tripped = self.gates.is_tripped(&flow.key, &self.limits, now)
                && !self.paused.contains(&flow.key.app);
            flow.queue.retain(|reference| {
                let deadline = if is_tripped {
                    reference.deadline
                } else {
                    reference.expires_at
                };
                let remove = overdue.len() < max && deadline.is_some_and(|until| until <= wall);
                if remove {
                    overdue.push((flow.key.clone(), *reference));
                }
                !remove
            });
            flow.first_deadline = flow.queue.iter().filter_map(|r| r.deadline).min();
        }
        let mark_overdue = |(key, mut reference): (Arc<FlowKey>, AttemptRef)| {
            reference.overdue = true;
            self.count_dequeued(&key.app, 1);
            self.remove_if_unused(key.hash);
            (key, reference, self.issue_expiry_permit())
        };
        overdue.into_iter().map(mark_overdue).collect()
    }
}
