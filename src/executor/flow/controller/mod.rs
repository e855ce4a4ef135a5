//! The controller that every scope has: it learns from deliveries whether the scope is down
//! (`breaker.rs`) or overloaded (`throttle/`).
//!
//! A scope's *members* are the scopes directly inside it, and those of the narrowest are tasks. A
//! controller judges each delivery by its member's [`Standing`]. It holds the members that have been
//! failing, and the others only once many like them have failed too. Blame therefore stays with the
//! narrowest scope that explains the failures.

mod breaker;
mod ceiling;
mod chance;
mod coverage;
mod crowding;
mod evidence;
mod flood;
mod full_queue;
mod lowest_rate;
mod pace;
mod pool_size;
mod queue_bound;
mod rate_trial;
mod takeover;
mod throttle;
mod trial_schedule;
mod unanswered;
mod window;

use std::time::Duration;

use super::AttemptRef;
use super::key::AttemptKind;
use super::target_feedback::{SLOW, Signal};
use crate::bugs::{self, Bug};
use crate::model::Time;

pub use breaker::{BreakerSettings, BreakerState};
pub(super) use throttle::{Allowance, BACKLOG_MIN, HeldAttempts, Throttle};

/// Probes that hang keep the next one waiting for this long, however long their timeout is.
const PROBE_PATIENCE: Duration = Duration::from_secs(10);
/// Requests that are this quick cannot make a long queue, even if they take all of the slots.
pub(super) const LIGHT_LATENCY: Duration = Duration::from_millis(25);

/// Whether a gate lets a delivery start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Now,
    At(Duration),
    /// When one of the scope's deliveries ends.
    AfterDelivery,
}

impl Admission {
    pub fn from_time(time: Duration, now: Duration) -> Admission {
        if time > now {
            Admission::At(time)
        } else {
            Admission::Now
        }
    }

    pub fn below_limit(in_flight: u32, limit: u32) -> Admission {
        if in_flight < limit.max(1) {
            Admission::Now
        } else {
            Admission::AfterDelivery
        }
    }

    /// Ends a wait for another delivery at `time`, unless a failure would kill the task.
    fn at_the_latest(self, time: Duration, standing: Standing, now: Duration) -> Admission {
        let has_attempts_left = matches!(standing.kind, AttemptKind::First | AttemptKind::Retry);
        if self == Admission::AfterDelivery && has_attempts_left && !bugs::on(Bug::HungProbesBlock)
        {
            Admission::from_time(time, now)
        } else {
            self
        }
    }
}

/// What the narrower scopes know about a delivery.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standing {
    kind: AttemptKind,
    /// Whether the member is a task, and not a scope.
    is_task: bool,
    first_success: Option<Duration>,
    /// Whether deliveries like this one keep failing.
    is_failing: bool,
    /// When deliveries like this one last met overload repeatedly.
    overloaded_at: Option<Duration>,
    /// When the narrowest scope last met overload at all.
    last_overload: Option<Duration>,
    /// When it last had a timeout.
    last_timeout: Option<Duration>,
    /// Whether the member has failed since its last success, so that another failure is no news.
    has_failed: bool,
    /// The same for the narrowest scope.
    has_narrowest_failed: bool,
    /// The limit of its narrowest scope.
    own_limit: Option<throttle::OwnLimit>,
    /// Whether its URL is trying to bypass a failing class. Only breakers count its failure then.
    pub is_bypassing_class: bool,
}

impl Standing {
    /// Returns the standing of an attempt in its narrowest scope.
    pub fn of_task(kind: AttemptKind) -> Standing {
        let is_retry = kind.is_retry() && !bugs::on(Bug::RetriesCountAsNew);
        Standing {
            kind,
            is_task: true,
            first_success: None,
            is_failing: is_retry,
            overloaded_at: is_retry.then_some(Duration::MAX),
            last_overload: None,
            last_timeout: None,
            has_failed: is_retry,
            has_narrowest_failed: false,
            own_limit: None,
            is_bypassing_class: false,
        }
    }

    fn has_succeeded(self) -> bool {
        self.first_success.is_some()
    }

    /// Returns whether a failure would be new evidence. A member that keeps failing counts once, unless it
    /// is a task.
    fn is_failure_news(self) -> bool {
        self.is_task || !self.has_failed
    }

    /// Returns whether only the failures of other paths or keys speak against the delivery.
    pub fn is_bystander(self) -> bool {
        !self.is_task && !self.has_narrowest_failed
    }

