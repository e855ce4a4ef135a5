//! Estimates the share of requests that a receiver rejects by chance, whatever its load.
//! `pace/` describes the rounds and lulls that this learns from.

use std::time::Duration;

use crate::bugs::{self, Bug};

/// A cut is sharp if it keeps less than this share.
pub(super) const SHARP_CUT: f64 = 0.7;
/// A cut has helped if the share of accepted requests grows by this factor.
const HELPFUL_CUT: f64 = 1.5;
/// Once 429s have grown with the rate, they are put down to load for this long. A new throttle does the
/// same for half as long.
const RATE_LIMIT_BELIEVED_FOR: Duration = Duration::from_secs(60);
/// 429s are put down to chance only if at least this share is accepted in the lulls.
const RATE_LIMITED_SHARE_MIN: f64 = 0.6;
/// The same for other rejections, outside a lull or in a cluster. Other nodes may not have slowed down then.
const CHANCE_SHARE_MIN: f64 = 0.2;
/// A round with fewer requests says too little about the share that is accepted.
const SAMPLE_MIN: f64 = 15.0;
/// The weight that the earlier lulls keep when another is added.
const LULL_DECAY: f64 = 0.7;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub sent: f64,
    pub rejected: f64,
}

impl Sample {
    /// Requests without a response yet count as accepted, since rejections return first.
    pub fn accepted(self) -> f64 {
        (self.sent - self.rejected).max(0.0)
    }

    pub fn accepted_share(self) -> f64 {
        self.accepted() / self.sent.max(1.0)
    }

    /// Returns whether less than `share` was accepted, by more than a standard deviation.
    pub fn falls_short_of(self, share: f64) -> bool {
        let expected = self.sent * share;
        self.accepted() < expected - (expected * (1.0 - share)).sqrt()
    }
}

/// How the receiver has been rejecting requests lately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejections {
    /// With anything but 429.
    Errors,
    /// With 429s that other deliveries of the scope may have caused.
    UnattributedRateLimit,
    /// With 429s that only the paced deliveries can have caused.
    OwnRateLimit,
}

#[derive(Debug)]
pub(super) struct Chance {
    /// The share of the requests that the receiver accepts when it is not overloaded.
    pub expected_share: f64,
    pub lulls: Sample,
    /// The rounds since the expected share was learned.
    since_lull: Sample,
    /// The previous round, if it has led to a sharp cut.
    before_cut: Option<Sample>,
    first_lull_by: Duration,
    rate_limit_believed_until: Duration,
    has_peers: bool,
}

impl Chance {
    pub fn new(lull_period: Duration, has_peers: bool, now: Duration) -> Chance {
        Chance {
            expected_share: 1.0,
            lulls: Sample::default(),
            since_lull: Sample::default(),
            before_cut: None,
            first_lull_by: now + lull_period,
            rate_limit_believed_until: now + RATE_LIMIT_BELIEVED_FOR / 2,
            has_peers,
        }
    }

    /// Revises the expected share if the rounds fall short of it.
    pub fn learn_from_round(&mut self, round: Sample, rejections: Rejections, now: Duration) {
        self.since_lull.sent += round.sent;
        self.since_lull.rejected += round.rejected;
        if rejections == Rejections::OwnRateLimit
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

        let may_be_chance = share >= CHANCE_SHARE_MIN && rejections == Rejections::Errors;
        let was_cut_in_vain = before_cut.is_some_and(|before| {
            before.sent >= SAMPLE_MIN && share < HELPFUL_CUT * before.accepted_share()
        });
        let is_beyond_chance = self.since_lull.sent >= SAMPLE_MIN
            && self
                .since_lull
                .falls_short_of(SHARP_CUT * self.expected_share);

        let is_new = now < self.first_lull_by;
        if is_new && may_be_chance && was_cut_in_vain {
            // A sharp cut that has not helped stands in for the first lull.
            self.lulls = round;
            self.learn_from_lulls(rejections, now);
        } else if self.expected_share < 1.0 && is_beyond_chance {
            // The rejections have grown with the load, so those in the lulls were probably due to it too.
            self.lulls = Sample::default();
            self.expected_share = 1.0;
        }
    }

    pub fn learn_from_lulls(&mut self, rejections: Rejections, now: Duration) {
        // The lowest rates of all nodes together can exceed a limit, so frequent 429s are believed.
        let share = self.lulls.accepted_share();
        let is_believed =
            rejections == Rejections::OwnRateLimit && now < self.rate_limit_believed_until;
        let is_load = self.lulls.accepted() < 0.1
            || (rejections != Rejections::Errors
                && (share < RATE_LIMITED_SHARE_MIN || is_believed)
                && !bugs::on(Bug::RateLimitTakenForChance));

        // If another node's flood were put down to chance, the rate would grow without bound.
        let is_implausible =
            self.has_peers && share < CHANCE_SHARE_MIN && !bugs::on(Bug::FloodedLullTakenForChance);

        if is_load || bugs::on(Bug::UselessThrottleKept) {
            self.expected_share = 1.0;
        } else if !is_implausible {
            // Err on the low side, because too high an estimate drives the rate down again.
            self.expected_share = share - 0.3 * share * (1.0 - share);
        }
        self.since_lull = Sample::default();
        self.lulls.sent *= LULL_DECAY;
        self.lulls.rejected *= LULL_DECAY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_of_a_cluster_ignores_a_lull_in_which_under_a_fifth_is_accepted() {
        let is_ignored = |has_peers, rejected| {
            let mut chance = Chance::new(Duration::from_secs(10), has_peers, Duration::ZERO);
            chance.expected_share = 0.5;
            chance.lulls = Sample {
                sent: 100.0,
                rejected,
            };

            chance.learn_from_lulls(Rejections::Errors, Duration::from_secs(12));
            chance.expected_share == 0.5
        };

        assert!(is_ignored(true, 81.0));

        assert!(!is_ignored(true, 80.0));
        assert!(!is_ignored(false, 81.0));
    }

    #[test]
    fn lull_in_which_over_two_fifths_get_429s_is_not_put_down_to_chance() {
        let is_load = |rejections, rejected| {
            let mut chance = Chance::new(Duration::from_secs(10), false, Duration::ZERO);
            chance.lulls = Sample {
                sent: 100.0,
                rejected,
            };

            chance.learn_from_lulls(rejections, Duration::from_secs(600));
            chance.expected_share >= 1.0
        };

        assert!(is_load(Rejections::OwnRateLimit, 41.0));

        assert!(!is_load(Rejections::OwnRateLimit, 39.0));
        assert!(!is_load(Rejections::Errors, 41.0));
    }
}
