//! The gates that a delivery has to pass, and what each learns from its result.
//!
//! | gate | shared by | closed by |
//! |---|---|---|
//! | key | an endpoint's tasks with one key | its rate and concurrency limits |
//! | endpoint | an endpoint's tasks | its rate and concurrency limits |
//! | path | an application's tasks with one path class | a circuit breaker, for failed responses |
//! | pacer | an application's paths to one origin that have had a 429 | the rate that it accepts |
//! | target | all tasks to one origin | a circuit breaker, for failed connections; its concurrency limit, unless the endpoint has limits |
//! | target share | the same | the slots and permits that are reserved for others |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::circuit_breaker::{BreakerGeneration, BreakerState, CircuitBreaker};
use super::concurrency_limit::ConcurrencyLimit;
use super::key::{FlowHash, GateId};
use super::pacer::Pacer;
use super::rate_limiter::{RateLimiter, RateSpacing};
use super::{FlowKey, FlowLimits, TargetFeedback};
use crate::model::{Seq, Time};

/// Once more gates than this are tracked, idle ones are forgotten, along with what they learned.
pub(super) const MAX_IDLE_GATES: usize = 16_384;
/// One target may hold at most this multiple of the number of delivery permits that are still free,
/// so that it can never take them all (the "dynamic threshold" rule of network switches).
const DYNAMIC_THRESHOLD: usize = 2;
/// This fraction of a target's slots is reserved for paths with few deliveries, and this fraction of
/// all permits for targets that respond. Deliveries that hang therefore cannot block the others.
const RESERVE_DIVISOR: usize = 16;
/// A flow counts as making progress for this long after a delivery succeeded.
const PROGRESS_WINDOW: Duration = Duration::from_secs(300);

/// Maximum number of failing keys that a path remembers. It then forgets them all.
const FAILING_KEYS_MAX: usize = 1_024;

/// Returns how many of a node's `total` permits one target can hold.
pub fn reachable_concurrency(total: usize) -> usize {
    (total * DYNAMIC_THRESHOLD).div_ceil(DYNAMIC_THRESHOLD + 1)
}

/// How a delivery passes its path's circuit breaker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GateAdmission {
    Regular,
    EarlyProbe,
}

/// A closed gate, and when it opens if that is only a matter of time.
pub(super) type ClosedGate = (GateId, Option<Duration>);

pub(super) struct TargetGate {
    pub name: Arc<str>,
    pub in_flight: usize,
    /// Those of them that count against `concurrency`, because their endpoint has no limits.
    pub in_slots: usize,
    pub concurrency: ConcurrencyLimit,
    pub breaker: CircuitBreaker,
    /// Wall-clock time at which the circuit breaker was last seen open or half-open.
    pub last_tripped: Option<Time>,
    /// Whether the last delivery succeeded.
    is_responsive: bool,
}

pub(super) struct PathGate {
    pub target: GateId,
    in_flight: usize,
    pub breaker: CircuitBreaker,
    pub last_tripped: Option<Time>,
    has_failed: bool,
    /// The keys whose last delivery has failed.
    pub failing_keys: BTreeSet<FlowHash>,
    /// Whether the path has had a 429, so that its origin's pacer covers it.
    is_throttled: bool,
    last_progress: Option<Duration>,
    /// The second in which the path last made progress, and the successes in it and in the one
    /// before.
    successes: (u64, [u32; 2]),
}

impl PathGate {
    fn on_progress(&mut self, now: Duration) {
        let [current, previous] = self.recent_successes(now);
        self.successes = (now.as_secs(), [current + 1, previous]);
        self.last_progress = Some(now);
    }

    fn recent_successes(&self, now: Duration) -> [u32; 2] {
        let (second, counts) = self.successes;
        match now.as_secs().saturating_sub(second) {
            0 => counts,
            1 => [0, counts[0]],
            _ => [0, 0],
        }
    }
}

/// The usage of an endpoint's or a key's limits.
#[derive(Default)]
struct LimitGate {
    in_flight: usize,
    limiter: RateLimiter,
}

/// The permits that a delivery holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GatePass {
    target: BreakerGeneration,
    path: BreakerGeneration,
    is_paced: bool,
}

