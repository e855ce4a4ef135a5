//! Recognises that a scope is overloaded, and limits its deliveries to what it can take.
//!
//! A receiver that turns requests away limits their rate (`pace.rs`). One that queues them until they
//! time out needs a limit on their number (`window.rs`), since any excess rate makes its queue grow.

use std::time::Duration;

use super::coverage::Coverage;
use super::evidence::{Class, Evidence, MEMBER_EXCESS, MEMORY, Tally};
use super::pace::Pace;
use super::window::{Baseline, Window};
use super::{Admission, Observation, Standing, Ticket};
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::recent::Recent;
use crate::executor::flow::target_feedback::Signal;

/// A limit starts when signs of overload outnumber successes by this many.
const START_EXCESS: u32 = 20;
/// Rejected first attempts must also outnumber the successful ones of about this many seconds.
const CREDIT_SECONDS: u32 = 15;
/// A limit ends when no delivery has reached it for this long, nor for twice the timeout that caused it.
const END_AFTER: Duration = Duration::from_secs(30);
/// The same for a concurrency limit without a success since its last timeout, while its backlog waits at
/// another gate. The backlog would flood the receiver when that opens.
const UNANSWERED_END_AFTER: Duration = Duration::from_secs(600);
/// A class is released from a limit at most this often, because a mistake costs a burst of requests.
const RELEASE_INTERVAL: Duration = Duration::from_secs(120);
/// The first release of the tasks with attempts to spare may come too early, so it is repeated sooner.
const SECOND_RELEASE_AFTER: Duration = Duration::from_secs(30);
/// Errors that go on below this many requests a second are probably not caused by load.
const LOW_RATE: f64 = 10.0;
/// The period over which the rate before a limit is measured.
const STEADY_PERIOD: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

/// What a throttle allows at the moment.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) enum Allowance {
    PerSecond(f64),
    InFlight(u32),
}

#[derive(Debug, Default)]
pub(in crate::executor::flow) struct Throttle {
    /// `None` until the first sign of overload.
    evidence: Option<Box<Evidence>>,
    limit: Option<Box<Limit>>,
    /// The successes per second, for a first estimate of the rate.
    successes: Recent,
    steady_successes: Recent,
    baseline: Baseline,
    /// How many first attempts may be rejected before they count.
    credit: u32,
    in_flight: u32,
    limited_in_flight: u32,
    /// The number of the scope's flows that have waiting attempts.
    backlogs: u32,
    /// The number of deliveries that have ended, which wraps around.
    ended: u32,
    forgotten_at: Option<Duration>,
    next_release: [Duration; 3],
    /// When the coverage of a limit may next be reduced.
    next_reduction: Option<Duration>,
}

#[derive(Debug)]
struct Limit {
    kind: LimitKind,
    covers_class: [bool; 3],
    coverage: Coverage,
    since: Duration,
    last_reached: Duration,
    /// The successes per second before the limit, until that rate is restored.
    earlier_rate: Option<f64>,
}

#[derive(Debug)]
enum LimitKind {
    Rate(Pace),
    Concurrency(Window),
}

impl Throttle {
    #[inline]
    fn active_limit(&self, now: Duration) -> Option<&Limit> {
        let is_needed = |limit: &&Limit| match &limit.kind {
            LimitKind::Concurrency(window) => {
                let has_backlog = self.backlogs > 0 || bugs::on(Bug::IdleThrottleKept);
                let is_held = window.awaits_success && has_backlog;
                let end_after = if is_held && !bugs::on(Bug::HeldThrottleExpires) {
                    UNANSWERED_END_AFTER
                } else {
                    END_AFTER
                };
                self.limited_in_flight >= window.size
                    || now < limit.last_reached + end_after.max(2 * window.timeout)
            }
            LimitKind::Rate(_) => now < limit.last_reached + END_AFTER,
        };
        self.limit.as_deref().filter(is_needed)
    }

    #[inline]
    pub(super) fn admits_all(&self) -> bool {
        self.limit.is_none()
    }

    fn awaits_success(&self) -> bool {
        let kind = self.limit.as_ref().map(|limit| &limit.kind);
        matches!(kind, Some(LimitKind::Concurrency(window)) if window.awaits_success)
    }

    pub fn allowance(&self, now: Duration) -> Option<Allowance> {
        Some(match &self.active_limit(now)?.kind {
            LimitKind::Rate(pace) => Allowance::PerSecond(pace.rate()),
            LimitKind::Concurrency(window) => Allowance::InFlight(window.size),
        })
    }

