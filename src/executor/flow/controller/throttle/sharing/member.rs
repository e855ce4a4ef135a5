//! The part that a key or path plays in the joint rate of a wider scope.

use std::time::Duration;

use super::load::MemberLoad;
use super::measurement::SteadyRates;
use super::schedule::TRIAL_TIME;
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::Observation;
use crate::executor::flow::controller::evidence::Class;
use crate::executor::flow::controller::lowest_rate::SUCCESS_GAP_MAX;
use crate::executor::flow::controller::throttle::{BACKLOG_MIN, Limit, LimitKind, Throttle};
use crate::executor::flow::target_feedback::Signal;

/// A limit that a member has set aside.
#[derive(Debug)]
pub(in crate::executor::flow::controller::throttle) struct Suspended {
    limit: Box<Limit>,
    /// How many turns the member gets for each of another's.
    weight: f64,
    since: Duration,
    /// The member's successes since then, and the time of its last result.
    successes: u32,
    last_result: Duration,
}

impl Suspended {
    /// Returns the limit, unless it is too old to be of use.
    fn resume(mut self, now: Duration) -> Option<Box<Limit>> {
        if now >= self.last_result + SUCCESS_GAP_MAX {
            return None;
        }

        if let LimitKind::Rate(pace) = &mut self.limit.kind {
            // If the joint rate has worked, the member's earlier rate may have been a matter of luck.
            let elapsed = now.saturating_sub(self.since);
            let rate = if elapsed >= TRIAL_TIME {
                f64::from(self.successes) / elapsed.as_secs_f64()
            } else {
                pace.rate()
            };
            pace.resume_at(rate, now);
        }

        self.limit.last_reached = now;
        Some(self.limit)
    }
}

impl Throttle {
    /// Records the backlog that a throttled delivery has left behind, and describes the member's load.
    pub fn measure_load(&mut self, keeps_failing: bool, seen: &Observation) -> MemberLoad {
        if seen.signal == Signal::Success {
            self.clean_run = self.clean_run.saturating_add(1);
        } else if seen.signal == Signal::RateLimited {
            self.clean_run = 0;
        }

        MemberLoad {
            rate: self.successes_per_second(seen.now),
            backlog_since: self.track_backlog(seen),
            has_own_limit: self.limit.is_some(),
            clean_run: self.clean_run,
            keeps_failing,
        }
    }

    /// Returns since when the member has had a backlog, if the delivery has left one behind.
    fn track_backlog(&mut self, seen: &Observation) -> Option<Duration> {
        let now = seen.now;
        if !seen.has_backlog() && !seen.standing.kind.is_retry() {
            self.backlog_period = None;
        }
        if seen.waiting < BACKLOG_MIN {
            return None;
        }

        let start = match &self.backlog_period {
            Some(period) if now < period.end + SUCCESS_GAP_MAX => period.start,
            _ => now,
        };
        self.backlog_period = Some(start..now);
        Some(start)
    }

    /// Sets aside a limit that 429s have caused, and leaves the member to the joint rate of a wider scope.
    pub fn suspend_own_limit(&mut self, earlier: SteadyRates, seen: &Observation) {
        if let Some(suspended) = &mut self.suspended {
            suspended.successes += u32::from(seen.signal == Signal::Success);
            suspended.last_result = seen.now;
        }

        let accepted_rate = f64::from(self.successes_per_second(seen.now));
        let Some(evidence) = &mut self.evidence else {
            return;
        };
        if !evidence.is_rate_limited || bugs::on(Bug::UnluckyTenantsStaySlow) {
            return;
        }

        let is_for_rejections =
            |limit: &mut Box<Limit>| matches!(limit.kind, LimitKind::Rate(_) | LimitKind::Queue(_));
        let Some(limit) = self.limit.take_if(is_for_rejections) else {
            return;
        };
        let weight = match &limit.kind {
            LimitKind::Rate(pace) => earlier.weight_of(pace.rate().min(accepted_rate)),
            _ => 1.0,
        };
        self.suspended = Some(Box::new(Suspended {
            limit,
            weight,
            since: seen.now,
            successes: 0,
            last_result: seen.now,
        }));

        // The joint rate covers only members that have met overload, which their own limits may long have prevented.
        evidence.by_class[Class::New as usize].overloaded_at = Some(seen.now);
    }

    /// Returns how many turns the member gets at a shared throttle for each of another's.
    pub fn weight(&self) -> f64 {
        self.suspended
            .as_ref()
            .map_or(1.0, |suspended| suspended.weight)
    }

    pub fn resume_own_limit(&mut self, now: Duration) {
        if let Some(suspended) = self.suspended.take()
            && self.limit.is_none()
        {
            self.limit = suspended.resume(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::flow::controller::full_queue::tests::result;
    use crate::executor::flow::controller::pace::Pace;

    /// Returns the rate to which a member returns that had 20 a second, and has since had 60 successes.
    fn resumed_rate(last_result_millis: u64, now_millis: u64) -> Option<f64> {
        let pace = Pace::new(20, &result(Signal::RateLimited, 0, 0));
        let suspended = Suspended {
            limit: Limit::for_all_tasks(LimitKind::Rate(pace), Duration::ZERO),
            weight: 1.0,
            since: Duration::ZERO,
            successes: 60,
            last_result: Duration::from_millis(last_result_millis),
        };

        match suspended.resume(Duration::from_millis(now_millis))?.kind {
            LimitKind::Rate(pace) => Some(pace.rate()),
            kind => panic!("the rate has become {kind:?}"),
        }
    }

    #[test]
    fn member_keeps_its_share_of_a_joint_rate_that_has_lasted_ten_seconds() {
        assert_eq!(resumed_rate(9_000, 9_999), Some(20.0));
        assert_eq!(resumed_rate(9_000, 10_000), Some(6.0));
    }

    #[test]
    fn suspended_limit_is_forgotten_after_15_seconds_without_a_result() {
        assert!(resumed_rate(5_001, 20_000).is_some());
        assert!(resumed_rate(5_000, 20_000).is_none());
    }
}
