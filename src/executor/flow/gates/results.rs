//! Reports the result of a delivery to its gates, from the narrowest scope to the origin.

use std::time::Duration;

use super::{GatePass, Gates, configured};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::{BreakerState, HeldAttempts, Observation, Standing};
use crate::executor::flow::slots::Pool;
use crate::executor::flow::target_feedback::Signal;
use crate::executor::flow::{FlowKey, FlowLimits, TargetFeedback};
use crate::model::{Seq, Time};

/// What the queues know about the result of a delivery.
#[derive(Clone, Copy)]
pub(in crate::executor::flow) struct Circumstances {
    /// Whether it must count against no scope.
    pub is_inconclusive: bool,
    /// See [`Standing::is_bypassing_class`].
    pub is_bypassing_class: bool,
    /// How many attempts are in the backlog of its flow, if it is a rejection, was throttled or is ordered.
    pub waiting: usize,
}

/// What the controllers of a delivery's scopes have made of its result.
#[derive(Clone, Copy, Default)]
struct Findings {
    /// Whether one of them has found the receiver at its capacity.
    is_crowded: bool,
    /// When the other members last failed, if a wider scope has throttled the delivery for their sake.
    others_overloaded_at: Option<Duration>,
    /// Whether 429s have driven that throttle to its minimum.
    is_throttle_exhausted: bool,
    /// Which of the member's attempts it holds.
    held: HeldAttempts,
}

impl Gates {
    /// Records the end of the delivery of task `seq`.
    pub fn leave(
        &mut self,
        (key, seq, pass): (&FlowKey, Seq, GatePass),
        mut feedback: TargetFeedback,
        circumstances: Circumstances,
        limits: &FlowLimits,
        (wall, now): (Time, Duration),
    ) {
        if feedback.was_sent() {
            self.last_result_at = (wall, now);
        }
        if pass.is_exempt
            && let Some(path) = self.scopes.get_mut(&key.path())
        {
            path.exempt -= 1;
        }

        self.leave_configured_limits(key, &feedback);
        self.judge_connection(key, &mut feedback, now);
        self.update_accept_queue(key, limits, pass.started, &feedback, now);

        let mut signal = feedback.signal();
        if circumstances.is_inconclusive {
            signal = Signal::Inconclusive;
        }

        let mut standing = Standing::of_task(key.kind);
        standing.is_bypassing_class = circumstances.is_bypassing_class;

        let in_flight = |id| self.scopes.get(&id).map(|scope| scope.in_flight);
        let seen = Observation {
            has_neighbours: pass.tickets[0].is_throttled
                && in_flight(key.origin()) > in_flight(key.path()),
            has_peers: self.has_peers,
            waiting: circumstances.waiting,
            is_explained: false,
            is_ordered: key.is_ordered(),
            member: seq.0,
            standing,
            signal,
            took: feedback.took,
            now,
            wall,
        };

        self.leave_slots(key, pass, limits, &seen);
        let findings = self.inform_controllers(key, pass, limits, seen);
        self.share_findings(key, pass, &seen, findings);
        self.sweep(now);
    }

    fn leave_configured_limits(&mut self, key: &FlowKey, feedback: &TargetFeedback) {
        for (id, spacing, _) in configured(key) {
            let Some(gate) = self.limits.get_mut(&id) else {
                continue;
            };

            gate.in_flight -= 1;
            if !feedback.was_sent()
                && let Some(spacing) = spacing
            {
                gate.limiter.refund(spacing);
            }
        }
    }

    /// Interprets a connection that broke or was ignored, which takes the history of the whole origin.
    fn judge_connection(&mut self, key: &FlowKey, feedback: &mut TargetFeedback, now: Duration) {
        if feedback.was_dropped_late()
            && let Some(origin) = self.scopes.get_mut(&key.origin())
        {
            feedback.timed_out = origin.drops.record(feedback.took, now);
        }

        if feedback.was_ignored()
            && let Some(origin) = self.scopes.get_mut(&key.origin())
            && origin.may_have_full_listen_queue(feedback, now)
        {
            origin.mark_crowded(feedback.took, now);
        }
    }

