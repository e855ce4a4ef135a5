//! Keeps the members of a scope from overrunning a rate limit that they may share.
//!
//! Tenants with backlogs get 429s whether the receiver limits each of them or all together, so they get limits
//! of their own (`own_limits.rs`). Each of those keeps trying for more, which only pays if some tenant can go
//! much faster than the others. If none does, the total is capped just below what the receiver has been
//! accepting (`cap.rs`). A cap is renewed only if it ends the rejections, and never holds a new backlog.

use std::time::Duration;

use super::{BACKLOG_MIN, Limit, LimitKind, Throttle};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::cap::Cap;
use crate::executor::flow::controller::pace::Pace;
use crate::executor::flow::controller::{Members, Observation};
use crate::executor::flow::target_feedback::Signal;

/// The members are no longer busy when none of their backlogs has been rejected for this long.
const BREAK_MAX: Duration = Duration::from_secs(5);
/// The accepted rate is steady if it differs by at most this share between two such periods.
const PERIOD: Duration = Duration::from_secs(3);
const STEADY_TOLERANCE: f64 = 0.1;
/// A member has a limit of its own if it is this many times as fast as those that are being rejected.
const LEAD_MIN: f64 = 3.0;
/// At most this part of the rejections may be of members without a limit of their own.
const UNEXPLAINED_DIVISOR: u32 = 3;
/// The cap is this share of the accepted rate.
const CAP_SHARE: f64 = 0.96;
/// A first cap is brief, because a member may have been about to speed up. If it has ended the rejections, and
/// the accepted rate is about the same afterwards, the next lasts longer.
const FIRST_CAP_TIME: Duration = Duration::from_secs(8);
const CAP_TIME: Duration = Duration::from_secs(60);
/// After a cap that has not ended the rejections, the next starts this much later.
const RETRY_AFTER: Duration = Duration::from_secs(60);

fn is_about(value: f64, expected: f64) -> bool {
    expected > 0.0 && (value - expected).abs() <= STEADY_TOLERANCE * expected
}

/// What a wider scope needs to know about a throttled key or path.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) struct MemberLoad {
    /// The successes per second.
    rate: u32,
    backlog_since: Duration,
    has_own_limit: bool,
}

/// The results of the throttled members in one period.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    successes: u32,
    highest_rate: u32,
    rejections: u32,
    /// The sum of the members' rates at those rejections.
    rejected_rates: u32,
    /// The rejections of members without a limit of their own, which slow the shared throttle down.
    unexplained_rejections: u32,
}

impl Period {
    /// Returns whether the shared throttle may have kept a faster member from showing its lead.
    fn may_hide_leader(self) -> bool {
        UNEXPLAINED_DIVISOR * self.unexplained_rejections > self.rejections
            && !bugs::on(Bug::CapStartsTooEarly)
    }

    fn has_leader(self) -> bool {
        let usual_rate = f64::from(self.rejected_rates) / f64::from(self.rejections.max(1));
        f64::from(self.highest_rate) > LEAD_MIN * usual_rate.max(1.0)
    }
}

/// What the members with backlogs have achieved since they became busy, or since the last cap.
#[derive(Debug, Default)]
struct Measurement {
    busy_members: Members,
    last_busy: Duration,
    period_start: Duration,
    /// The current period, and the two before it.
    periods: [Period; 3],
}

impl Measurement {
    fn on_success(&mut self, rate: u32, now: Duration) {
        if now >= self.period_start + PERIOD {
            self.periods = [Period::default(), self.periods[0], self.periods[1]];
            self.period_start = now;
        }

        let period = &mut self.periods[0];
        period.successes += 1;
        period.highest_rate = period.highest_rate.max(rate);
    }

    fn on_backlog_rejected(&mut self, member: u64, load: MemberLoad, now: Duration) {
        if now > self.last_busy + BREAK_MAX {
            *self = Measurement {
                period_start: now,
                ..Measurement::default()
            };
        }
        self.busy_members.insert(member);
        self.last_busy = now;

        let period = &mut self.periods[0];
        period.rejections += 1;
        period.rejected_rates = period.rejected_rates.saturating_add(load.rate);
        period.unexplained_rejections += u32::from(!load.has_own_limit);
    }

    fn are_several_busy(&self, now: Duration) -> bool {
        self.busy_members.len() > 1 && now < self.last_busy + BREAK_MAX
    }

    /// Returns the accepted rate, if the members have stopped speeding up and none is far ahead.
    fn steady_rate(&self) -> Option<f64> {
        let [_, latest, earlier] = self.periods;
        let is_steady = is_about(latest.successes.into(), earlier.successes.into());
        let has_leader =
            (latest.has_leader() || earlier.has_leader()) && !bugs::on(Bug::CapHoldsFastTenant);
        if self.busy_members.len() < Members::ENOUGH || !is_steady {
            return None;
        }
        if has_leader || latest.may_hide_leader() {
            return None;
        }

        Some(f64::from(latest.successes.max(earlier.successes)) / PERIOD.as_secs_f64())
    }
}

