//! Delivery permits: the node-wide concurrency and byte limits.

use std::time::Duration;

use super::circuit_breaker::BreakerGeneration;
use super::{AppFlows, AttemptRef, FlowKey, Flows, TargetFeedback, TargetKey};
use crate::model::Time;

/// One target may hold at most this multiple of the number of delivery permits that are still free,
/// so that it can never take them all.
const DYNAMIC_THRESHOLD: usize = 2;

/// Permission to run one delivery. Must be returned with [`Flows::release_permit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryPermit {
    generation: BreakerGeneration,
    bytes: usize,
    pub(super) kind: PermitKind,
}

/// Which limits a permit counts against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PermitKind {
    /// This node makes the delivery for one of its own attempts, which counts against both the
    /// node-wide and the target's concurrency limit.
    #[default]
    Local,
    /// Another node makes the delivery for this one, so it counts only against the target's
    /// concurrency limit.
    Outbound,
    /// This node makes the delivery for another node, so it counts only against the separate limit
    /// for such deliveries. That other node enforces the target's concurrency limit.
    Inbound,
}

impl Flows {
    /// Returns the number of deliveries on this node that hold a permit.
    pub fn in_flight(&self) -> usize {
        self.in_flight + self.inbound
    }

    /// Returns the node-wide concurrency limit.
    pub fn total(&self) -> usize {
        self.limits.total
    }

    /// Returns the number of free permits.
    pub(super) fn free_permits(&self) -> usize {
        self.limits.total.saturating_sub(self.in_flight)
    }

    /// Acquires a permit without queueing. Succeeds only if no queued attempt would be overtaken.
    pub fn try_acquire(&mut self, key: &FlowKey, reference: AttemptRef) -> Option<DeliveryPermit> {
        let has_waiters = |app: &AppFlows| app.paused || app.flows.contains_key(&key.target);
        let must_queue = !self.ring.is_empty() || self.apps.get(&key.app).is_some_and(has_waiters);
        if must_queue
            || self.free_permits() == 0
            || !self.fits(reference)
            || self.exceeds_fair_share(&key.target)
        {
            return None;
        }
        let limits = self.limits;
        let target = self.target(&key.target);
        if !target.blocked.is_empty() || !target.has_capacity(&limits) {
            return None;
        }
        Some(self.issue_permit(key, reference))
    }

    /// Acquires a permit to deliver an attempt on behalf of another node, which has already counted
    /// it against the target's concurrency limit. These permits come from a separate pool, so that
    /// such attempts and this node's own cannot starve each other.
    pub fn try_acquire_inbound(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
    ) -> Option<DeliveryPermit> {
        let paused = self.is_paused(&key.app);
        if paused || self.inbound >= self.limits.total || !self.fits(reference) {
            return None;
        }
        self.inbound += 1;
        self.bytes += reference.bytes;
        Some(DeliveryPermit {
            bytes: reference.bytes,
            kind: PermitKind::Inbound,
            ..DeliveryPermit::default()
        })
    }

    /// Converts the permit of an attempt that another node will deliver: it no longer counts
    /// against this node's limit, but still counts against the target's.
    pub fn convert_to_outbound(&mut self, permit: DeliveryPermit) -> DeliveryPermit {
        self.in_flight -= 1;
        self.bytes -= permit.bytes;
        DeliveryPermit {
            bytes: 0,
            kind: PermitKind::Outbound,
            ..permit
        }
    }

    /// Releases a delivery's permit, and reports the delivery's result to the target's circuit
    /// breaker and adaptive concurrency limit.
    pub fn release_permit(
        &mut self,
        key: &FlowKey,
        permit: DeliveryPermit,
        feedback: TargetFeedback,
        now: (Time, Duration),
    ) {
        self.bytes -= permit.bytes;
        match permit.kind {
            PermitKind::Local => self.in_flight -= 1,
            PermitKind::Outbound => {}
            PermitKind::Inbound => {
                self.inbound -= 1;
                return;
            }
        }
        self.app(&key.app).in_flight -= 1;
        self.record_feedback(&key.target, permit.generation, feedback, now);
        self.offer_capacity(&key.target);
        self.evict_idle(&key.app);
    }

    /// Returns whether starting the attempt would stay within the limit on the total size of tasks
    /// in flight. If nothing is in flight, an attempt of any size fits.
    pub(super) fn fits(&self, reference: AttemptRef) -> bool {
        self.bytes == 0 || self.bytes.saturating_add(reference.bytes) <= self.limits.bytes
    }

    /// Returns whether the target already holds as many delivery permits as it may. Its limit is
    /// `DYNAMIC_THRESHOLD` times the number of permits that are still free.
    pub(super) fn exceeds_fair_share(&self, target: &TargetKey) -> bool {
        let in_flight = self.targets.get(target).map_or(0, |t| t.in_flight);
        in_flight > 0 && in_flight >= self.free_permits().saturating_mul(DYNAMIC_THRESHOLD)
    }

    /// Issues a permit and counts it against all limits.
    pub(super) fn issue_permit(&mut self, key: &FlowKey, reference: AttemptRef) -> DeliveryPermit {
        self.in_flight += 1;
        self.bytes += reference.bytes;
        self.apps.entry(key.app.clone()).or_default().in_flight += 1;
        let target = self.target(&key.target);
        target.in_flight += 1;
        DeliveryPermit {
            generation: target.breaker.on_start(),
            bytes: reference.bytes,
            kind: PermitKind::Local,
        }
    }
}
