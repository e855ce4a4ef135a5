//! The gates that a delivery has to pass: the limits that the user has set, the controllers of its
//! scopes, and its share of the slots and permits.

mod quota;
mod results;
mod takeover;

pub(super) use results::Circumstances;

use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;

use super::accept_queue::AcceptQueue;
use super::controller::{Admission, BreakerState, Controller, Standing, Throttle, Ticket};
use super::drops::Drops;
use super::handover::{Claim, Handover};
use super::key::{AttemptKind, GateId, GateKind, SCOPES_MAX, ScopeId, Tenure};
use super::listen_queue::ListenQueue;
use super::ordered_keys::OrderedRejections;
use super::places::{Places, RejectionRuns};
use super::rate_limiter::{RateLimiter, RateSpacing};
use super::slots::{HEADROOM_DIVISOR, Pool, SlotUsage};
use super::trials::Trials;
use super::turns::{TurnRecord, Turns};
use super::wait_limit::{Guest, KeyLatency, UsualLatency, WaitLimit, Witnesses};
use super::{FlowKey, FlowLimits};
use crate::bugs::{self, Bug};
use crate::model::Time;

/// Once more scopes than this are tracked, the least recently used are forgotten.
pub(super) const MAX_IDLE_GATES: usize = 16_384;
/// One target may hold at most this multiple of the number of delivery permits that are still free,
/// so that it can never take them all (the "dynamic threshold" rule of network switches).
pub(super) const DYNAMIC_THRESHOLD: usize = 2;
/// A flow counts as making progress for this long after a delivery succeeded.
const PROGRESS_WINDOW: Duration = Duration::from_secs(300);

/// Returns how many of a node's `total` permits one target can hold.
pub fn reachable_concurrency(total: usize) -> usize {
    (total * DYNAMIC_THRESHOLD).div_ceil(DYNAMIC_THRESHOLD + 1)
}

/// A gate that applies to a delivery.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gate {
    pub id: GateId,
    pub admission: Admission,
}

#[derive(Default)]
pub(super) struct Scope {
    pub target: Arc<str>,
    pub origin: ScopeId,
    pub in_flight: usize,
    pub controller: Controller,
    pub slots: SlotUsage,
    /// Only an origin has one.
    pub accept_queue: Option<Box<AcceptQueue>>,
    /// Only an origin's is used.
    drops: Drops,
    /// Only an origin has one.
    pub listen_queue: Option<Box<ListenQueue>>,
    /// Until when an origin's rejections are put down to horolog's own requests.
    pub crowded_until: Duration,
    /// Until when a burst on one of an origin's paths may be what fills its queue.
    pub flooded_until: Duration,
    /// Only an origin's is used.
    pub handover: Handover,
    /// Only a path's or a key's is used.
    pub claim: Claim,
    /// Only an origin's are used.
    pub places: Places,
    /// Only a path's are used.
    pub trials: Trials,
    /// Only an endpoint's are used.
    pub rejection_runs: RejectionRuns,
    /// Only an endpoint's are used.
    ordered_rejections: OrderedRejections,
    /// Only an origin has them.
    pub turns: Option<Box<Turns>>,
    /// Only a path's or a key's is used.
    pub turn_record: TurnRecord,
    /// Only an origin has one.
    pub guest: Option<Guest>,
    /// Only an origin's are used.
    pub witnesses: Witnesses,
    /// Only a path's is used.
    pub usual_latency: UsualLatency,
    /// Only a key's is used.
    pub key_latency: KeyLatency,
    /// Until when a path counts as being a round trip behind with its tasks.
    pub late_until: Duration,
    /// Only a path has one.
    pub wait_limit: Option<Box<WaitLimit>>,
    /// How many of a path's deliveries in flight do not count against that limit.
    pub exempt: usize,
    /// When the narrowest scope last started a delivery under the throttle or breaker of a wider one, or had
    /// its backlog rejected outside it.
    last_shared_turn: Duration,
    /// The total size of an origin's large tasks in flight.
    pub large_bytes: usize,
    /// Wall-clock time at which the circuit breaker last held deliveries.
    pub last_tripped: Option<Time>,
    pub last_used: Duration,
}

/// The usage of an endpoint's or a key's limits.
#[derive(Default)]
struct LimitGate {
    in_flight: u32,
    limiter: RateLimiter,
}

/// What a delivery in flight counts against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GatePass {
    tickets: [Ticket; SCOPES_MAX],
    tenure: Tenure,
    /// When the delivery started, if it counts against a limit on connections.
    started: Option<Duration>,
    /// Whether it does not count against the wait limit of its path.
    is_exempt: bool,
}

