//! Decides how long members share one rate, by comparing what they achieve with what their own limits did.

use std::time::Duration;

use super::load::MemberLoad;
use super::measurement::SteadyRates;
use crate::bugs::{self, Bug};

/// A joint rate must achieve this share of what the members' own limits did.
const SHARE_MIN: f64 = 0.96;
/// Beside a dominant member, this multiple of the others' earlier total is enough. It shows that they were starved.
const REST_FACTOR: f64 = 3.3;
/// It may fall behind that by the successes of this many seconds, and a few more. The allowance starts lower, so
/// that a mistake ends quickly.
const FIRST_SLACK_SECONDS: f64 = 0.3;
const SLACK_SECONDS_MAX: f64 = 1.0;
const SLACK_SUCCESSES: f64 = 3.0;
/// A member has a higher limit if it goes without a 429 while a shared limit would have given it this many.
const MISSING_REJECTIONS: f64 = 7.0;
/// A joint rate that achieves this multiple of the earlier total lasts this many times as long.
const GAIN_MIN: f64 = 1.2;
const GAINFUL_TIME_FACTOR: u32 = 5;
/// The measurement has missed most of a backlog that began less than this long before the joint rate.
const MEASURED_BACKLOG_AGE: Duration = Duration::from_millis(4_500);
/// Such a backlog may wait for its turns for this long.
const NEW_BACKLOG_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct JointRate {
    pub earlier: SteadyRates,
    /// The successes per second that it must achieve.
    required_rate: f64,
    since: Duration,
    duration: Duration,
    successes: u32,
    rejections: u32,
    pub last_success: Duration,
    /// By how many successes it could still fall behind after the last one.
    slack: f64,
}

impl JointRate {
    pub fn new(earlier: SteadyRates, duration: Duration, now: Duration) -> JointRate {
        let mut required_rate = SHARE_MIN * earlier.total;
        if !bugs::on(Bug::DominantTenantEndsJointRate) {
            required_rate = required_rate.min(REST_FACTOR * earlier.rest.max(1.0));
        }

        JointRate {
            earlier,
            required_rate,
            since: now,
            duration,
            successes: 0,
            rejections: 0,
            last_success: now,
            slack: FIRST_SLACK_SECONDS * required_rate + SLACK_SUCCESSES,
        }
    }

    /// Returns the time from its start to its last success.
    pub fn length(&self) -> Duration {
        self.last_success.saturating_sub(self.since)
    }

    fn slack_at(&self, now: Duration) -> f64 {
        let elapsed = now.saturating_sub(self.last_success).as_secs_f64();
        self.slack - self.required_rate * elapsed
    }

    pub fn is_active(&self, now: Duration) -> bool {
        let elapsed = now.saturating_sub(self.since);
        let earlier_successes = self.earlier.total * elapsed.as_secs_f64();
        let has_gained = f64::from(self.successes) >= GAIN_MIN * earlier_successes;

        let duration = if has_gained && !bugs::on(Bug::GainfulJointRateEnds) {
            GAINFUL_TIME_FACTOR * self.duration
        } else {
            self.duration
        };
        let keeps_up = self.slack_at(now) > 0.0 || bugs::on(Bug::JointRateIgnoresLoss);

        elapsed < duration && keeps_up
    }

    /// Returns whether a member has a backlog that the measurement has missed, and that its turns do not soon end.
    pub fn holds_new_backlog(&self, load: MemberLoad, waiting: usize, now: Duration) -> bool {
        let Some(backlog_since) = load.backlog_since else {
            return false;
        };

        let is_new = backlog_since + MEASURED_BACKLOG_AGE > self.since;
        let is_long = waiting as f64 >= self.earlier.mean * NEW_BACKLOG_WAIT.as_secs_f64()
            || now >= backlog_since + NEW_BACKLOG_WAIT;

        is_new && is_long && !bugs::on(Bug::JointRateHoldsNewBacklog)
    }

