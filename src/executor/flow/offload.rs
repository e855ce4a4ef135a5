//! Chooses the queued attempts that a node offers to less busy ones.
//!
//! The other node applies its own gates, and rejects an attempt that would have to wait there. All nodes usually have
//! their share of a backlog, so after a rejection a flow offers one attempt at a time, and then twice as many in each
//! round.
//!
//! A node without such a share has not met the receiver's queue, and would fill it. So no node gets more of a backlog
//! that is limited for a queue than its owner may have in flight.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::controller::Allowance;
use super::gates::Gate;
use super::key::FlowHash;
use super::{App, AttemptRef, Flow, FlowKey, Flows};
use crate::bugs::{self, Bug};
use crate::model::{Span, Time};

/// How many entries from the head of a queue are searched for an attempt that may run on another
/// node.
const SCAN_DEPTH: usize = 64;
/// A backlog that is limited for a queue is offered only after this long. While the nodes are still finding the limit,
/// one that happens to have room would undo the others' cuts.
const FAR_BEHIND: Span = Span(30_000);

/// What a flow has learned from the rejections of its offers.
pub(super) struct Offers {
    per_round: u32,
    /// On the monotonic clock.
    paused_until: Duration,
}

impl Offers {
    pub const UNLIMITED: Offers = Offers {
        per_round: u32::MAX,
        paused_until: Duration::ZERO,
    };
}

/// A flow that may offer attempts in the current round.
#[derive(Debug)]
pub struct OffloadCandidate {
    flow: FlowHash,
    queued_since: Time,
    /// How many of its application's attempts another node may have at once.
    per_node: usize,
    offered: u32,
}

impl Flows {
    /// Returns whether a flow stays on this node whatever its controllers say.
    fn must_stay(&self, key: &FlowKey, now: Duration) -> bool {
        key.limited_endpoint.is_some()
            || self.is_paused(key)
            || self.gates.is_suspect(key)
            || self.is_slow_to_accept(key, now)
    }

    /// Returns whether only this node's capacity holds a flow back.
    fn waits_for_capacity(&self, key: &FlowKey, now: Duration) -> bool {
        let controller_gates = || self.gates.controller_gates(key, &self.limits, now);
        !self.must_stay(key, now)
            && self.gates.wait_limit(key, now).is_none()
            && controller_gates().is_empty()
    }

    /// Returns how many deliveries the flow's path may have in flight, if its throttle limits that.
    fn throttle_limit(&self, key: &FlowKey, now: Duration) -> Option<u32> {
        let path = self.gates.scopes.get(&key.path())?;
        match path.controller.throttle.allowance(now)? {
            Allowance::InFlight(limit) => Some(limit),
            _ => None,
        }
    }

    /// Returns the lower of that and its limit for a long queue.
    fn queue_limit(&self, key: &FlowKey, now: Duration) -> Option<u32> {
        let limits = [
            self.gates.wait_limit(key, now),
            self.throttle_limit(key, now),
        ];
        limits.into_iter().flatten().min()
    }

    /// Returns whether another node could help a flow. It could despite such a limit, because it may have a receiver
    /// of its own.
    fn may_get_help(&self, flow: &Flow, now: Duration) -> bool {
        let key = &flow.key;
        if key.kind.is_retry() || now < flow.offers.paused_until {
            return false;
        }

        let (wall, _) = self.gates.last_result_at;
        let is_far_behind = queued_since(flow).is_some_and(|since| wall.since(since) >= FAR_BEHIND);
        if !is_far_behind || self.gates.is_newcomer(key) || bugs::on(Bug::LimitedBacklogStaysOnNode)
        {
            return self.waits_for_capacity(key, now);
        }

        let is_for_timeouts = |gate: &Gate| {
            gate.id.is_throttle_of(key.path()) && self.throttle_limit(key, now).is_some()
        };
        let controller_gates = || self.gates.controller_gates(key, &self.limits, now);
        !self.must_stay(key, now) && controller_gates().iter().all(is_for_timeouts)
    }

    /// Returns whether a less busy node should take over an attempt that has just fallen due. The node of a retry is
    /// chosen by turns.
    pub fn may_offload(&self, key: &FlowKey, now: Duration) -> bool {
        !key.kind.is_retry() && self.waits_for_capacity(key, now)
    }

