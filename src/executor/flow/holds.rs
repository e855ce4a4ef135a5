//! Says in words why attempts wait: the scope that is held, the evidence, and what a user can do.

use std::collections::BTreeMap;
use std::time::Duration;

use super::controller::Allowance;
use super::key::{GateId, GateKind};
use super::slots::Pool;
use super::{FlowKey, FlowState, Flows};
use crate::raft::DeliveryHold;

impl Flows {
    /// Returns a hold for each of the `max` gates at which the most attempts wait.
    pub fn holds(&self, max: usize, now: Duration) -> Vec<DeliveryHold> {
        let mut lines = Vec::from_iter(self.lines(now));
        lines.sort_by_key(|(.., queued)| std::cmp::Reverse(*queued));

        // A breaker has a line for each kind of attempt.
        let mut holds: Vec<DeliveryHold> = Vec::new();
        for (gate, key, queued) in lines.into_iter().take(max) {
            let hold = self.describe(gate, key, queued, now);
            let is_same = |other: &&mut DeliveryHold| {
                other.cause == hold.cause && other.subject == hold.subject
            };
            match holds.iter_mut().find(is_same) {
                Some(same) => same.queued += hold.queued,
                None => holds.push(hold),
            }
        }
        holds
    }

    /// Returns the scope, the cause and the number of attempts of every line.
    pub fn held_counts(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (&'static str, &'static str, usize)> {
        self.lines(now)
            .map(|(gate, key, queued)| (scope_name(gate, key), cause_name(gate, key), queued))
    }

    /// Returns what holds the attempts of one flow, or would if it had any.
    pub fn hold_of(&self, key: &FlowKey, now: Duration) -> Option<DeliveryHold> {
        let flow = self.flows.get(&key.hash);
        let controlled = self.gates.controller_gates(key, &self.limits, now);
        let gate = match (controlled.first(), flow.map(|flow| flow.state)) {
            // A throttle that has grown past another limit is no longer the cause.
            (Some(first), Some(FlowState::Waiting(gate)))
                if first.id.kind == GateKind::Throttle =>
            {
                gate
            }
            (Some(gate), _) => gate.id,
            (None, Some(FlowState::Waiting(gate))) => gate,
            (None, Some(_)) => key.origin().gate(self.exhausted_node_limit()?),
            (None, None) => return None,
        };
        Some(self.describe(gate, key, flow.map_or(0, |flow| flow.queue.len()), now))
    }

    /// Returns the node-wide limit that keeps all flows from starting a delivery, if any.
    fn exhausted_node_limit(&self) -> Option<GateKind> {
        if self.free_permits() == 0 {
            Some(GateKind::Permits)
        } else {
            self.is_out_of_bytes().then_some(GateKind::Bytes)
        }
    }

    /// Returns each gate at which attempts wait, with its first flow and the number of attempts.
    fn lines(&self, now: Duration) -> impl Iterator<Item = (GateId, &FlowKey, usize)> {
        let in_line = self.waiters.iter().filter_map(|(gate, line)| {
            let flows = line.iter().filter_map(|hash| self.flows.get(hash));
            let queued = flows.map(|flow| flow.queue.len()).sum();
            let first = self.flows.get(line.front()?)?;
            Some((*gate, &*first.key, queued))
        });

        // A flow that waits for a node-wide limit keeps its place in the round-robin order instead.
        let mut ready: BTreeMap<GateId, (&FlowKey, usize)> = BTreeMap::new();
        if let Some(kind) = self.exhausted_node_limit() {
            let hashes = self.apps.values().flat_map(|app| &app.ring);
            let flows = hashes.filter_map(|hash| self.flows.get(hash));
            for flow in flows.filter(|flow| !self.is_paused(&flow.key)) {
                let controlled = self.gates.controller_gates(&flow.key, &self.limits, now);
                let gate = controlled
                    .first()
                    .map_or(flow.key.origin().gate(kind), |gate| gate.id);
                let (_, queued) = ready.entry(gate).or_insert((&flow.key, 0));
                *queued += flow.queue.len();
            }
        }

        let ready = ready
            .into_iter()
            .map(|(gate, (key, queued))| (gate, key, queued));
        in_line.chain(ready).filter(|(.., queued)| *queued > 0)
    }

    /// Accounts for all slots of the origin, of which the scope that is held has `in_flight`.
    fn describe_slots(&self, key: &FlowKey, in_flight: usize) -> String {
        let slots = self.limits.per_target;
        let held = self
            .gates
            .slots_of(key.origin())
            .map_or(0, |origin| origin.held as usize);

        let mut parts = vec![format!(
            "{in_flight} are running, and callbacks.per_target allows {slots} for the whole origin"
        )];
        if held > in_flight {
            parts.push(format!("other tasks use {}", held - in_flight));
        }
        if held < slots {
            parts.push("the rest are kept for other paths".to_owned());
        }
        parts.join("; ")
    }

    /// Names the other path that has most of the deliveries at a flow's origin. That of another application
    /// stays anonymous, because the reader may have no access to it.
    fn busiest_neighbour(&self, key: &FlowKey, now: Duration) -> String {
        let load = |id| {
            self.gates.scopes.get(&id).map_or(0, |scope| {
                scope.in_flight + scope.controller.throttle.successes_per_second(now) as usize
            })
        };
        let is_busiest = |other: &&FlowKey| {
            other.origin() == key.origin()
                && other.path() != key.path()
                && 2 * load(other.path()) > load(key.origin())
        };

        let hashes = self
            .apps
            .get(&key.app)
            .into_iter()
            .flat_map(|app| &app.flows);
        let mut keys = hashes.filter_map(|hash| Some(&*self.flows.get(hash)?.key));
        keys.find(is_busiest)
            .map_or_else(|| "another path".to_owned(), FlowKey::display_url)
    }

    fn describe(&self, gate: GateId, key: &FlowKey, queued: usize, now: Duration) -> DeliveryHold {
        let scope = self.gates.scopes.get(&gate.scope);
        let in_flight = scope.map_or(0, |scope| scope.slots.held as usize);
        let failures = scope.map_or(0, |scope| scope.controller.breaker.failures_in_a_row());
        let throttle = scope.map(|scope| &scope.controller.throttle);
        let allowance = throttle.and_then(|throttle| throttle.allowance(now));
        let has_joint_rate =
            throttle.is_some_and(|throttle| throttle.before_joint_rate(now).is_some());
        let is_due_to_429s = throttle.is_some_and(|throttle| throttle.is_due_to_429s());
        let slots = Pool::of(key, &self.limits).size;
        let is_taking_over = scope.is_some_and(|scope| scope.controller.breaker.is_taking_over());
        let awaits_long_jobs =
            scope.is_some_and(|scope| scope.controller.breaker.awaits_long_jobs(now));

        let origin = self.gates.scopes.get(&key.origin());
        let is_crowded = origin.is_some_and(|origin| now < origin.crowded_until);
        let has_queue = origin.is_some_and(|origin| origin.witnesses.have_found_queue(now));
        let is_key = scope_name(gate, key) == "key";

        let (evidence, remedy) = match (gate.kind, allowance) {
            (GateKind::Breaker(_), _) if is_taking_over => (
                "the tasks have one attempt left, and no delivery has succeeded since this node took them over".to_owned(),
                "Repair the receiver; the tasks continue when a probe succeeds.",
            ),
            (GateKind::Breaker(_), _) if failures < self.limits.breaker.least => (
                "few deliveries have succeeded since many failed in a row".to_owned(),
                "They continue after a few more successes.",
            ),
            (GateKind::Breaker(_), _) if awaits_long_jobs => (
                format!("{failures} deliveries in a row have failed, and the later ones are still running"),
                "The receiver may have recovered; all tasks continue when one of those succeeds.",
            ),
            (GateKind::Breaker(_), Some(Allowance::InFlight(_))) => (
                format!("{failures} deliveries in a row have failed, and many have timed out"),
                "Repair the receiver. If it has too few workers, limit it with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::Breaker(_), _) if is_crowded => (
                format!("{failures} deliveries in a row have failed, and the receiver seems to be full"),
                "The tasks continue when a probe succeeds. If it has too few workers, limit it with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::Breaker(_), _) => (
                format!("{failures} deliveries in a row have failed"),
                "Repair the receiver; the tasks continue when a probe succeeds.",
            ),
            (GateKind::Throttle, Some(Allowance::PerSecond(rate))) if has_joint_rate => (
                format!("several keys or paths have had 429s and may share one limit, so they take turns and get {} in total", describe_rate(rate)),
                "If they share one, stay below it with `horolog endpoint set --rate`. If each has its own, use `--key-rate`.",
            ),
            (GateKind::Throttle, Some(Allowance::PerSecond(rate))) => (
                format!("the receiver has turned many requests away, so these attempts get at most {}", describe_rate(rate)),
                if is_key {
                    "Raise the receiver's limit, or stay below it with `horolog endpoint set --key-rate`. If all keys share that limit, use `--rate`."
                } else if is_due_to_429s {
                    "Raise the receiver's limit, or stay below it with `horolog endpoint set --rate`."
                } else {
                    "Repair the receiver's backends, raise its limit, or stay below that with `horolog endpoint set --rate`."
                },
            ),
            (GateKind::Throttle, Some(Allowance::InFlight(limit))) => (
                format!("most requests timed out, so the receiver gets {limit} at a time"),
                "Repair the receiver, give it more capacity, or limit its slow path with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::Throttle, Some(Allowance::QueuePlaces(limit))) => (
                format!("the receiver has turned many requests away and its queue seems to be full, so it gets {limit} at a time"),
                if is_key {
                    "Raise the receiver's limit, or stay below it with `horolog endpoint set --key-concurrency`."
                } else {
                    "Give the receiver more workers, or limit it with `horolog endpoint set --concurrency`."
                },
            ),
            (GateKind::Flood, _) => (
                "requests start a few milliseconds apart, in case the receiver has no room for them all".to_owned(),
                "If it has too few workers, limit it with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::Wait, _) if self.gates.is_newcomer(key) => (
                "another path waits in the receiver's queue, so these requests start a few at a time until it is clear whether they share its workers".to_owned(),
                "If the two paths share workers, give the receiver more. Otherwise this ends within seconds.",
            ),
            (GateKind::Wait, _) => (
                format!(
                    "these requests seem to wait in the receiver's queue, so they go {} at a time",
                    self.gates.wait_limit(key, now).unwrap_or(1)
                ),
                "Give the receiver more workers, or give the tasks a longer timeout if their jobs are just slow.",
            ),
            (GateKind::Connections, _) => (
                format!(
                    "the receiver is too busy to accept new connections, so requests like these go {} at a time",
                    self.gates.connection_limit(key, now).unwrap_or(1)
                ),
                "Move blocking work off its event loop, or limit it with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::ListenQueue, _) => (
                format!(
                    "the receiver has ignored many connections, so requests like these get {:.1} a second",
                    self.gates.listen_queue_rate(key, now).unwrap_or_default()
                ),
                "Give it more workers or a longer listen queue, or limit it with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::Place | GateKind::Trials, _) => (
                format!(
                    "the receiver has turned requests away while {} keeps it busy, so they wait briefly for a place to become free",
                    self.busiest_neighbour(key, now)
                ),
                "Give the receiver more workers, or limit its busy path with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::Turn, _) if key.key.is_some() && self.giver_at(gate) == Some(key.path()) => (
                "the receiver has turned such requests away while other keys use up its rate limit, so they wait briefly for one of those keys' turns".to_owned(),
                "Raise the receiver's limit, or keep all keys below it with `horolog endpoint set --rate`.",
            ),
            (GateKind::Turn, _) => (
                format!(
                    "the receiver has turned such requests away while {} uses up its rate limit, so they wait briefly for one of that path's turns",
                    self.busiest_neighbour(key, now)
                ),
                "Raise the receiver's limit, or let it accept short bursts and keep its busy path below it with `horolog endpoint set --rate`.",
            ),
            (GateKind::Handover, _) => (
                "the receiver seems to be full, so they pause for a moment while another path takes its turn".to_owned(),
                "Give the receiver more workers.",
            ),
            (GateKind::Guests, _) => (
                "the receiver seems to be full, and other paths are using some of its places".to_owned(),
                "Give the receiver more workers.",
            ),
            (GateKind::Room, _) => (
                "the receiver has turned away this endpoint and other paths, so the endpoint leaves a fifth of its concurrency to them".to_owned(),
                "Give the receiver more workers, or lower the limit with `horolog endpoint set --concurrency`.",
            ),
            (GateKind::SuspectSlots, _) => (
                format!(
                    "attempts like these have hung, so they get at most half of the {slots} slots"
                ),
                "Repair the receiver, give it more workers, or cancel the tasks that hang.",
            ),
            (GateKind::Bytes, _) => (
                format!(
                    "running deliveries hold {} of the {} bytes that callbacks.max_bytes allows, and no receiver may take them all",
                    self.bytes, self.limits.bytes
                ),
                "Raise callbacks.max_bytes, or send smaller bodies.",
            ),
            (GateKind::Permits, _) => (
                format!(
                    "{} of the {} deliveries that callbacks.total allows are running",
                    self.in_flight, self.limits.total
                ),
                "Raise callbacks.total, or add nodes.",
            ),
            _ if has_own_limits(key) => (
                "they have reached the rate or concurrency that the endpoint allows".to_owned(),
                "If the receiver can take more, raise it with `horolog endpoint set`.",
            ),
            _ if has_queue => (
                self.describe_slots(key, in_flight),
                "Give the receiver more workers. Requests already wait in its queue, so more slots would not help.",
            ),
            _ => (
                self.describe_slots(key, in_flight),
                "Raise callbacks.per_target if the receiver has capacity to spare, or give it an endpoint with its own concurrency.",
            ),
        };

        DeliveryHold {
            target: key.target.to_string(),
            scope: scope_name(gate, key).into(),
            subject: subject(gate, key),
            cause: cause_name(gate, key).into(),
            evidence,
            remedy: remedy.to_owned(),
            queued: queued as u64,
        }
    }
}

fn describe_rate(per_second: f64) -> String {
    let interval = (1.0 / per_second).round();
    if interval >= 2.0 {
        format!("one request every {interval} seconds")
    } else {
        format!("{per_second:.0} a second")
    }
}

fn has_own_limits(key: &FlowKey) -> bool {
    key.policy().is_some_and(|policy| policy.has_limits())
}

fn cause_name(gate: GateId, key: &FlowKey) -> &'static str {
    match gate.kind {
        GateKind::Breaker(_) => DeliveryHold::OUTAGE,
        GateKind::Throttle
        | GateKind::Flood
        | GateKind::Wait
        | GateKind::Connections
        | GateKind::ListenQueue
        | GateKind::Guests
        | GateKind::Room
        | GateKind::Trials
        | GateKind::Place
        | GateKind::Turn
        | GateKind::Handover => DeliveryHold::OVERLOAD,
        GateKind::SuspectSlots => "hanging",
        GateKind::Bytes => "max_bytes",
        GateKind::Permits => "total",
        _ if has_own_limits(key) => DeliveryHold::ENDPOINT_LIMIT,
        _ => "per_target",
    }
}

fn scope_name(gate: GateId, key: &FlowKey) -> &'static str {
    match gate.scope {
        scope if scope == key.origin() => "origin",
        scope if scope == key.path() => "path",
        scope if scope == key.sender() && key.endpoint.is_none() => "application",
        scope if scope == key.sender() || Some(scope) == key.limited_endpoint => "endpoint",
        _ => "key",
    }
}

fn subject(gate: GateId, key: &FlowKey) -> String {
    let FlowKey { app, target, .. } = key;
    let url = key.display_url();
    let endpoint = key.endpoint.as_ref().map_or("", |endpoint| &endpoint.name);
    match (scope_name(gate, key), &key.key) {
        ("origin", _) => target.to_string(),
        ("application", _) => format!("{target} (application {app})"),
        ("endpoint", _) => format!("{target} (application {app}, endpoint {endpoint})"),
        ("key", Some(key)) => format!("{url} (application {app}, key {key})"),
        _ => format!("{url} (application {app})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_rate_is_given_as_an_interval() {
        assert_eq!(describe_rate(24.6), "25 a second");
        assert_eq!(describe_rate(0.7), "1 a second");
        assert_eq!(describe_rate(0.3), "one request every 3 seconds");
    }
}