    /// Returns when a delivery may start, or `None` if no limit applies to it.
    pub fn admission(&self, standing: Standing, now: Duration) -> Option<Admission> {
        let limit = self.active_limit(now)?;

        let class = self.class_of(standing, now);
        let applies = limit.covers_class[class as usize]
            && class != Class::Healthy
            && limit.coverage.includes(standing.kind);
        applies.then(|| match &limit.kind {
            LimitKind::Rate(pace) => pace.admission(now),
            LimitKind::Concurrency(window) => {
                window.admission(standing, self.limited_in_flight, now)
            }
        })
    }

    /// Returns whether there is a limit that a run of bad tasks could have caused just as well as load.
    pub fn may_be_due_to_tasks(&self, now: Duration) -> bool {
        self.active_limit(now)
            .is_some_and(|limit| match &limit.kind {
                LimitKind::Rate(pace) => pace.is_near_minimum(),
                LimitKind::Concurrency(_) => true,
            })
    }

    /// Takes note that a delivery has had to wait for the limit, which is thus still needed.
    pub fn on_reached(&mut self, now: Duration) {
        if let Some(limit) = &mut self.limit {
            limit.last_reached = now;
        }
    }

    pub fn add_backlog(&mut self, now: Duration) {
        if self.active_limit(now).is_none() {
            self.limit = None;
        }
        self.backlogs += 1;
    }

    pub fn remove_backlog(&mut self) {
        // The backlog may be older than the scope.
        self.backlogs = self.backlogs.saturating_sub(1);
    }

    fn class_of(&self, standing: Standing, now: Duration) -> Class {
        // A member owes its successes under a limit to that limit, so it stays in its class.
        let since = self.limit.as_ref().map_or(now, |limit| limit.since);
        let is_queueing = matches!(self.allowance(now), Some(Allowance::InFlight(_)));

        // Where many members have met overload, it takes less to count another among them.
        let is_widespread = self.limit.as_ref().is_some_and(|limit| {
            limit.covers_class[Class::New as usize] || limit.covers_class[Class::Healthy as usize]
        });
        let overloaded_at = standing
            .overloaded_at
            .max(standing.last_overload.filter(|_| is_widespread));
        if overloaded_at >= Some(since.saturating_sub(MEMORY)) {
            Class::Overloaded
        } else if standing
            .first_success
            .is_some_and(|at| at < since || !is_queueing)
        {
            Class::Healthy
        } else {
            Class::New
        }
    }

    /// Returns when the tasks with this standing last met overload repeatedly.
    pub(super) fn overloaded_at(&self, standing: Standing) -> Option<Duration> {
        let [first_attempts, _, retries] = self.evidence.as_ref()?.by_class;
        first_attempts
            .overloaded_at
            .max(retries.overloaded_at.filter(|_| standing.kind.is_retry()))
    }

    pub(super) fn last_overload(&self) -> Option<Duration> {
        Some(self.evidence.as_ref()?.last_seen)
    }

    /// Returns when the overloaded members last failed, if most of their deliveries still do.
    pub fn mostly_overloaded_at(&self) -> Option<Duration> {
        let tally = self.evidence.as_ref()?.by_class[Class::Overloaded as usize];
        tally
            .overloaded_at
            .filter(|_| tally.excess >= START_EXCESS / 2)
    }

    /// Records a success under the limit of a wider scope, whose other members keep failing.
    pub fn on_success_among_others(
        &mut self,
        others_overloaded_at: Option<Duration>,
        now: Duration,
    ) {
        self.evidence
            .take_if(|evidence| evidence.recovery.on_success(others_overloaded_at, now));
    }

    /// Returns whether the limit is new, and has not just been needed again after it was forgotten.
    pub(super) fn is_tentative(&self, now: Duration) -> bool {
        self.limit.as_ref().is_some_and(|limit| {
            now < limit.since + END_AFTER
                && self
                    .forgotten_at
                    .is_none_or(|at| limit.since > at + 3 * SECOND)
        })
    }

    /// Returns to the rate from before the limit, once, after the receiver has rejected everything for a while.
    pub(super) fn restore_rate(&mut self, now: Duration) {
        if let Some(limit) = self.limit.as_deref_mut()
            && let LimitKind::Rate(pace) = &mut limit.kind
            && let Some(rate) = limit.earlier_rate.take()
        {
            pace.raise_to(rate, now);
        }
    }