#[derive(Debug, Default)]
pub(super) struct Sharing {
    measurement: Measurement,
    /// The rate and the start of the last cap.
    cap_rate: f64,
    cap_start: Duration,
    has_cap_helped: bool,
    last_rejection: Duration,
}

impl Sharing {
    /// Returns a new cap if one is due.
    fn start_cap(&mut self, now: Duration) -> Option<Cap> {
        let has_failed = self.cap_rate > 0.0 && !self.has_cap_helped;
        if has_failed && now < self.cap_start + RETRY_AFTER {
            return None;
        }

        let rate = CAP_SHARE * self.measurement.steady_rate()?;
        let duration = if self.has_cap_helped && is_about(rate, self.cap_rate) {
            CAP_TIME
        } else {
            FIRST_CAP_TIME
        };

        *self = Sharing {
            cap_rate: rate,
            cap_start: now,
            last_rejection: now,
            ..Sharing::default()
        };
        Some(Cap::new(rate, now + duration))
    }

    fn is_quiet(&self, now: Duration) -> bool {
        now >= self.last_rejection + PERIOD
    }

    /// Returns whether a member has a backlog that the measurement for the last cap has missed.
    fn is_new_backlog(&self, load: MemberLoad, waiting: usize) -> bool {
        load.backlog_since + 2 * PERIOD > self.cap_start
            && waiting >= BACKLOG_MIN
            && !bugs::on(Bug::CapHoldsNewBacklog)
    }
}

impl Throttle {
    pub fn load(&self, now: Duration) -> MemberLoad {
        MemberLoad {
            rate: self.successes_per_second(now),
            backlog_since: self.backlog_since,
            has_own_limit: self.limit.is_some(),
        }
    }

    /// Returns the successes per second, if several members with backlogs are being rejected.
    pub fn rate_of_busy_members(&self, now: Duration) -> Option<f64> {
        let are_busy = self.sharing.as_ref()?.measurement.are_several_busy(now);
        let rate = self.successes_per_second(now);

        (are_busy && rate > 0 && !bugs::on(Bug::TenantsGiveNoTurns)).then_some(rate.into())
    }

    /// Records a result of a throttled member. Returns whether a cap has ended the rejections, so that the
    /// member needs no rate of its own.
    pub fn watch_sharing(&mut self, member: u64, load: MemberLoad, seen: &Observation) -> bool {
        let now = seen.now;
        let is_rejected = seen.signal == Signal::RateLimited;

        if let Some(LimitKind::Rate(pace)) = self.limit.as_mut().map(|limit| &mut limit.kind)
            && pace.is_capped(now)
            && let Some(sharing) = &mut self.sharing
        {
            if sharing.is_new_backlog(load, seen.waiting) {
                pace.end_cap();
                self.sharing = None;
                return false;
            }

            if is_rejected {
                sharing.last_rejection = now;
            }
            sharing.has_cap_helped |= sharing.is_quiet(now);
            return sharing.is_quiet(now) && !bugs::on(Bug::UnluckyTenantsStaySlow);
        }

        if is_rejected && seen.has_backlog() && !seen.standing.kind.is_retry() {
            let sharing = self.sharing.get_or_insert_default();
            sharing.measurement.on_backlog_rejected(member, load, now);
            if sharing.measurement.are_several_busy(now)
                && let Some(LimitKind::Rate(pace)) =
                    self.limit.as_mut().map(|limit| &mut limit.kind)
            {
                pace.interleave_until(now + BREAK_MAX);
            }
            self.cap_if_due(seen);
        } else if seen.signal == Signal::Success
            && let Some(sharing) = &mut self.sharing
        {
            sharing.measurement.on_success(load.rate, now);
        }
        false
    }

    fn cap_if_due(&mut self, seen: &Observation) {
        let now = seen.now;
        if self.active_limit(now).is_none() {
            self.limit = None;
        }

        // Members without any quota would use up the capped rate.
        let is_unsuitable =
            |limit: &Limit| !matches!(limit.kind, LimitKind::Rate(_)) || limit.is_exhausted();
        if self.limit.as_deref().is_some_and(is_unsuitable) || bugs::on(Bug::SharedLimitUnnoticed) {
            return;
        }
        let Some(cap) = self
            .sharing
            .as_mut()
            .and_then(|sharing| sharing.start_cap(now))
        else {
            return;
        };

        // The shared throttle ends when the members' own limits keep them from reaching it.
        let limit = self
            .limit
            .get_or_insert_with(|| Box::new(Limit::new(LimitKind::Rate(Pace::new(0, seen)), now)));
        if let LimitKind::Rate(pace) = &mut limit.kind {
            pace.start_cap(cap);
            limit.coverage.add_all();
            limit.last_reached = now;
        }
    }
}

#[cfg(test)]
mod tests;