impl GatePass {
    pub fn is_throttled(&self) -> bool {
        self.tickets[0].is_throttled || self.is_throttled_with_others()
    }

    /// Returns whether the throttle of a wider scope than the narrowest applies.
    fn is_throttled_with_others(&self) -> bool {
        self.tickets[1..].iter().any(|ticket| ticket.is_throttled)
    }

    /// Returns the same for its breaker.
    fn probes_for_others(&self) -> bool {
        self.tickets[1..].iter().any(|ticket| ticket.is_probe)
    }
}

/// The state of all gates.
#[derive(Default)]
pub(super) struct Gates {
    pub scopes: HashMap<ScopeId, Box<Scope>>,
    limits: HashMap<ScopeId, LimitGate>,
    sweep_at: usize,
    /// Whether other nodes send to the same receivers.
    pub has_peers: bool,
    /// Whether they run on this host.
    pub peers_share_host: bool,
    /// When the latest request ended, on the wall clock and on the monotonic one.
    pub last_result_at: (Time, Duration),
}

/// Returns the configured limits of a flow's key and endpoint: the scope, spacing and concurrency.
fn configured(key: &FlowKey) -> impl Iterator<Item = (ScopeId, Option<RateSpacing>, Option<u32>)> {
    let policy = key.policy();
    let per_key = key.limited_key.zip(policy.and_then(|p| p.per_key.as_ref()));
    let per_key = per_key.map(|(scope, limits)| {
        let spacing = limits.rate.map(|rate| RateSpacing::of_rate(rate, 1));
        (scope, spacing, limits.concurrency)
    });
    let endpoint = key.limited_endpoint.zip(policy);
    let endpoint = endpoint
        .map(|(scope, policy)| (scope, RateSpacing::of_endpoint(policy), policy.concurrency));
    per_key.into_iter().chain(endpoint)
}

impl Gates {
    /// Returns the first gate that is closed to a delivery of `key`, or else the first at which
    /// `has_line` says that others are waiting. It is exempt from the throttle of a scope that gives it a turn.
    pub fn check(
        &mut self,
        key: &FlowKey,
        due: Time,
        (limits, free_permits): (&FlowLimits, usize),
        has_line: impl Fn(GateId) -> bool,
        giver: Option<ScopeId>,
        now: Duration,
    ) -> Option<Gate> {
        let mut closed = None;
        let mut with_line = None;
        let mut visit = |id: GateId, admission: Admission| {
            if admission != Admission::Now {
                closed.get_or_insert(Gate { id, admission });
            } else if has_line(id) {
                with_line.get_or_insert(Gate { id, admission });
            }
        };

        for (id, spacing, concurrency) in configured(key) {
            let Some(gate) = self.limits.get_mut(&id) else {
                continue;
            };
            let id = id.gate(GateKind::Configured);
            visit(
                id,
                Admission::below_limit(gate.in_flight, concurrency.unwrap_or(u32::MAX)),
            );
            if let Some(until) = spacing.and_then(|s| gate.limiter.closed_until(s, now)) {
                visit(id, Admission::At(until));
            }
        }
        for gate in self.controller_gates(key, limits, now) {
            if giver.is_none_or(|giver| !gate.id.is_throttle_of(giver)) {
                visit(gate.id, gate.admission);
            }
        }
        if let Some(gate) = self.wait_gate(key, due, now) {
            visit(gate.id, gate.admission);
        }
        self.visit_slot_gates(key, limits, now, &mut visit);

        if let Some(origin) = self.scopes.get(&key.origin()) {
            if let Some(limit) = self.connection_limit(key, now)
                && let Some(queue) = &origin.accept_queue
            {
                visit(
                    key.origin().gate(GateKind::Connections),
                    queue.admission(limit, now),
                );
            }

            if let Some((_, admission)) = self.listen_queue_limit(origin, key, now) {
                visit(key.origin().gate(GateKind::ListenQueue), admission);
            }

            let controller = &origin.controller;
            let responds =
                controller.last_success.is_some() && controller.breaker.failures_in_a_row() == 0;
            let headroom = if responds {
                0
            } else {
                limits.total / HEADROOM_DIVISOR as usize
            };
            let share = free_permits.saturating_sub(headroom) * DYNAMIC_THRESHOLD;
            let share = u32::try_from(share).unwrap_or(u32::MAX);
            visit(
                key.origin().gate(GateKind::Permits),
                Admission::below_limit(origin.in_flight as u32, share),
            );
        }
        closed.or(with_line)
    }