/// The state of all gates.
#[derive(Default)]
pub(super) struct Gates {
    pub targets: BTreeMap<GateId, TargetGate>,
    pub paths: BTreeMap<GateId, PathGate>,
    pacers: BTreeMap<GateId, Pacer>,
    limits: BTreeMap<GateId, LimitGate>,
    sweep_at: usize,
}

/// Returns the configured limits of a flow's key and endpoint: the gate, spacing and concurrency.
fn configured(key: &FlowKey) -> impl Iterator<Item = (GateId, Option<RateSpacing>, Option<u32>)> {
    let policy = key.policy();
    let per_key = key.gates.key.zip(policy.and_then(|p| p.per_key.as_ref()));
    let per_key = per_key.map(|(gate, limits)| {
        let spacing = limits.rate.map(|rate| RateSpacing::of_rate(rate, 1));
        (gate, spacing, limits.concurrency)
    });
    let endpoint = key.gates.endpoint.zip(policy).map(|(gate, policy)| {
        let burst = policy.burst.unwrap_or(1);
        let spacing = policy.rate.map(|rate| RateSpacing::of_rate(rate, burst));
        (gate, spacing, policy.concurrency)
    });
    per_key.into_iter().chain(endpoint)
}

/// Fails if `breaker` admits no delivery, with the time at which it will if it is open.
fn check_breaker(
    breaker: &mut CircuitBreaker,
    limits: &FlowLimits,
    now: Duration,
) -> Result<(), Option<Duration>> {
    breaker.poll(now);
    match breaker.state() {
        BreakerState::Open { until } => Err(Some(until)),
        _ if breaker.admits(&limits.breaker) => Ok(()),
        _ => Err(None),
    }
}

impl Gates {
    /// Fails with the first gate that is closed to a delivery of `key`. A gate that is closed for no
    /// set time has a delivery in flight, whose end wakes it.
    pub fn check(
        &mut self,
        key: &FlowKey,
        (limits, free_permits): (&FlowLimits, usize),
        admission: GateAdmission,
        now: Duration,
    ) -> Result<(), ClosedGate> {
        let ids = key.gates;
        for (id, spacing, concurrency) in configured(key) {
            let Some(gate) = self.limits.get_mut(&id) else {
                continue;
            };
            if concurrency.is_some_and(|max| gate.in_flight >= max.max(1) as usize) {
                return Err((id, None));
            }
            if let Some(until) = spacing.and_then(|s| gate.limiter.closed_until(s, now)) {
                return Err((id, Some(until)));
            }
        }
        if let Some(path) = self.paths.get_mut(&ids.path) {
            if admission == GateAdmission::Regular {
                check_breaker(&mut path.breaker, limits, now).map_err(|until| (ids.path, until))?;
            }
            let pacer = self
                .pacers
                .get_mut(&ids.pacer)
                .filter(|_| path.is_throttled);
            if let Some(until) = pacer.and_then(|pacer| pacer.closed_until(now)) {
                return Err((ids.pacer, Some(until)));
            }
        }
        let Some(target) = self.targets.get_mut(&ids.target) else {
            return Ok(());
        };
        check_breaker(&mut target.breaker, limits, now).map_err(|until| (ids.target, until))?;
        let in_flight = target.in_flight;
        let slots = target.concurrency.limit();
        let needs_slot = !key.has_own_limits();
        if needs_slot && target.in_slots >= slots {
            return Err((ids.target, None));
        }
        let reserved_permits = if target.is_responsive {
            0
        } else {
            limits.total / RESERVE_DIVISOR
        };
        let share = free_permits.saturating_sub(reserved_permits) * DYNAMIC_THRESHOLD;
        let takes_reserve = needs_slot && target.in_slots >= slots - slots / RESERVE_DIVISOR;
        if (in_flight > 0 && in_flight >= share) || (takes_reserve && !self.may_use_reserve(key)) {
            return Err((ids.target_share, None));
        }
        Ok(())
    }

    /// Returns when the rate limit of a flow's key admits a delivery, unless it does now.
    pub fn key_closed_until(&mut self, key: &FlowKey, now: Duration) -> Option<Duration> {
        let (id, spacing, _) = configured(key).find(|(id, ..)| Some(*id) == key.gates.key)?;
        self.limits
            .get_mut(&id)?
            .limiter
            .closed_until(spacing?, now)
    }

