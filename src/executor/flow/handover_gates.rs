//! The gates at which the places of a full receiver change hands (`handover.rs`).

use std::time::Duration;

use super::controller::Admission;
use super::gates::{Gate, Scope};
use super::handover::{Grant, PATIENCE};
use super::key::GateKind;
use super::place_gates::{is_beside_backlog, is_minor, shares_pool};
use super::target_feedback::Signal;
use super::turn_gates::claimant;
use super::turns::TurnUse;
use super::{AttemptRef, FlowKey, Flows, TargetFeedback};
use crate::bugs::{self, Bug};
use crate::model::Time;

/// A path that has not been turned away waits only if this many places become free in each second, and for
/// each of its requests.
const PLACES_PER_REQUEST_MIN: u32 = 5;

fn may_be_full(origin: &Scope, now: Duration) -> bool {
    now < origin.crowded_until || now < origin.handover.shuts_out_until
}

/// Returns whether another path may keep this one out, and has a place to give.
fn can_get_place(path: &Scope, origin: &Scope, now: Duration) -> bool {
    let has_place = origin.in_flight > 0 || origin.handover.has_offer(now);
    is_beside_backlog(path, origin) && has_place && is_minor(path, origin)
}

/// Records the result of a delivery that has not been handed anything.
fn record_unaided(
    path: &mut Scope,
    origin: &mut Scope,
    feedback: &TargetFeedback,
    (wall, now): (Time, Duration),
) {
    let signal = feedback.signal();
    let was_turned_away = signal == Signal::Unavailable || feedback.was_ignored();
    if was_turned_away && is_minor(path, origin) {
        path.claim.renew((wall, now));
        if path.claim.is_shut_out() && !bugs::on(Bug::OnlyCrowdsHandOver) {
            origin.handover.shuts_out_until = path.claim.until;
        }
    } else if signal == Signal::Success {
        path.claim.on_unaided_success(feedback.took, now);
    }
}

impl Flows {
    /// Returns the gate at which an attempt waits for a turn or a place, or while its own place goes to another.
    pub(super) fn handover_gate(
        &self,
        key: &FlowKey,
        next: AttemptRef,
        now: Duration,
    ) -> Option<Gate> {
        let origin = self.gates.scopes.get(&key.origin())?;
        let is_full = may_be_full(origin, now) && !bugs::on(Bug::PlacesNotHandedOver);
        if !is_full && origin.turns.is_none() && origin.places.count(now).is_none() {
            return None;
        }

        let path = self.gates.scopes.get(&key.path())?;
        let wait_for = |claimant: &Scope, kind, has_offer| {
            if claimant.claim.is_trial_due(key.kind, next, now) {
                return None;
            }
            self.offer_gate(key, kind, has_offer, now)
        };
        if let Some(claimant) = self.gates.scopes.get(&claimant(key, origin, now))
            && claimant.claim.is_active(now)
            && let Some(turns) = self.turns_for(key, origin, now)
        {
            return wait_for(claimant, GateKind::Turn, turns.has_offer(now));
        }

        if shares_pool(path, origin, now) {
            return self.guest_gate(key, path, origin, now);
        }
        if let Some(gate) = self.full_pool_gate(key, path, origin, now) {
            return Some(gate);
        }

        if is_full
            && can_get_place(path, origin, now)
            && (path.claim.is_active(now) || self.waits_as_precaution(key, path, origin, now))
        {
            return wait_for(path, GateKind::Place, origin.handover.has_offer(now));
        }

        let paused_until = origin.handover.paused_until();
        if !is_full || path.controller.throttle.backlogs() == 0 || now >= paused_until {
            return None;
        }
        Some(Gate {
            id: key.origin().gate(GateKind::Handover),
            admission: Admission::At(paused_until),
        })
    }

    /// Returns whether a single request waits for a place although its path has not been turned away. Finding
    /// out that it needs one would cost it more than the wait.
    fn waits_as_precaution(
        &self,
        key: &FlowKey,
        path: &Scope,
        origin: &Scope,
        now: Duration,
    ) -> bool {
        let queued = self.flows.get(&key.hash).map_or(0, |flow| flow.queue.len());
        let is_single = path.in_flight == 0
            && queued <= 1
            && path.controller.throttle.backlogs() == 0
            && !key.is_ordered();

        let own_rate = path.controller.throttle.successes_per_second(now);
        let total_rate = origin.controller.throttle.successes_per_second(now);
        let are_places_plentiful = total_rate >= PLACES_PER_REQUEST_MIN * own_rate.max(1);

        is_single
            && now < origin.crowded_until
            && are_places_plentiful
            && !bugs::on(Bug::LoneGuestRisksRejection)
    }

    /// Returns until when a flow may wait. One that has not caught up within its patience waits no more.
    pub(super) fn end_of_patience(&self, key: &FlowKey, now: Duration) -> Option<Duration> {
        let flow = self.flows.get(&key.hash);
        let since = flow.and_then(|flow| flow.awaits_handover_since);
        let deadline = since.unwrap_or(now) + PATIENCE;

        (now < deadline).then_some(deadline)
    }

    pub(super) fn offer_gate(
        &self,
        key: &FlowKey,
        kind: GateKind,
        has_offer: bool,
        now: Duration,
    ) -> Option<Gate> {
        let deadline = self.end_of_patience(key, now)?;
        let admission = if has_offer {
            Admission::Now
        } else {
            Admission::At(deadline)
        };
        Some(Gate {
            id: key.origin().gate(kind),
            admission,
        })
    }