    /// Returns the breakers and throttles that apply to a flow, the narrowest first.
    pub fn controller_gates(&self, key: &FlowKey, limits: &FlowLimits, now: Duration) -> Vec<Gate> {
        let mut gates = Vec::new();
        let mut scopes = key.scopes().iter().filter_map(|id| self.scopes.get(id));
        if key.kind != AttemptKind::Only && scopes.all(|scope| scope.controller.admits_all()) {
            return gates;
        }

        let mut standing = Standing::of_task(key.kind);
        for id in key.scopes() {
            let controller = self.scopes.get(id).map(|scope| &scope.controller);
            let gate = |kind| GateId {
                is_main_line: !standing.is_bystander(),
                ..id.gate(kind)
            };
            if let Some(Controller {
                breaker, throttle, ..
            }) = controller
            {
                if let Some(admission) = breaker.admission(standing, &limits.breaker, now) {
                    gates.push(Gate {
                        id: gate(GateKind::Breaker(key.kind)),
                        admission,
                    });
                }
                if let Some(admission) = throttle.admission(standing, now) {
                    let mut id = gate(GateKind::Throttle);
                    id.is_main_line |= throttle.is_meant_for(standing, now);
                    gates.push(Gate { id, admission });
                }
                if *id == key.scopes()[0]
                    && let Some(until) = throttle.flood_held_until(key.kind, now)
                {
                    gates.push(Gate {
                        id: gate(GateKind::Flood),
                        admission: Admission::At(until),
                    });
                }
            }
            standing = standing.widen(controller, &limits.breaker);
        }
        gates
    }

    pub fn for_each_throttle(&mut self, key: &FlowKey, update: impl Fn(&mut Throttle)) {
        for id in key.scopes() {
            if let Some(scope) = self.scopes.get_mut(id) {
                update(&mut scope.controller.throttle);
            }
        }
    }

    /// Returns when the flow's key or path last had a turn at a throttle or breaker that it shares with others.
    pub fn last_shared_turn(&self, key: &FlowKey) -> Duration {
        let scope = self.scopes.get(&key.scopes()[0]);
        scope.map_or(Duration::ZERO, |scope| scope.last_shared_turn)
    }

    /// Returns how many turns the flow's key or path gets there for each of another's.
    pub fn weight(&self, key: &FlowKey) -> f64 {
        let scope = self.scopes.get(&key.scopes()[0]);
        scope.map_or(1.0, |scope| scope.controller.throttle.weight())
    }

    /// Takes note that a flow has to wait at `gate`.
    pub fn on_wait(&mut self, gate: GateId, now: Duration) {
        if gate.kind == GateKind::Throttle
            && let Some(scope) = self.scopes.get_mut(&gate.scope)
        {
            scope.controller.throttle.on_reached(now);
        }
    }

    /// Uses up one of a flow's turns at a throttle or an endpoint's rate without a delivery.
    pub fn skip_turn(&mut self, key: &FlowKey, gate: GateId, now: Duration) {
        if gate.kind == GateKind::Throttle {
            if let Some(scope) = self.scopes.get_mut(&gate.scope) {
                scope.controller.throttle.skip_turn(now);
            }
        } else if let Some(spacing) = key.policy().and_then(RateSpacing::of_endpoint) {
            let limit = self.limits.entry(gate.scope).or_default();
            limit.limiter.take(spacing, now);
        }
    }

    /// Returns when the rate limit of a flow's key admits a delivery, unless it does now.
    pub fn key_closed_until(&mut self, key: &FlowKey, now: Duration) -> Option<Duration> {
        let (id, spacing, _) = configured(key).find(|(id, ..)| Some(*id) == key.limited_key)?;
        self.limits
            .get_mut(&id)?
            .limiter
            .closed_until(spacing?, now)
    }

    /// Returns whether a delivery has succeeded recently on the flow's path or path class, or in a wider
    /// scope that is throttled.
    pub fn makes_progress(&self, key: &FlowKey, now: Duration) -> bool {
        let paths = [key.path(), key.class()];
        key.scopes().iter().chain(&paths).any(|id| {
            let Some(controller) = self.scopes.get(id).map(|scope| &scope.controller) else {
                return false;
            };
            let is_shared = paths.contains(id) || controller.throttle.allowance(now).is_some();
            is_shared
                && controller
                    .last_success
                    .is_some_and(|success| now < success.ended + PROGRESS_WINDOW)
        })
    }

    /// Returns whether a circuit breaker holds the flow because it has opened.
    pub fn is_tripped(&self, key: &FlowKey, limits: &FlowLimits, now: Duration) -> bool {
        let gates = self.controller_gates(key, limits, now);
        gates.iter().any(|gate| {
            matches!(gate.id.kind, GateKind::Breaker(_)) && !self.is_taking_over(key, gate.id.scope)
        })
    }