    /// Returns whether a flow's path is healthy and has few of its target's deliveries.
    pub fn may_use_reserve(&self, key: &FlowKey) -> bool {
        let target = self.targets.get(&key.gates.target);
        let reserve = target.map_or(0, |target| target.concurrency.limit() / RESERVE_DIVISOR);
        let path = self.paths.get(&key.gates.path);
        path.is_none_or(|path| !path.has_failed && path.in_flight <= reserve / 2)
    }

    /// Returns whether a flow's deliveries are slowed down because of 429 responses.
    pub fn is_paced(&self, key: &FlowKey, now: Duration) -> bool {
        self.pacer_of(key).is_some_and(|p| p.rate(now).is_some())
    }

    fn pacer_of(&self, key: &FlowKey) -> Option<&Pacer> {
        let pacer = self.pacers.get(&key.gates.pacer)?;
        (self.paths.get(&key.gates.path)?.is_throttled).then_some(pacer)
    }

    /// Returns whether a delivery of the flow's path, or of another under the same pacer, has
    /// succeeded recently.
    pub fn makes_progress(&self, key: &FlowKey, now: Duration) -> bool {
        let own = self
            .paths
            .get(&key.gates.path)
            .and_then(|p| p.last_progress);
        let shared = self
            .pacers
            .get(&key.gates.pacer)
            .and_then(|p| p.last_progress);
        own.max(shared).is_some_and(|at| now < at + PROGRESS_WINDOW)
    }

    /// Returns whether a circuit breaker of the flow is open or half-open.
    pub fn is_tripped(&self, key: &FlowKey) -> bool {
        let target = self.targets.get(&key.gates.target).map(|t| &t.breaker);
        let path = self.paths.get(&key.gates.path).map(|p| &p.breaker);
        (target.into_iter().chain(path)).any(|breaker| breaker.state() != BreakerState::Closed)
    }

    /// Returns whether `id` is the gate of a path whose circuit breaker is open or half-open.
    pub fn is_path_tripped(&self, id: GateId) -> bool {
        let path = self.paths.get(&id);
        path.is_some_and(|path| path.breaker.state() != BreakerState::Closed)
    }

    /// Records the start of a delivery that has passed [`Gates::check`].
    pub fn enter(
        &mut self,
        key: &FlowKey,
        limits: &FlowLimits,
        admission: GateAdmission,
        now: Duration,
    ) -> GatePass {
        for (id, spacing, _) in configured(key) {
            let gate = self.limits.entry(id).or_default();
            gate.in_flight += 1;
            spacing.inspect(|spacing| gate.limiter.take(*spacing, now));
        }
        let target = self.targets.entry(key.gates.target);
        let target = target.or_insert_with(|| TargetGate {
            name: key.target.clone(),
            in_flight: 0,
            in_slots: 0,
            concurrency: ConcurrencyLimit::new(limits.per_target),
            breaker: CircuitBreaker::default(),
            last_tripped: None,
            is_responsive: false,
        });
        let path = self
            .paths
            .entry(key.gates.path)
            .or_insert_with(|| PathGate {
                target: key.gates.target,
                in_flight: 0,
                breaker: CircuitBreaker::default(),
                last_tripped: None,
                has_failed: false,
                failing_keys: BTreeSet::new(),
                is_throttled: false,
                last_progress: None,
                successes: (0, [0, 0]),
            });
        target.in_flight += 1;
        target.in_slots += usize::from(!key.has_own_limits());
        path.in_flight += 1;
        let pacer = self.pacers.get_mut(&key.gates.pacer);
        GatePass {
            target: target.breaker.on_start(),
            path: match admission {
                GateAdmission::Regular => path.breaker.on_start(),
                GateAdmission::EarlyProbe => path.breaker.on_early_probe(),
            },
            is_paced: path.is_throttled && pacer.is_some_and(|pacer| pacer.on_start(now)),
        }
    }

