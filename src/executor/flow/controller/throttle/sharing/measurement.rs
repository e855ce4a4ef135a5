//! Measures what the members of a scope achieve together while each has a limit of its own.

use std::time::Duration;

use super::load::MemberLoad;
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::Members;
use crate::model::Time;

/// The members are no longer busy when none of their backlogs has been rejected for this long.
pub(super) const BREAK_MAX: Duration = Duration::from_secs(5);
/// Periods follow the wall clock, so that all nodes come to their conclusions together.
const PERIOD: Duration = Duration::from_secs(3);
/// The members have stopped speeding up if their total grows by no more than this factor in a period.
const GROWTH_MAX: f64 = 1.1;
/// The earlier of two periods counts for at most this multiple of the later, as it may include a receiver's burst.
const EARLIER_PERIOD_MAX: f64 = 1.2;
/// A member that is this many times as fast as the mean has a lead.
const LEAD_MIN: f64 = 1.75;
/// A leader with this share of the total gets an equal share instead. Under separate limits, the others could not
/// make up for that, although even turns let them gain a little.
const TESTABLE_SHARE_MIN: f64 = 0.4;
/// A member with this share of the total may be starving the others.
const DOMINANT_SHARE_MIN: f64 = 2.0 / 3.0;
/// At most this part of the rejections may be of members without a limit of their own.
const UNEXPLAINED_DIVISOR: u32 = 3;

/// What the members have achieved with their own limits, in successes per second.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) struct SteadyRates {
    pub(super) total: f64,
    /// The mean of the members with backlogs.
    pub(super) mean: f64,
    /// The total without a dominant member.
    pub(super) rest: f64,
}

impl SteadyRates {
    /// Returns how many turns a member with this rate gets for each of another's. A lead may be due to luck or
    /// to a higher limit, so it is kept if the total would not show the difference.
    pub(super) fn weight_of(self, rate: f64) -> f64 {
        let is_testable = rate >= TESTABLE_SHARE_MIN * self.total;
        if rate < LEAD_MIN * self.mean || is_testable || bugs::on(Bug::JointRateIgnoresSmallLead) {
            return 1.0;
        }

        rate / self.mean
    }
}

/// The results of the throttled members in one period.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    successes: u32,
    /// Those of a dominant member.
    dominant_successes: u32,
    /// The successes of members with backlogs, and the time that it has taken each of them at its rate.
    backlog_successes: u32,
    backlog_seconds: f64,
    rejections: u32,
    /// The rejections of members without a limit of their own, which slow the shared throttle down.
    unexplained_rejections: u32,
    may_member_go_faster: bool,
    has_failing_member: bool,
}

impl Period {
    fn per_second(self) -> f64 {
        f64::from(self.successes) / PERIOD.as_secs_f64()
    }

    /// Returns the mean rate of the members with backlogs, or one a second if that is higher.
    fn mean_rate(self) -> f64 {
        let seconds = self.backlog_seconds.max(f64::EPSILON);
        (f64::from(self.backlog_successes) / seconds).max(1.0)
    }

    /// Returns whether the shared throttle may have kept a faster member from showing its lead.
    fn may_hide_leader(self) -> bool {
        let is_slowed = UNEXPLAINED_DIVISOR * self.unexplained_rejections > self.rejections;
        (is_slowed || self.may_member_go_faster) && !bugs::on(Bug::JointRateStartsTooEarly)
    }
}

/// What the members with backlogs have achieved since they became busy, or since their last joint rate.
#[derive(Debug, Default)]
pub(super) struct Measurement {
    busy_members: Members,
    last_busy: Duration,
    /// The number of the current period on the wall clock.
    period_number: u64,
    /// How many periods have ended. The first of them was incomplete.
    ended_periods: u32,
    /// The current period, and the two before it.
    periods: [Period; 3],
}

fn period_number(wall: Time) -> u64 {
    wall.0 / PERIOD.as_millis() as u64
}

impl Measurement {
    pub fn on_success(&mut self, load: MemberLoad, wall: Time) {
        if period_number(wall) != self.period_number {
            self.periods = [Period::default(), self.periods[0], self.periods[1]];
            self.period_number = period_number(wall);
            self.ended_periods = self.ended_periods.saturating_add(1);
        }

        let is_dominant = f64::from(load.rate) >= DOMINANT_SHARE_MIN * self.periods[1].per_second();
        let period = &mut self.periods[0];
        period.successes += 1;
        period.dominant_successes += u32::from(is_dominant);
        if load.backlog_since.is_some() {
            period.backlog_successes += 1;
            period.backlog_seconds += 1.0 / f64::from(load.rate.max(1));
        }
        period.may_member_go_faster |= load.may_go_faster();
    }

    pub fn on_backlog_rejected(
        &mut self,
        member: u64,
        load: MemberLoad,
        (wall, now): (Time, Duration),
    ) {
        if self.busy_members.len() == 0 || now > self.last_busy + BREAK_MAX {
            *self = Measurement {
                period_number: period_number(wall),
                ..Measurement::default()
            };
        }
        self.busy_members.insert(member);
        self.last_busy = now;

        let period = &mut self.periods[0];
        period.rejections += 1;
        period.unexplained_rejections += u32::from(!load.has_own_limit);
        period.has_failing_member |= load.keeps_failing;
    }