    /// Returns whether the flow is held for failures that only its oldest tasks may share.
    pub fn may_hide_healthy_tasks(
        &self,
        key: &FlowKey,
        limits: &FlowLimits,
        now: Duration,
    ) -> bool {
        if key.kind.is_retry() {
            return self.is_taking_over(key, key.scopes()[0]);
        }

        let narrowest = self.scopes.get(&key.scopes()[0]);
        narrowest.is_some_and(|scope| scope.controller.throttle.may_be_due_to_tasks(now))
            || self.is_suspect(key)
            || self.is_tripped(key, limits, now)
    }

    /// Records the start of a delivery that has passed [`Gates::check`].
    pub fn enter(
        &mut self,
        key: &FlowKey,
        due: Time,
        limits: &FlowLimits,
        now: Duration,
    ) -> GatePass {
        for (id, spacing, _) in configured(key) {
            let gate = self.limits.entry(id).or_default();
            gate.in_flight += 1;
            spacing.inspect(|spacing| gate.limiter.take(*spacing, now));
        }

        let mut pass = GatePass {
            tenure: self.expected_tenure(key),
            ..GatePass::default()
        };
        let pool = Pool::of(key, limits);
        let mut standing = Standing::of_task(key.kind);
        let mut is_new_member = false;
        let mut may_be_newcomer = false;
        let key_record = self.key_record(key, due, now);
        for (depth, id) in key.scopes().iter().enumerate() {
            let scope = self.scope_mut(key, *id);
            if *id == key.path() {
                pass.is_exempt = scope.watch_start(key_record, now);
                may_be_newcomer = scope.may_be_newcomer();
            }
            scope.in_flight += 1;
            pass.tickets[depth] = scope.controller.on_start(standing, &limits.breaker, now);
            standing = standing.widen(Some(&scope.controller), &limits.breaker);

            if depth < pool.scopes.len() {
                scope.slots.active_members += u32::from(is_new_member);
                is_new_member = scope.slots.held == 0;
                scope.slots.acquire(pass.tenure, now);
            }
        }

        if may_be_newcomer {
            self.hold_newcomer(key, now);
        }

        let is_shared_turn = pass.is_throttled_with_others()
            || pass.probes_for_others()
            || bugs::on(Bug::HealthyTasksTakeTurnsOfRetries);
        if is_shared_turn && let Some(narrowest) = self.scopes.get_mut(&key.scopes()[0]) {
            narrowest.last_shared_turn = now;
        }

        self.count_long_job(&pool, pass.tenure, 1);
        pass.started = self.enter_accept_queue(key, now);
        pass
    }

    /// Returns one of a flow's scopes, and creates it if necessary.
    fn scope_mut(&mut self, key: &FlowKey, id: ScopeId) -> &mut Scope {
        self.scopes.entry(id).or_insert_with(|| {
            Box::new(Scope {
                target: key.target.clone(),
                origin: key.origin(),
                ..Scope::default()
            })
        })
    }

    /// Tells the scope of a URL about its failures within its class, the last of which took this long. Otherwise
    /// it would get the slots of a new path, and the wider scopes would count it as one more that fails.
    pub fn inherit_failures(
        &mut self,
        key: &FlowKey,
        failures: u32,
        took: Duration,
        now: Duration,
    ) {
        let scope = self.scope_mut(key, key.path());
        scope.last_used = now;
        scope.controller.breaker.inherit_failures(failures, now);
        scope.slots.inherit_failure(took);
    }

    pub fn len(&self) -> usize {
        self.scopes.len() + self.limits.len()
    }

    /// Forgets idle scopes if there are many, so that names that are used once leak no memory.
    fn sweep(&mut self, now: Duration) {
        if self.len() <= self.sweep_at.max(MAX_IDLE_GATES) {
            return;
        }
        let mut uses = Vec::from_iter(self.scopes.values().map(|scope| scope.last_used));
        let surplus = uses.len().checked_sub(MAX_IDLE_GATES / 2);
        let cutoff = surplus.map(|surplus| *uses.select_nth_unstable(surplus).1);

        self.scopes.retain(|_, scope| {
            let Controller {
                breaker, throttle, ..
            } = &scope.controller;
            let is_holding =
                breaker.state() != BreakerState::Closed || throttle.allowance(now).is_some();
            scope.in_flight > 0
                || Some(scope.last_used) > cutoff
                || (is_holding && now < scope.last_used + PROGRESS_WINDOW)
        });
        self.limits
            .retain(|_, gate| gate.in_flight > 0 || !gate.limiter.is_idle(now));
        self.sweep_at = 2 * self.len();
    }
}
