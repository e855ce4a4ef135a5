//! Protects light members from a rate limit that they may share with busy ones.
//!
//! Tenants with backlogs get 429s whether the receiver limits each of them or all together, so they get limits
//! of their own (`own_limits.rs`). Under a shared limit, those add up to too much, and a tenant that sends
//! little is rejected too. Its 429s may also be its own, so the remedy must be harmless: the total is capped
//! just below what the receiver has been accepting.

use std::time::Duration;

use super::{Limit, LimitKind, Throttle};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::pace::Pace;
use crate::executor::flow::controller::{Members, Observation, Standing, Ticket};
use crate::executor::flow::key::AttemptKind;

/// A request that follows the member's previous one sooner than this has probably exceeded its own limit.
const LIGHT_GAP_MIN: Duration = Duration::from_millis(250);
/// The members are no longer busy when none of their backlogs has been rejected for this long.
const BREAK_MAX: Duration = Duration::from_secs(5);
/// The accepted rate is steady if it differs by at most this share between two such periods.
const PERIOD: Duration = Duration::from_secs(3);
const STEADY_TOLERANCE: f64 = 0.1;
/// The cap is this share of that rate.
const CAP_SHARE: f64 = 0.96;
/// A first cap is brief, because a member may have been about to speed up. If the accepted rate is about the
/// same afterwards, the next lasts longer.
const FIRST_CAP_TIME: Duration = Duration::from_secs(8);
const CAP_TIME: Duration = Duration::from_secs(60);

fn is_about(value: f64, expected: f64) -> bool {
    expected > 0.0 && (value - expected).abs() <= STEADY_TOLERANCE * expected
}

/// What the members with backlogs have achieved since they became busy, or since the last cap.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    busy_members: Members,
    last_busy: Duration,
    period_start: Duration,
    /// The successes in the current period, and in the two before it.
    successes: [u32; 3],
    last_cap: f64,
}

impl Sharing {
    pub fn on_success(&mut self, now: Duration) {
        if now >= self.period_start + PERIOD {
            self.successes = [0, self.successes[0], self.successes[1]];
            self.period_start = now;
        }
        if now >= self.period_start {
            self.successes[0] += 1;
        }
    }

    fn on_busy_member_rejected(&mut self, member: u64, now: Duration) {
        if now > self.last_busy + BREAK_MAX {
            *self = Sharing {
                period_start: self.period_start.max(now),
                last_cap: self.last_cap,
                ..Sharing::default()
            };
        }

        self.busy_members.insert(member);
        self.last_busy = now;
    }

    /// Returns the rate and the end of a cap, if the members are busy and have stopped speeding up.
    fn start_cap(&mut self, now: Duration) -> Option<(f64, Duration)> {
        let are_busy =
            self.busy_members.len() >= Members::ENOUGH && now <= self.last_busy + BREAK_MAX;
        let [_, latest, earlier] = self.successes.map(f64::from);
        if !are_busy || !is_about(latest, earlier) {
            return None;
        }

        let cap = CAP_SHARE * latest.max(earlier) / PERIOD.as_secs_f64();
        let is_confirmed = is_about(cap, self.last_cap);
        let end = now
            + if is_confirmed {
                CAP_TIME
            } else {
                FIRST_CAP_TIME
            };

        self.last_cap = cap;
        self.successes = [0; 3];
        self.period_start = end;
        Some((cap, end))
    }
}

impl Throttle {
    /// Returns whether the narrowest scope has sent so little that others may have caused a rejection.
    pub(in crate::executor::flow::controller) fn has_light_load(
        &self,
        ticket: Ticket,
        seen: &Observation,
    ) -> bool {
        let any_attempt = Standing::of_task(AttemptKind::Retry);

        !seen.standing.kind.is_retry()
            && !seen.has_backlog()
            && ticket.gap() >= LIGHT_GAP_MIN
            && self.overloaded_at(any_attempt).is_none()
    }

    pub fn on_busy_member_rejected(&mut self, member: u64, now: Duration) {
        let sharing = self.sharing.get_or_insert_default();
        sharing.on_busy_member_rejected(member, now);
    }

    pub fn on_light_member_rejected(&mut self, seen: &Observation) {
        let now = seen.now;
        if self.active_limit(now).is_none() {
            self.limit = None;
        }

        // Members without any quota would use up the capped rate.
        if self.limit.as_deref().is_some_and(Limit::is_exhausted)
            || bugs::on(Bug::SharedLimitUnnoticed)
        {
            return;
        }
        let Some((cap, end)) = self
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
            pace.cap(cap, end);
            limit.coverage.add_all();
            limit.last_reached = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::flow::controller::full_queue::tests::result;
    use crate::executor::flow::target_feedback::Signal;

    /// Keeps this many members busy, with these successes in consecutive periods from `start` on.
    fn run(sharing: &mut Sharing, members: u64, start: u64, successes: &[u32]) {
        for (count, second) in successes.iter().zip((start..).step_by(3)) {
            let now = Duration::from_secs(second);
            (0..members).for_each(|member| sharing.on_busy_member_rejected(member, now));
            (0..*count).for_each(|_| sharing.on_success(now));
        }
    }

    #[test]
    fn cap_needs_three_busy_members_within_five_seconds_and_a_rate_within_a_tenth() {
        let cap = |members, latest, millis| {
            let mut sharing = Sharing::default();
            run(&mut sharing, members, 10, &[300, latest, 1]);
            sharing
                .start_cap(Duration::from_millis(millis))
                .map(|(cap, _)| cap.round())
        };

        assert_eq!(cap(3, 270, 21_000), Some(96.0));
        assert_eq!(cap(3, 330, 21_000), Some(106.0));

        assert_eq!(cap(3, 331, 21_000), None);
        assert_eq!(cap(2, 300, 21_000), None);
        assert_eq!(cap(3, 300, 21_001), None);
    }

    #[test]
    fn first_cap_lasts_eight_seconds_and_a_similar_next_one_a_minute() {
        let mut sharing = Sharing::default();

        let caps = (9..110).step_by(3).filter_map(|second| {
            run(&mut sharing, 3, second, &[300]);
            let (_, end) = sharing.start_cap(Duration::from_secs(second))?;
            Some((second, end.as_secs()))
        });
        assert_eq!(Vec::from_iter(caps), [(15, 23), (30, 90), (96, 156)]);
    }

    #[test]
    fn load_is_light_without_a_backlog_and_with_250_ms_between_requests() {
        let is_light = |gap_millis, waiting| {
            let ticket = Ticket {
                gap_millis,
                ..Ticket::default()
            };
            let seen = Observation {
                waiting,
                ..result(Signal::RateLimited, 1, 0)
            };
            Throttle::default().has_light_load(ticket, &seen)
        };

        assert!(is_light(250, 0));

        assert!(!is_light(249, 0));
        assert!(!is_light(250, 1));
    }
}
