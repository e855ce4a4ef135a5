//! Finds out whether the members of a scope share one rate limit.
//!
//! Tenants with backlogs get 429s whether the receiver limits each of them or all together, so they get limits
//! of their own (`own_limits.rs`). Under a shared limit, those compete: each keeps trying for more, and luck
//! decides their shares. Once their total is steady (`measurement.rs`), they therefore set their limits aside
//! (`member.rs`) and take turns at one *joint rate*. That lasts only while it achieves as much and they all
//! get their share of the 429s (`joint_rate.rs`). It does not hold a new backlog.

mod joint_rate;
mod load;
mod measurement;
mod member;
mod schedule;

pub(super) use member::Suspended;

use std::time::Duration;

use self::joint_rate::JointRate;
use self::load::MemberLoad;
use self::measurement::{BREAK_MAX, Measurement, SteadyRates};
use self::schedule::Schedule;
use super::{Limit, LimitKind, Throttle};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::Observation;
use crate::executor::flow::controller::pace::Pace;
use crate::executor::flow::target_feedback::Signal;

/// Members with longer jobs speed up so slowly that their total always seems steady.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(2_500);

#[derive(Debug, Default)]
pub(super) struct Sharing {
    measurement: Measurement,
    joint: Option<JointRate>,
    schedule: Schedule,
}

impl Throttle {
    /// If the members have a joint rate, returns what they achieved before it.
    pub fn before_joint_rate(&self, now: Duration) -> Option<SteadyRates> {
        let joint = self.sharing.as_ref()?.joint.as_ref()?;
        joint.is_active(now).then_some(joint.earlier)
    }

    /// Returns the successes per second, if several members with backlogs are being rejected.
    pub fn rate_of_busy_members(&self, now: Duration) -> Option<f64> {
        let are_busy = self.sharing.as_ref()?.measurement.are_several_busy(now);
        let rate = self.successes_per_second(now);

        (are_busy && rate > 0 && !bugs::on(Bug::TenantsGiveNoTurns)).then_some(rate.into())
    }

    /// Records a result of a throttled member.
    pub fn watch_sharing(&mut self, member: u64, load: MemberLoad, seen: &Observation) {
        if self
            .sharing
            .as_ref()
            .is_some_and(|sharing| sharing.joint.is_some())
        {
            self.judge_joint_rate(load, seen);
            return;
        }

        let is_rejected = seen.signal == Signal::RateLimited;
        if is_rejected && seen.has_backlog() && !seen.standing.kind.is_retry() {
            let measurement = &mut self.sharing.get_or_insert_default().measurement;
            measurement.on_backlog_rejected(member, load, (seen.wall, seen.now));

            if measurement.are_several_busy(seen.now)
                && let Some(pace) = self.pace_mut()
            {
                pace.interleave_until(seen.now + BREAK_MAX);
            }
            self.start_joint_rate_if_due(seen);
        } else if seen.signal == Signal::Success
            && let Some(sharing) = &mut self.sharing
        {
            sharing.measurement.on_success(load, seen.wall);
        }
    }

    fn start_joint_rate_if_due(&mut self, seen: &Observation) {
        let now = seen.now;

        let limit = self.active_limit(now);
        let is_other_limit = limit.is_some_and(|limit| !matches!(limit.kind, LimitKind::Rate(_)));
        let is_exhausted = limit.is_some_and(Limit::is_exhausted);
        let are_jobs_long =
            self.round_trip() > ROUND_TRIP_MAX && !bugs::on(Bug::JointRateHoldsLongJobs);
        if is_other_limit || are_jobs_long || bugs::on(Bug::SharedLimitUnnoticed) {
            return;
        }

        let Some(sharing) = &mut self.sharing else {
            return;
        };
        let Some(rates) = sharing.measurement.steady_rates() else {
            return;
        };

        // Members without any quota would use up the rate.
        let is_futile = is_exhausted && sharing.measurement.has_failing_member();
        if is_futile || !sharing.schedule.is_due(now) {
            return;
        }

        sharing.joint = Some(sharing.schedule.start(rates, now));
        sharing.measurement = Measurement::default();

        let pace = Pace::joint(rates.total, seen);
        let mut limit = Limit::new(LimitKind::Rate(pace), now);
        limit.coverage.add_all();
        self.limit = Some(Box::new(limit));
    }

    fn judge_joint_rate(&mut self, load: MemberLoad, seen: &Observation) {
        let now = seen.now;
        let Some(sharing) = &mut self.sharing else {
            return;
        };
        let Some(joint) = &mut sharing.joint else {
            return;
        };

        if joint.holds_new_backlog(load, seen.waiting, now) {
            self.sharing = None;
        } else if !joint.is_active(now) {
            sharing.schedule.on_end(joint, (seen.wall, now));
            sharing.joint = None;
        } else if joint.holds_back(load, now) {
            sharing.schedule.on_failure((seen.wall, now));
            sharing.joint = None;
        } else {
            if seen.signal == Signal::Success {
                joint.on_success(now);
            } else if seen.signal == Signal::RateLimited && !load.keeps_failing {
                joint.on_rejection();
            }
            return;
        }

        // A member that can go faster must be able to show that before the next joint rate is measured.
        if let Some(pace) = self.pace_mut() {
            pace.is_joint = false;
            pace.raise_to(2.0 * pace.rate(), now);
        }
    }
}
