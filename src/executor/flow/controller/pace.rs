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

use std::time::Duration;

use super::{Admission, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::rate_limiter::{RateLimiter, RateSpacing};
use crate::executor::flow::target_feedback::Signal;
use crate::raft::random_below;

/// The bounds of the rate, per second.
const RATE_MIN: f64 = 1.0;
const RATE_MAX: f64 = 1e6;
const ROUND_TIME: Duration = Duration::from_secs(1);
/// A round is long enough to expect this many accepted requests.
const ROUND_ACCEPTED: f64 = 2.0;
/// A round ends early after this many rejections more than twice the accepted requests explain.
const EARLY_REJECTIONS: f64 = 20.0;
/// Rejections of other deliveries that last for more rounds than this are not a burst.
const BURST_ROUNDS_MAX: u32 = 3;
/// One round keeps at least this share of the rate.
const DECREASE_MAX: f64 = 0.25;
/// A cut is sharp if it keeps less than this share.
const SHARP_CUT: f64 = 0.7;
/// A cut has helped if the share of accepted requests grows by this factor.
const HELPFUL_CUT: f64 = 1.5;
/// A cut goes a little below the accepted rate. Otherwise the fastest node would take each of the
/// receiver's tokens as it appears, and the others would never speed up.
const UNDERSHOOT: f64 = 0.95;
/// The growth of the rate, by the number of good rounds in a row.
const GROWTH: [f64; 6] = [1.05, 1.05, 1.1, 1.25, 1.5, 2.0];
/// Added to the rate after a cut, and for each good round in a row. Unlike a factor, this evens out the
/// rates of the nodes.
const GROWTH_STEP: f64 = 0.5;
const GROWTH_STEPS_MAX: usize = 8;
/// For this long after a rejection, a rate grows only if it is used.
const CAUTIOUS_FOR: Duration = Duration::from_secs(20);

/// For this long, a delivery that the rate does not cover may be the reason for a 429.
const UNPACED_MATTER_FOR: Duration = Duration::from_secs(5);
/// After a 429, the first few good rounds need several requests each, so that a low rate grows slowly.
const CAREFUL_ROUNDS: usize = 2;
const CAREFUL_ROUND_SENT: f64 = 4.0;
/// A 429 delays the next request by a random time of up to this many intervals, and at most this long.
/// Otherwise a slow node could keep arriving just after a faster one has taken the receiver's token.
const JITTER_INTERVALS: f64 = 2.0;
const JITTER_MAX: Duration = Duration::from_millis(500);
/// 429s are not put down to chance for this long after that has proved wrong, and half as long at first.
const RATE_LIMIT_BELIEVED_FOR: Duration = Duration::from_secs(60);

/// Each period begins with a lull.
const LULL_PERIOD_MS: u64 = 10_000;
/// Lulls waste part of a quota, and 429s are seldom due to chance.
const RATE_LIMITED_LULL_PERIOD_MS: u64 = 3 * LULL_PERIOD_MS;
const LULL_MS: u64 = 2_000;
/// The rate in a lull, as a share of the accepted rate.
const LULL_RATE: f64 = 0.8;
/// A lull takes place only within this time of a rejection.
const LULL_NEEDED_FOR: Duration = Duration::from_secs(5);
/// 429s are put down to chance only if at least this share is accepted in the lulls.
const RATE_LIMITED_SHARE_MIN: f64 = 0.6;
/// The same for other rejections outside a lull, when other nodes may not have slowed down yet.
const CHANCE_SHARE_MIN: f64 = 0.2;
/// A round with fewer requests says too little about the share that is accepted.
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

    /// Returns whether less than `share` was accepted, by more than a standard deviation.
    fn falls_short_of(self, share: f64) -> bool {
        let expected = self.sent * share;
        self.accepted() < expected - (expected * (1.0 - share)).sqrt()
    }
}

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
    /// The previous round, if it has led to a sharp cut.
    before_cut: Option<Sample>,
    /// The share of the requests that the receiver accepts when it is not overloaded.
    expected_share: f64,
    lull_rate: f64,
    lulls: Sample,
    /// The rounds since the expected share was learned.
    since_lull: Sample,
    is_in_lull: bool,
    no_lull_before: Duration,
    /// Whether the latest rejection was a 429.
    is_rate_limited: bool,
    rate_limit_believed_until: Duration,
    last_rejection: Duration,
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
            unpaced_rejected: 0.0,
            crowded_rounds: 0,
            last_unpaced_end: rejected.now,
            round_start: rejected.now,
            // The first estimate may be far too low.
            good_rounds: GROWTH.len() / 2,
            before_cut: None,
            expected_share: 1.0,
            lull_rate: RATE_MAX,
            lulls: Sample::default(),
            since_lull: Sample::default(),
            is_in_lull: false,
            // At first, other nodes may still be sending at full speed.
            no_lull_before: rejected.now + Duration::from_millis(LULL_MS),
            is_rate_limited: false,
            rate_limit_believed_until: rejected.now + RATE_LIMIT_BELIEVED_FOR / 2,
            last_rejection: rejected.now,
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

    pub fn raise_to(&mut self, rate: f64, now: Duration) {
        if rate > self.rate {
            self.rate = rate;
            self.limiter = RateLimiter::default();
            self.round = Sample::default();
            self.round_start = now;
            self.good_rounds = GROWTH.len();
            self.lull_rate = RATE_MAX;
        }
    }

    pub fn is_near_minimum(&self) -> bool {
        self.rate < 3.0 * RATE_MIN
    }

    fn is_lull(&self, time: Duration) -> bool {
        let period = if self.is_rate_limited && self.expected_share == 1.0 {
            RATE_LIMITED_LULL_PERIOD_MS
        } else {
            LULL_PERIOD_MS
        };
        time >= self.no_lull_before
            && self.clock_offset.wrapping_add(time.as_millis() as u64) % period < LULL_MS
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
        if self.is_round_over(now) && !self.is_slowed_for_lull() {
            self.end_round(now);
        }

        // A rate that is still growing may reach the limit at any moment, which is no matter of chance.
        if self.is_lull(now) && self.lull_rate == RATE_MAX {
            self.no_lull_before = now + Duration::from_millis(LULL_MS);
        }

        self.is_in_lull = self.is_lull(now);
        self.limiter.take(self.spacing(), now);
        self.round.sent += 1.0;
        self.lulls.sent += f64::from(self.is_in_lull);
    }

    fn is_round_over(&self, now: Duration) -> bool {
        let is_too_small = self.is_at_rate_limit(now)
            && self.good_rounds < CAREFUL_ROUNDS
            && self.round.rejected == 0.0
            && self.round.sent < CAREFUL_ROUND_SENT;
        let expected = self.round.sent * self.expected_share;

        !is_too_small
            && expected.max(self.round.accepted()) >= ROUND_ACCEPTED
            && now >= self.round_start + ROUND_TIME
    }

    /// Returns whether the rejections are 429s that only the paced deliveries can have caused.
    fn causes_rate_limit(&self, now: Duration) -> bool {
        self.is_rate_limited && now >= self.last_unpaced_end + UNPACED_MATTER_FOR
    }

    /// Returns whether, besides, they are not put down to chance.
    fn is_at_rate_limit(&self, now: Duration) -> bool {
        self.causes_rate_limit(now) && self.expected_share == 1.0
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
        if seen.signal == Signal::Unsent {
            self.limiter.refund(self.spacing());
        }
        if matches!(seen.signal, Signal::Unsent | Signal::Inconclusive) {
            self.round.sent = (self.round.sent - 1.0).max(0.0);
            self.lulls.sent = (self.lulls.sent - in_lull).max(0.0);
        }

        if seen.signal.is_overload() {
            self.is_rate_limited = seen.signal == Signal::RateLimited;
            self.last_rejection = seen.now;
            self.round.rejected += 1.0;
            self.lulls.rejected += in_lull;
            if self.is_at_rate_limit(seen.now) {
                let longest = JITTER_MAX.min(Duration::from_secs_f64(JITTER_INTERVALS / self.rate));
                self.limiter
                    .postpone(longest * random_below(100) as u32 / 100);
            }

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
        self.round_start = now;

        // A burst of other deliveries has crowded these out, which says nothing about their rate.
        let is_crowded = std::mem::take(&mut self.unpaced_rejected) > round.sent + EARLY_REJECTIONS;
        self.crowded_rounds = if is_crowded {
            self.crowded_rounds + 1
        } else {
            0
        };
        if is_crowded && self.crowded_rounds <= BURST_ROUNDS_MAX {
            return;
        }
        self.learn_from_round(round, now);

        let twice_the_use = 2.0 * round.sent / elapsed;
        if round.falls_short_of(self.expected_share) {
            self.rate = self.rate.min(twice_the_use);
            self.slow_down(round);
        } else if self.rate <= twice_the_use || now >= self.last_rejection + CAUTIOUS_FOR {
            self.speed_up(round);
        }
        self.rate = self.rate.clamp(RATE_MIN, RATE_MAX);

        self.lull_rate = if round.rejected > 0.0 || now < self.last_rejection + LULL_NEEDED_FOR {
            RATE_MIN.max(LULL_RATE * round.accepted() / elapsed)
        } else {
            RATE_MAX
        };
    }

    /// Revises the expected share if the rounds fall short of it.
    fn learn_from_round(&mut self, round: Sample, now: Duration) {
        self.since_lull.sent += round.sent;
        self.since_lull.rejected += round.rejected;
        if self.causes_rate_limit(now)
            && self.expected_share < 1.0
            && self.since_lull.falls_short_of(self.expected_share)
        {
            self.expected_share = 1.0;
            self.rate_limit_believed_until = now + RATE_LIMIT_BELIEVED_FOR;
        }

        let share = round.accepted_share();
        let before_cut = self.before_cut.take();
        if share >= SHARP_CUT * self.expected_share {
            return;
        }
        self.before_cut = Some(round);

        let may_be_chance = share >= CHANCE_SHARE_MIN && !self.is_rate_limited;
        let was_cut_in_vain = before_cut.is_some_and(|before| {
            before.sent >= SAMPLE_MIN && share < HELPFUL_CUT * before.accepted_share()
        });
        let is_beyond_chance = self.since_lull.sent >= SAMPLE_MIN
            && self
                .since_lull
                .falls_short_of(SHARP_CUT * self.expected_share);

        let is_new = now < self.since + Duration::from_millis(LULL_PERIOD_MS);
        if is_new && may_be_chance && was_cut_in_vain {
            // A sharp cut that has not helped stands in for the first lull.
            self.lulls = round;
            self.learn_from_lulls(now);
        } else if self.expected_share < 1.0 && is_beyond_chance {
            // The rejections have grown with the load, so those in the lulls were probably due to it too.
            self.lulls = Sample::default();
            self.expected_share = 1.0;
        }
    }

    fn slow_down(&mut self, round: Sample) {
        // Where chance causes many of the cuts, undershooting would wear the rate down.
        let margin = if self.expected_share < 0.9 {
            GROWTH[0]
        } else {
            UNDERSHOOT
        };
        self.good_rounds = 0;
        self.rate *= (round.accepted_share() / self.expected_share).max(DECREASE_MAX) * margin;
        self.add_steps(1);
    }

    fn add_steps(&mut self, steps: usize) {
        if !bugs::on(Bug::SlowNodesStaySlow) {
            self.rate += GROWTH_STEP * steps.min(GROWTH_STEPS_MAX) as f64;
        }
    }

    fn speed_up(&mut self, round: Sample) {
        // A small round can be within a standard deviation although hardly anything was accepted.
        if round.accepted_share() < SHARP_CUT * self.expected_share {
            return;
        }

        // Rounds are long where most requests are rejected anyway, so small steps would take minutes.
        self.good_rounds += if self.expected_share < 0.4 {
            GROWTH.len()
        } else {
            1
        };
        self.rate *= GROWTH[self.good_rounds.min(GROWTH.len() - 1)];
        self.add_steps(self.good_rounds);
    }

    fn end_lull(&mut self, now: Duration) {
        if self.is_slowed_for_lull() {
            self.round = Sample::default();
            self.round_start = now;
        }
        self.learn_from_lulls(now);
    }

    fn learn_from_lulls(&mut self, now: Duration) {
        // The lowest rates of all nodes together can exceed a limit, so frequent 429s are believed.
        let share = self.lulls.accepted_share();
        let is_believed = self.causes_rate_limit(now) && now < self.rate_limit_believed_until;
        let is_load = self.lulls.accepted() < 0.1
            || (self.is_rate_limited
                && (share < RATE_LIMITED_SHARE_MIN || is_believed)
                && !bugs::on(Bug::RateLimitTakenForChance));

        // Err on the low side, because too high an estimate drives the rate down again.
        self.expected_share = if is_load || bugs::on(Bug::UselessThrottleKept) {
            1.0
        } else {
            share - 0.3 * share * (1.0 - share)
        };
        self.since_lull = Sample::default();
        self.lulls.sent *= LULL_DECAY;
        self.lulls.rejected *= LULL_DECAY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::flow::controller::Standing;
    use crate::executor::flow::key::AttemptKind;
    use crate::model::Time;

    #[test]
    fn rate_adapts_while_other_deliveries_keep_being_rejected() {
        let rejection = |ms| Observation {
            member: ms,
            standing: Standing::of_task(AttemptKind::First),
            signal: Signal::RateLimited,
            took: Duration::ZERO,
            now: Duration::from_millis(ms),
            wall: Time(ms),
        };
        let mut pace = Pace::new(1, &rejection(0));

        for seen in (0..30_000).step_by(10).map(rejection) {
            pace.on_unpaced_end(&seen);
            if pace.admission(seen.now) == Admission::Now {
                pace.on_start(seen.now);
            }
        }
        assert!(pace.rate() > 50.0, "{pace:?}");
    }
}
