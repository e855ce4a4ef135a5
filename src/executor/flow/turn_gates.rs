//! The gates at which the turns under a rate limit change hands (`turns.rs`).

use std::time::Duration;

use super::controller::{Allowance, BACKLOG_MIN};
use super::gates::Scope;
use super::key::{GateId, GateKind, ScopeId};
use super::rate_limiter::RateSpacing;
use super::turns::{Cadence, CadenceSource, TurnUse, Turns};
use super::{FlowKey, Flows};
use crate::bugs::{self, Bug};
use crate::model::Time;

/// Returns the scope that claims turns for a flow: its path, unless those are the turns of the path's keys.
pub(super) fn claimant(key: &FlowKey, origin: &Scope, now: Duration) -> ScopeId {
    let turns = origin.turns.as_deref();
    if turns.is_some_and(|turns| turns.cadence.scope == key.path() && turns.are_coming(now)) {
        key.scopes()[0]
    } else {
        key.path()
    }
}

impl Flows {
    /// Returns the turns of a backlog at its origin, if a flow may take them.
    pub(super) fn turns_for<'a>(
        &self,
        key: &FlowKey,
        origin: &'a Scope,
        now: Duration,
    ) -> Option<&'a Turns> {
        let turns = origin.turns.as_deref()?;
        if !turns.are_coming(now) || bugs::on(Bug::TurnsNotHandedOver) {
            return None;
        }

        let claimant = self.gates.scopes.get(&claimant(key, origin, now))?;
        let per_second = claimant.controller.throttle.successes_per_second(now);
        let waiting = self.flows.get(&key.hash).map_or(0, |flow| flow.queue.len());

        let may_take = claimant.turn_record.may_take_turns(turns.cadence, now)
            && turns.cadence.suffices_for(per_second, waiting as u32)
            && !self.is_part_of_backlog(key, claimant, turns.cadence, now);
        may_take.then_some(turns)
    }

    /// Returns whether a flow belongs to a backlog that is sent at this cadence.
    fn is_part_of_backlog(
        &self,
        key: &FlowKey,
        claimant: &Scope,
        cadence: Cadence,
        now: Duration,
    ) -> bool {
        match cadence.source {
            CadenceSource::Endpoint => key.limited_endpoint == Some(cadence.scope),
            CadenceSource::Throttle => {
                let gates = self.gates.controller_gates(key, &self.limits, now);
                gates
                    .iter()
                    .any(|gate| gate.id.is_throttle_of(cadence.scope))
            }
            CadenceSource::Members => {
                let flow = self.flows.get(&key.hash);
                let throttle = &claimant.controller.throttle;
                let has_other_backlog =
                    throttle.backlogs() > u32::from(flow.is_some_and(|flow| flow.is_backlog));
                let is_busy = has_other_backlog
                    || throttle.allowance(now).is_some()
                    || flow.is_some_and(|flow| flow.queue.len() >= BACKLOG_MIN);

                is_busy && key.scopes().contains(&cadence.scope)
            }
        }
    }

    /// Returns the scope whose turns a flow waits for at `gate`.
    pub(super) fn giver_at(&self, gate: GateId) -> Option<ScopeId> {
        if gate.kind != GateKind::Turn {
            return None;
        }

        let turns = self.gates.scopes.get(&gate.scope)?.turns.as_ref()?;
        Some(turns.cadence.scope)
    }

    /// Records that a flow has waited at `gate` and could start now. Returns whether it has instead left
    /// that turn to another path.
    pub(super) fn gives_up_turn(&mut self, key: &FlowKey, gate: GateId, now: Duration) -> bool {
        let Some(cadence) = self.cadence_at(gate, key, now) else {
            return false;
        };

        let line = key.origin().gate(GateKind::Turn);
        match self.advance_turns(key, cadence, self.waiters.contains_key(&line), now) {
            None | Some(TurnUse::Kept) => return false,
            Some(TurnUse::Gap) => {}
            Some(TurnUse::Offered { .. }) => self.wake(line),
        }

        if !bugs::on(Bug::BacklogRetakesTurn) {
            self.gates.skip_turn(key, gate, now);
        }
        true
    }

    /// Returns the rate at which a gate admits a flow, if a rate is what it limits.
    fn cadence_at(&self, gate: GateId, key: &FlowKey, now: Duration) -> Option<Cadence> {
        let cadence = |scope, source, spacing: RateSpacing| Cadence {
            scope,
            source,
            interval: spacing.interval(),
        };

        if gate.kind == GateKind::Configured && key.limited_endpoint == Some(gate.scope) {
            let spacing = RateSpacing::of_endpoint(key.policy()?)?;
            return Some(cadence(gate.scope, CadenceSource::Endpoint, spacing));
        }
        if gate.kind != GateKind::Throttle {
            return None;
        }

        let throttle_of = |id: &ScopeId| Some(&self.gates.scopes.get(id)?.controller.throttle);
        let Allowance::PerSecond(rate) = throttle_of(&gate.scope)?.allowance(now)? else {
            return None;
        };

        for id in &key.scopes()[1..] {
            if let Some(total) = throttle_of(id)?.rate_of_busy_members(now) {
                let spacing = RateSpacing::per_second(total);
                return Some(cadence(*id, CadenceSource::Members, spacing));
            }
        }

        let spacing = RateSpacing::per_second(rate);
        Some(cadence(gate.scope, CadenceSource::Throttle, spacing))
    }

    /// Returns what becomes of a flow's turn, unless its backlog is not the one that gives them.
    fn advance_turns(
        &mut self,
        key: &FlowKey,
        cadence: Cadence,
        is_awaited: bool,
        now: Duration,
    ) -> Option<TurnUse> {
        let ids = [&key.path(), &key.origin()];
        let [Some(path), Some(origin)] = self.gates.scopes.get_disjoint_mut(ids) else {
            return None;
        };
        if !cadence.may_give_turns(&path.turn_record, now) {
            return None;
        }

        let turns = match &mut origin.turns {
            Some(turns) if turns.cadence.scope == cadence.scope => turns,
            Some(turns) if turns.are_coming(now) && turns.cadence.interval <= cadence.interval => {
                return None;
            }
            turns => turns.insert(Box::new(Turns::new(cadence, now))),
        };
        turns.cadence = cadence;
        Some(turns.advance(&path.turn_record, is_awaited, now))
    }

    /// Lets a path or key wait for turns, if it may take any, because one of its deliveries has been rejected.
    pub(super) fn claim_turns(&mut self, key: &FlowKey, (wall, now): (Time, Duration)) {
        if let Some(origin) = self.gates.scopes.get(&key.origin())
            && self.turns_for(key, origin, now).is_some()
            && let Some(claimant) = self.gates.scopes.get_mut(&claimant(key, origin, now))
        {
            claimant.claim.extend((wall, now));
        }
    }
}
