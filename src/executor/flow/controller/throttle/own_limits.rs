//! Gives the members of a throttled scope limits of their own.
//!
//! Tenants or paths that get 429s at the same time first share the throttle of a wider scope. If the receiver
//! limits each of them separately, that would hold them all to the lowest of their limits.

use std::time::Duration;

use super::{BACKLOG_MIN, Limit, LimitKind, SECOND, Throttle};
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::lowest_rate::SUCCESS_GAP_MAX;
use crate::executor::flow::controller::pace::Pace;
use crate::executor::flow::controller::queue_bound::QueueBound;
use crate::executor::flow::controller::{Observation, Ticket};
use crate::executor::flow::key::AttemptKind;

/// A member that leaves an exhausted throttle starts at this many requests a second.
const LEAVING_RATE: u32 = 4;
/// With quicker jobs, even a concurrency of one would flood a rate limit that the members share.
const SLOW_JOB_MIN: Duration = Duration::from_millis(150);

/// What a member's own limit restricts.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow::controller) enum OwnLimit {
    Rate,
    Concurrency,
}

/// The attempts that a member's own limit takes over from a wider throttle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::executor::flow) enum HeldAttempts {
    #[default]
    Retries,
    All,
}

impl Limit {
    /// Returns whether this limit leaves a member to its own.
    pub(super) fn gives_way_to(&self, own_limit: Option<OwnLimit>) -> bool {
        let LimitKind::Rate(pace) = &self.kind else {
            return false;
        };

        match own_limit {
            Some(OwnLimit::Concurrency) => {
                pace.is_due_to_429s() && !bugs::on(Bug::SharedRateHoldsSlowJobs)
            }
            Some(OwnLimit::Rate) => self.is_exhausted(),
            None => false,
        }
    }

    /// Returns whether 429s have driven the rate to about its minimum. Some members then have no quota left.
    pub(super) fn is_exhausted(&self) -> bool {
        let LimitKind::Rate(pace) = &self.kind else {
            return false;
        };
        pace.is_due_to_429s() && pace.is_near_minimum() && !bugs::on(Bug::EmptyQuotaHoldsAll)
    }
}

impl Throttle {
    /// Returns when a member was last rejected, if the limit is exhausted.
    pub fn exhausted_at(&self) -> Option<Duration> {
        let is_exhausted = self.limit.as_deref().is_some_and(Limit::is_exhausted);
        self.last_overload().filter(|_| is_exhausted)
    }

    pub fn held_attempts(&self) -> HeldAttempts {
        match &self.limit {
            Some(limit) if !limit.coverage.includes(AttemptKind::First) => HeldAttempts::Retries,
            _ => HeldAttempts::All,
        }
    }

    /// Starts a limit at the present load, after a 429 under the throttle of a wider scope or for an ordered key.
    pub fn adopt_limit(
        &mut self,
        ticket: Ticket,
        last_success: Duration,
        held: HeldAttempts,
        seen: &Observation,
    ) {
        if bugs::on(Bug::LowestLimitHoldsAll) {
            return;
        }

        let is_busy = seen.has_backlog() || bugs::on(Bug::LightTenantGetsOwnConcurrency);
        if self.limit.is_none() && is_busy && self.may_limit_concurrency(ticket) {
            let round_trip = self.queue.round_trip();
            let concurrency = self.concurrency_of(ticket);
            let bound = QueueBound::for_pool(ticket.ahead, concurrency, round_trip, seen.now);
            self.start_own_limit(LimitKind::Queue(bound), held, seen);
            return;
        }

        // A member without any quota would gain nothing from a rate of its own.
        let has_quota = seen.now < last_success + SUCCESS_GAP_MAX;
        let accepted = self.successes.max(SECOND, seen.now);
        let is_too_slow = accepted <= 1 && bugs::on(Bug::SlowTenantsHoldAll);
        if !has_quota || seen.waiting < BACKLOG_MIN || is_too_slow {
            return;
        }

        // The member may have found its limit before the others made the wider throttle start.
        if self.limit.is_none() {
            self.start_own_limit(LimitKind::Rate(Pace::new(accepted, seen)), held, seen);
        }
        if let Some(pace) = self.pace_mut() {
            pace.assign_to_member(last_success);
        }
    }

    /// Returns whether a rejected delivery may have been one too many for the member's workers.
    fn may_limit_concurrency(&self, ticket: Ticket) -> bool {
        if ticket.ahead == 0 || bugs::on(Bug::TenantsGetOnlyRates) {
            return false;
        }

        let round_trip = self.queue.round_trip();
        let are_jobs_slow = round_trip >= SLOW_JOB_MIN
            || (bugs::on(Bug::QuickJobsLeaveSharedRate) && !round_trip.is_zero());
        let has_met_more =
            ticket.ahead > self.met_by_last_success || bugs::on(Bug::StrayRejectionBoundsTenant);

        are_jobs_slow && has_met_more
    }

