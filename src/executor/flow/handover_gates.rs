//! The gates at which the places of a full receiver change hands (`handover.rs`).

use std::time::Duration;

use super::controller::Admission;
use super::gates::{Gate, Scope};
use super::handover::{Handover, PATIENCE};
use super::key::GateKind;
use super::target_feedback::Signal;
use super::{AttemptRef, FlowKey, Flows, TargetFeedback};
use crate::bugs::{self, Bug};
use crate::model::Time;

fn may_be_full(origin: &Scope, now: Duration) -> bool {
    now < origin.crowded_until || now < origin.handover.shuts_out_until
}

/// Returns whether a path has at most half of its origin's deliveries in flight.
fn is_minor(path: &Scope, origin: &Scope) -> bool {
    2 * path.in_flight <= origin.in_flight
}

/// Returns whether a path has been turned away, and another may be what keeps it out.
fn needs_place(path: &Scope, origin: &Scope, now: Duration) -> bool {
    let is_beside_backlog =
        origin.controller.throttle.backlogs() > path.controller.throttle.backlogs();
    let can_get_one = origin.in_flight > 0 || origin.handover.has_offer(now);

    path.claim.is_active(now) && is_beside_backlog && can_get_one && is_minor(path, origin)
}

impl Flows {
    /// Returns the gate at which an attempt waits for a place, or while its own place goes to another.
    pub(super) fn handover_gate(
        &self,
        key: &FlowKey,
        next: AttemptRef,
        now: Duration,
    ) -> Option<Gate> {
        let origin = self.gates.scopes.get(&key.origin())?;
        if !may_be_full(origin, now) || bugs::on(Bug::PlacesNotHandedOver) {
            return None;
        }

        let path = self.gates.scopes.get(&key.path())?;
        if needs_place(path, origin, now) {
            if path.claim.is_trial_due(key.kind, next, now) {
                return None;
            }
            return self.place_gate(key, &origin.handover, now);
        }

        let paused_until = origin.handover.paused_until();
        if path.controller.throttle.backlogs() == 0 || now >= paused_until {
            return None;
        }
        Some(Gate {
            id: key.origin().gate(GateKind::Handover),
            admission: Admission::At(paused_until),
        })
    }

    /// A flow that has not caught up within its patience waits no more.
    fn place_gate(&self, key: &FlowKey, handover: &Handover, now: Duration) -> Option<Gate> {
        let flow = self.flows.get(&key.hash);
        let since = flow.and_then(|flow| flow.awaits_place_since);
        let deadline = since.unwrap_or(now) + PATIENCE;
        if now >= deadline {
            return None;
        }

        let admission = if handover.has_offer(now) {
            Admission::Now
        } else {
            Admission::At(deadline)
        };
        Some(Gate {
            id: key.origin().gate(GateKind::Place),
            admission,
        })
    }

    /// Records the start of a delivery, and returns whether it has taken an offer.
    pub(super) fn take_place(&mut self, key: &FlowKey, next: AttemptRef, now: Duration) -> bool {
        let gate = self.handover_gate(key, next, now);
        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return false;
        };

        // Trying without a place is futile for a path that is shut out, so each of its attempts may wait.
        if path.claim.is_shut_out()
            && !bugs::on(Bug::BacklogGetsNoPlaces)
            && let Some(flow) = self.flows.get_mut(&key.hash)
        {
            flow.awaits_place_since = None;
        }

        if gate.is_some_and(|gate| gate.id.kind == GateKind::Place)
            && origin.handover.has_offer(now)
        {
            origin.handover.take_offer();
            return true;
        }

        path.claim.on_unaided_start(key.kind, next, now);
        false
    }

    /// Records the end of a delivery before its scopes do, and offers its place if a flow waits for one.
    pub(super) fn leave_place(
        &mut self,
        key: &FlowKey,
        was_handed_over: bool,
        feedback: &TargetFeedback,
        (wall, now): (Time, Duration),
    ) {
        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return;
        };
        if feedback.was_ignored() {
            origin.handover.ignores_until = now + feedback.took;
        }

        let signal = feedback.signal();
        let was_turned_away = signal == Signal::Unavailable || feedback.was_ignored();
        if was_handed_over {
            origin.handover.give_back(now);
            path.claim.record_handed_over(key.kind, signal, now);
        } else if was_turned_away && is_minor(path, origin) {
            path.claim.renew((wall, now));
            if path.claim.is_shut_out() && !bugs::on(Bug::OnlyCrowdsHandOver) {
                origin.handover.shuts_out_until = path.claim.until;
            }
        } else if signal == Signal::Success {
            path.claim.on_unaided_success(feedback.took, now);
        }

        if signal != Signal::Success || !may_be_full(origin, now) {
            return;
        }

        if self.gates.has_peers {
            origin.handover.yield_to_peers(feedback.took, now);
        }
        if was_handed_over && !path.claim.has_own_errors() {
            origin.handover.needed_at = now;
        }
        if self
            .waiters
            .contains_key(&key.origin().gate(GateKind::Place))
        {
            origin.handover.offer(feedback.took, now);
        }
    }
}
