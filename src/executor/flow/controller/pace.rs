//! Finds the rate that a receiver accepts.
//!
//! After each round of about a second, the rate becomes what the receiver accepted, plus a margin
//! that grows while it accepts everything.
//!
//! Rejections that have nothing to do with load would drive the rate to its minimum. Their share is
//! therefore measured in a *lull*, at a rate below what the receiver has been accepting, and is
//! expected in the other rounds. Lulls follow the wall clock, so that all nodes and scopes have them
//! together. Otherwise each would mistake the others' load for chance, and none would yield.

use std::time::Duration;

use super::{Admission, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::rate_limiter::{RateLimiter, RateSpacing};
use crate::executor::flow::target_feedback::Signal;

/// The bounds of the rate, per second.
const RATE_MIN: f64 = 1.0;
const RATE_MAX: f64 = 1e6;
const ROUND_TIME: Duration = Duration::from_secs(1);
/// A round is long enough to expect this many accepted requests.
const ROUND_ACCEPTED: f64 = 2.0;
/// A round ends early after this many rejections more than twice the accepted requests explain.
const EARLY_REJECTIONS: f64 = 20.0;
/// One round keeps at least this share of the rate.
const DECREASE_MAX: f64 = 0.25;
/// A cut is sharp if it keeps less than this share.
const SHARP_CUT: f64 = 0.7;
/// The margin on top of the accepted rate, by the number of good rounds in a row.
const GROWTH: [f64; 6] = [1.05, 1.05, 1.1, 1.25, 1.5, 2.0];
/// Added to the rate after rejections. Unlike a factor, this evens out the rates of the nodes.
const GROWTH_STEP: f64 = 0.25;

/// Each period begins with a lull.
const LULL_PERIOD_MS: u64 = 10_000;
const LULL_MS: u64 = 2_000;
/// The rate in a lull, as a share of the accepted rate.
const LULL_RATE: f64 = 0.8;
/// 429s are put down to chance only if at least this share is accepted in the lulls.
const RATE_LIMITED_SHARE_MIN: f64 = 0.6;
/// The same for other rejections outside a lull, when other nodes may not have slowed down yet.
const CHANCE_SHARE_MIN: f64 = 0.2;
/// A round with fewer requests cannot stand in for a lull.
const SAMPLE_MIN: f64 = 15.0;
/// The weight that the earlier lulls keep when another is added.
const LULL_DECAY: f64 = 0.7;

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    sent: f64,
    rejected: f64,
}

impl Sample {
    /// Requests without a response yet count as accepted, since rejections return first.
    fn accepted(self) -> f64 {
        (self.sent - self.rejected).max(0.0)
    }

    fn accepted_share(self) -> f64 {
        self.accepted() / self.sent.max(1.0)
    }
}

#[derive(Debug)]
pub(super) struct Pace {
    rate: f64,
    limiter: RateLimiter,
    round: Sample,
    round_start: Duration,
    good_rounds: usize,
    /// Whether the rate was cut sharply for this round.
    was_cut: bool,
    /// The share of the requests that the receiver accepts when it is not overloaded.
    expected_share: f64,
    lull_rate: f64,
    lulls: Sample,
    is_in_lull: bool,
    /// Whether the latest rejection was a 429.
    is_rate_limited: bool,
    since: Duration,
    /// The wall clock minus the monotonic clock, in milliseconds.
    clock_offset: u64,
}

impl Pace {
    pub fn new(accepted_per_second: u32, rejected: &Observation) -> Pace {
        let rate = f64::from(accepted_per_second).max(RATE_MIN);
        Pace {
            rate,
            limiter: RateLimiter::default(),
            round: Sample::default(),
            round_start: rejected.now,
            // The first estimate misses the successes that are still in flight, so it may be far too low.
            good_rounds: GROWTH.len() / 2,
            // In the first round, other nodes may still be sending at full speed.
            was_cut: false,
            expected_share: 1.0,
            lull_rate: RATE_MAX,
            lulls: Sample::default(),
            is_in_lull: false,
            is_rate_limited: false,
            since: rejected.now,
            clock_offset: rejected
                .wall
                .0
                .wrapping_sub(rejected.now.as_millis() as u64),
        }
    }

    pub fn rate(&self) -> f64 {
        self.rate
    }

    pub fn is_near_minimum(&self) -> bool {
        self.rate < 3.0 * RATE_MIN
    }

    fn is_lull(&self, time: Duration) -> bool {
        // At first, other nodes may still be sending at full speed.
        time >= self.since + Duration::from_millis(LULL_MS)
            && self.clock_offset.wrapping_add(time.as_millis() as u64) % LULL_PERIOD_MS < LULL_MS
    }