    /// Records the start of a delivery, and returns what it has been handed.
    pub(super) fn take_grant(&mut self, key: &FlowKey, next: AttemptRef, now: Duration) -> Grant {
        let gate = self.handover_gate(key, next, now);
        let Some(origin) = self.gates.scopes.get_mut(&key.origin()) else {
            return Grant::default();
        };
        let id = claimant(key, origin, now);
        let follows_other = std::mem::replace(&mut origin.handover.latest_claimant, id) != id
            || bugs::on(Bug::OwnBurstsTakeTurns);

        let ids = [&id, &key.origin()];
        let [Some(claimant), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return Grant::Nothing { follows_other };
        };

        // Trying without a place is futile for a path that is shut out, so each of its attempts may wait.
        let shares_pool = shares_pool(claimant, origin, now);
        let is_shut_out =
            claimant.claim.is_shut_out() || (shares_pool && claimant.trials.are_futile());
        if is_shut_out
            && !bugs::on(Bug::BacklogGetsNoPlaces)
            && let Some(flow) = self.flows.get_mut(&key.hash)
        {
            flow.awaits_handover_since = None;
        }

        match (gate.map(|gate| gate.id.kind), &mut origin.turns) {
            (Some(GateKind::Place), _) if shares_pool => {
                origin.places.on_guest_start(now);
                Grant::CountedPlace
            }
            (Some(GateKind::Place), _) if origin.handover.has_offer(now) => {
                origin.handover.take_offer();
                Grant::Place
            }
            (Some(GateKind::Turn), Some(turns)) if turns.has_offer(now) => {
                turns.take_offer();
                let follows_gap = turns.latest == TurnUse::Offered { follows_gap: true };
                Grant::Turn { follows_gap }
            }
            _ => {
                claimant.claim.on_unaided_start(key.kind, next, now);
                Grant::Nothing { follows_other }
            }
        }
    }

    /// Records the end of a delivery before its scopes do, and offers its place if a flow waits for one.
    pub(super) fn return_grant(
        &mut self,
        key: &FlowKey,
        grant: Grant,
        feedback: &TargetFeedback,
        (wall, now): (Time, Duration),
    ) {
        let Some(origin) = self.gates.scopes.get(&key.origin()) else {
            return;
        };
        let id = claimant(key, origin, now);
        let ids = [&id, &key.origin()];
        let [Some(claimant), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return;
        };
        if feedback.was_ignored() {
            origin.handover.ignores_until = now + feedback.took;
        }

        let signal = feedback.signal();
        match grant {
            Grant::Place => {
                origin.handover.give_back(now);
                claimant
                    .claim
                    .record_handed_over(key.kind, signal, (wall, now));
            }
            Grant::CountedPlace => origin.places.on_guest_end(),
            Grant::Turn { .. } if signal == Signal::Success => {
                claimant.claim.on_aided_success(key.kind, now);
            }
            Grant::Turn { follows_gap } if signal.is_rejection() => {
                if follows_gap {
                    claimant.turn_record.bar(now);
                } else if let Some(turns) = &mut origin.turns {
                    turns.leave_gaps(now);
                }
            }
            Grant::Turn { .. } => {}
            Grant::Nothing { follows_other } => {
                claimant
                    .turn_record
                    .record_unaided(signal.is_rejection(), follows_other, now);
                record_unaided(claimant, origin, feedback, (wall, now));
            }
        }

        if signal.is_rejection() && !grant.follows_own_request() {
            self.claim_turns(key, (wall, now));
        } else if signal == Signal::Success {
            if matches!(grant, Grant::Place | Grant::CountedPlace)
                && may_be_full(origin, now)
                && let Some(need) = claimant.claim.need(now)
            {
                origin.handover.need = need;
                if grant == Grant::Place && self.gates.has_peers {
                    origin.places.make_room_for_peers(Some(now), now);
                }
            }
            if !self.reserve_for_guest(key, now) {
                self.offer_place(key, feedback.took, now);
            }
        }
    }

    /// Passes on the place of a delivery that has succeeded in this time, if the receiver may be full.
    fn offer_place(&mut self, key: &FlowKey, took: Duration, now: Duration) {
        let origin = self.gates.scopes.get_mut(&key.origin());
        let Some(origin) = origin.filter(|origin| may_be_full(origin, now)) else {
            return;
        };

        if self.gates.has_peers {
            origin.handover.yield_to_peers(took, now);
        }
        if self
            .waiters
            .contains_key(&key.origin().gate(GateKind::Place))
        {
            origin.handover.offer(took, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::flow::tests::SUCCESS;

    #[test]
    fn origin_may_be_full_without_a_crowd_once_a_path_has_been_turned_away_four_times() {
        let is_full_after = |rejections| {
            let (mut path, mut origin) = (Scope::default(), Scope::default());
            (path.in_flight, origin.in_flight) = (1, 8);

            let mut rejection = TargetFeedback {
                status: 503,
                ..SUCCESS
            };
            rejection.health.succeeded = Some(false);
            rejection.health.has_capacity = Some(false);

            let now = Duration::from_secs(1);
            for _ in 0..rejections {
                record_unaided(&mut path, &mut origin, &rejection, (Time(1_000), now));
            }
            may_be_full(&origin, now)
        };

        assert!(is_full_after(4));
        assert!(!is_full_after(3));
    }
}
