//! Decides which failures are put down to horolog's other requests to an origin, whose paths may all
//! share its workers. `controller/crowding.rs` has the evidence of each scope.

use std::time::Duration;

use super::gates::{Gates, Scope};
use super::key::AttemptKind;
use super::{FlowKey, Flows, TargetFeedback};
use crate::bugs::{self, Bug};

/// A full queue produces a success within this many round trips, or this time if that is longer. An origin
/// stays crowded for as long after a sign of it, and a breaker that stays open longer has another cause.
const PATIENCE_ROUNDS: u32 = 3;
const PATIENCE_MIN: Duration = Duration::from_secs(10);
/// Fewer deliveries in flight are not blamed for a full listen queue.
const LISTEN_QUEUE_DELIVERIES_MIN: usize = 3;
/// Other nodes may take every place in that queue for a while. A longer silence is that of a host that is gone.
const STARVED_FOR_MAX: Duration = Duration::from_secs(60);

fn patience(round_trip: Duration) -> Duration {
    PATIENCE_MIN.max(PATIENCE_ROUNDS * round_trip)
}

impl Scope {
    /// Returns whether the origin has ignored a delivery in flight while this node's others may have filled
    /// its listen queue.
    pub fn may_have_full_listen_queue(&self, feedback: &TargetFeedback, now: Duration) -> bool {
        let last_success = self.controller.last_success;
        let is_up = last_success.is_some_and(|success| now < success.ended + STARVED_FOR_MAX);

        is_up && feedback.was_ignored() && self.in_flight >= LISTEN_QUEUE_DELIVERIES_MIN
    }

    /// Records a sign of crowding from a delivery that has taken this long.
    pub fn mark_crowded(&mut self, took: Duration, now: Duration) {
        let factor = if bugs::on(Bug::CrowdingLingers) {
            30
        } else {
            1
        };
        self.crowded_until = self.crowded_until.max(now + factor * patience(took));
    }
}

impl Gates {
    /// Tells the other paths of an origin that this flow's deliveries are being rejected one after another.
    /// A node whose burst has come too late for the queue sees no success for a while.
    pub fn share_backlog(&mut self, key: &FlowKey) {
        let narrowest = self.scopes.get(&key.scopes()[0]);
        if let Some(since) = narrowest.and_then(|scope| scope.controller.backlog_since())
            && let Some(origin) = self.scopes.get_mut(&key.origin())
            && !bugs::on(Bug::BurstKillsTasksOfOtherPaths)
        {
            origin.flooded_until = origin.flooded_until.max(since + PATIENCE_MIN);
        }
    }

    /// Lets the throttles of a flow leave room for the other paths of its origin. A single node need not,
    /// because it has all the places and hands them over.
    pub fn make_room(&mut self, key: &FlowKey, now: Duration) {
        if self.has_peers
            && let Some(origin) = self.scopes.get(&key.origin())
        {
            let need = origin.handover.need;
            self.for_each_throttle(key, |throttle| throttle.make_room(need, now));
        }
    }
}

impl Flows {
    /// Returns how long a success typically takes on the flow's path, or else on its origin.
    pub fn round_trip(&self, key: &FlowKey) -> Duration {
        [key.path(), key.origin()]
            .iter()
            .filter_map(|id| self.gates.scopes.get(id))
            .map(|scope| scope.controller.throttle.round_trip())
            .find(|round_trip| !round_trip.is_zero())
            .unwrap_or_default()
    }

    /// Returns whether other requests have probably crowded out a delivery that still holds its permit.
    /// `allows_retry` is false for a task with a single attempt.
    pub fn is_crowded_out(
        &self,
        key: &FlowKey,
        feedback: &TargetFeedback,
        allows_retry: bool,
        now: Duration,
    ) -> bool {
        let scope = |id| self.gates.scopes.get(&id);
        let (Some(narrowest), Some(path), Some(origin)) = (
            scope(key.scopes()[0]),
            scope(key.path()),
            scope(key.origin()),
        ) else {
            return false;
        };

        let round_trip = path.controller.throttle.round_trip();
        let is_down = [narrowest, path, origin]
            .iter()
            .any(|scope| scope.controller.breaker.open_for(now) > Some(patience(round_trip)));
        let are_workers_taken = self.are_workers_taken(key, now);
        if is_down && !are_workers_taken && !bugs::on(Bug::DownPathExcused) {
            return false;
        }

        // A path that rejects its whole burst is probably down, unless other tenants or nodes have filled
        // its queue.
        let may_be_working = narrowest.controller.backlog_since().is_none()
            || are_workers_taken
            || (self.gates.has_peers && !bugs::on(Bug::LateBurstLosesLastRetries));
        let is_beside_burst = now < origin.flooded_until && may_be_working;
        let may_die_of_burst = key.kind == AttemptKind::LastRetry
            && (is_beside_burst || narrowest.controller.is_serving_burst());
        let is_crowded = now < origin.crowded_until
            || may_die_of_burst
            || origin.may_have_full_listen_queue(feedback, now);
        is_crowded && feedback.was_turned_away(round_trip, allows_retry)
    }
}
