//! Delivery permits: the node-wide concurrency and byte limits.

use std::time::Duration;

use super::controller::{Admission, BACKLOG_MIN};
use super::gates::{Circumstances, DYNAMIC_THRESHOLD, Gate, GatePass};
use super::handover::Grant;
use super::key::{GateKind, ScopeId};
use super::ordered_keys::suggests_backlog;
use super::slots::HEADROOM_DIVISOR;
use super::target_feedback::Signal;
use super::trials::Occupancy;
use super::{AttemptRef, FlowKey, Flows, TargetFeedback};
use crate::model::{Seq, Time};

/// Permission to run one delivery. Must be returned with [`Flows::release_permit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryPermit {
    pass: GatePass,
    /// The task that is delivered.
    seq: u64,
    /// See [`AttemptRef::url`].
    url: Option<ScopeId>,
    /// When the attempt was due.
    due: Time,
    bytes: usize,
    /// What it counts against its origin's share of the bytes.
    large_bytes: usize,
    /// The place or turn in the receiver that another delivery has left to this one.
    grant: Grant,
    occupancy: Occupancy,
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
    /// The attempt has expired and sends nothing, so it counts only against the node-wide limit.
    Expiry,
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
    pub fn try_acquire(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
        now: Duration,
    ) -> Option<DeliveryPermit> {
        if self.is_paused(key) || self.free_permits() == 0 || !self.fits(reference) {
            return None;
        }
        let must_queue = !self.ring.is_empty()
            || self.flows.contains_key(&key.hash)
            || self.closed_gate(key, reference, None, now).is_some();
        if must_queue {
            return None;
        }
        Some(self.issue_permit(key, reference, now))
    }

    /// Acquires a permit to deliver an attempt on behalf of another node, which has already counted
    /// it against the target's concurrency limit. These permits come from a separate pool, so that
    /// such attempts and this node's own cannot starve each other.
    pub fn try_acquire_inbound(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
    ) -> Option<DeliveryPermit> {
        let paused = self.is_paused(key);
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

    /// Releases a delivery's permit, and reports the delivery's result to its gates.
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
            PermitKind::Expiry => {
                self.in_flight -= 1;
                return;
            }
            PermitKind::Inbound => {
                self.inbound -= 1;
                return;
            }
        }

        if permit.large_bytes > 0
            && let Some(origin) = self.gates.scopes.get_mut(&key.origin())
        {
            origin.large_bytes -= permit.large_bytes;
        }

        let signal = feedback.signal();
        if let Some(url) = permit.url {
            self.on_url_result(key, url, &feedback, now.1);
        }

        let lateness = now.0.since(permit.due).std().saturating_sub(feedback.took);
        self.watch_waits(key, permit.url, lateness, &feedback, now.1);

        let waiting = if key.is_ordered() && suggests_backlog(lateness) {
            BACKLOG_MIN
        } else if signal.is_rejection() || permit.pass.is_throttled() {
            self.backlog_length(key)
        } else {
            0
        };

        let circumstances = Circumstances {
            is_inconclusive: self.leave_pool(key, permit.occupancy, signal, now.1),
            is_bypassing_class: self.is_bypassing_class(key),
            waiting,
        };
        self.return_grant(key, permit.grant, &feedback, now);
        self.gates.leave(
            (key, Seq(permit.seq), permit.pass),
            feedback,
            circumstances,
            &self.limits,
            now,
        );

        if signal != Signal::Success && self.has_left_class(key, permit.url, now.1) {
            self.clear_class(key, now.1);
        }
        self.release_if_exempt(key, now.1);
        self.wake_gates_of(key, now.1);
    }

    fn backlog_length(&self, key: &FlowKey) -> usize {
        match self.flows.get(&key.hash) {
            Some(flow) if flow.is_backlog => flow.queue.len(),
            _ => 0,
        }
    }

    /// Returns whether starting the attempt would stay within the limit on the total size of tasks
    /// in flight. If nothing is in flight, an attempt of any size fits.
    pub(super) fn fits(&self, reference: AttemptRef) -> bool {
        self.bytes == 0 || self.bytes.saturating_add(reference.bytes) <= self.limits.bytes
    }

    /// Returns whether tasks of this size would run out of bytes before they run out of permits.
    fn is_large(&self, reference: AttemptRef) -> bool {
        reference.bytes.saturating_mul(self.limits.total) > self.limits.bytes
    }

    /// Returns the gate that keeps the large tasks of a few origins from taking all bytes, if it applies.
    pub(super) fn bytes_gate(&self, key: &FlowKey, reference: AttemptRef) -> Option<Gate> {
        if !self.is_large(reference) {
            return None;
        }

        let headroom = self.limits.bytes / HEADROOM_DIVISOR as usize;
        let free = self.limits.bytes.saturating_sub(self.bytes + headroom);
        let held = self.gates.scopes.get(&key.origin())?.large_bytes;
        let is_open = held <= free.saturating_mul(DYNAMIC_THRESHOLD);
        Some(Gate {
            id: key.origin().gate(GateKind::Bytes),
            admission: if is_open {
                Admission::Now
            } else {
                Admission::AfterDelivery
            },
        })
    }

    /// Issues a permit and counts it against all limits.
    pub(super) fn issue_permit(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
        now: Duration,
    ) -> DeliveryPermit {
        self.in_flight += 1;
        self.bytes += reference.bytes;
        let grant = self.take_grant(key, reference, now);
        let pass = self.gates.enter(key, reference.at, &self.limits, now);
        let occupancy = self.enter_pool(key, now);

        let mut large_bytes = 0;
        if self.is_large(reference)
            && let Some(origin) = self.gates.scopes.get_mut(&key.origin())
        {
            large_bytes = reference.bytes;
            origin.large_bytes += large_bytes;
        }

        DeliveryPermit {
            pass,
            large_bytes,
            grant,
            occupancy,
            seq: reference.id.0.0,
            url: reference.url,
            due: reference.at,
            bytes: reference.bytes,
            kind: PermitKind::Local,
        }
    }

    pub(super) fn issue_expiry_permit(&mut self) -> DeliveryPermit {
        self.in_flight += 1;
        DeliveryPermit {
            kind: PermitKind::Expiry,
            ..DeliveryPermit::default()
        }
    }
}