    /// Returns whether a member with a backlog has been spared the 429s that the others get.
    pub fn holds_back(&self, load: MemberLoad, now: Duration) -> bool {
        if load.backlog_since.is_none() || bugs::on(Bug::JointRateHoldsUnrejectedTenant) {
            return false;
        }

        // Its run may have begun before the joint rate.
        let elapsed = now.saturating_sub(self.since).as_secs_f64();
        let run = f64::from(load.clean_run).min(f64::from(load.rate) * elapsed);
        let expected = run * f64::from(self.rejections) / f64::from(self.successes.max(1));

        expected >= MISSING_REJECTIONS
    }

    pub fn on_rejection(&mut self) {
        self.rejections = self.rejections.saturating_add(1);
    }

    pub fn on_success(&mut self, now: Duration) {
        let most = SLACK_SECONDS_MAX * self.required_rate + SLACK_SUCCESSES;
        self.slack = most.min(self.slack_at(now) + 1.0);
        self.successes = self.successes.saturating_add(1);
        self.last_success = now;
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::measurement::tests::LOAD;
    use super::*;

    pub const START: Duration = Duration::from_secs(100);
    pub const RATES: SteadyRates = SteadyRates {
        total: 100.0,
        mean: 10.0,
        rest: 100.0,
    };

    fn joint_rate() -> JointRate {
        JointRate::new(RATES, Duration::from_secs(12), START)
    }

    /// Returns for how many milliseconds a joint rate lasts, given its successes per second in each.
    pub fn length_of(mut joint: JointRate, rate_at: impl Fn(u64) -> u64) -> u64 {
        let start = joint.since;
        let mut millis = 0;
        let mut thousandths = 0;

        while joint.is_active(start + Duration::from_millis(millis)) {
            thousandths += rate_at(millis);
            if thousandths >= 1_000 {
                thousandths -= 1_000;
                joint.on_success(start + Duration::from_millis(millis));
            }
            millis += 1;
        }
        millis
    }

    #[test]
    fn joint_rate_ends_once_it_has_fallen_behind_96_percent() {
        assert_eq!(length_of(joint_rate(), |_| 96), 12_000);
        assert_eq!(length_of(joint_rate(), |_| 0), 332);
        assert!(length_of(joint_rate(), |_| 92) < 9_000);

        // However far it has been ahead, it may fall behind by only 99 successes.
        let length = length_of(joint_rate(), |millis| if millis < 5_000 { 200 } else { 0 });
        assert_eq!(length, 6_031);
    }

    #[test]
    fn joint_rate_that_gains_a_fifth_lasts_five_times_as_long() {
        assert_eq!(length_of(joint_rate(), |_| 121), 60_000);
        assert_eq!(length_of(joint_rate(), |_| 119), 12_000);
    }

    #[test]
    fn beside_a_dominant_member_it_needs_a_little_over_three_times_the_rest() {
        let length_at = |rate| {
            let rates = SteadyRates {
                rest: 10.0,
                ..RATES
            };
            length_of(
                JointRate::new(rates, Duration::from_secs(12), START),
                |_| rate,
            )
        };

        assert_eq!(length_at(33), 12_000);
        assert!(length_at(31) < 7_000);
    }

    #[test]
    fn member_is_held_back_once_it_has_missed_seven_rejections() {
        let mut joint = joint_rate();
        let now = START + Duration::from_secs(10);
        (0..1_000).for_each(|_| joint.on_success(now));
        (0..100).for_each(|_| joint.on_rejection());

        let is_held_back = |rate, clean_run| {
            joint.holds_back(
                MemberLoad {
                    rate,
                    clean_run,
                    ..LOAD
                },
                now,
            )
        };

        assert!(is_held_back(10, 70));

        assert!(!is_held_back(10, 69));
        assert!(!is_held_back(6, 500));
    }

    #[test]
    fn backlog_ends_it_if_it_is_new_and_takes_a_second() {
        let is_held = |age_millis, waiting| {
            let load = MemberLoad {
                backlog_since: Some(START - Duration::from_millis(age_millis)),
                ..LOAD
            };
            joint_rate().holds_new_backlog(load, waiting, START)
        };

        assert!(is_held(0, 10));
        assert!(is_held(1_000, 3));
        assert!(is_held(4_499, 3));

        assert!(!is_held(999, 9));
        assert!(!is_held(4_500, 100));
    }
}
