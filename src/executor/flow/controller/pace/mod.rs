//! Finds the rate that a receiver accepts.
//!
//! After each round of about a second, the rate falls to what the receiver has accepted. While
//! it accepts everything, the rate grows ever faster.
//!
//! Rejections that have nothing to do with load would drive the rate to its minimum. Their share is
//! therefore measured in a *lull*, at a rate below what the receiver has been accepting, and is
//! expected in the other rounds. Lulls follow the wall clock, so that all nodes and scopes have them
//! together. Otherwise each would mistake the others' load for chance, and none would yield.
//!
//! A receiver's 429s also hit its other clients, so its limit is approached with more care.
//!
//! A limit without a burst rejects every other request as soon as the rate is slightly too high, so what it
//! accepts then is far too little. A rate that has just grown therefore *steps back* at the first rejections.

mod adjustment;
mod lulls;

use std::time::Duration;

use self::adjustment::{CAREFUL_GROWTH, GROWTH};
use self::lulls::Lulls;
use super::chance::{Chance, Rejections, Sample};
use super::lowest_rate::{RATE_MIN, Successes};
use super::pool_size::PoolDetector;
use super::{Admission, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::rate_limiter::{RateLimiter, RateSpacing};
use crate::executor::flow::target_feedback::Signal;
use crate::raft::random_below;

const ROUND_TIME: Duration = Duration::from_secs(1);
/// A round is long enough to expect this many accepted requests.
const ROUND_ACCEPTED: f64 = 2.0;
/// Below one request a second, a round without a rejection takes this long instead.
const SLOW_ROUND_TIME: Duration = Duration::from_secs(4);
/// A round ends early after this many rejections more than twice the accepted requests explain.
const EARLY_REJECTIONS: f64 = 20.0;

/// For this long, a delivery that the rate does not cover may be the reason for a 429.
const UNPACED_MATTER_FOR: Duration = Duration::from_secs(5);
/// After a 429, the first few good rounds need several requests each, so that a low rate grows slowly.
const CAREFUL_ROUNDS: usize = 2;
const CAREFUL_ROUND_SENT: f64 = 4.0;
/// A 429 delays the next request by a random time of up to this many intervals, and at most this long.
/// Otherwise a slow node could keep arriving just after a faster one has taken the receiver's token.
const JITTER_INTERVALS: f64 = 2.0;
const JITTER_MAX: Duration = Duration::from_millis(500);

/// After a round without a rejection, this many that each take at most this long make the rate step back.
const STEP_BACK_REJECTIONS: f64 = 2.0;
const STEP_BACK_LATENCY_MAX: Duration = Duration::from_millis(250);
/// A rate above this multiple of that round's was not in use, so the round says little about the limit.
const STEP_BACK_FACTOR_MAX: f64 = 2.2;

#[derive(Debug)]
pub(super) struct Pace {
    rate: f64,
    limiter: RateLimiter,
    round: Sample,
    /// The rejections during this round of the scope's deliveries that the rate does not cover.
    unpaced_rejected: f64,
    /// How many rounds in a row those have outnumbered.
    crowded_rounds: u32,
    last_unpaced_end: Duration,
    round_start: Duration,
    good_rounds: usize,
    /// The rate of the previous round if that had no rejection, or else zero.
    clean_rate: f64,
    stepped_back_at: Duration,
    /// Whether a single node has yet to find the limit. One rejection in a round then causes no cut, since the
    /// request may have met the burst that led to this rate, or that of another path.
    is_searching: bool,
    chance: Chance,
    lulls: Lulls,
    /// Whether the latest rejection was a 429.
    is_rate_limited: bool,
    last_rejection: Duration,
    is_of_ordered_key: bool,
    /// Whether that key has sent nothing since its last rejection.
    awaits_retry: bool,
    since: Duration,
    pub pool: PoolDetector,
    /// Whether members take turns at this rate instead of using their own (`throttle/sharing/`).
    pub is_joint: bool,
    /// Until then, the rate only spaces out the requests of members that have rates of their own.
    interleaves_until: Duration,
    /// If this is the rate of one member among many (`throttle/own_limits.rs`), its successes decide how far
    /// it may fall.
    member_successes: Option<Successes>,
}

impl Pace {
    pub fn new(accepted_per_second: u32, rejected: &Observation) -> Pace {
        let rate = f64::from(accepted_per_second).max(RATE_MIN);
        let is_of_ordered_key = rejected.is_ordered && rejected.standing.is_task;

        Pace {
            rate,
            limiter: RateLimiter::default(),
            round: Sample::default(),
            unpaced_rejected: 0.0,
            crowded_rounds: 0,
            last_unpaced_end: rejected.now,
            round_start: rejected.now,
            // The first estimate may be far too low.
            good_rounds: GROWTH.len() / 2,
            clean_rate: 0.0,
            stepped_back_at: Duration::ZERO,
            // In a cluster, it may have met another node, and all of them would overshoot together.
            is_searching: !rejected.has_peers && !bugs::on(Bug::StrayRejectionStallsGrowth),
            chance: Chance::new(lulls::PERIOD, rejected.has_peers, rejected.now),
            lulls: Lulls::new(rejected),
            is_rate_limited: false,
            last_rejection: rejected.now,
            is_of_ordered_key,
            awaits_retry: is_of_ordered_key,
            since: rejected.now,
            pool: PoolDetector::default(),
            member_successes: None,
            is_joint: false,
            interleaves_until: Duration::ZERO,
        }
    }

    /// Returns a rate that grows slowly from the start, because the receiver's capacity has been measured.
    pub fn near_capacity(per_second: u32, seen: &Observation) -> Pace {
        Pace {
            good_rounds: 0,
            is_searching: false,
            ..Pace::new(per_second, seen)
        }
    }

    /// Returns a rate that stays close to what has been accepted, because it is judged by its successes.
    pub fn joint(per_second: f64, seen: &Observation) -> Pace {
        Pace {
            rate: per_second.max(RATE_MIN),
            is_joint: true,
            // Members that have got in each other's way may have stayed far below the limit.
            good_rounds: CAREFUL_GROWTH.len(),
            ..Pace::near_capacity(0, seen)
        }
    }

    /// Makes this the rate of one member among many. They all try for more, so each does that with more care.
    pub fn assign_to_member(&mut self, last_success: Duration) {
        self.is_searching = false;
        self.member_successes
            .get_or_insert(Successes::new(last_success));
    }

    pub fn is_of_member(&self) -> bool {
        self.member_successes.is_some()
    }

    pub fn lowest_rate(&self, now: Duration) -> f64 {
        self.member_successes
            .map_or(RATE_MIN, |successes| successes.lowest_rate(now))
    }

    pub fn rate(&self) -> f64 {
        self.rate
    }

    /// Begins a new round after a time in which the rate has not applied.
    pub fn resume_at(&mut self, rate: f64, now: Duration) {
        self.rate = rate.max(self.lowest_rate(now));
        self.clean_rate = 0.0;
        self.round = Sample::default();
        self.round_start = now;
    }

    pub fn raise_to(&mut self, rate: f64, now: Duration) {
        if rate > self.rate {
            self.resume_at(rate, now);
            self.limiter = RateLimiter::default();
            self.good_rounds = GROWTH.len();
            self.lulls.cancel();
        }
    }

    /// Keeps the rate close to its use. The requests of several members would otherwise often come together,
    /// and a shared limit without a burst would reject them however slow each member is.
    pub fn interleave_until(&mut self, until: Duration) {
        self.interleaves_until = until;
    }

    pub fn is_due_to_429s(&self) -> bool {
        self.is_rate_limited
    }

    pub fn is_near_minimum(&self) -> bool {
        self.rate < 3.0 * RATE_MIN
    }

    fn lull_period(&self) -> Duration {
        if self.is_rate_limited && self.chance.expected_share == 1.0 {
            lulls::RATE_LIMITED_PERIOD
        } else {
            lulls::PERIOD
        }
    }

    fn is_lull(&self, time: Duration) -> bool {
        self.lulls.contain(time, self.lull_period())
    }

    fn is_slowed_for_lull(&self) -> bool {
        self.lulls.rate_below(self.rate).is_some()
    }

    fn spacing(&self) -> RateSpacing {
        RateSpacing::per_second(self.lulls.rate_below(self.rate).unwrap_or(self.rate))
    }

    pub fn admission(&self, now: Duration) -> Admission {
        Admission::from_time(self.limiter.opens_at(self.spacing()), now)
    }

    pub fn on_start(&mut self, now: Duration) {
        // An ordered key cannot use its rate during a back-off, so that time is no part of the round.
        if std::mem::take(&mut self.awaits_retry) && !bugs::on(Bug::BackoffCountsAsUnusedRate) {
            self.round_start += now.saturating_sub(self.last_rejection.max(self.round_start));
        }

        if self.lulls.is_in_progress && !self.is_lull(now) {
            self.end_lull(now);
        }
        if self.is_round_over(now) && !self.is_slowed_for_lull() {
            self.end_round(now);
        }

        self.lulls.on_start(self.lull_period(), now);
        self.limiter.take(self.spacing(), now);
        self.round.sent += 1.0;
        self.chance.lulls.sent += f64::from(self.lulls.is_in_progress);
    }

    fn is_round_over(&self, now: Duration) -> bool {
        let is_clean = self.round.sent > 0.0 && self.round.rejected == 0.0;
        if is_clean && self.rate < RATE_MIN {
            return now >= self.round_start + SLOW_ROUND_TIME;
        }

        let is_too_small = self.is_at_rate_limit(now)
            && self.good_rounds < CAREFUL_ROUNDS
            && is_clean
            && self.round.sent < CAREFUL_ROUND_SENT;
        let expected = self.round.sent * self.chance.expected_share;

        !is_too_small
            && expected.max(self.round.accepted()) >= ROUND_ACCEPTED
            && now >= self.round_start + ROUND_TIME
    }

    fn rejections(&self, now: Duration) -> Rejections {
        if !self.is_rate_limited {
            Rejections::Errors
        } else if now < self.last_unpaced_end + UNPACED_MATTER_FOR {
            Rejections::UnattributedRateLimit
        } else {
            Rejections::OwnRateLimit
        }
    }

    /// Returns whether the rejections are 429s that neither chance nor other deliveries explain.
    fn is_at_rate_limit(&self, now: Duration) -> bool {
        self.rejections(now) == Rejections::OwnRateLimit
            && self.chance.expected_share == 1.0
            && !bugs::on(Bug::RateLimitOvershot)
    }

    pub fn on_unpaced_end(&mut self, seen: &Observation) {
        // The first estimate of the rate has missed the successes that were still in flight.
        let last_second = self.since.saturating_sub(ROUND_TIME)..=self.since;
        if seen.signal == Signal::Success && last_second.contains(&seen.started()) {
            self.rate += 1.0;
        }
        self.last_unpaced_end = seen.now;
        self.unpaced_rejected += f64::from(seen.signal.is_overload());
    }

    pub fn on_end(&mut self, seen: &Observation) {
        let in_lull = f64::from(self.is_lull(seen.started()));

        if seen.signal == Signal::Success
            && let Some(successes) = &mut self.member_successes
        {
            successes.record(seen.now);
        }

        if seen.signal == Signal::Unsent {
            self.limiter.refund(self.spacing());
        }

        // An explained 429 stays in the round, because a rate that seems unused would not grow.
        let is_void = matches!(seen.signal, Signal::Unsent | Signal::Inconclusive);
        if is_void && (!seen.is_explained || bugs::on(Bug::ExplainedRejectionsStallGrowth)) {
            self.round.sent = (self.round.sent - 1.0).max(0.0);
            self.chance.lulls.sent = (self.chance.lulls.sent - in_lull).max(0.0);
        }

        // The requests from before a step back say nothing about the new rate.
        if seen.signal.is_overload() && seen.started() >= self.stepped_back_at {
            self.chance.lulls.rejected += in_lull;
            self.on_rejection(seen);
        }
    }

    fn on_rejection(&mut self, seen: &Observation) {
        let now = seen.now;
        self.is_rate_limited = seen.signal == Signal::RateLimited;
        self.last_rejection = now;
        self.awaits_retry = self.is_of_ordered_key;
        self.round.rejected += 1.0;

        if self.is_at_rate_limit(now) {
            let longest = JITTER_MAX.min(Duration::from_secs_f64(JITTER_INTERVALS / self.rate));
            self.limiter
                .postpone(longest * random_below(100) as u32 / 100);
        }

        let expected = self.round.sent * self.chance.expected_share;
        if expected - 2.0 * self.round.accepted() >= EARLY_REJECTIONS {
            self.end_round(now);
        } else if self.has_just_outgrown_limit(seen) {
            let lowest_rate = self.undershoot() * self.clean_rate.min(self.rate);
            self.end_round(now);
            self.rate = self.rate.max(lowest_rate);
            self.stepped_back_at = now;
        }
    }

    fn has_just_outgrown_limit(&self, rejected: &Observation) -> bool {
        // Where rejections are slow, the previous round may only have seemed to have none.
        self.round.rejected >= STEP_BACK_REJECTIONS
            && rejected.took <= STEP_BACK_LATENCY_MAX
            && self.rate <= STEP_BACK_FACTOR_MAX * self.clean_rate
            && self.chance.expected_share == 1.0
            && !bugs::on(Bug::StrictLimitHalvesRate)
    }

    fn end_lull(&mut self, now: Duration) {
        if self.is_slowed_for_lull() {
            self.round = Sample::default();
            self.round_start = now;
        }
        self.chance.learn_from_lulls(self.rejections(now), now);
    }
}

#[cfg(test)]
mod tests;
