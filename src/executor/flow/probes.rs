//! Chooses the attempts that probe a path whose circuit breaker is not closed.
//!
//! A task that has failed, or whose key has, would probably fail again even if the receiver is up.
//! Probes are therefore the newest attempts that are *promising*: neither of these. If all have
//! failed, the newest with the fewest attempts probe.

use std::cmp::Reverse;
use std::time::Duration;

use super::gates::GateAdmission;
use super::key::{FlowHash, GateId};
use super::{AttemptRef, DeliveryPermit, Flow, FlowKey, Flows};

/// How many of the newest attempts of a flow are searched.
const SEARCH_DEPTH: usize = 64;

impl Flows {
    /// Lets an attempt that has just become due overtake all others, as an early probe.
    pub(super) fn try_early_probe(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
        now: Duration,
    ) -> Option<DeliveryPermit> {
        let path = self.gates.paths.get(&key.gates.path)?;
        let is_allowed = path.breaker.allows_early_probe()
            && !reference.has_failed
            && !path.failing_keys.contains(&key.hash);
        let limits = (&self.limits, self.free_permits());
        (is_allowed
            && self
                .gates
                .check(key, limits, GateAdmission::EarlyProbe, now)
                .is_ok())
        .then(|| self.issue_permit(key, reference, GateAdmission::EarlyProbe, now))
    }

    /// Returns the index of the attempt that starts next in a flow's queue.
    pub(super) fn next_in_queue(&self, flow: &Flow) -> usize {
        let is_probing = self.gates.is_path_tripped(flow.key.gates.path);
        let least_tried = || {
            let newest = flow.queue.iter().enumerate().rev().take(SEARCH_DEPTH);
            let best =
                newest.min_by_key(|(_, attempt)| (attempt.id.1.attempt, Reverse(attempt.id.0)));
            best.filter(|(_, attempt)| attempt.has_failed)
                .map(|(index, _)| index)
        };
        let probe = is_probing.then(|| self.promising(flow).or_else(least_tried));
        probe.flatten().unwrap_or(0)
    }

    /// Returns whether a flow that has to wait at `gate` goes to the front of the line.
    pub(super) fn is_next_probe(&self, hash: FlowHash, gate: GateId) -> bool {
        let flow = self.flows.get(&hash);
        self.gates.is_path_tripped(gate) && flow.is_some_and(|flow| self.promising(flow).is_some())
    }

    fn promising(&self, flow: &Flow) -> Option<usize> {
        let path = self.gates.paths.get(&flow.key.gates.path)?;
        if path.failing_keys.contains(&flow.key.hash) {
            return None;
        }
        let mut newest = flow.queue.iter().enumerate().rev().take(SEARCH_DEPTH);
        newest
            .find(|(_, attempt)| !attempt.has_failed)
            .map(|(index, _)| index)
    }
}