    /// Returns since when the longest-waiting attempt has been queued that waits only for this node's capacity.
    pub fn oldest_queued(&self, now: Duration) -> Option<Time> {
        let flows = self.flows.values();
        let waiting = flows.filter(|flow| self.waits_for_capacity(&flow.key, now));
        waiting.filter_map(queued_since).min()
    }

    fn offloadable(&self, now: Duration) -> impl Iterator<Item = &Flow> {
        let flows = self.flows.values();
        flows.filter(move |flow| self.may_get_help(flow, now))
    }

    /// Returns since when the longest-waiting attempt that another node could help has been queued.
    pub fn oldest_offloadable(&self, now: Duration) -> Option<Time> {
        self.offloadable(now).filter_map(queued_since).min()
    }

    /// Returns the flows to offload from in one round, the longest-waiting one last.
    pub fn offload_candidates(&self, now: Duration) -> Vec<OffloadCandidate> {
        let candidate = |flow: &Flow| {
            let limit = self.queue_limit(&flow.key, now);
            let is_capped = !bugs::on(Bug::HelperFillsReceiversQueue);
            Some(OffloadCandidate {
                flow: flow.key.hash,
                queued_since: queued_since(flow)?,
                per_node: match limit {
                    Some(limit) if is_capped => limit as usize,
                    _ => usize::MAX,
                },
                offered: 0,
            })
        };

        let mut candidates = Vec::from_iter(self.offloadable(now).filter_map(candidate));
        candidates.sort_unstable_by_key(|next| Reverse((next.queued_since, next.flow)));
        candidates
    }

    /// Dequeues an attempt to send to another node, without taking a local permit. `held` returns how many of an
    /// application's attempts that node has. Removes the `candidates` that have no more to offer.
    pub fn dequeue_for_offload(
        &mut self,
        candidates: &mut Vec<OffloadCandidate>,
        held: impl Fn(&App) -> usize,
    ) -> Option<(Arc<FlowKey>, AttemptRef)> {
        loop {
            let candidate = candidates.last_mut()?;
            let found = self.flows.get_mut(&candidate.flow).and_then(|flow| {
                if held(&flow.key.app) >= candidate.per_node {
                    return None;
                }

                let mut front = flow.queue.iter().take(SCAN_DEPTH);
                let index = front.position(|reference| reference.offloadable)?;
                let reference = flow.queue.remove(index)?;
                Some((flow, reference))
            });
            let Some((flow, reference)) = found else {
                candidates.pop();
                continue;
            };

            candidate.offered += 1;
            if candidate.offered >= flow.offers.per_round {
                flow.offers.per_round = flow.offers.per_round.saturating_mul(2);
                candidates.pop();
            }

            let key = flow.key.clone();
            self.count_dequeued(&key.app, 1);
            return Some((key, reference));
        }
    }

    /// Takes back an attempt that another node has rejected. It returns to the front of the queue, unless URLs take
    /// turns there: a quiet one must not wait behind it. Returns false if it was dropped from memory instead.
    pub fn take_back_offer(&mut self, key: &FlowKey, reference: AttemptRef) -> bool {
        let is_url_in_class = reference.url.is_some() && key.own_url().is_none();
        if !is_url_in_class {
            self.put_back(key, reference);
        } else if !self.push(key, reference) {
            return false;
        }

        if !bugs::on(Bug::FullNodesOfferedWholeBacklog) {
            self.flow(key).offers.per_round = 1;
        }
        true
    }

    /// Stops the offers of a flow for a while after a rejection, if its path is limited for a queue. Returns whether
    /// it is. The other node has probably reached the same limit, and may have room for other flows.
    pub fn pause_offers_if_limited(
        &mut self,
        key: &FlowKey,
        until: Duration,
        now: Duration,
    ) -> bool {
        let is_limited = self.queue_limit(key, now).is_some();
        if is_limited && let Some(flow) = self.flows.get_mut(&key.hash) {
            flow.offers.paused_until = until;
        }
        is_limited
    }
}

fn queued_since(flow: &Flow) -> Option<Time> {
    Some(flow.queue.front()?.released_at)
}
