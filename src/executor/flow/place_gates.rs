//! The gates at which a backlog and its guests share the places of a worker pool (`places.rs`).

use std::time::Duration;

use super::controller::Admission;
use super::gates::{Gate, Scope};
use super::key::GateKind;
use super::target_feedback::Signal;
use super::trials::Occupancy;
use super::{FlowKey, Flows};
use crate::bugs::{self, Bug};

/// An endpoint leaves this part of its concurrency to the guests of other nodes.
const ROOM_DIVISOR: u32 = 5;

/// Returns whether a path has at most half of its origin's deliveries in flight.
pub(super) fn is_minor(path: &Scope, origin: &Scope) -> bool {
    2 * path.in_flight <= origin.in_flight
}

pub(super) fn is_beside_backlog(path: &Scope, origin: &Scope) -> bool {
    origin.controller.throttle.backlogs() > path.controller.throttle.backlogs()
}

fn is_guest(path: &Scope, origin: &Scope, now: Duration) -> bool {
    origin.places.count(now).is_some()
        && is_beside_backlog(path, origin)
        && path.controller.throttle.backlogs() == 0
}

/// Returns whether a path is a guest that competes with the backlog for places.
pub(super) fn shares_pool(path: &Scope, origin: &Scope, now: Duration) -> bool {
    path.trials.show_shared_pool()
        && is_guest(path, origin, now)
        && !bugs::on(Bug::GuestsGetNoPlaces)
}

/// Returns how much of its concurrency an endpoint may use while it leaves room for other nodes.
fn concurrency_with_room(concurrency: u32) -> u32 {
    (concurrency - concurrency.div_ceil(ROOM_DIVISOR)).max(1)
}

/// Returns the gate at which a backlog waits, if its next delivery would take the place of a guest.
fn backlog_gate(key: &FlowKey, path: &Scope, origin: &Scope, now: Duration) -> Option<Gate> {
    let places = &origin.places;
    if path.controller.throttle.backlogs() == 0 {
        return None;
    }

    // The count may be too low, and the guests may run for long, so the backlog keeps sending trials.
    if let Some(guests_since) = places.guests_since()
        && places.are_taken_by(origin.in_flight, now)
        && !bugs::on(Bug::BacklogIgnoresGuests)
        && let Some(until) = path.trials.backlog_held_until(guests_since, now)
    {
        return Some(Gate {
            id: key.origin().gate(GateKind::Guests),
            admission: Admission::At(until),
        });
    }

    Some(Gate {
        id: key.origin().gate(GateKind::Handover),
        admission: Admission::At(places.all_reserved_until(origin.in_flight, now)?),
    })
}

impl Flows {
    /// Returns the gate at which a guest that shares the pool waits for a place.
    pub(super) fn guest_gate(
        &self,
        key: &FlowKey,
        path: &Scope,
        origin: &Scope,
        now: Duration,
    ) -> Option<Gate> {
        let is_full = origin.places.are_taken_by(origin.in_flight, now);
        if is_full && path.trials.is_due(key.kind, now) {
            return None;
        }

        let has_place = !is_full || origin.places.reserved(now) > 0;
        self.offer_gate(key, GateKind::Place, has_place, now)
    }

    /// Returns the gate at which a guest waits for the results of its trials, or a backlog for its guests.
    pub(super) fn full_pool_gate(
        &self,
        key: &FlowKey,
        path: &Scope,
        origin: &Scope,
        now: Duration,
    ) -> Option<Gate> {
        // A backlog that has nothing in flight has no place to give.
        if origin.places.are_taken_by(origin.in_flight, now)
            && origin.in_flight > path.in_flight
            && is_guest(path, origin, now)
            && let Some(until) = path.trials.held_until(now)
        {
            return Some(Gate {
                id: key.path().gate(GateKind::Trials),
                admission: Admission::At(until.min(self.end_of_patience(key, now)?)),
            });
        }

        self.room_gate(key, origin, now)
            .or_else(|| backlog_gate(key, path, origin, now))
    }

