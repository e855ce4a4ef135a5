//! Per-target state: concurrency limit, circuit breaker, and the applications that wait for a
//! concurrency slot.

use std::collections::VecDeque;
use std::time::Duration;

use super::adaptive_concurrency_limit::ConcurrencyLimit;
use super::circuit_breaker::{BreakerGeneration, BreakerState, CircuitBreaker};
use super::{
    App, AttemptRef, DeliveryPermit, FlowKey, FlowLimits, FlowState, Flows, TargetFeedback,
    TargetKey,
};
use crate::model::Time;

pub(super) struct TargetState {
    pub in_flight: usize,
    /// Number of concurrency slots reserved for applications that are waiting for their round-robin
    /// turn.
    pub offered: usize,
    pub queued: usize,
    /// Applications waiting for capacity at this target, in round-robin order.
    pub blocked: VecDeque<App>,
    pub concurrency: ConcurrencyLimit,
    pub breaker: CircuitBreaker,
    /// Wall-clock time at which the circuit breaker was last seen open or half-open.
    pub last_tripped: Option<Time>,
}

impl TargetState {
    fn new(limits: &FlowLimits) -> TargetState {
        TargetState {
            in_flight: 0,
            offered: 0,
            queued: 0,
            blocked: VecDeque::new(),
            concurrency: ConcurrencyLimit::new(limits.per_target),
            breaker: CircuitBreaker::default(),
            last_tripped: None,
        }
    }

    pub fn has_capacity(&self, limits: &FlowLimits) -> bool {
        // Slots that are reserved for waiting applications (`offered`) count against the
        // concurrency limit too, because each will become a delivery.
        self.in_flight + self.offered < self.concurrency.limit()
            && self.breaker.admits(&limits.breaker, self.offered as u32)
    }

    /// Returns whether the target's state can be discarded, which loses only its adaptive
    /// concurrency limit and statistics. A target with an open circuit breaker must be kept,
    /// because `open_breakers` refers to it.
    pub fn is_idle(&self) -> bool {
        let open = matches!(self.breaker.state(), BreakerState::Open { .. });
        self.in_flight == 0 && self.queued == 0 && self.offered == 0 && !open
    }
}

/// A snapshot of one target, for the API and metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetView {
    pub target: String,
    pub breaker: BreakerState,
    /// Number of deliveries in the circuit breaker's sliding window.
    pub calls: u32,
    /// Number of failed deliveries in the circuit breaker's sliding window.
    pub failed: u32,
    /// The current concurrency limit.
    pub concurrency_limit: usize,
    pub in_flight: usize,
    pub queued: usize,
}

impl Flows {
    /// Returns the active and recently used targets, sorted by name.
    pub fn target_views(&self, monotonic: Duration) -> Vec<TargetView> {
        let settings = &self.limits.breaker;
        let view = |(key, target): (&TargetKey, &TargetState)| {
            let (calls, failed) = target.breaker.window_counts(settings, monotonic);
            TargetView {
                target: key.to_string(),
                breaker: target.breaker.state(),
                calls,
                failed,
                concurrency_limit: target.concurrency.limit(),
                in_flight: target.in_flight,
                queued: target.queued,
            }
        };
        let mut views: Vec<TargetView> = self.targets.iter().map(view).collect();
        views.sort_by(|a, b| a.target.cmp(&b.target));
        views
    }

    /// Returns the earliest due time at the head of any queue, to decide whether to move attempts
    /// to other nodes. Skips targets whose circuit breaker is not closed, because another node
    /// would not help them.
    pub fn oldest_due(&self) -> Option<Time> {
        let flows = self.apps.values().flat_map(|app| &app.flows);
        let healthy = flows.filter(|(target, _)| !self.is_tripped(target));
        let fronts = healthy.filter_map(|(_, flow)| flow.queue.front());
        fronts.map(|reference| reference.at).min()
    }

    pub(super) fn is_tripped(&self, target: &TargetKey) -> bool {
        let target = self.targets.get(target);
        target.is_some_and(|target| target.breaker.state() != BreakerState::Closed)
    }

    /// Returns when the next open circuit breaker becomes half-open.
    pub fn next_half_open(&self) -> Option<Duration> {
        self.open_breakers.first().map(|(until, _)| *until)
    }