    /// Records the end of the delivery of task `seq`.
    pub fn leave(
        &mut self,
        (key, seq, pass): (&FlowKey, Seq, GatePass),
        feedback: TargetFeedback,
        limits: &FlowLimits,
        (wall, now): (Time, Duration),
    ) {
        for (id, spacing, _) in configured(key) {
            if let Some(gate) = self.limits.get_mut(&id) {
                gate.in_flight -= 1;
                let unused = spacing.filter(|_| !feedback.was_sent());
                unused.inspect(|spacing| gate.limiter.refund(*spacing));
            }
        }
        // Returns whether the breaker was not closed before or after.
        let record = |breaker: &mut CircuitBreaker, generation, signal| {
            let before = breaker.state();
            breaker.on_finish(&limits.breaker, generation, signal, now);
            before != BreakerState::Closed || breaker.state() != BreakerState::Closed
        };
        let succeeded = feedback.health.succeeded;
        if let Some(target) = self.targets.get_mut(&key.gates.target) {
            if !key.has_own_limits() {
                (target.concurrency).on_finish(feedback, target.in_slots, now);
                target.in_slots -= 1;
            }
            target.in_flight -= 1;
            target.is_responsive = succeeded.unwrap_or(target.is_responsive);
            let connected = succeeded.map(|_| !feedback.unreachable);
            if record(&mut target.breaker, pass.target, connected) {
                target.last_tripped = Some(wall);
            }
        }
        if let Some(path) = self.paths.get_mut(&key.gates.path) {
            path.in_flight -= 1;
            let succeeded = succeeded.filter(|_| !feedback.unreachable);
            path.has_failed = succeeded.map_or(path.has_failed, |succeeded| !succeeded);
            match succeeded.filter(|_| key.has_key) {
                Some(true) => drop(path.failing_keys.remove(&key.hash)),
                Some(false) if path.failing_keys.len() >= FAILING_KEYS_MAX => {
                    path.failing_keys = [key.hash].into();
                }
                Some(false) => drop(path.failing_keys.insert(key.hash)),
                None => {}
            }
            if record(&mut path.breaker, pass.path, succeeded) {
                path.last_tripped = Some(wall);
            }
        }
        self.update_pacer((key, seq, pass), feedback, now);
        self.sweep(now);
    }

    fn update_pacer(
        &mut self,
        (key, seq, pass): (&FlowKey, Seq, GatePass),
        feedback: TargetFeedback,
        now: Duration,
    ) {
        let Some(path) = self.paths.get_mut(&key.gates.path) else {
            return;
        };
        let id = key.gates.pacer;
        if self
            .pacers
            .get(&id)
            .is_none_or(|pacer| pacer.has_ended(now))
        {
            self.pacers.remove(&id);
            path.is_throttled = false;
        }
        if feedback.is_progress() {
            path.on_progress(now);
        }
        if feedback.is_throttled() {
            let pacer = self.pacers.entry(id).or_insert_with(|| Pacer::new(now));
            let accepted = path.recent_successes(now).into_iter().max().unwrap_or(0);
            if !std::mem::replace(&mut path.is_throttled, true) && pacer.rate(now).is_some() {
                pacer.add_accepted(accepted);
            }
            pacer.last_progress = pacer.last_progress.max(path.last_progress);
            pacer.on_rejection((seq, accepted), pass.is_paced, now);
        } else if let Some(pacer) = self.pacers.get_mut(&id).filter(|_| path.is_throttled) {
            if feedback.is_progress() {
                pacer.on_progress(pass.is_paced, now);
            } else if pass.is_paced && !feedback.was_sent() {
                pacer.refund(now);
            }
        }
    }

    pub fn len(&self) -> usize {
        self.targets.len() + self.paths.len() + self.pacers.len() + self.limits.len()
    }

    /// Forgets the idle gates if there are many, so that names that are used once leak no memory.
    fn sweep(&mut self, now: Duration) {
        if self.len() <= self.sweep_at.max(MAX_IDLE_GATES) {
            return;
        }
        // A half-open breaker is kept for a while, since its flows are about to probe.
        let is_open = |breaker: &CircuitBreaker| breaker.was_open_within(PROGRESS_WINDOW, now);
        self.pacers.retain(|_, pacer| !pacer.has_ended(now));
        let has_pacers = !self.pacers.is_empty();
        (self.targets).retain(|_, target| target.in_flight > 0 || is_open(&target.breaker));
        self.paths.retain(|_, path| {
            path.in_flight > 0 || is_open(&path.breaker) || (path.is_throttled && has_pacers)
        });
        (self.limits).retain(|_, gate| gate.in_flight > 0 || !gate.limiter.is_idle(now));
        self.sweep_at = 2 * self.len();
    }
}
