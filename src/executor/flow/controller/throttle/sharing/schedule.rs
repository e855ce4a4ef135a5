//! When members try their next joint rate, and for how long.

use std::time::Duration;

use super::joint_rate::JointRate;
use super::measurement::SteadyRates;
use crate::model::Time;

/// A joint rate that ends sooner than this has failed.
pub(super) const TRIAL_TIME: Duration = Duration::from_secs(10);
/// The first is brief, because a member may have been about to speed up.
const FIRST_TIME: Duration = Duration::from_secs(12);
/// One that starts soon after another has succeeded lasts longer.
const LATER_TIME: Duration = Duration::from_secs(60);
const SUCCESS_MEMORY: Duration = Duration::from_secs(30);
/// The pause after a failure doubles between these bounds.
const PAUSE_MIN: Duration = Duration::from_secs(15);
const PAUSE_MAX: Duration = Duration::from_secs(240);

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// When the last one ended, if it had succeeded.
    succeeded_at: Option<Duration>,
    pause: Duration,
    not_before: Duration,
}

impl Schedule {
    pub fn is_due(&self, now: Duration) -> bool {
        now >= self.not_before
    }

    pub fn start(&self, earlier: SteadyRates, now: Duration) -> JointRate {
        let follows_success = self
            .succeeded_at
            .is_some_and(|at| now < at + SUCCESS_MEMORY);
        let duration = if follows_success {
            LATER_TIME
        } else {
            FIRST_TIME
        };

        JointRate::new(earlier, duration, now)
    }

    pub fn on_end(&mut self, joint: &JointRate, now: (Time, Duration)) {
        if joint.length() >= TRIAL_TIME {
            self.succeeded_at = Some(joint.last_success);
            self.pause = Duration::ZERO;
        } else {
            self.on_failure(now);
        }
    }

    pub fn on_failure(&mut self, (wall, now): (Time, Duration)) {
        self.succeeded_at = None;
        self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);

        // One node alone would fail beside the others' own limits, so all try again at the same time.
        let period = self.pause.as_millis() as u64;
        self.not_before = now + Duration::from_millis(2 * period - wall.0 % period);
    }
}

#[cfg(test)]
mod tests {
    use super::super::joint_rate::tests::{RATES, START, length_of};
    use super::*;

    #[test]
    fn joint_rate_lasts_a_minute_within_30_seconds_of_one_that_has_lasted_ten() {
        let length_after = |lasted: u64, pause: u64| {
            let mut schedule = Schedule::default();
            let mut joint = schedule.start(RATES, START);
            let end = START + Duration::from_millis(lasted);
            joint.on_success(end);
            schedule.on_end(&joint, (Time(0), end));

            length_of(
                schedule.start(RATES, end + Duration::from_millis(pause)),
                |_| 100,
            )
        };

        assert_eq!(length_after(10_000, 29_999), 60_000);

        assert_eq!(length_after(10_000, 30_000), 12_000);
        assert_eq!(length_after(9_999, 0), 12_000);
    }

    #[test]
    fn pause_after_a_failure_doubles_and_ends_on_the_wall_clock() {
        let mut schedule = Schedule::default();

        let pauses = [(); 6].map(|()| {
            let joint = schedule.start(RATES, START);
            schedule.on_end(&joint, (Time(1_000), START));
            (schedule.not_before - START).as_secs()
        });
        assert_eq!(pauses, [29, 59, 119, 239, 479, 479]);
    }
}