    /// Returns the standing in the next wider scope, given the controller of this one.
    #[inline]
    pub fn widen(self, controller: Option<&Controller>, settings: &BreakerSettings) -> Standing {
        // One task's failures are no evidence against its scope.
        let mut wider = Standing {
            is_task: false,
            is_failing: self.is_failing && !self.is_task,
            overloaded_at: self.overloaded_at.filter(|_| !self.is_task),
            has_failed: false,
            ..self
        };
        if let Some(controller) = controller {
            wider.first_success = controller.first_success;
            wider.is_failing |= controller.breaker.expects_failure(self, settings);
            if self.is_task {
                wider.overloaded_at = controller.throttle.overloaded_at(self);
                wider.last_overload = controller.throttle.last_overload();
                wider.last_timeout = controller.last_timeout;
                wider.own_limit = controller.throttle.own_limit(self.kind);
            }
            wider.has_failed = controller.breaker.failures_in_a_row() > 0;
            wider.has_narrowest_failed |= self.is_task && wider.has_failed;
        }
        wider.is_failing |= bugs::on(Bug::WideBreakerHoldsAll);
        if bugs::on(Bug::WideThrottleHoldsAll) {
            wider.overloaded_at = Some(Duration::MAX);
        }
        wider
    }
}

/// The end of a delivery, as one scope sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub member: u64,
    pub standing: Standing,
    pub signal: Signal,
    /// Whether the delivery was throttled, and other paths of its origin have deliveries in flight.
    pub has_neighbours: bool,
    /// Whether other nodes send to the same receivers.
    pub has_peers: bool,
    /// How many attempts were in the backlog of its flow, if the delivery was rejected, throttled or ordered.
    pub waiting: usize,
    /// Whether it is a 429 that the limit of a narrower scope explains.
    pub is_explained: bool,
    /// Whether it belongs to an ordered key, which sends nothing more until a failed task has been retried.
    pub is_ordered: bool,
    pub took: Duration,
    pub now: Duration,
    pub wall: Time,
}

impl Observation {
    pub fn has_backlog(&self) -> bool {
        self.waiting > 0
    }

    fn started(&self) -> Duration {
        self.now.saturating_sub(self.took)
    }
}

/// How many of a scope's deliveries were in flight, including the one that has just ended.
#[derive(Clone, Copy, Default)]
struct Concurrency {
    at_start: u32,
    at_end: u32,
    /// How many of the scope's deliveries had started before it, and how many have by now. Both wrap around.
    position: u32,
    started: u32,
}

impl Concurrency {
    /// Fewer deliveries have not filled a queue.
    const QUEUE_MIN: u32 = 3;

    fn could_fill_queue(self) -> bool {
        self.at_end >= Concurrency::QUEUE_MIN
    }

    /// Returns whether the delivery was among the first `count` to start. Its time would not tell, because
    /// it counts as in flight a little before its request is sent.
    fn is_among_first(self, count: u32) -> bool {
        self.position.wrapping_sub(count).cast_signed() < 0
    }
}

/// Counts different members, up to the few that it takes to blame their scope.
#[derive(Clone, Debug, Default)]
struct Members(Vec<u64>);

impl Members {
    const ENOUGH: usize = 3;

    fn insert(&mut self, member: u64) {
        if self.0.len() < Members::ENOUGH && !self.0.contains(&member) {
            self.0.push(member);
        }
    }

    fn len(&self) -> usize {
        self.0.len()
    }
}

/// The limits of a controller that a delivery in flight counts against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Ticket {
    pub is_probe: bool,
    pub is_throttled: bool,
    /// The milliseconds since the start of the previous delivery of the scope, up to about a minute.
    gap_millis: u16,
    /// How many of the scope's deliveries were in flight, and how many had ended, at its start.
    ahead: u32,
    ended: u32,
    /// What its success would add to the baseline.
    concurrency: u32,
}

