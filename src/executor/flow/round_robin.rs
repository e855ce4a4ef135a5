//! Round-robin scheduling of delivery permits: across applications, across the flows of one
//! application, and across the flows that wait at one gate.
//!
//! A gate wakes only the first flow in line. After its turn, that flow wakes the next one, unless it
//! found the gate closed again. So a gate with waiters always has a timer, a delivery in flight or a
//! woken flow.

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::controller::Admission;
use super::gates::Gate;
use super::key::{FlowHash, GateId, GateKind};
use super::{AttemptRef, DeliveryPermit, Flow, FlowKey, FlowState, Flows};
use crate::bugs::{self, Bug};

/// A flow may pass a main line this many times in a row, which is enough to show that it is healthy.
const EARLY_TURNS_MAX: u8 = 4;
/// At a shared throttle or breaker, a key or path that has been idle passes those that have waited for up to this long.
const IDLE_CREDIT_MAX: Duration = Duration::from_secs(10);

/// Returns whether the gate is the throttle or the breaker of a wider scope. Its line is ranked, because flows
/// leave it whenever another gate closes, and would not return in the same order.
fn is_shared(gate: GateId, key: &FlowKey) -> bool {
    let is_ranked = match gate.kind {
        GateKind::Throttle => !bugs::on(Bug::FlowsTakeTurnsForTenants),
        GateKind::Breaker(_) => !bugs::on(Bug::SamePathsKeepProbing),
        _ => false,
    };
    is_ranked && gate.scope != key.scopes()[0]
}

impl Flows {
    /// Returns whether a dequeue might succeed. A cheap check that can give false positives.
    pub fn is_ready(&self) -> bool {
        !self.ring.is_empty() && self.free_permits() > 0
    }

    /// Returns whether the attempt whose turn it is has to wait for bytes, and all others with it.
    pub(super) fn is_out_of_bytes(&self) -> bool {
        let app = self.ring.front().and_then(|name| self.apps.get(name));
        let next = app.and_then(|app| self.flows.get(app.ring.front()?)?.queue.front());
        next.is_some_and(|next| !self.fits(*next))
    }

    /// Dequeues the next attempt in round-robin order, with a permit.
    pub fn dequeue(&mut self, now: Duration) -> Option<(Arc<FlowKey>, AttemptRef, DeliveryPermit)> {
        self.poll_timers(now);
        while self.free_permits() > 0 {
            let hash = *self.apps.get(self.ring.front()?)?.ring.front()?;
            let flow = self.flows.get(&hash)?;
            let FlowState::Ready { woken_by } = flow.state else {
                return None;
            };

            let key = flow.key.clone();
            let index = self.next_index(flow, now);
            let next = flow
                .queue
                .get(index)
                .copied()
                .filter(|_| !self.is_paused(&key));
            let closed = next.and_then(|next| self.closed_gate(&key, next, woken_by, now));
            if closed.is_none() && next.is_some_and(|next| !self.fits(next)) {
                // The flow stays first in line until running deliveries free enough bytes.
                return None;
            }

            self.end_turn();
            if closed.is_none()
                && next.is_some()
                && let Some(gate) = woken_by
                && self.gives_up_turn(&key, gate, now)
            {
                self.make_ready(hash, woken_by);
                continue;
            }

            if let Some(gate) = closed {
                if gate.id.kind == GateKind::Wait {
                    self.review_newcomer(&key, now);
                }
                self.wait_at(hash, gate, woken_by == Some(gate.id), now);
            }
            if let Some(gate) =
                woken_by.filter(|gate| closed.is_none_or(|closed| closed.id != *gate))
            {
                self.wake(gate);
            }

            if closed.is_none()
                && let Some(reference) = next
            {
                // The permit depends on how long the flow has waited, so that is forgotten last.
                self.take_attempt(&key, index, woken_by);
                let permit = self.issue_permit(&key, reference, now);
                self.remove_if_unused(hash);
                return Some((key, reference, permit));
            }
            self.remove_if_unused(hash);
        }
        None
    }

