//! Round-robin scheduling of delivery permits: across applications, across the flows of one
//! application, and across the flows that wait at one gate.
//!
//! A gate wakes only the first flow in line. After its turn, that flow wakes the next one, unless it
//! found the gate closed again. So a gate with waiters always has a timer, a delivery in flight or a
//! woken flow.

use std::time::Duration;

use super::gates::{ClosedGate, GateAdmission};
use super::key::{FlowHash, GateId};
use super::{AttemptRef, DeliveryPermit, FlowKey, FlowState, Flows};

impl Flows {
    /// Returns whether a dequeue might succeed. A cheap check that can give false positives.
    pub fn is_ready(&self) -> bool {
        !self.ring.is_empty() && self.free_permits() > 0
    }

    /// Dequeues the next attempt in round-robin order, with a permit.
    pub fn dequeue(&mut self, now: Duration) -> Option<(FlowKey, AttemptRef, DeliveryPermit)> {
        self.poll_timers(now);
        while self.free_permits() > 0 {
            let hash = *self.apps.get(self.ring.front()?)?.ring.front()?;
            let flow = self.flows.get(&hash)?;
            let index = self.next_in_queue(flow);
            let key = flow.key.clone();
            let next = flow.queue.get(index).copied();
            let FlowState::Ready { woken_by } = flow.state else {
                return None;
            };
            let next = next.filter(|_| !self.is_paused(&key));
            let closed = next.and_then(|_| self.closed_gate(&key, woken_by.is_some(), now));
            if closed.is_none() && next.is_some_and(|next| !self.fits(next)) {
                // The flow stays first in line until running deliveries free enough bytes.
                return None;
            }
            self.end_turn();
            let granted = next.filter(|_| closed.is_none());
            if let Some((gate, until)) = closed {
                self.wait_at(hash, (gate, until), woken_by == Some(gate));
            } else if granted.is_some() {
                self.take_attempt(&key, index, woken_by);
            }
            if let Some(gate) = woken_by.filter(|gate| closed.is_none_or(|(at, _)| at != *gate)) {
                self.wake(gate);
            }
            self.remove_if_unused(hash);
            if let Some(reference) = granted {
                let permit = self.issue_permit(&key, reference, GateAdmission::Regular, now);
                return Some((key, reference, permit));
            }
        }
        None
    }

    /// Returns the gate at which a flow has to wait. Unless it was woken, it may not overtake the
    /// flows that are in line.
    pub(super) fn closed_gate(
        &mut self,
        key: &FlowKey,
        was_woken: bool,
        now: Duration,
    ) -> Option<ClosedGate> {
        let limits = (&self.limits, self.free_permits());
        if let Err(closed) = self.gates.check(key, limits, GateAdmission::Regular, now) {
            return Some(closed);
        }
        if was_woken || self.waiters.is_empty() {
            return None;
        }
        let applies = |gate: &GateId| match *gate {
            gate if gate == key.gates.pacer => self.gates.is_paced(key, now),
            gate if gate == key.gates.target => !key.has_own_limits(),
            gate if gate == key.gates.target_share => {
                !key.has_own_limits() && !self.gates.may_use_reserve(key)
            }
            _ => true,
        };
        let mut gates = key
            .gates
            .all()
            .filter(|gate| self.waiters.contains_key(gate));
        gates.find(applies).map(|gate| (gate, None))
    }

    /// Takes the first flow of the first application out of the round-robin order.
    fn end_turn(&mut self) {
        let Some(name) = self.ring.pop_front() else {
            return;
        };
        let Some(app) = self.apps.get_mut(&name) else {
            return;
        };
        if let Some(flow) = app.ring.pop_front().and_then(|h| self.flows.get_mut(&h)) {
            flow.state = FlowState::Idle;
        }
        if !app.ring.is_empty() {
            self.ring.push_back(name);
        }
    }

    /// Removes an attempt from a flow. If more follow, the flow goes to the end of the line that it
    /// came from.
    fn take_attempt(&mut self, key: &FlowKey, index: usize, woken_by: Option<GateId>) {
        let queue = &mut self.flow(key).queue;
        queue.remove(index);
        let has_more = !queue.is_empty();
        self.count_dequeued(&key.app, 1);
        match woken_by {
            Some(gate) if has_more => self.wait_at(key.hash, (gate, None), false),
            None if has_more => self.make_ready(key.hash, None),
            _ => {}
        }
    }

    fn wait_at(&mut self, hash: FlowHash, (gate, until): ClosedGate, keeps_place: bool) {
        let goes_first = keeps_place || self.is_next_probe(hash, gate);
        let Some(flow) = self.flows.get_mut(&hash) else {
            return;
        };
        flow.state = FlowState::Waiting(gate);
        let line = self.waiters.entry(gate).or_default();
        if goes_first {
            line.push_front(hash);
        } else {
            line.push_back(hash);
        }
        if let Some(until) = until {
            self.has_earlier_timer |= self.next_timer().is_none_or(|next| until < next);
            self.timers.insert((until, gate));
        }
    }

    /// Adds a flow to the round-robin order. It must be in no line.
    pub(super) fn make_ready(&mut self, hash: FlowHash, woken_by: Option<GateId>) {
        if let Some(flow) = self.flows.get_mut(&hash)
            && let Some(app) = self.apps.get_mut(&flow.key.app)
        {
            flow.state = FlowState::Ready { woken_by };
            if app.ring.is_empty() {
                self.ring.push_back(flow.key.app.clone());
            }
            app.ring.push_back(hash);
        }
    }

    /// Gives the next flow in line at `gate` another turn.
    pub(super) fn wake(&mut self, gate: GateId) {
        let Some(line) = self.waiters.get_mut(&gate) else {
            return;
        };
        let first = line.pop_front();
        if line.is_empty() {
            self.waiters.remove(&gate);
        }
        first.inspect(|hash| self.make_ready(*hash, Some(gate)));
    }

    /// Returns when the next gate that is closed for a time opens.
    pub fn next_timer(&self) -> Option<Duration> {
        self.timers.first().map(|(until, _)| *until)
    }

    /// Returns whether [`Flows::next_timer`] has become earlier since the last call.
    pub fn take_earlier_timer(&mut self) -> bool {
        std::mem::take(&mut self.has_earlier_timer)
    }

    /// Wakes the gates whose time has come. Returns whether there were any.
    pub fn poll_timers(&mut self, now: Duration) -> bool {
        let mut any = false;
        while self.next_timer().is_some_and(|until| until <= now)
            && let Some((_, gate)) = self.timers.pop_first()
        {
            self.wake(gate);
            any = true;
        }
        any
    }
}
