//! Recognises that a scope is overloaded, and limits its deliveries to what it can take.
//!
//! A receiver that turns requests away limits their rate (`pace/`). One that queues them until they
//! time out needs a limit on their number (`window.rs`), since any excess rate makes its queue grow.
//! So does one that turns them away when its queue is full (`queue_bound/`).

mod judgement;
mod own_limits;
mod release_schedule;
mod sharing;
mod trial_runs;

pub(in crate::executor::flow) use own_limits::HeldAttempts;
pub(super) use own_limits::OwnLimit;

use std::ops::Range;
use std::time::Duration;

use self::release_schedule::ReleaseSchedule;
use self::sharing::{Sharing, Suspended};
use super::coverage::Coverage;
use super::evidence::{Class, Evidence, MEMORY};
use super::flood::FloodDetector;
use super::full_queue::QueueDetector;
use super::pace::Pace;
use super::queue_bound::QueueBound;
use super::rate_trial::RateTrial;
use super::trial_schedule::TrialSchedule;
use super::window::{Baseline, Window};
use super::{Admission, Concurrency, Observation, Standing, Ticket};
use crate::bugs::{self, Bug};
use crate::executor::flow::handover::Need;
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::recent::Recent;
use crate::executor::flow::target_feedback::Signal;

/// A limit starts when signs of overload outnumber successes by this many.
const START_EXCESS: u32 = 20;
/// A limit ends when no delivery has reached it for this long, nor for twice the timeout that caused it.
const END_AFTER: Duration = Duration::from_secs(30);
/// The same for a concurrency limit without a success since its last timeout, while its backlog waits at
/// another gate. The backlog would flood the receiver when that opens.
const UNANSWERED_END_AFTER: Duration = Duration::from_secs(600);
/// With fewer waiting attempts, a member may just be one that sends little and has had bad luck.
pub(in crate::executor::flow) const BACKLOG_MIN: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

/// What a throttle allows at the moment.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) enum Allowance {
    PerSecond(f64),
    InFlight(u32),
    /// As many at once as the receiver's queue holds.
    QueuePlaces(u32),
}

#[derive(Debug, Default)]
pub(in crate::executor::flow) struct Throttle {
    /// `None` until the first sign of overload.
    evidence: Option<Box<Evidence>>,
    limit: Option<Box<Limit>>,
    /// The limit that the scope has set aside while it takes turns at a joint rate (`sharing/`).
    suspended: Option<Box<Suspended>>,
    /// The successes per second, for a first estimate of the rate.
    successes: Recent,
    steady_successes: Recent,
    baseline: Baseline,
    queue: QueueDetector,
    flood: FloodDetector,
    /// `None` until the first error that may be due to load. Only the narrowest scope makes trials.
    trials: Option<Box<TrialSchedule>>,
    /// `None` until the backlog of a member gets a 429.
    sharing: Option<Box<Sharing>>,
    /// How many first attempts may be rejected before they count.
    credit: u32,
    in_flight: u32,
    limited_in_flight: u32,
    /// How many other deliveries were in flight at both the start and the end of the last success.
    met_by_last_success: u32,
    /// The number of the scope's flows that have waiting attempts.
    backlogs: u32,
    /// The latest period in which throttled deliveries have kept leaving a backlog behind.
    backlog_period: Option<Range<Duration>>,
    /// The successes of throttled deliveries since the last 429 for one.
    clean_run: u32,
    /// The number of deliveries that have ended, which wraps around.
    ended: u32,
    forgotten_at: Option<Duration>,
    releases: ReleaseSchedule,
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
    /// Whether it is a rate limit that has followed a flood or a trial, so that other nodes may take most of the rate.
    may_be_starved: bool,
}

impl Limit {
    /// Returns a limit that covers only the members that have met overload, and no kind of attempt yet.
    fn new(kind: LimitKind, now: Duration) -> Limit {
        let mut covers_class = [false; 3];
        covers_class[Class::Overloaded as usize] = true;

        Limit {
            kind,
            covers_class,
            coverage: Coverage::default(),
            since: now,
            last_reached: now,
            earlier_rate: None,
            may_be_starved: false,
        }
    }

    /// Returns a limit that covers all attempts of the narrowest scope.
    fn for_all_tasks(kind: LimitKind, now: Duration) -> Box<Limit> {
        let mut limit = Limit::new(kind, now);
        limit.covers_class[Class::New as usize] = true;
        limit.coverage.add_all();
        Box::new(limit)
    }

