//! Applies an origin's limits on connections (`accept_queue.rs`, `listen_queue.rs`) to the flows that they
//! concern.

use std::time::Duration;

use super::accept_queue::PathHistory;
use super::controller::Admission;
use super::gates::{Gates, Scope};
use super::slots::Pool;
use super::target_feedback::Signal;
use super::{FlowKey, FlowLimits, Flows, TargetFeedback};
use crate::bugs::{self, Bug};

impl Flows {
    pub fn set_has_peers(&mut self, has_peers: bool) {
        self.gates.has_peers = has_peers;
    }
}

impl Gates {
    /// Returns how many deliveries the origin may have in flight, if its accept queue holds the flow back.
    pub fn connection_limit(&self, key: &FlowKey, now: Duration) -> Option<u32> {
        // A key that has no history yet is judged by its path.
        let narrowest = self
            .scopes
            .get(&key.scopes()[0])
            .filter(|scope| scope.slots.has_history())
            .or_else(|| self.scopes.get(&key.path()))?;
        let last_timeout = if bugs::on(Bug::ConnectionLimitHoldsAll) {
            now
        } else {
            narrowest.controller.last_timeout?
        };

        let queue = self.scopes.get(&key.origin())?.accept_queue.as_ref()?;
        queue.limit_for(last_timeout, now)
    }

    /// Returns the rate and the admission, if the listen queue of the flow's `origin` holds it back.
    pub fn listen_queue_limit(
        &self,
        origin: &Scope,
        key: &FlowKey,
        now: Duration,
    ) -> Option<(f64, Admission)> {
        let queue = origin.listen_queue.as_ref()?;
        if !queue.is_slowed(now) {
            return None;
        }

        let last_timeout = self.scopes.get(&key.path())?.controller.last_timeout?;
        queue.limit_for(last_timeout, now)
    }

    pub fn listen_queue_rate(&self, key: &FlowKey, now: Duration) -> Option<f64> {
        let origin = self.scopes.get(&key.origin())?;
        let (rate, _) = self.listen_queue_limit(origin, key, now)?;
        Some(rate)
    }

    /// Counts a delivery and returns its start, unless the origin has a limit that does not cover the flow.
    pub fn enter_accept_queue(&mut self, key: &FlowKey, now: Duration) -> Option<Duration> {
        let is_covered = self.connection_limit(key, now).is_some();
        let origin = self.scopes.get(&key.origin())?;
        let is_slowed = self.listen_queue_limit(origin, key, now).is_some();

        let origin = self.scopes.get_mut(&key.origin())?;
        if is_slowed && let Some(queue) = &mut origin.listen_queue {
            queue.on_start(now);
        }

        let queue = origin.accept_queue.get_or_insert_default();
        if !is_covered && queue.limit(now).is_some() {
            return None;
        }

        queue.on_start(now);
        Some(now)
    }

    /// Records the end of a delivery, before its scopes do.
    pub fn update_accept_queue(
        &mut self,
        key: &FlowKey,
        limits: &FlowLimits,
        started: Option<Duration>,
        feedback: &TargetFeedback,
        now: Duration,
    ) {
        let slots = Pool::of(key, limits).size as usize;
        let path = self.scopes.get(&key.path());
        let has_backlog = path.is_some_and(|path| path.controller.throttle.backlogs() > 0);
        let path = path.map(|path| PathHistory {
            last_success: path.controller.last_success.map(|success| success.ended),
            fastest: path.controller.fastest_success.unwrap_or_default(),
            failures_in_a_row: path.controller.breaker.failures_in_a_row(),
            fills_slots: path.in_flight >= slots - slots / 4,
        });

        if let Some(origin) = self.scopes.get_mut(&key.origin()) {
            let listen_queue = origin.listen_queue.get_or_insert_default();
            listen_queue.record(feedback, origin.in_flight as u32, has_backlog, now);

            let queue = origin.accept_queue.get_or_insert_default();
            queue.record(feedback, path.unwrap_or_default(), started, now);

            if self.has_peers && feedback.signal() == Signal::TimedOut {
                queue.yield_to_peers();
            }
        }
    }
}