    pub fn has_failing_member(&self) -> bool {
        self.periods.iter().any(|period| period.has_failing_member)
    }

    pub fn are_several_busy(&self, now: Duration) -> bool {
        self.busy_members.len() > 1 && now < self.last_busy + BREAK_MAX
    }

    /// Returns the rates, if the members have stopped speeding up and a joint rate can be compared with them.
    pub fn steady_rates(&self) -> Option<SteadyRates> {
        let [_, latest, earlier] = self.periods;
        if self.busy_members.len() < 2 || self.ended_periods < 3 {
            return None;
        }

        if latest.may_hide_leader() {
            return None;
        }

        if latest.per_second() > GROWTH_MAX * earlier.per_second() {
            return None;
        }

        let earlier_rate = earlier
            .per_second()
            .min(EARLIER_PERIOD_MAX * latest.per_second());
        Some(SteadyRates {
            total: latest.per_second().midpoint(earlier_rate),
            mean: latest.mean_rate(),
            rest: f64::from(latest.successes - latest.dominant_successes) / PERIOD.as_secs_f64(),
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub const LOAD: MemberLoad = MemberLoad {
        rate: 2,
        backlog_since: Some(Duration::ZERO),
        has_own_limit: true,
        clean_run: 0,
        keeps_failing: false,
    };

    fn at(millis: u64) -> (Time, Duration) {
        (Time(millis), Duration::from_millis(millis))
    }

    /// Keeps this many members busy, with these successes in two whole periods. `meanwhile` runs in the second.
    fn measure(
        members: u64,
        successes: [u32; 2],
        meanwhile: impl Fn(&mut Measurement),
    ) -> Measurement {
        let mut measurement = Measurement::default();

        for (number, count) in (0..).zip([1, successes[0], successes[1], 1]) {
            let (wall, now) = at(3_000 * number);
            (0..count).for_each(|_| measurement.on_success(LOAD, wall));
            (0..members)
                .for_each(|member| measurement.on_backlog_rejected(member, LOAD, (wall, now)));

            if number == 2 {
                meanwhile(&mut measurement);
            }
        }
        measurement
    }

    #[test]
    fn joint_rate_needs_two_busy_members_and_growth_of_at_most_a_tenth() {
        let steady_rate = |members, successes| {
            measure(members, successes, |_| {})
                .steady_rates()
                .map(|rates| rates.total)
        };

        assert_eq!(steady_rate(2, [300, 330]), Some(105.0));
        assert_eq!(steady_rate(2, [900, 300]), Some(110.0));

        assert_eq!(steady_rate(2, [300, 331]), None);
        assert_eq!(steady_rate(1, [300, 300]), None);
    }

    #[test]
    fn lead_is_kept_from_three_quarters_above_the_mean_up_to_two_fifths_of_the_total() {
        let rates = measure(3, [300, 300], |_| {}).steady_rates().unwrap();

        let weights = [3.4, 3.5, 5.0, 39.0, 40.0].map(|rate| rates.weight_of(rate));
        assert_eq!(weights, [1.0, 1.75, 2.5, 19.5, 1.0]);
    }

    #[test]
    fn member_is_dominant_with_two_thirds_of_the_total() {
        let rest_beside = |rate| {
            let measurement = measure(3, [300, 60], |measurement| {
                (0..240)
                    .for_each(|_| measurement.on_success(MemberLoad { rate, ..LOAD }, Time(6_000)));
            });
            measurement.steady_rates().unwrap().rest
        };

        assert_eq!([66, 67].map(rest_beside), [100.0, 20.0]);
    }

    #[test]
    fn over_a_third_of_unexplained_rejections_prevents_it() {
        let is_steady = |unexplained| {
            let load = MemberLoad {
                has_own_limit: false,
                ..LOAD
            };
            let measurement = measure(4, [300, 300], |measurement| {
                (0..unexplained).for_each(|_| measurement.on_backlog_rejected(0, load, at(6_000)));
            });
            measurement.steady_rates().is_some()
        };

        assert!(is_steady(2));
        assert!(!is_steady(3));
    }

    #[test]
    fn backlog_without_its_own_limit_prevents_it_after_ten_successes_in_a_row() {
        let is_steady = |clean_run| {
            let load = MemberLoad {
                has_own_limit: false,
                clean_run,
                ..LOAD
            };
            let measurement = measure(3, [300, 300], |measurement| {
                measurement.on_success(load, Time(6_000))
            });
            measurement.steady_rates().is_some()
        };

        assert!(is_steady(9));
        assert!(!is_steady(10));
    }

    #[test]
    fn results_are_forgotten_after_five_seconds_without_a_rejection() {
        let is_steady_at = |millis| {
            let mut measurement = measure(3, [300, 300], |_| {});
            (0..3).for_each(|member| measurement.on_backlog_rejected(member, LOAD, at(millis)));
            measurement.steady_rates().is_some()
        };

        assert!(is_steady_at(14_000));
        assert!(!is_steady_at(14_001));
    }
}