    fn leave_slots(
        &mut self,
        key: &FlowKey,
        pass: GatePass,
        limits: &FlowLimits,
        seen: &Observation,
    ) {
        let pool = Pool::of(key, limits);
        self.count_long_job(&pool, pass.tenure, -1);

        let mut has_lost_member = false;
        for id in pool.scopes {
            let Some(scope) = self.scopes.get_mut(id) else {
                continue;
            };

            let was_overtaken =
                seen.signal != Signal::Success && scope.controller.was_overtaken(seen);
            scope.slots.release(pass.tenure, seen.now);
            scope.slots.record(key.kind, seen, was_overtaken);

            scope.slots.active_members -= u32::from(has_lost_member);
            has_lost_member = scope.slots.held == 0;
        }
    }

    /// Reports a result to each scope, as that of the member inside it.
    fn inform_controllers(
        &mut self,
        key: &FlowKey,
        pass: GatePass,
        limits: &FlowLimits,
        mut seen: Observation,
    ) -> Findings {
        let mut findings = Findings::default();
        let mut is_explained = false;

        // The 429s of an unthrottled burst come in a row under any limit, and are what starts a wider throttle.
        let is_out_of_quota = seen.signal == Signal::RateLimited
            && pass.is_throttled()
            && self.is_out_of_quota(key, seen.now);

        for (depth, id) in key.scopes().iter().enumerate() {
            let Some(scope) = self.scopes.get_mut(id) else {
                continue;
            };
            scope.in_flight -= 1;
            scope.last_used = seen.now;

            let (controller, ticket) = (&mut scope.controller, pass.tickets[depth]);
            if controller.breaker.state() != BreakerState::Closed {
                scope.last_tripped = Some(seen.wall);
            }
            if depth > 0 && ticket.is_throttled {
                let overloaded_at = controller.throttle.mostly_overloaded_at();
                findings.others_overloaded_at = findings.others_overloaded_at.max(overloaded_at);
                findings.held = findings.held.max(controller.throttle.held_attempts());
            }
            if depth > 0
                && let Some(at) = controller.throttle.exhausted_at()
            {
                findings.is_throttle_exhausted |= ticket.is_throttled;
                findings.others_overloaded_at = findings.others_overloaded_at.max(Some(at));
            }
            controller.breaker.takeover.on_end(&seen, depth == 0);

            if is_explained || is_excused(seen.signal, *id == scope.origin) {
                let excused = Observation {
                    signal: Signal::Inconclusive,
                    is_explained,
                    ..seen
                };
                controller.on_end(ticket, excused, &limits.breaker);
                continue;
            }

            // A scope that is adapting to its own rate limit explains its 429s.
            is_explained = seen.signal == Signal::RateLimited
                && controller.throttle.could_have_prevented(ticket, seen.now)
                && !bugs::on(Bug::OwnLimitsShareThrottle);
            is_explained |= is_out_of_quota;

            findings.is_crowded |= controller.shows_crowding(ticket, &seen);
            let standing = seen.standing.widen(Some(controller), &limits.breaker);
            controller.on_end(ticket, seen, &limits.breaker);

            seen = Observation {
                member: id.0,
                standing,
                ..seen
            };
        }
        findings
    }