impl Ticket {
    fn gap(self) -> Duration {
        Duration::from_millis(self.gap_millis.into())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Success {
    pub ended: Duration,
    pub took: Duration,
}

impl Success {
    /// Returns whether it has started later, and taken far less time, than a delivery that ends now.
    pub fn has_overtaken(self, took: Duration, now: Duration) -> bool {
        self.ended > now.saturating_sub(took) + self.took && self.took < took / 2
    }
}

/// Reads no clock; callers pass in monotonic time.
#[derive(Debug, Default)]
pub(super) struct Controller {
    pub breaker: breaker::Breaker,
    pub throttle: throttle::Throttle,
    crowding: crowding::Crowding,
    pub first_success: Option<Duration>,
    pub last_success: Option<Success>,
    pub fastest_success: Option<Duration>,
    pub last_timeout: Option<Duration>,
}

impl Controller {
    /// Returns whether neither the breaker nor the throttle could hold a delivery, whatever its standing.
    #[inline]
    pub fn admits_all(&self) -> bool {
        self.breaker.admits_all() && self.throttle.admits_all()
    }

    pub fn on_queued_last_retry(&mut self, retry: &AttemptRef, is_origin: bool, now: Duration) {
        if self.breaker.takeover.on_queued(retry, is_origin, now) {
            self.crowding.on_inherited_retry(now);
        }
    }

    pub fn on_start(
        &mut self,
        standing: Standing,
        settings: &BreakerSettings,
        now: Duration,
    ) -> Ticket {
        self.crowding.on_start(standing.kind, now);
        Ticket {
            is_probe: self.breaker.on_start(standing, settings, now),
            ..self.throttle.on_start(standing, now)
        }
    }

    /// Records a result, and returns whether it shows that the receiver is crowded (`crowding.rs`).
    /// This comes before [`Controller::on_end`].
    pub fn shows_crowding(&mut self, ticket: Ticket, seen: &Observation) -> bool {
        let others_in_flight = self.throttle.in_flight() - 1;
        self.crowding.record(seen, ticket, others_in_flight)
    }

    /// Returns when a long run of rejections was recognised, unless something has succeeded since.
    pub fn backlog_since(&self) -> Option<Duration> {
        self.crowding.backlog_since
    }

    /// Returns whether the deliveries in flight may be what keeps the receiver's queue full, given that
    /// one of them has just been rejected.
    pub fn is_serving_burst(&self) -> bool {
        self.crowding.is_burst_unexplained() && self.throttle.in_flight() > 1
    }

    pub fn on_end(&mut self, ticket: Ticket, mut seen: Observation, settings: &BreakerSettings) {
        self.breaker.count(&seen, settings);
        if seen.signal == Signal::Success {
            self.first_success.get_or_insert(seen.now);
            self.fastest_success = Some(seen.took.min(self.fastest_success.unwrap_or(seen.took)));
            self.last_success = Some(Success {
                ended: seen.now,
                took: seen.took,
            });
        }
        if seen.signal == Signal::TimedOut {
            self.last_timeout = Some(seen.now);
            if self.was_overtaken(&seen) {
                seen.signal = Signal::Inconclusive;
            }
        }

        let outage = self.breaker.open_for(seen.now);
        let was_down = self.breaker.has_been_down(seen.now);
        let was_rate_limited = self.breaker.is_rate_limited();
        self.breaker.on_end(ticket.is_probe, &seen, settings);

        // The errors of a receiver that is down say nothing about the rate that it accepts when it
        // is up. A user who has turned the breaker off does not want errors to hold tasks either.
        if seen.signal == Signal::Unavailable && (outage >= Some(SLOW) || settings.percent == 0) {
            seen.signal = Signal::Inconclusive;
        }

        // Otherwise every URL of one failing class would count as another overloaded path.
        if seen.signal != Signal::Success
            && seen.standing.is_bypassing_class
            && !bugs::on(Bug::BypassingUrlsBlameOrigin)
        {
            seen.signal = Signal::Inconclusive;
        }
        self.throttle.on_end(ticket, &seen);

        if seen.signal != Signal::Success || bugs::on(Bug::RestartLeavesThrottle) {
            return;
        }
        let has_restarted = was_down && !was_rate_limited && self.throttle.is_tentative(seen.now);
        if has_restarted || outage >= Some(settings.window) {
            self.throttle.forget_rate(seen.now);
        } else if was_down {
            self.throttle.restore_rate(seen.now);
        }
    }

    /// Closes the breaker and ends the throttle, as if nothing had failed.
    pub fn forget_failures(&mut self) {
        self.breaker.close();
        self.throttle.forget_overload();
        self.last_timeout = None;
    }

    /// Returns whether a later delivery has succeeded in far less time. The scope is then neither
    /// down nor queueing, and the timeout is the task's own.
    pub fn was_overtaken(&self, seen: &Observation) -> bool {
        let is_limited = self.throttle.allowance(seen.now).is_some();
        let overtook = |success: Success| {
            // A limit may leave no slot for a later one, but it also keeps a queue from forming at once.
            let is_just_before = is_limited && success.ended + SLOW > seen.started();
            success.has_overtaken(seen.took, seen.now)
                || (is_just_before && success.took < seen.took / 8)
        };
        self.last_success.is_some_and(overtook) && !bugs::on(Bug::EveryTimeoutCounts)
    }
}
