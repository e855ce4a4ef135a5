//! Cuts or raises a rate at the end of each round.

use std::time::Duration;

use super::{EARLY_REJECTIONS, Pace, lulls};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::chance::{SHARP_CUT, Sample};

/// The highest rate, per second.
const RATE_MAX: f64 = 1e6;
/// Rejections of other deliveries that last for more rounds than this are not a burst.
const BURST_ROUNDS_MAX: u32 = 3;
/// One round keeps at least this share of the rate.
const DECREASE_MAX: f64 = 0.25;
/// A cut goes a little below the accepted rate. Otherwise the fastest node would take each of the
/// receiver's tokens as it appears, and the others would never speed up.
const UNDERSHOOT: f64 = 0.95;
/// The growth of the rate, by the number of good rounds in a row.
pub(super) const GROWTH: [f64; 6] = [1.05, 1.05, 1.1, 1.25, 1.5, 2.0];
/// A joint rate is cut less deeply.
const JOINT_UNDERSHOOT: f64 = 0.98;
/// It then grows by these factors before the usual ones apply. So does the rate of an ordered key, which loses a
/// whole back-off with each rejection.
pub(super) const CAREFUL_GROWTH: [f64; 3] = [1.01, 1.02, 1.03];
/// Added to the rate after a cut, and for each good round in a row. Unlike a factor, this evens out the
/// rates of the nodes.
const GROWTH_STEP: f64 = 0.5;
const GROWTH_STEPS_MAX: usize = 8;
/// A member's step is at most this share of its rate.
const MEMBER_STEP_SHARE_MAX: f64 = 0.2;
/// A rate that interleaves the requests of members is at most this multiple of its use, plus this many a second.
const INTERLEAVING_HEADROOM: f64 = 1.15;
const INTERLEAVING_MARGIN: f64 = 2.0;
/// For this long after a rejection, a rate grows only if it is used.
const CAUTIOUS_FOR: Duration = Duration::from_secs(20);
/// A round counts as having used a rate of up to this multiple of its requests.
const USED_RATE_TOLERANCE: f64 = 1.1;

impl Pace {
    pub(super) fn end_round(&mut self, now: Duration) {
        let round = std::mem::take(&mut self.round);
        let elapsed = now
            .saturating_sub(self.round_start)
            .as_secs_f64()
            .max(0.001);
        self.round_start = now;

        self.clean_rate = if round.rejected == 0.0 {
            self.rate
                .min(USED_RATE_TOLERANCE * (round.sent + 1.0) / elapsed)
        } else {
            0.0
        };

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
        self.chance
            .learn_from_round(round, self.rejections(now), now);

        let twice_the_use = 2.0 * round.sent / elapsed;
        let is_stray = self.is_searching && round.rejected <= 1.0;
        if round.falls_short_of(self.chance.expected_share) && !is_stray {
            self.rate = self.rate.min(twice_the_use);
            self.slow_down(round);
        } else if self.rate <= twice_the_use || now >= self.last_rejection + CAUTIOUS_FOR {
            self.speed_up(round);
        }
        if now < self.interleaves_until && !bugs::on(Bug::TenantsCollide) {
            let highest = INTERLEAVING_HEADROOM * round.sent / elapsed + INTERLEAVING_MARGIN;
            self.rate = self.rate.min(highest);
        }
        self.rate = self.rate.clamp(self.lowest_rate(now), RATE_MAX);

        // A lull would look like a loss. If the 429s are due to chance, a joint rate ends anyway.
        let was_rejected = round.rejected > 0.0 || now < self.last_rejection + lulls::NEEDED_FOR;
        if was_rejected && !self.is_joint {
            self.lulls.plan_below(round.accepted() / elapsed);
        } else {
            self.lulls.cancel();
        }
    }

    fn slow_down(&mut self, round: Sample) {
        // Where chance causes many of the cuts, undershooting would wear the rate down.
        let margin = if self.chance.expected_share < 0.9 {
            GROWTH[0]
        } else {
            self.undershoot()
        };
        self.good_rounds = 0;
        self.is_searching = false;
        self.rate *=
            (round.accepted_share() / self.chance.expected_share).max(DECREASE_MAX) * margin;
        if !self.is_joint {
            self.add_steps(1);
        }
    }

    pub(super) fn undershoot(&self) -> f64 {
        if self.is_joint {
            JOINT_UNDERSHOOT
        } else {
            UNDERSHOOT
        }
    }

    fn add_steps(&mut self, steps: usize) {
        let mut step = GROWTH_STEP;
        if self.is_of_member() && !bugs::on(Bug::SlowTenantsTakeLargeSteps) {
            step = step.min(MEMBER_STEP_SHARE_MAX * self.rate);
        }

        if !bugs::on(Bug::SlowNodesStaySlow) {
            self.rate += step * steps.min(GROWTH_STEPS_MAX) as f64;
        }
    }

    fn speed_up(&mut self, round: Sample) {
        // A small round can be within a standard deviation although hardly anything was accepted.
        if round.accepted_share() < SHARP_CUT * self.chance.expected_share {
            return;
        }

        // Rounds are long where most requests are rejected anyway, so small steps would take minutes.
        self.good_rounds += if self.chance.expected_share < 0.4 {
            GROWTH.len()
        } else {
            1
        };

        let is_careful = self.is_joint || self.is_of_ordered_key;
        let slow_growth: &[f64] = if is_careful { &CAREFUL_GROWTH } else { &[] };
        if let Some(growth) = slow_growth.get(self.good_rounds - 1) {
            self.rate *= growth;
            return;
        }

        let rounds = self.good_rounds - slow_growth.len();
        self.rate *= GROWTH[rounds.min(GROWTH.len() - 1)];
        self.add_steps(rounds);
    }
}