    /// Passes on what one scope has learned to the others that it concerns.
    fn share_findings(
        &mut self,
        key: &FlowKey,
        pass: GatePass,
        seen: &Observation,
        findings: Findings,
    ) {
        let Observation {
            signal, took, now, ..
        } = *seen;
        let is_throttled = pass.is_throttled();

        if findings.is_crowded
            && let Some(origin) = self.scopes.get_mut(&key.origin())
        {
            origin.mark_crowded(took, now);
        }
        if is_throttled || signal == Signal::Unavailable || key.kind.is_retry() {
            self.share_backlog(key);
        }

        // A tenant whose burst has just met its limit would only be rejected again if it went first.
        if signal == Signal::RateLimited
            && seen.has_backlog()
            && !pass.is_throttled_with_others()
            && !bugs::on(Bug::RejectedBurstGoesFirst)
            && let Some(narrowest) = self.scopes.get_mut(&key.scopes()[0])
        {
            narrowest.last_shared_turn = now;
        }

        let mut has_joint_rate = false;
        if is_throttled {
            self.make_room(key, now);
            has_joint_rate = self.watch_sharing(key, seen);
        }

        let needs_own_rate = self.watch_ordered_keys(key, seen);
        if (is_throttled || needs_own_rate)
            && !has_joint_rate
            && let Some(narrowest) = self.scopes.get_mut(&key.scopes()[0])
        {
            let controller = &mut narrowest.controller;
            let last_success = controller.last_success.map(|success| success.ended);
            let throttle = &mut controller.throttle;
            let held = if needs_own_rate {
                HeldAttempts::All
            } else {
                findings.held
            };

            if signal == Signal::RateLimited
                && (pass.is_throttled_with_others() || needs_own_rate)
                && let Some(last_success) = last_success
            {
                throttle.adopt_limit(pass.tickets[0], last_success, held, seen);
            } else if signal == Signal::Success && findings.is_throttle_exhausted {
                throttle.leave_exhausted_throttle(held, seen);
            }
        }

        if signal == Signal::Success
            && findings.others_overloaded_at.is_some()
            && let Some(narrowest) = self.scopes.get_mut(&key.scopes()[0])
        {
            let throttle = &mut narrowest.controller.throttle;
            throttle.on_success_among_others(findings.others_overloaded_at, now);
        }
    }

    /// Records the result of an ordered key with a backlog, and returns whether such keys are sending too fast.
    fn watch_ordered_keys(&mut self, key: &FlowKey, seen: &Observation) -> bool {
        if !seen.is_ordered || !seen.has_backlog() {
            return false;
        }
        let Some(endpoint) = self.scopes.get_mut(&key.sender()) else {
            return false;
        };

        endpoint.ordered_rejections.record(seen.signal);
        endpoint.ordered_rejections.are_frequent()
    }

    /// Tells the wider scopes, apart from the origin, how fast a throttled key or path is going. Returns whether
    /// it takes turns at the joint rate of one of them.
    fn watch_sharing(&mut self, key: &FlowKey, seen: &Observation) -> bool {
        let keeps_failing = self.keeps_failing(key);
        let Some(narrowest) = self.scopes.get_mut(&key.scopes()[0]) else {
            return false;
        };
        let load = narrowest
            .controller
            .throttle
            .measure_load(keeps_failing, seen);

        let mut earlier_rates = None;
        for (member, id) in key.scopes().iter().zip(&key.scopes()[1..]) {
            if *id != key.origin()
                && let Some(scope) = self.scopes.get_mut(id)
            {
                let throttle = &mut scope.controller.throttle;
                throttle.watch_sharing(member.0, load, seen);
                earlier_rates = earlier_rates.or(throttle.before_joint_rate(seen.now));
            }
        }

        // A member without any quota would waste its turns.
        if keeps_failing {
            earlier_rates = None;
        }

        if let Some(narrowest) = self.scopes.get_mut(&key.scopes()[0]) {
            let throttle = &mut narrowest.controller.throttle;
            match earlier_rates {
                Some(rates) => throttle.suspend_own_limit(rates, seen),
                None => throttle.resume_own_limit(seen.now),
            }
        }
        earlier_rates.is_some()
    }
}

/// Only the origin explains a failure to connect, whereas a quota belongs to one client.
fn is_excused(signal: Signal, is_origin: bool) -> bool {
    if is_origin {
        signal == Signal::RateLimited && !bugs::on(Bug::ApplicationsShareRate)
    } else {
        signal == Signal::Unreachable
    }
}