    /// Returns the gate at which an endpoint leaves room for the guests of other nodes. One node makes all
    /// the deliveries that count against its concurrency.
    fn room_gate(&self, key: &FlowKey, origin: &Scope, now: Duration) -> Option<Gate> {
        if !origin.places.has_room_for_peers(now) || bugs::on(Bug::EndpointFillsPoolOfPeers) {
            return None;
        }

        let concurrency = concurrency_with_room(key.policy()?.concurrency?);
        let endpoint = self.gates.scopes.get(&key.sender())?;

        // If the endpoint has never met a full pool, the guests have errors of their own.
        let has_met_full_pool = endpoint.rejection_runs.suggest_full_pool(now)
            || bugs::on(Bug::HealthyEndpointLeavesRoom);
        (has_met_full_pool && endpoint.in_flight >= concurrency as usize).then(|| Gate {
            id: key.sender().gate(GateKind::Room),
            admission: Admission::AfterDelivery,
        })
    }

    /// Keeps the place of a successful delivery for the first flow in line, unless that already has half of
    /// them. Returns whether the flow is a guest that shares the pool.
    pub(super) fn reserve_for_guest(&mut self, key: &FlowKey, now: Duration) -> bool {
        let line = self.waiters.get(&key.origin().gate(GateKind::Place));
        let Some(first) = line.and_then(|line| self.flows.get(line.front()?)) else {
            return false;
        };
        let ids = [&first.key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return false;
        };
        if !shares_pool(path, origin, now) {
            return false;
        }

        // The delivery that has ended still counts as in flight.
        let is_within_share = if first.key.path() == key.path() {
            is_minor(path, origin)
        } else {
            2 * path.in_flight < origin.in_flight
        };
        if is_within_share {
            origin.places.reserve(now);
        }
        true
    }

    /// Records the start of a delivery after its scopes have.
    pub(super) fn enter_pool(&mut self, key: &FlowKey, now: Duration) -> Occupancy {
        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return Occupancy::default();
        };

        let occupancy = Occupancy {
            in_flight: origin.in_flight as u32 - 1,
            places: origin.places.count(now),
        };
        path.trials.on_start(occupancy, now);
        occupancy
    }

    /// Records the end of a delivery before its scopes do. Returns whether it is a guest's 429 that need not
    /// slow its path down: it started before the pool was known, and the next ones will wait for places.
    pub(super) fn leave_pool(
        &mut self,
        key: &FlowKey,
        at_start: Occupancy,
        mut signal: Signal,
        now: Duration,
    ) -> bool {
        if key.limited_endpoint.is_some()
            && let Some(endpoint) = self.gates.scopes.get_mut(&key.sender())
        {
            endpoint.rejection_runs.record(signal, now);
        }

        // The rejections of one key say nothing about the places that the other keys of its path would find.
        if signal.is_rejection()
            && key.key.is_some()
            && self.gates.keeps_failing(key)
            && !bugs::on(Bug::FailingKeyFillsPool)
        {
            signal = Signal::Inconclusive;
        }

        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return false;
        };

        // Both numbers may include requests that are about to be rejected.
        let others = at_start.in_flight.min(origin.in_flight as u32 - 1);
        let places = at_start.places.or(origin.places.count(now));
        let has_stayed_full = places.is_some_and(|places| others >= places);

        path.trials.on_end(at_start, has_stayed_full, signal);
        origin.places.record(others, signal, now);

        if self.gates.has_peers && signal.is_rejection() && shares_pool(path, origin, now) {
            let last_success = path.controller.last_success.map(|success| success.ended);
            origin.places.make_room_for_peers(last_success, now);
        }

        signal == Signal::RateLimited
            && at_start.places.is_none()
            && is_guest(path, origin, now)
            && !bugs::on(Bug::FullPoolThrottlesGuests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_leaves_a_fifth_of_its_concurrency_unless_that_is_one() {
        let concurrencies = [1, 2, 5, 6, 10].map(concurrency_with_room);
        assert_eq!(concurrencies, [1, 1, 4, 4, 8]);
    }
}
