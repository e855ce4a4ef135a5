//! Looks across all flows: for the API, for expired attempts, and for attempts to offload.

use std::collections::BTreeMap;
use std::time::Duration;

use super::circuit_breaker::{BreakerState, CircuitBreaker};
use super::key::{FlowHash, GateId};
use super::{AttemptRef, DeliveryPermit, Flow, FlowKey, Flows};
use crate::model::{Time, Wait};
use crate::raft::TargetProblem;

/// How many entries from the head of a queue are searched for an attempt that may run on another
/// node.
const OFFLOAD_SCAN_DEPTH: usize = 64;

/// A snapshot of one target, for the API and metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetView {
    pub target: String,
    /// The most restrictive state among the circuit breakers of the target and of its paths.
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

fn severity(state: BreakerState) -> u8 {
    match state {
        BreakerState::Closed => 0,
        BreakerState::HalfOpen => 1,
        BreakerState::Open { .. } => 2,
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
        let add_breaker = |view: &mut TargetView, breaker: &CircuitBreaker| {
            let (calls, failed) = breaker.window_counts(&self.limits.breaker, now);
            view.failed += failed;
            view.breaker =
                std::cmp::max_by_key(breaker.state_at(now), view.breaker, |s| severity(*s));
            calls
        };
        let mut views: BTreeMap<GateId, TargetView> = BTreeMap::new();
        for (id, target) in &self.gates.targets {
            let view = views.entry(*id).or_insert_with(|| idle(&target.name));
            view.calls = add_breaker(view, &target.breaker);
            view.concurrency_limit = target.concurrency.limit();
            view.in_flight = target.in_flight;
        }
        for flow in self
            .flows
            .values()
            .filter(|flow| !self.is_paused(&flow.key))
        {
            let view = views.entry(flow.key.gates.target);
            view.or_insert_with(|| idle(&flow.key.target)).queued += flow.queue.len();
        }
        for path in self.gates.paths.values() {
            if let Some(view) = views.get_mut(&path.target) {
                add_breaker(view, &path.breaker);
                view.calls = view.calls.max(view.failed);
            }
        }
        let mut views: Vec<TargetView> = views.into_values().collect();
        views.sort_by(|a, b| a.target.cmp(&b.target));
        views
    }

    /// Returns why an attempt had to wait: a pause, an open circuit breaker or ordinary queueing.
    pub fn wait_reason(&self, key: &FlowKey, reference: AttemptRef) -> Wait {
        let target = self.gates.targets.get(&key.gates.target);
        let path = self.gates.paths.get(&key.gates.path);
        let tripped = (target.and_then(|t| t.last_tripped)).max(path.and_then(|p| p.last_tripped));
        if self.resumed.get(&key.app) >= Some(&reference.at) {
            Wait::Paused
        } else if tripped >= Some(reference.released_at) {
            Wait::Breaker
        } else {
            Wait::Turn
        }
    }

    /// Returns what the receiver has done to make this flow wait.
    pub fn target_problem(&self, key: &FlowKey, now: Duration) -> Option<TargetProblem> {
        let target = key.target.clone();
        if self.gates.is_tripped(key) {
            return Some(TargetProblem::BreakerOpen { target });
        }
        (self.gates.is_paced(key, now)).then_some(TargetProblem::Paced { target })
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

    /// Returns whether only this node's capacity holds a flow back, so that another node would help.
    pub fn may_offload(&self, key: &FlowKey, now: Duration) -> bool {
        key.gates.endpoint.is_none()
            && !self.is_paused(key)
            && !self.gates.is_paced(key, now)
            && !self.gates.is_tripped(key)
    }

    /// Returns the flows that another node could help, each with the time since when its first
    /// attempt has been queued.
    fn offloadable(&self, now: Duration) -> impl Iterator<Item = (Time, &Flow)> {
        let flows = self.flows.values();
        let flows = flows.filter(move |flow| self.may_offload(&flow.key, now));
        flows.filter_map(|flow| Some((flow.queue.front()?.released_at, flow)))
    }

    /// Returns since when the longest-waiting attempt that another node could help has been queued.
    pub fn oldest_queued(&self, now: Duration) -> Option<Time> {
        self.offloadable(now).map(|(since, _)| since).min()
    }

    /// Returns the flows to offload from, the longest-waiting one last.
    pub fn offload_candidates(&self, now: Duration) -> Vec<FlowHash> {
        let flows = self.offloadable(now);
        let mut flows: Vec<_> = flows.map(|(since, flow)| (since, flow.key.hash)).collect();
        flows.sort_unstable();
        flows.into_iter().rev().map(|(_, hash)| hash).collect()
    }

    /// Dequeues an attempt to send to another node, without taking a local permit. Removes the
    /// `candidates` that have none.
    pub fn dequeue_for_offload(
        &mut self,
        candidates: &mut Vec<FlowHash>,
    ) -> Option<(FlowKey, AttemptRef)> {
        loop {
            let hash = *candidates.last()?;
            let found = self.flows.get_mut(&hash).and_then(|flow| {
                let mut front = flow.queue.iter().take(OFFLOAD_SCAN_DEPTH);
                let index = front.position(|reference| reference.offloadable)?;
                Some((flow.key.clone(), flow.queue.remove(index)?))
            });
            match found {
                Some((key, reference)) => {
                    self.count_dequeued(&key.app, 1);
                    return Some((key, reference));
                }
                None => drop(candidates.pop()),
            }
        }
    }

    /// Dequeues the attempts that must fail without a delivery: those past `expires_at`, and those
    /// past `max_age` behind a circuit breaker. Each takes a permit, so the number is limited by
    /// both `max` and the free permits.
    pub fn dequeue_overdue(
        &mut self,
        wall: Time,
        max: usize,
    ) -> Vec<(FlowKey, AttemptRef, DeliveryPermit)> {
        let max = max.min(self.free_permits());
        let mut overdue = Vec::new();
        for flow in self.flows.values_mut() {
            if flow.first_deadline.is_none_or(|first| first > wall) {
                continue;
            }
            let is_tripped =
                self.gates.is_tripped(&flow.key) && !self.paused.contains(&flow.key.app);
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
        let mark_overdue = |(key, mut reference): (FlowKey, AttemptRef)| {
            reference.overdue = true;
            self.count_dequeued(&key.app, 1);
            self.remove_if_unused(key.hash);
            (key, reference, self.issue_expiry_permit())
        };
        overdue.into_iter().map(mark_overdue).collect()
    }
}
