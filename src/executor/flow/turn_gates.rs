//! The gates at which the turns under a rate limit change hands (`turns.rs`).

use std::time::Duration;

use super::controller::Allowance;
use super::gates::Scope;
use super::key::{GateId, GateKind};
use super::rate_limiter::RateSpacing;
use super::turns::{Cadence, TurnUse, Turns};
use super::{FlowKey, Flows};
use crate::bugs::{self, Bug};
use crate::model::Time;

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

        let path = self.gates.scopes.get(&key.path())?;
        let per_second = path.controller.throttle.successes_per_second(now);
        let waiting = self.flows.get(&key.hash).map_or(0, |flow| flow.queue.len());

        let may_take = path.turn_record.may_take_turns(turns.cadence, now)
            && turns.cadence.suffices_for(per_second, waiting as u32)
            && !self.is_subject_to(key, turns.cadence, now);
        may_take.then_some(turns)
    }

    fn is_subject_to(&self, key: &FlowKey, cadence: Cadence, now: Duration) -> bool {
        if cadence.is_configured {
            return key.limited_endpoint == Some(cadence.scope);
        }

        let gates = self.gates.controller_gates(key, &self.limits, now);
        gates
            .iter()
            .any(|gate| gate.id.kind == GateKind::Throttle && gate.id.scope == cadence.scope)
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
            self.gates.skip_turn(key, cadence, now);
        }
        true
    }

    /// Returns the rate at which a gate admits a flow, if a rate is what it limits.
    fn cadence_at(&self, gate: GateId, key: &FlowKey, now: Duration) -> Option<Cadence> {
        let spacing = match gate.kind {
            GateKind::Configured if key.limited_endpoint == Some(gate.scope) => {
                RateSpacing::of_endpoint(key.policy()?)?
            }
            GateKind::Throttle => {
                let throttle = &self.gates.scopes.get(&gate.scope)?.controller.throttle;
                let Allowance::PerSecond(rate) = throttle.allowance(now)? else {
                    return None;
                };
                RateSpacing::per_second(rate)
            }
            _ => return None,
        };

        Some(Cadence {
            scope: gate.scope,
            is_configured: gate.kind == GateKind::Configured,
            interval: spacing.interval(),
        })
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

    /// Lets a path wait for turns, if it may take any, because one of its deliveries has been rejected.
    pub(super) fn claim_turns(&mut self, key: &FlowKey, (wall, now): (Time, Duration)) {
        let origin = self.gates.scopes.get(&key.origin());
        if origin.is_some_and(|origin| self.turns_for(key, origin, now).is_some())
            && let Some(path) = self.gates.scopes.get_mut(&key.path())
        {
            path.claim.extend((wall, now));
        }
    }
}