    pub(super) fn forget_rate(&mut self, now: Duration) {
        self.forgotten_at = Some(now);
        self.limit
            .take_if(|limit| matches!(limit.kind, LimitKind::Rate(_)));
        for tally in self
            .evidence
            .iter_mut()
            .flat_map(|evidence| &mut evidence.by_class)
        {
            tally.excess = 0;
        }
    }

    pub(super) fn on_start(&mut self, standing: Standing, now: Duration) -> Ticket {
        if self.active_limit(now).is_none() {
            self.limit = None;
        }
        let is_limited = self.admission(standing, now).is_some();
        let ticket = Ticket {
            is_probe: false,
            is_throttled: is_limited,
            ahead: self.in_flight,
            ended: self.ended,
            concurrency: self.baseline.provable(self.in_flight + 1),
        };
        self.in_flight += 1;
        self.limited_in_flight += u32::from(is_limited);

        match self.limit.as_deref_mut().map(|limit| &mut limit.kind) {
            Some(LimitKind::Rate(pace)) if is_limited => pace.on_start(now),
            Some(LimitKind::Concurrency(window)) if is_limited => window.on_start(now),
            _ => {}
        }
        ticket
    }

    pub(super) fn on_end(&mut self, ticket: Ticket, seen: &Observation) {
        let was_limited = ticket.is_throttled;
        if self.active_limit(seen.now).is_none() {
            self.limit = None;
        } else if was_limited && (seen.signal == Signal::TimedOut || self.awaits_success()) {
            self.on_reached(seen.now);
        }

        let overtaken = ticket
            .ahead
            .saturating_sub(self.ended.wrapping_sub(ticket.ended));
        self.ended = self.ended.wrapping_add(1);
        self.in_flight -= 1;
        self.limited_in_flight -= u32::from(was_limited);

        match self.limit.as_deref_mut().map(|limit| &mut limit.kind) {
            Some(LimitKind::Rate(pace)) if was_limited => pace.on_end(seen),
            Some(LimitKind::Rate(pace)) => pace.on_unpaced_end(seen),
            Some(LimitKind::Concurrency(window)) if was_limited => {
                window.on_end(seen, self.limited_in_flight);
            }
            Some(LimitKind::Concurrency(window)) => {
                window.awaits_success &= seen.signal != Signal::Success
            }
            None => {}
        }

        if seen.signal == Signal::Success {
            self.baseline.record(ticket.concurrency, seen.took);
            self.on_success(was_limited, seen);
        } else if seen.signal.is_overload() {
            self.on_overload(seen, overtaken);
        }
        if was_limited {
            self.release_if_useless(seen);
        }
    }

    /// Releases the tasks with attempts to spare if even a low rate does not end the errors.
    fn release_if_useless(&mut self, seen: &Observation) {
        let (Some(limit), Some(evidence)) = (&mut self.limit, &mut self.evidence) else {
            return;
        };
        limit.coverage.record(seen.signal);

        // First attempts that are not held already show what would happen to the retries.
        if !limit.coverage.includes(AttemptKind::First) && evidence.do_new_members_mostly_fail() {
            return;
        }

        let is_slow = matches!(&limit.kind, LimitKind::Rate(pace) if pace.rate() < LOW_RATE);
        if is_slow && limit.coverage.holds_in_vain() && Some(seen.now) >= self.next_reduction {
            let is_repeated = self
                .next_reduction
                .is_some_and(|due| seen.now < due + RELEASE_INTERVAL);
            let interval = if is_repeated {
                RELEASE_INTERVAL
            } else {
                SECOND_RELEASE_AFTER
            };
            self.next_reduction = Some(seen.now + interval);

            limit.coverage.keep_last_attempts();
            evidence.renew_tolerance();
        }
    }