    /// Moves circuit breakers whose open time has elapsed to half-open. Returns whether there were
    /// any.
    pub fn poll_breakers(&mut self, monotonic: Duration) -> bool {
        let mut any = false;
        while self
            .next_half_open()
            .is_some_and(|until| until <= monotonic)
        {
            let Some((_, key)) = self.open_breakers.pop_first() else {
                break;
            };
            self.target(&key).breaker.poll(monotonic);
            self.offer_capacity(&key);
            any = true;
        }
        any
    }

    /// Dequeues attempts whose start deadline passed while their target's circuit breaker was open,
    /// so that they can be reported as failed. Each takes a permit, so the number is limited by
    /// both `max` and the free permits.
    pub fn dequeue_overdue(
        &mut self,
        wall: Time,
        max: usize,
    ) -> Vec<(FlowKey, AttemptRef, DeliveryPermit)> {
        let max = max.min(self.free_permits());
        let mut overdue = Vec::new();
        for (_, target) in &self.open_breakers {
            for (name, app) in &mut self.apps {
                let Some(flow) = app.flows.get_mut(target) else {
                    continue;
                };
                flow.queue.retain(|reference| {
                    let late = reference.deadline.is_some_and(|until| until <= wall);
                    let remove = late && overdue.len() < max;
                    if remove {
                        let (app, target) = (name.clone(), target.clone());
                        overdue.push((FlowKey { app, target }, *reference));
                    }
                    !remove
                });
            }
        }
        let mark_overdue = |(key, mut reference): (FlowKey, AttemptRef)| {
            reference.overdue = true;
            self.adjust_queued(&key, false);
            let permit = self.issue_permit(&key, reference);
            self.deactivate_if_empty(&key);
            (key, reference, permit)
        };
        overdue.into_iter().map(mark_overdue).collect()
    }

    pub(super) fn target(&mut self, key: &TargetKey) -> &mut TargetState {
        let limits = &self.limits;
        self.targets
            .entry(key.clone())
            .or_insert_with(|| TargetState::new(limits))
    }

    /// Passes the result of a finished delivery to the target's circuit breaker and concurrency
    /// limit.
    pub(super) fn record_feedback(
        &mut self,
        key: &TargetKey,
        generation: BreakerGeneration,
        feedback: TargetFeedback,
        (wall, monotonic): (Time, Duration),
    ) {
        let settings = self.limits.breaker;
        let target = self.target(key);
        let in_flight = target.in_flight;
        target.concurrency.on_finish(feedback, in_flight, monotonic);
        target.in_flight -= 1;
        let before = target.breaker.state();
        let healthy = feedback.health.succeeded;
        target
            .breaker
            .on_finish(&settings, generation, healthy, monotonic);
        let after = target.breaker.state();
        if before != BreakerState::Closed || after != BreakerState::Closed {
            target.last_tripped = Some(wall);
        }
        if let (false, BreakerState::Open { until }) = (before == after, after) {
            self.open_breakers.insert((until, key.clone()));
            self.revoke_offers(key);
        }
    }

    /// Reserves the target's free concurrency slots for the applications that are waiting for them.
    pub(super) fn offer_capacity(&mut self, key: &TargetKey) {
        let limits = self.limits;
        while let Some(target) = self.targets.get_mut(key)
            && target.has_capacity(&limits)
            && let Some(name) = target.blocked.pop_front()
        {
            target.offered += 1;
            let app = self.app(&name);
            app.flow(key).state = FlowState::Offered;
            app.ring.push_back(key.clone());
            self.join_ring(&name);
        }
    }

    /// Cancels the target's slot reservations after its circuit breaker has opened. The
    /// applications that held them go to the front of its wait list.
    fn revoke_offers(&mut self, key: &TargetKey) {
        let mut names = Vec::new();
        for (name, app) in &mut self.apps {
            if let Some(flow) = app.flows.get_mut(key)
                && flow.state == FlowState::Offered
            {
                flow.state = FlowState::Blocked;
                app.ring.retain(|target| target != key);
                names.push(name.clone());
            }
        }
        let target = self.target(key);
        target.offered = 0;
        names
            .into_iter()
            .for_each(|name| target.blocked.push_front(name));
    }
}