    /// Starts a limit after a success under an exhausted throttle, which would leave no time to learn more.
    pub fn leave_exhausted_throttle(&mut self, held: HeldAttempts, seen: &Observation) {
        // A member that has never been rejected is released by its success.
        let stays_held = self.last_overload().is_some() || bugs::on(Bug::NewTenantGetsOwnLimit);
        if stays_held && self.limit.is_none() {
            let mut pace = Pace::new(LEAVING_RATE, seen);
            pace.assign_to_member(seen.now);
            self.start_own_limit(LimitKind::Rate(pace), held, seen);
        }
    }

    fn start_own_limit(&mut self, kind: LimitKind, held: HeldAttempts, seen: &Observation) {
        // First attempts that the wider throttle has spared may well be healthy.
        if held == HeldAttempts::Retries && !bugs::on(Bug::OwnLimitHoldsFirstAttempts) {
            let mut limit = Limit::new(kind, seen.now);
            limit.coverage.add_retries();
            self.limit = Some(Box::new(limit));
            return;
        }

        self.limit = Some(Limit::for_all_tasks(kind, seen.now));

        // The credit would hide its 429s from the evidence that a joint rate relies on.
        self.credit = 0;
    }

    /// Returns the limit that applies to such attempts, unless it has fallen too low to be of any more use.
    pub(in crate::executor::flow::controller) fn own_limit(
        &self,
        kind: AttemptKind,
    ) -> Option<OwnLimit> {
        let limit = self.limit.as_ref()?;
        if !limit.coverage.includes(kind) {
            return None;
        }

        match &limit.kind {
            LimitKind::Rate(pace) if !pace.is_near_minimum() => Some(OwnLimit::Rate),
            LimitKind::Queue(_) => Some(OwnLimit::Concurrency),
            LimitKind::Rate(_) | LimitKind::Concurrency(_) | LimitKind::Trial(_) => None,
        }
    }

    /// Returns whether a lower limit could have kept a delivery from being rejected.
    pub fn could_have_prevented(&self, ticket: Ticket, now: Duration) -> bool {
        let Some(limit) = self.limit.as_ref().filter(|_| ticket.is_throttled) else {
            return false;
        };

        match &limit.kind {
            LimitKind::Rate(pace) => pace.lowest_rate(now) * ticket.gap().as_secs_f64() < 1.0,
            LimitKind::Queue(_) => ticket.ahead > 0,
            LimitKind::Concurrency(_) | LimitKind::Trial(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::flow::controller::full_queue::tests::result;
    use crate::executor::flow::controller::{Allowance, Standing};
    use crate::executor::flow::target_feedback::Signal;

    /// A member whose third delivery in flight gets a 429 under a shared throttle.
    #[derive(Clone, Copy)]
    struct Rejection {
        job_millis: u64,
        met_by_last_success: u32,
        waiting: usize,
        held: HeldAttempts,
    }

    const BUSY_POOL: Rejection = Rejection {
        job_millis: 150,
        met_by_last_success: 1,
        waiting: 1,
        held: HeldAttempts::All,
    };

    impl Rejection {
        /// Returns the attempts whose concurrency the member then limits.
        fn limited_attempts(self) -> Option<HeldAttempts> {
            let (standing, now) = (Standing::of_task(AttemptKind::First), 2 * SECOND);
            let mut throttle = Throttle::default();
            let ticket = throttle.on_start(standing, Duration::ZERO);
            throttle.on_end(
                ticket,
                &result(Signal::Success, self.job_millis, self.job_millis),
            );
            throttle.met_by_last_success = self.met_by_last_success;

            let [.., ticket] = [(); 3].map(|()| throttle.on_start(standing, now));
            let seen = Observation {
                waiting: self.waiting,
                ..result(Signal::RateLimited, 0, 2_000)
            };
            throttle.on_end(ticket, &seen);
            throttle.adopt_limit(ticket, Duration::ZERO, self.held, &seen);

            let is_limited = matches!(throttle.allowance(now), Some(Allowance::QueuePlaces(_)));
            is_limited.then(|| throttle.held_attempts())
        }
    }

    #[test]
    fn concurrency_is_limited_only_for_a_backlog_of_slow_jobs_that_has_exceeded_its_last_success() {
        assert_eq!(BUSY_POOL.limited_attempts(), Some(HeldAttempts::All));

        let quick = Rejection {
            job_millis: 149,
            ..BUSY_POOL
        };
        let stray = Rejection {
            met_by_last_success: 2,
            ..BUSY_POOL
        };
        let light = Rejection {
            waiting: 0,
            ..BUSY_POOL
        };
        assert_eq!(
            [quick, stray, light].map(Rejection::limited_attempts),
            [None; 3]
        );
    }

    #[test]
    fn own_limit_spares_first_attempts_if_the_shared_one_has() {
        let rejection = Rejection {
            held: HeldAttempts::Retries,
            ..BUSY_POOL
        };
        assert_eq!(rejection.limited_attempts(), Some(HeldAttempts::Retries));
    }
}
