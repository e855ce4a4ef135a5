//! Decides from the results of deliveries when a limit starts, and whom it covers.

use std::time::Duration;

use super::{Limit, LimitKind, SECOND, START_EXCESS, Throttle};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::evidence::{Class, Evidence, MEMBER_EXCESS, Tally};
use crate::executor::flow::controller::pace::Pace;
use crate::executor::flow::controller::queue_bound::QueueBound;
use crate::executor::flow::controller::window::Window;
use crate::executor::flow::controller::{Concurrency, Observation};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// Rejected first attempts must also outnumber the successful ones of about this many seconds.
const CREDIT_SECONDS: u32 = 15;
/// Errors that go on below this many requests a second are probably not caused by load.
const LOW_RATE: f64 = 10.0;
/// In a cluster, a rate limit that follows a flood holds all attempts for at least this long.
const SETTLING_TIME: Duration = Duration::from_secs(30);
/// A rate limit is replaced only if it leaves this many of a pool's places idle on average.
const IDLE_PLACES_MIN: f64 = 1.0 / 3.0;
/// It must also use this share of them, or it would not have reached their number.
const USED_SHARE_MIN: f64 = 0.25;
/// The period over which the rate before a limit is measured.
const STEADY_PERIOD: Duration = Duration::from_secs(10);

/// Returns whether a receiver may have this many places, given how many a rate limit uses on average.
fn is_plausible_pool(places: u32, used: f64) -> bool {
    let places = f64::from(places);

    // Evenly spaced requests of even latency make a strict rate limit look like a pool that is always full.
    let has_idle_places = used + IDLE_PLACES_MIN < places || bugs::on(Bug::RateLimitTakenForPool);

    // The requests of a burst may still have been in flight when a rate limit rejected later ones.
    let is_in_use = used >= USED_SHARE_MIN * places || bugs::on(Bug::BurstTakenForPool);

    has_idle_places && is_in_use
}

impl Throttle {
    /// Releases the tasks with attempts to spare if even a low rate does not end the errors.
    pub(super) fn release_if_useless(&mut self, seen: &Observation) {
        let (Some(limit), Some(evidence)) = (&mut self.limit, &mut self.evidence) else {
            return;
        };
        limit.coverage.record(seen.signal, seen.now);

        // First attempts that are not held already show what would happen to the retries.
        if !limit.coverage.includes(AttemptKind::First)
            && evidence.do_new_members_mostly_fail(seen.now)
        {
            return;
        }

        // Until the nodes have found their shares, the errors at a low rate may be due to the others.
        let is_settling = seen.now < limit.since + SETTLING_TIME;
        if limit.may_be_starved && is_settling && !bugs::on(Bug::StarvedNodeFloodsAgain) {
            return;
        }

        let is_slow = matches!(&limit.kind, LimitKind::Rate(pace) if pace.rate() < LOW_RATE);
        if is_slow
            && limit.coverage.holds_in_vain(seen.now)
            && self.releases.try_reduce_coverage(seen.now)
        {
            limit.coverage.keep_last_attempts();
            evidence.renew_tolerance();
        }
    }

    /// Replaces a rate limit with one on the concurrency, if that is what the rejections depend on. A node of
    /// a cluster cannot tell, because it sees only its own requests.
    pub(super) fn bound_pool(&mut self, seen: &Observation, concurrency: Concurrency) {
        let Some(limit) = &mut self.limit else {
            return;
        };
        let LimitKind::Rate(pace) = &mut limit.kind else {
            return;
        };
        if seen.has_peers || !limit.coverage.includes(AttemptKind::First) {
            return;
        }
        let Some(places) = pace.pool.record(seen, concurrency.at_start) else {
            return;
        };

        let round_trip = self.queue.round_trip();
        let places_used =
            f64::from(self.successes.max(SECOND, seen.now)) * round_trip.as_secs_f64();
        if is_plausible_pool(places, places_used) && !bugs::on(Bug::PoolTakenForRateLimit) {
            let bound = QueueBound::for_pool(places, concurrency, round_trip, seen.now);
            limit.kind = LimitKind::Queue(bound);
        }
    }

