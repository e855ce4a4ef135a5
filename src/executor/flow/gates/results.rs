//! Reports the result of a delivery to its gates, from the narrowest scope to the origin.

use std::time::Duration;

use super::{GatePass, Gates, configured};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::{BreakerState, Observation, Standing};
use crate::executor::flow::slots::Pool;
use crate::executor::flow::target_feedback::Signal;
use crate::executor::flow::{FlowKey, FlowLimits, TargetFeedback};
use crate::model::{Seq, Time};

impl Gates {
    /// Returns what a result means to the scopes. The rejection of a URL that is down is a plain error.
    fn judge_url(
        &mut self,
        key: &FlowKey,
        position: u64,
        feedback: &TargetFeedback,
        now: Duration,
    ) -> Signal {
        let signal = feedback.signal();
        let Some(scope) = self.scopes.get_mut(&key.scopes()[0]) else {
            return signal;
        };

        let (urls, url) = (&mut scope.failing_urls, feedback.url_hash);
        urls.on_end(position);
        if signal == Signal::Success && urls.on_success(url, feedback.took, now) {
            scope.controller.throttle.forget_rate(now);
        }

        let is_down = signal == Signal::Unavailable
            && !bugs::on(Bug::DownTenantThrottlesOthers)
            && urls.on_rejection(url, position, now);
        if is_down { Signal::Error } else { signal }
    }

    /// Records the end of the delivery of task `seq`.
    pub fn leave(
        &mut self,
        (key, seq, pass): (&FlowKey, Seq, GatePass),
        mut feedback: TargetFeedback,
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

        if feedback.was_dropped_late()
            && let Some(origin) = self.scopes.get_mut(&key.origin())
        {
            feedback.timed_out = origin.drops.record(feedback.took, now);
        }
        if feedback.was_ignored()
            && let Some(origin) = self.scopes.get_mut(&key.origin())
            && origin.may_have_full_listen_queue(&feedback, now)
        {
            origin.mark_crowded(feedback.took, now);
        }
        self.update_accept_queue(key, limits, pass.started, &feedback, now);

        let pool = Pool::of(key, limits);
        self.count_long_job(&pool, pass.tenure, -1);

        let signal = self.judge_url(key, pass.position, &feedback, now);
        let in_flight = |id| self.scopes.get(&id).map(|scope| scope.in_flight);
        let mut seen = Observation {
            has_neighbours: pass.tickets[0].is_throttled
                && in_flight(key.origin()) > in_flight(key.path()),
            has_peers: self.has_peers,
            member: seq.0,
            standing: Standing::of_task(key.kind),
            signal,
            took: feedback.took,
            now,
            wall,
        };
        let is_throttled = pass.tickets.iter().any(|ticket| ticket.is_throttled);
        let mut has_lost_member = false;
        let mut others_overloaded_at = None;
        let mut is_crowded = false;
        for (depth, id) in key.scopes().iter().enumerate() {
            let Some(scope) = self.scopes.get_mut(id) else {
                continue;
            };
            scope.in_flight -= 1;
            scope.last_used = now;
            if depth < pool.scopes.len() {
                scope.slots.release(pass.tenure, now);
                let was_overtaken =
                    signal != Signal::Success && scope.controller.was_overtaken(&seen);
                scope.slots.record(key.kind, &seen, was_overtaken);
                scope.slots.active_members -= u32::from(has_lost_member);
                has_lost_member = scope.slots.held == 0;
            }

            let controller = &mut scope.controller;
            if controller.breaker.state() != BreakerState::Closed {
                scope.last_tripped = Some(wall);
            }
            if depth > 0 && pass.tickets[depth].is_throttled {
                others_overloaded_at =
                    others_overloaded_at.max(controller.throttle.mostly_overloaded_at());
            }

            controller.breaker.takeover.on_end(&seen, depth == 0);

            // Only the origin explains a failure to connect, whereas a quota belongs to one client.
            let is_excused = if *id == scope.origin {
                signal == Signal::RateLimited && !bugs::on(Bug::ApplicationsShareRate)
            } else {
                signal == Signal::Unreachable
            };
            if is_excused {
                let excused = Observation {
                    signal: Signal::Inconclusive,
                    ..seen
                };
                controller.on_end(pass.tickets[depth], excused, &limits.breaker);
                continue;
            }
            is_crowded |= controller.shows_crowding(pass.tickets[depth], &seen);
            let standing = seen.standing.widen(Some(controller), &limits.breaker);
            controller.on_end(pass.tickets[depth], seen, &limits.breaker);
            seen = Observation {
                member: id.0,
                standing,
                ..seen
            };
        }

        if is_crowded && let Some(origin) = self.scopes.get_mut(&key.origin()) {
            origin.mark_crowded(feedback.took, now);
        }
        if is_throttled || signal == Signal::Unavailable || key.kind.is_retry() {
            self.share_backlog(key);
        }
        if is_throttled
            && self.has_peers
            && let Some(origin) = self.scopes.get(&key.origin())
        {
            let needed_at = origin.handover.needed_at;
            self.for_each_throttle(key, |throttle| throttle.make_room(needed_at, now));
        }

        if signal == Signal::Success
            && others_overloaded_at.is_some()
            && let Some(narrowest) = self.scopes.get_mut(&key.scopes()[0])
        {
            let throttle = &mut narrowest.controller.throttle;
            throttle.on_success_among_others(others_overloaded_at, now);
        }
        self.sweep(now);
    }
}