    fn on_success(&mut self, was_limited: bool, seen: &Observation) {
        self.successes.increment(SECOND, seen.now);
        self.steady_successes.increment(STEADY_PERIOD, seen.now);
        let class = self.class_of(seen.standing, seen.now);
        let excess = self
            .evidence
            .as_ref()
            .map_or(0, |evidence| evidence.by_class[class as usize].excess);
        let earns_credit =
            seen.standing.is_task && class == Class::New && excess == 0 && !was_limited;
        self.credit = self.credit.saturating_add(earns_credit.into());

        let others_overloaded_at = self.mostly_overloaded_at();
        let Some(evidence) = &mut self.evidence else {
            return;
        };

        evidence.add_success(class, seen);
        let tally = &mut evidence.by_class[class as usize];
        if !bugs::on(Bug::MinorityThrottles) {
            tally.excess = tally
                .excess
                .saturating_sub(1)
                .min(START_EXCESS + self.in_flight);
        }
        if class == Class::Overloaded {
            if !seen.standing.kind.is_retry() {
                evidence.first_attempts_excess =
                    (evidence.first_attempts_excess - 1.0).clamp(0.0, START_EXCESS.into());
            }

            // Beside this success, those of the other classes prove nothing.
            for tally in &mut evidence.by_class {
                tally.recovery.successes = 0;
            }
            return;
        }

        let mut may_release = |class: Class| {
            let next = &mut self.next_release[class as usize];
            let is_due = seen.now >= *next && !bugs::on(Bug::FirstAttemptsStayThrottled);
            if is_due {
                *next = seen.now + RELEASE_INTERVAL;
            }
            is_due
        };

        if let Some(limit) = &mut self.limit
            && limit.covers_class[class as usize]
        {
            if tally.recovery.on_success(others_overloaded_at, seen.now) && may_release(class) {
                limit.covers_class[class as usize] = false;
                *tally = Tally::default();
            }
        } else if seen.standing.is_task && !was_limited && tally.excess < MEMBER_EXCESS {
            // If first attempts succeed while retries fail, the fault lies with those tasks.
            self.limit
                .take_if(|_| others_overloaded_at.is_some() && may_release(Class::Overloaded));
            if self.limit.is_none() {
                evidence.by_class[Class::Overloaded as usize].excess = 0;
            }
        }
    }

    /// `overtaken` deliveries have started before this one, and are still in flight.
    fn on_overload(&mut self, seen: &Observation, overtaken: u32) {
        let now = seen.now;
        let class = self.class_of(seen.standing, now);
        let is_timeout = seen.signal == Signal::TimedOut;

        self.credit = self
            .credit
            .min(CREDIT_SECONDS * self.successes.max(SECOND, now));
        if self.credit > 0
            && class == Class::New
            && !is_timeout
            && !bugs::on(Bug::EarlierSuccessesIgnored)
        {
            self.credit -= 1;
            return;
        }

        // Rejections return before successes do, so the overtaken deliveries count as successes,
        // unless the class has only just been given the benefit of the doubt.
        let was_released = now < self.next_release[class as usize];
        let presumed_successes = if is_timeout || was_released {
            0
        } else if bugs::on(Bug::LaterRequestsCountAsSuccesses) {
            self.in_flight
        } else {
            overtaken
        };
        let needed = START_EXCESS + presumed_successes;

        let evidence = self.evidence.get_or_insert_default();
        let excess = evidence.add(class, seen, overtaken);
        if excess < Some(needed) || bugs::on(Bug::OverloadIgnored) {
            return;
        }

        let limit = self.limit.get_or_insert_with(|| {
            let kind = if is_timeout {
                LimitKind::Concurrency(Window::new(seen, self.baseline))
            } else {
                LimitKind::Rate(Pace::new(self.successes.max(SECOND, now), seen))
            };
            let earlier_successes = self.steady_successes.max(STEADY_PERIOD, now);
            Box::new(Limit {
                kind,
                covers_class: [false; 3],
                coverage: Coverage::default(),
                since: now,
                last_reached: now,
                earlier_rate: Some(f64::from(earlier_successes) / STEADY_PERIOD.as_secs_f64()),
            })
        });
        limit.covers_class[class as usize] = true;
        limit.covers_class[Class::Overloaded as usize] = true;

        // A member can seem overloaded by chance, so failing retries are no reason to hold its first attempts.
        if matches!(limit.kind, LimitKind::Concurrency(_))
            || class != Class::Overloaded
            || evidence.first_attempts_excess >= f64::from(START_EXCESS)
            || bugs::on(Bug::RetriesThrottleFirstAttempts)
        {
            limit.coverage.add_all();
        } else if seen.signal != Signal::Unavailable
            || evidence.do_retries_mostly_fail(overtaken)
            || evidence.do_new_members_mostly_fail()
        {
            limit.coverage.add_retries();
        }

        // If the receiver has changed its way of failing, this limit must end to make way for another.
        if is_timeout == matches!(limit.kind, LimitKind::Concurrency(_)) {
            limit.last_reached = now;
        }
    }
}