    /// Starts a limit if the receiver's queue is full, and ends or replaces it if the errors have another cause.
    pub(super) fn judge_queue(
        &mut self,
        seen: &Observation,
        concurrency: Concurrency,
        is_flood_repeated: bool,
    ) {
        let now = seen.now;
        let holds_first_attempts = |limit: &Limit| limit.coverage.includes(AttemptKind::First);
        let is_limited = self.limit.as_deref().is_some_and(holds_first_attempts);

        if let Some(limit) = &mut self.limit
            && let LimitKind::Queue(bound) = &mut limit.kind
        {
            if seen.signal == Signal::Success {
                self.queue.on_success(seen);
            }
            bound.on_end(seen, concurrency);

            if !bound.is_useless {
                return;
            }
            self.queue.accept_latency(now);

            // Broken backends cause no flood and look like no pool, so a rate limit is probably needed.
            let was_overloaded = self.flood.is_remembered(now) || bound.is_for_pool();
            if was_overloaded && !bugs::on(Bug::FloodResumesAfterTrial) {
                limit.kind = LimitKind::Rate(Pace::new(self.successes.max(SECOND, now), seen));
                limit.last_reached = now;
                limit.may_be_starved = seen.has_peers || bugs::on(Bug::SingleNodeAwaitsPeers);
            } else {
                self.limit = None;
            }
            return;
        }

        // A rate limit suits quick jobs better, but it starts too late for tasks with a single attempt. It
        // may never start for ordered keys, which send nothing more while they wait for a retry.
        let may_be_ordered =
            !seen.standing.is_task && !is_limited && !bugs::on(Bug::KeysAwaitRateLimit);
        let is_suitable = self.queue.may_cause_floods()
            || seen.standing.kind == AttemptKind::Only
            || may_be_ordered;

        let suggests_queue = is_flood_repeated && is_suitable;
        let Some(latency) = self.queue.record(seen, concurrency, suggests_queue) else {
            return;
        };
        let has_window = self.limit.as_ref().is_some_and(|limit| {
            matches!(limit.kind, LimitKind::Concurrency(_))
                && limit.covers_class[Class::New as usize]
        });
        let has_enough_members = self
            .evidence
            .as_deref()
            .is_some_and(Evidence::has_enough_members);
        if has_window || self.is_trying_rate() || !has_enough_members {
            return;
        }

        let bound = QueueBound::new(concurrency, latency, now);
        let mut limit = Limit::new(LimitKind::Queue(bound), now);
        limit.covers_class[self.class_of(seen.standing, now) as usize] = true;
        limit.coverage.add_all();
        self.limit = Some(Box::new(limit));
    }

    pub(super) fn on_success(&mut self, was_limited: bool, seen: &Observation) {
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
        let do_retries_fail = !evidence.do_retries_succeed(seen.now);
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
            !bugs::on(Bug::FirstAttemptsStayThrottled) && self.releases.try_release(class, seen.now)
        };

        if let Some(limit) = &mut self.limit
            && limit.covers_class[class as usize]
        {
            if tally.recovery.on_success(others_overloaded_at, seen.now) && may_release(class) {
                limit.covers_class[class as usize] = false;
                *tally = Tally::default();
            }
        } else if seen.standing.is_task
            && !was_limited
            && tally.excess < MEMBER_EXCESS
            && do_retries_fail
        {
            // If first attempts succeed while retries fail, the fault lies with those tasks.
            self.limit
                .take_if(|_| others_overloaded_at.is_some() && may_release(Class::Overloaded));
            if self.limit.is_none() {
                evidence.by_class[Class::Overloaded as usize].excess = 0;
            }
        }
    }

    /// `overtaken` deliveries have started before this one, and are still in flight.
    pub(super) fn on_overload(&mut self, seen: &Observation, overtaken: u32) {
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
        let was_released = self.releases.was_released(class, now);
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
                earlier_rate: Some(f64::from(earlier_successes) / STEADY_PERIOD.as_secs_f64()),
                ..Limit::new(kind, now)
            })
        });
        limit.covers_class[class as usize] = true;

        // A member can seem overloaded by chance, so failing retries are no reason to hold its first attempts.
        if matches!(limit.kind, LimitKind::Concurrency(_))
            || class != Class::Overloaded
            || evidence.first_attempts_excess >= f64::from(START_EXCESS)
            || bugs::on(Bug::RetriesThrottleFirstAttempts)
        {
            limit.coverage.add_all();
        } else if seen.signal != Signal::Unavailable
            || evidence.do_retries_mostly_fail(overtaken)
            || evidence.do_new_members_mostly_fail(seen.now)
        {
            limit.coverage.add_retries();
        }

        // If the receiver has changed its way of failing, this limit must end to make way for another.
        if is_timeout == matches!(limit.kind, LimitKind::Concurrency(_)) {
            limit.last_reached = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_is_at_least_a_quarter_used_and_has_a_third_of_a_place_idle() {
        let verdicts = [1.9, 2.0, 7.6, 7.7].map(|used| is_plausible_pool(8, used));
        assert_eq!(verdicts, [false, true, true, false]);
    }
}
