//! Lets a busy path hand its place in a full receiver to a path that it crowds out.
//!
//! A path with a backlog replaces each delivery as soon as that ends, so another path hardly ever finds a
//! free worker, or room in a listen queue. A path that has been turned away therefore waits briefly until
//! one of the origin's deliveries succeeds, and starts in its stead. If the path is just broken, it gives
//! the place back at once, so its neighbours lose nothing.

use std::time::Duration;

use super::controller::Admission;
use super::gates::{Gate, Scope};
use super::key::{AttemptKind, GateKind};
use super::target_feedback::{SLOW, Signal};
use super::{Flow, FlowKey, Flows, TargetFeedback};
use crate::bugs::{self, Bug};

/// A flow waits this long for a place, which keeps it within the isolation guarantee.
const PATIENCE: Duration = Duration::from_millis(900);
/// A rejection entitles its path to places for this long. It then finds out whether it still needs them.
const CLAIM_TIME: Duration = Duration::from_secs(30);
/// After an error of its own, a path has to succeed in this many places before room is made for it.
const PROOF_SUCCESSES: u32 = 3;
/// A place that no flow has taken by then has probably been filled.
const OFFER_TIME: Duration = Duration::from_millis(20);
/// Busy paths pause while a request is on its way to its place: for this fraction of the time that the
/// previous one took, up to the maximum.
const PAUSE_DIVISOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Whether a path needs the places of others. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Claim {
    until: Duration,
    /// How many more places it must use well to show that it has no errors of its own.
    successes_needed: u32,
}

impl Claim {
    /// Records the result of a delivery that has been handed a place.
    fn record_handed_over(&mut self, kind: AttemptKind, signal: Signal, now: Duration) {
        if signal == Signal::Success {
            self.successes_needed = self.successes_needed.saturating_sub(1);

            // Trying without a place could kill such a task.
            if kind == AttemptKind::Only {
                self.until = now + CLAIM_TIME;
            }
        }

        // There was room for this request, so the path has errors of its own.
        if signal == Signal::Unavailable && !bugs::on(Bug::OwnErrorsTakenForCrowding) {
            self.successes_needed = PROOF_SUCCESSES;
        }
    }

    /// Records the result of any other delivery.
    fn record(&mut self, feedback: &TargetFeedback, is_minor: bool, now: Duration) {
        let signal = feedback.signal();
        if is_minor && (signal == Signal::Unavailable || feedback.was_ignored()) {
            self.until = now + CLAIM_TIME;
        }

        // A slow success may have found room only because the kernel has sent its packets again.
        if signal == Signal::Success && feedback.took < SLOW {
            self.until = now;
        }
    }
}

/// The places that change hands at one origin.
#[derive(Debug, Default)]
pub(super) struct Handover {
    offers: u32,
    offered_until: Duration,
    paused_until: Duration,
    /// The deliveries in flight that have taken an offer.
    taken: u32,
    /// When one of those last succeeded, on a path without errors of its own.
    pub needed_at: Duration,
    /// Until when connections are probably waiting for room in the listen queue.
    ignores_until: Duration,
}

impl Handover {
    fn has_offer(&self, now: Duration) -> bool {
        self.offers > 0 && now < self.offered_until
    }

    /// Offers the place of a delivery that has taken this long.
    fn offer(&mut self, took: Duration, now: Duration) {
        if !self.has_offer(now) {
            self.offers = 0;
        }
        self.offers += 1;
        self.offered_until = now + OFFER_TIME;

        if !bugs::on(Bug::BusyPathRetakesPlace) {
            self.paused_until = self.paused_until.max(now + pause_after(took));
        }
    }

    /// Leaves a place in a full listen queue open for a moment. Otherwise one node could keep them all, and
    /// the others would have none to hand over. This never extends a pause, so a busy path keeps moving.
    fn yield_to_peers(&mut self, took: Duration, now: Duration) {
        if now < self.ignores_until
            && now >= self.paused_until
            && !bugs::on(Bug::OneNodeKeepsListenQueue)
        {
            self.paused_until = now + pause_after(took) / 2;
        }
    }

    /// Records the end of a delivery that has taken an offer.
    fn give_back(&mut self, now: Duration) {
        self.taken -= 1;
        if self.taken == 0 && !bugs::on(Bug::PauseOutlastsHandover) {
            self.paused_until = now;
        }
    }
}

fn pause_after(took: Duration) -> Duration {
    PAUSE_MAX.min(took / PAUSE_DIVISOR)
}

/// Returns whether a path has at most half of its origin's deliveries in flight.
fn is_minor(path: &Scope, origin: &Scope) -> bool {
    2 * path.in_flight <= origin.in_flight
}

impl Flow {
    /// Takes note that the flow has to wait at a gate.
    pub(super) fn update_patience(&mut self, gate: GateKind, now: Duration) {
        match gate {
            GateKind::Place => {
                self.awaits_place_since.get_or_insert(now);
            }
            // Each probe gets a place, or a path that is crowded out could never show that it works.
            GateKind::Breaker(_) if !bugs::on(Bug::ProbesGetNoPlace) => {
                self.awaits_place_since = None;
            }
            _ => {}
        }
    }
}

impl Flows {
    /// Returns the gate at which a flow waits for a place, or while its own place goes to another.
    pub(super) fn handover_gate(&self, key: &FlowKey, now: Duration) -> Option<Gate> {
        let origin = self.gates.scopes.get(&key.origin())?;
        if now >= origin.crowded_until || bugs::on(Bug::PlacesNotHandedOver) {
            return None;
        }

        let path = self.gates.scopes.get(&key.path())?;
        let backlogs = path.controller.throttle.backlogs();
        let is_beside_backlog = origin.controller.throttle.backlogs() > backlogs;
        if now < path.claim.until && is_beside_backlog && is_minor(path, origin) {
            return self.place_gate(key, &origin.handover, now);
        }

        let paused_until = origin.handover.paused_until;
        if backlogs == 0 || now >= paused_until {
            return None;
        }
        Some(Gate {
            id: key.origin().gate(GateKind::Handover),
            admission: Admission::At(paused_until),
        })
    }

    /// A flow that has not caught up within its patience waits no more, so the delays never add up.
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

    /// Takes an offer if that is what lets a delivery start, and returns whether it has.
    pub(super) fn take_place(&mut self, key: &FlowKey, now: Duration) -> bool {
        let gate = self.handover_gate(key, now);
        if gate.is_some_and(|gate| gate.admission == Admission::Now)
            && let Some(origin) = self.gates.scopes.get_mut(&key.origin())
        {
            origin.handover.offers -= 1;
            origin.handover.taken += 1;
            return true;
        }
        false
    }

    /// Records the end of a delivery before its scopes do, and offers its place if a flow waits for one.
    pub(super) fn leave_place(
        &mut self,
        key: &FlowKey,
        was_handed_over: bool,
        feedback: &TargetFeedback,
        now: Duration,
    ) {
        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return;
        };

        let signal = feedback.signal();
        if was_handed_over {
            origin.handover.give_back(now);
            path.claim.record_handed_over(key.kind, signal, now);
        } else {
            let is_minor = is_minor(path, origin);
            path.claim.record(feedback, is_minor, now);
        }
        if feedback.was_ignored() {
            origin.handover.ignores_until = now + feedback.took;
        }

        if signal != Signal::Success || now >= origin.crowded_until {
            return;
        }

        if self.gates.has_peers {
            origin.handover.yield_to_peers(feedback.took, now);
        }
        if was_handed_over && path.claim.successes_needed == 0 {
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