    fn is_slowed_for_lull(&self) -> bool {
        self.is_in_lull && self.lull_rate < self.rate
    }

    fn spacing(&self) -> RateSpacing {
        RateSpacing::per_second(if self.is_slowed_for_lull() {
            self.lull_rate
        } else {
            self.rate
        })
    }

    pub fn admission(&self, now: Duration) -> Admission {
        Admission::from_time(self.limiter.opens_at(self.spacing()), now)
    }

    pub fn on_start(&mut self, now: Duration) {
        if self.is_in_lull && !self.is_lull(now) {
            self.end_lull(now);
        }
        let expected = self.round.sent * self.expected_share;
        let is_round_over = expected.max(self.round.accepted()) >= ROUND_ACCEPTED
            && now >= self.round_start + ROUND_TIME;
        if is_round_over && !self.is_slowed_for_lull() {
            self.end_round(now);
        }

        self.is_in_lull = self.is_lull(now);
        self.limiter.take(self.spacing(), now);
        self.round.sent += 1.0;
        self.lulls.sent += f64::from(self.is_in_lull);
    }

    pub fn on_end(&mut self, seen: &Observation) {
        let in_lull = f64::from(self.is_lull(seen.started()));
        if seen.signal == Signal::Unsent {
            self.limiter.refund(self.spacing());
        }
        if matches!(seen.signal, Signal::Unsent | Signal::Inconclusive) {
            self.round.sent = (self.round.sent - 1.0).max(0.0);
            self.lulls.sent = (self.lulls.sent - in_lull).max(0.0);
        }

        if seen.signal.is_overload() {
            self.is_rate_limited = seen.signal == Signal::RateLimited;
            self.round.rejected += 1.0;
            self.lulls.rejected += in_lull;
            let expected = self.round.sent * self.expected_share;
            if expected - 2.0 * self.round.accepted() >= EARLY_REJECTIONS {
                self.end_round(seen.now);
            }
        }
    }

    fn end_round(&mut self, now: Duration) {
        let round = std::mem::take(&mut self.round);
        let elapsed = now
            .saturating_sub(self.round_start)
            .as_secs_f64()
            .max(0.001);
        let accepted_rate = round.accepted() / elapsed;
        self.round_start = now;

        // A sharp cut that has not helped shows as much as a lull, and long before the next one.
        let needs_cut = round.accepted_share() < SHARP_CUT * self.expected_share;
        let may_be_chance = round.accepted_share() >= CHANCE_SHARE_MIN
            && round.sent >= SAMPLE_MIN
            && !self.is_rate_limited;
        if std::mem::replace(&mut self.was_cut, needs_cut) && needs_cut && may_be_chance {
            self.lulls = round;
            self.learn_from_lulls();
        }

        // Where some rejections are expected, their number varies by chance.
        let expected = round.sent * self.expected_share;
        let deviation = (expected * (1.0 - self.expected_share)).sqrt();
        if round.accepted() >= expected - deviation {
            self.speed_up();
        } else {
            self.good_rounds = 0;
            self.rate = self.rate.min(2.0 * round.sent / elapsed);
            self.rate *= (round.accepted() / expected).max(DECREASE_MAX) * GROWTH[0];
            self.rate += GROWTH_STEP;
        }
        self.rate = self.rate.clamp(RATE_MIN, RATE_MAX);

        self.lull_rate = if round.rejected > 0.0 {
            RATE_MIN.max(LULL_RATE * accepted_rate)
        } else {
            RATE_MAX
        };
    }

    fn speed_up(&mut self) {
        // Rounds are long where most requests are rejected anyway, so small steps would take minutes.
        self.good_rounds += if self.expected_share < 0.4 {
            GROWTH.len()
        } else {
            1
        };
        self.rate *= GROWTH[self.good_rounds.min(GROWTH.len() - 1)];
    }

    fn end_lull(&mut self, now: Duration) {
        if self.is_slowed_for_lull() {
            self.round = Sample::default();
            self.round_start = now;
        }
        self.learn_from_lulls();
    }

    fn learn_from_lulls(&mut self) {
        // The lowest rates of all nodes together can exceed a limit, so frequent 429s are believed.
        let share = self.lulls.accepted_share();
        let is_load = self.lulls.accepted() < 0.1
            || (self.is_rate_limited
                && share < RATE_LIMITED_SHARE_MIN
                && !bugs::on(Bug::RateLimitTakenForChance));

        // Err on the low side, because too high an estimate drives the rate down again.
        self.expected_share = if is_load || bugs::on(Bug::UselessThrottleKept) {
            1.0
        } else {
            share - 0.3 * share * (1.0 - share)
        };
        self.lulls.sent *= LULL_DECAY;
        self.lulls.rejected *= LULL_DECAY;
    }
}