    /// Returns whether it is due to the timeouts of other members, and this one has only been turned away. It would
    /// otherwise wait for requests that hang.
    fn is_for_others(&self, standing: Standing) -> bool {
        matches!(self.kind, LimitKind::Concurrency(_))
            && !standing.is_task
            && standing.last_timeout < Some(self.since.saturating_sub(MEMORY))
            && !self.covers_class[Class::New as usize]
    }
}

#[derive(Debug)]
enum LimitKind {
    Rate(Pace),
    Concurrency(Window),
    Queue(QueueBound),
    Trial(RateTrial),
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
            LimitKind::Queue(bound) => {
                let end_after = END_AFTER.max(bound.longest_wait());
                self.in_flight >= bound.size || now < limit.last_reached + end_after
            }
            LimitKind::Rate(_) => now < limit.last_reached + END_AFTER,
            LimitKind::Trial(trial) => now < trial.deadline(),
        };
        self.limit.as_deref().filter(is_needed)
    }

    #[inline]
    pub(super) fn admits_all(&self) -> bool {
        self.limit.is_none() && !self.flood.is_flooded()
    }

    fn awaits_success(&self) -> bool {
        let kind = self.limit.as_ref().map(|limit| &limit.kind);
        matches!(kind, Some(LimitKind::Concurrency(window)) if window.awaits_success)
    }

    pub fn allowance(&self, now: Duration) -> Option<Allowance> {
        Some(match &self.active_limit(now)?.kind {
            LimitKind::Rate(pace) => Allowance::PerSecond(pace.rate()),
            LimitKind::Trial(trial) => Allowance::PerSecond(trial.rate()),
            LimitKind::Concurrency(window) => Allowance::InFlight(window.size),
            LimitKind::Queue(bound) => Allowance::QueuePlaces(bound.size),
        })
    }

    fn pace_mut(&mut self) -> Option<&mut Pace> {
        match &mut self.limit.as_mut()?.kind {
            LimitKind::Rate(pace) => Some(pace),
            _ => None,
        }
    }

    /// Returns whether the latest sign of overload was a 429.
    pub fn is_due_to_429s(&self) -> bool {
        self.evidence
            .as_ref()
            .is_some_and(|evidence| evidence.is_rate_limited)
    }

    /// Returns when the limit started, if there is one and it is due to 429s.
    pub fn rate_limited_since(&self, now: Duration) -> Option<Duration> {
        let limit = self.active_limit(now)?;
        self.is_due_to_429s().then_some(limit.since)
    }

    /// Returns when a delivery may start, or `None` if no limit applies to it.
    pub fn admission(&self, standing: Standing, now: Duration) -> Option<Admission> {
        let limit = self.active_limit(now)?;

        let class = self.class_of(standing, now);
        let applies = limit.covers_class[class as usize]
            && class != Class::Healthy
            && !limit.gives_way_to(standing.own_limit)
            && !limit.is_for_others(standing)
            && limit.coverage.includes(standing.kind);
        applies.then(|| match &limit.kind {
            LimitKind::Rate(pace) => pace.admission(now),
            LimitKind::Trial(trial) => trial.admission(now),
            LimitKind::Concurrency(window) => {
                window.admission(standing, self.limited_in_flight, now)
            }
            // The deliveries from before the limit have places in the queue too.
            LimitKind::Queue(bound) => bound.admission(self.in_flight, now),
        })
    }

    /// Returns whether a member is one of those that the limit keeps from failing. It has no need to go
    /// first and show that it is healthy.
    pub fn is_meant_for(&self, standing: Standing, now: Duration) -> bool {
        self.class_of(standing, now) == Class::Overloaded
            && self.mostly_overloaded_at().is_none()
            && !bugs::on(Bug::ThrottledMembersGoFirst)
    }

    /// Returns when a delivery may start, if it has to wait so as not to be part of a flood.
    #[inline]
    pub fn flood_held_until(&self, kind: AttemptKind, now: Duration) -> Option<Duration> {
        let time = self
            .flood
            .next_start(kind, self.in_flight, self.round_trip())?;

        // A limit prevents floods too, and may allow more than the spacing does.
        let is_limited = self
            .active_limit(now)
            .is_some_and(|limit| limit.coverage.includes(kind));
        (now < time && !is_limited && self.queue.may_cause_floods()).then_some(time)
    }

    /// Returns whether there is a limit that a run of bad tasks could have caused just as well as load.
    pub fn may_be_due_to_tasks(&self, now: Duration) -> bool {
        self.active_limit(now)
            .is_some_and(|limit| match &limit.kind {
                LimitKind::Rate(pace) => pace.is_near_minimum(),
                LimitKind::Concurrency(_) => true,
                LimitKind::Queue(_) | LimitKind::Trial(_) => false,
            })
    }

    /// Takes note that a delivery has had to wait for the limit, which is thus still needed.
    pub fn on_reached(&mut self, now: Duration) {
        if let Some(limit) = &mut self.limit {
            limit.last_reached = now;
        }
    }

    /// Returns how long a success typically takes, or zero before the first.
    pub fn round_trip(&self) -> Duration {
        self.queue.round_trip()
    }

    pub fn successes_per_second(&self, now: Duration) -> u32 {
        self.successes.max(SECOND, now)
    }

    pub(super) fn in_flight(&self) -> u32 {
        self.in_flight
    }

    /// Lowers a limit for a full queue if another path has needed one of its places.
    pub fn make_room(&mut self, need: Need, now: Duration) {
        if let Some(limit) = &mut self.limit
            && let LimitKind::Queue(bound) = &mut limit.kind
        {
            bound.make_room(need, now);
        }
    }

    /// Uses up one turn of a rate limit without a delivery.
    pub fn skip_turn(&mut self, now: Duration) {
        if let Some(pace) = self.pace_mut() {
            pace.on_start(now);
        }
    }

    /// Returns how many of the scope's flows have waiting attempts.
    pub fn backlogs(&self) -> u32 {
        self.backlogs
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
    /// A starved node's limit never is, because its runs of rejections look like restarts.
    pub(super) fn is_tentative(&self, now: Duration) -> bool {
        self.limit.as_ref().is_some_and(|limit| {
            now < limit.since + END_AFTER
                && (!limit.may_be_starved || bugs::on(Bug::StarvedNodeFloodsAgain))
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

    pub fn forget_rate(&mut self, now: Duration) {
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

    pub(super) fn forget_overload(&mut self) {
        self.limit = None;
        self.evidence = None;
    }

    pub(super) fn on_start(&mut self, standing: Standing, now: Duration) -> Ticket {
        if self.active_limit(now).is_none() {
            self.limit = None;
        }
        let is_limited = self.admission(standing, now).is_some();
        let gap = now.saturating_sub(self.flood.last_start);
        let ticket = Ticket {
            is_probe: false,
            is_throttled: is_limited,
            gap_millis: u16::try_from(gap.as_millis()).unwrap_or(u16::MAX),
            ahead: self.in_flight,
            ended: self.ended,
            concurrency: self.baseline.provable(self.in_flight + 1),
        };
        self.in_flight += 1;
        self.flood.on_start(now);
        self.limited_in_flight += u32::from(is_limited);

        match self.limit.as_deref_mut().map(|limit| &mut limit.kind) {
            Some(LimitKind::Rate(pace)) if is_limited => pace.on_start(now),
            Some(LimitKind::Concurrency(window)) if is_limited => window.on_start(now),
            Some(LimitKind::Queue(bound)) if is_limited => bound.on_start(now),
            Some(LimitKind::Trial(trial)) if is_limited => trial.on_start(now),
            _ => {}
        }
        ticket
    }

    /// Describes the load that a delivery has met. It must no longer count as in flight.
    fn concurrency_of(&self, ticket: Ticket) -> Concurrency {
        Concurrency {
            at_start: ticket.ahead + 1,
            at_end: self.in_flight + 1,
            position: ticket.ended.wrapping_add(ticket.ahead),
            started: self.ended.wrapping_add(self.in_flight),
        }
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
            Some(LimitKind::Trial(trial)) if !was_limited => trial.on_unpaced_end(seen),
            Some(LimitKind::Queue(_) | LimitKind::Trial(_)) | None => {}
        }

        let concurrency = self.concurrency_of(ticket);
        let is_flood_repeated = self.flood.on_end(seen, ticket, overtaken);
        if was_limited {
            self.bound_pool(seen, concurrency);
        }
        self.judge_queue(seen, concurrency, is_flood_repeated);
        if was_limited {
            self.conclude_trial(seen);
        }
        self.start_trial_if_due(seen, concurrency);

        if seen.signal == Signal::Success {
            self.baseline.record(ticket.concurrency, seen.took);
            self.met_by_last_success = ticket.ahead.min(self.in_flight);
            self.on_success(was_limited, seen);
        } else if seen.signal.is_overload() {
            self.on_overload(seen, overtaken);
        }
        if was_limited {
            self.release_if_useless(seen);
        }
    }
}