    /// Returns the index of the attempt that a flow starts next. That is its oldest, unless healthy tasks may
    /// be waiting behind failing ones.
    fn next_index(&self, flow: &Flow, now: Duration) -> usize {
        let (key, limits) = (&flow.key, &self.limits);

        if flow.probes_newest && !bugs::on(Bug::OnlyOldestProbe) {
            if self.gates.may_hide_healthy_tasks(key, limits, now) {
                return flow.queue.len().saturating_sub(1);
            }
        } else if key.own_url().is_none()
            && flow.queue.front().is_some_and(|first| first.url.is_some())
            && self.gates.is_tripped(key, limits, now)
        {
            return self.first_without_failure(flow).unwrap_or(0);
        }
        0
    }

    /// Returns the gate at which a flow has to wait. Unless it was woken, it may not overtake the
    /// flows that are in line. At a shared breaker, being woken by its own scope is not enough.
    pub(super) fn closed_gate(
        &mut self,
        key: &FlowKey,
        next: AttemptRef,
        woken_by: Option<GateId>,
        now: Duration,
    ) -> Option<Gate> {
        self.watch_takeover(key, &next, now);

        let handover = self.handover_gate(key, next, now);
        let giver = handover.and_then(|gate| self.giver_at(gate.id));

        let limits = (&self.limits, self.free_permits());
        let has_had_its_turns = || {
            self.flows
                .get(&key.hash)
                .is_some_and(|flow| flow.early_turns >= EARLY_TURNS_MAX)
        };
        let line_at = |gate: GateId| GateId {
            is_main_line: gate.is_main_line || has_had_its_turns(),
            ..gate
        };

        // A flow's own breaker wakes it just when a wider one allows the next probe, which is not its turn.
        // Flows from shared lines must overtake, or two lines could pass them back and forth forever.
        let may_overtake = |gate: GateId| match (woken_by, gate.kind) {
            (None, _) => false,
            (Some(waker), GateKind::Breaker(_)) if is_shared(gate, key) => {
                waker.scope != key.scopes()[0]
            }
            (Some(_), _) => true,
        };

        let has_line = |gate| !may_overtake(gate) && self.waiters.contains_key(&line_at(gate));
        let gate = self
            .gates
            .check(key, next.at, limits, has_line, giver, now)
            .or_else(|| {
                [self.bytes_gate(key, next), handover]
                    .into_iter()
                    .flatten()
                    .find(|gate| gate.admission != Admission::Now || has_line(gate.id))
            })?;
        Some(Gate {
            id: line_at(gate.id),
            ..gate
        })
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

    /// Removes an attempt from a flow. If more follow, the flow gets another turn after the others.
    fn take_attempt(&mut self, key: &FlowKey, index: usize, woken_by: Option<GateId>) {
        let flow = self.flow(key);
        flow.queue.remove(index);
        flow.probes_newest = !flow.probes_newest;
        if bugs::on(Bug::WaitsForPlacesAddUp) {
            flow.awaits_handover_since = None;
        }

        let was_early = woken_by.is_some_and(|gate| !gate.is_main_line);
        flow.early_turns = if was_early { flow.early_turns + 1 } else { 0 };

        if !flow.queue.is_empty() {
            self.make_ready(key.hash, None);
        }
        self.count_dequeued(&key.app, 1);
    }

    fn wait_at(&mut self, hash: FlowHash, gate: Gate, stays_first: bool, now: Duration) {
        let Some(flow) = self.flows.get_mut(&hash) else {
            return;
        };
        self.gates.on_wait(gate.id, now);

        // If a throttle ended behind this limit, the backlog would flood the receiver when the limit ends.
        if gate.id.kind == GateKind::Wait && !bugs::on(Bug::WaitLimitEndsThrottle) {
            for other in self.gates.controller_gates(&flow.key, &self.limits, now) {
                self.gates.on_wait(other.id, now);
            }
        }

        // Paths that only wait for each other's places keep no receiver busy.
        if !gate.id.kind.awaits_handover() && !std::mem::replace(&mut flow.is_backlog, true) {
            self.gates
                .for_each_throttle(&flow.key, |throttle| throttle.add_backlog(now));
        }

        flow.state = FlowState::Waiting(gate.id);
        let rank = if gate.id.kind.awaits_handover() {
            // A timer wakes only the first in line, so this line is in the order of its deadlines.
            Some(*flow.awaits_handover_since.get_or_insert(now))
        } else if is_shared(gate.id, &flow.key) {
            Some(self.rank_at_shared_gate(&self.flows[&hash], gate.id, stays_first, now))
        } else {
            None
        };

        let line = self.waiters.entry(gate.id).or_default();
        if let Some(rank) = rank {
            self.flows.entry(hash).and_modify(|flow| flow.rank = rank);
            let is_ahead = |other: &FlowHash| self.flows.get(other).is_some_and(|f| f.rank <= rank);
            let index = line.partition_point(is_ahead);
            line.insert(index, hash);
        } else if stays_first {
            line.push_front(hash);
        } else {
            line.push_back(hash);
        }

        if let Admission::At(until) = gate.admission {
            self.has_earlier_timer |= self.next_timer().is_none_or(|next| until < next);
            self.timers.insert((until, gate.id));
        }
    }

    /// The key or path that has gone longest without a turn is next, however many flows it has.
    fn rank_at_shared_gate(
        &self,
        flow: &Flow,
        gate: GateId,
        stays_first: bool,
        now: Duration,
    ) -> Duration {
        let weight = self.gates.weight(&flow.key);
        if stays_first && weight > 1.0 {
            return flow.rank;
        }

        let earliest = if stays_first {
            flow.rank
        } else {
            now.saturating_sub(IDLE_CREDIT_MAX)
        };
        let rank = self.gates.last_shared_turn(&flow.key).max(earliest);

        // With a weight of two, it waits for only half of the line.
        if weight > 1.0
            && let Some(line) = self.waiters.get(&gate)
            && let Some(last_ahead) =
                line.get(((line.len() as f64 / weight) as usize).saturating_sub(1))
            && let Some(last_ahead) = self.flows.get(last_ahead)
        {
            return rank.min(last_ahead.rank);
        }
        rank
    }

    /// Wakes every gate that the end of one of this flow's deliveries may have opened.
    pub(super) fn wake_gates_of(&mut self, key: &FlowKey, now: Duration) {
        if let Some(FlowState::Waiting(gate)) = self.flows.get(&key.hash).map(|flow| flow.state)
            && gate.kind.depends_on_tenure()
            && self.waiters.get(&gate).is_some_and(|line| line.len() > 1)
            && !self.slot_gate_applies(gate, key.hash, now)
            && let Some(line) = self.waiters.get_mut(&gate)
            && let Some(place) = line.iter().rposition(|hash| *hash == key.hash)
        {
            // The flow goes first, since it will not take anything that the others are waiting for.
            line.remove(place);
            line.push_front(key.hash);
        }

        let scopes = key
            .scopes()
            .iter()
            .chain(&key.limited_endpoint)
            .chain(&key.limited_key);
        let lines = scopes.flat_map(|scope| self.waiters.range(scope.gates()));
        let gates: SmallVec<[GateId; 2]> = lines.map(|(gate, _)| *gate).collect();
        for gate in gates {
            self.wake(gate);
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

    /// Gives a flow another turn if it is waiting, wherever it is in its line.
    pub(super) fn leave_line(&mut self, hash: FlowHash) {
        let Some(FlowState::Waiting(gate)) = self.flows.get(&hash).map(|flow| flow.state) else {
            return;
        };

        if let Some(line) = self.waiters.get_mut(&gate) {
            line.retain(|other| *other != hash);
            line.push_front(hash);
        }
        self.wake(gate);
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
            if gate.kind.depends_on_tenure() {
                self.dismiss_unaffected(gate, now);
            }
            self.wake(gate);
            any = true;
        }
        any
    }

    fn slot_gate_applies(&mut self, gate: GateId, hash: FlowHash, now: Duration) -> bool {
        let mut applies = false;
        if let Some(flow) = self.flows.get(&hash) {
            let mut visit = |id, _| applies |= id == gate;
            self.gates
                .visit_slot_gates(&flow.key, &self.limits, now, &mut visit);
        }
        applies
    }

    /// Wakes the flows to which a slot gate no longer applies, so that they do not wait behind the others.
    fn dismiss_unaffected(&mut self, gate: GateId, now: Duration) {
        let mut line = self.waiters.remove(&gate).unwrap_or_default();
        line.retain(|hash| {
            let applies = self.slot_gate_applies(gate, *hash, now);
            if !applies {
                self.make_ready(*hash, None);
            }
            applies
        });

        if !line.is_empty() {
            self.waiters.insert(gate, line);
        }
    }
}
