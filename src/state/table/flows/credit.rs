//! How many attempts a flow may have triggered but not started: its *window*. Its *credit* is the
//! unused part.
//!
//! The window needs no feedback from the executor. If a receiver is down, a limit is reached or a
//! queue has no workers, the attempts do not start, so the window stays full and the rest of the
//! backlog stays on disk.
//!
//! Windows shrink as [`TRIGGERED_BUDGET`] fills up, and one application can take at most half of it.
//! A flow that keeps draining its window gets a larger one regardless. Buckets get less.

use super::{Flow, FlowTable};
use crate::bugs::{self, Bug};
use crate::capacity::Capacity;
use crate::model::limits::{FLOW_WINDOW_MAX, TRIGGERED_BUDGET};
use crate::model::{Rate, Span, Time};

pub(super) const WINDOW_MAX: Capacity = Capacity::new("flow window", FLOW_WINDOW_MAX, 1..=32);
pub(super) const BUDGET: Capacity = Capacity::new("triggered budget", TRIGGERED_BUDGET, 2..=64);
/// The smallest window of an ordinary flow while fewer than twice [`TRIGGERED_BUDGET`] attempts are triggered.
/// Beyond that it is 1.
const WINDOW_MIN: usize = 16;
/// One backlog can fill all buckets of its class (`buckets.rs`). A bucket therefore does not count this
/// fraction of the budget as free.
const KEPT_FROM_BUCKETS_DIVISOR: usize = 4;
/// It still gets this fraction of what is free, or this window.
const BUCKET_SHARE_MIN_DIVISOR: usize = 128;
const BUCKET_WINDOW_MIN: usize = 2;
/// The most that a bucket can earn, unless its share of the budget is larger.
const BUCKET_EARNED_MAX: usize = 32;
/// The most that a flow can earn while twice [`TRIGGERED_BUDGET`] attempts are triggered.
const EARNED_MAX_WHEN_FULL: usize = 64;
/// A flow that gets credit back within this time doubles its window.
const QUICK_DRAIN: Span = Span::seconds(2);
/// An earned window lapses if the flow has not filled it for this long.
const EARNED_LIFETIME: Span = Span::seconds(10);
/// A rate-limited flow's window covers this much time at its rate.
const RATE_COVER: Span = Span::seconds(2);
/// The number of failures in a row that a flow may have after a success without counting as failing.
const FAILURES_TOLERATED: u8 = 3;

/// How a flow's latest attempts have ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentFailures {
    /// Whether the last attempt has failed, and none has succeeded shortly before.
    pub is_failing: bool,
    /// How many more attempts may fail before the flow counts as failing.
    tolerated: u8,
}

/// What the leader has observed about a flow's credit. Not replicated.
#[derive(Debug, Default)]
pub(crate) struct CreditHistory {
    earned: usize,
    /// The flow's load and the time, while it is out of credit.
    exhausted: Option<(usize, Time)>,
    is_paused: bool,
    /// Whether the flow takes its next turn after the flows that are on time.
    pub is_behind: bool,
    pub failures: RecentFailures,
    /// The tasks that were due by this time had to wait for credit or for their turn.
    pub limited_until: Time,
    /// The tasks that were due by this time had to wait for the end of a pause.
    pub paused_until: Time,
    /// The delay before the flow is looked at again, while it waits for other flows.
    pub recheck_delay: Span,
    /// When the flow became active, or one of its attempts last ended.
    pub last_progress: Time,
}

impl CreditHistory {
    pub fn on_exhausted(&mut self, load: usize, now: Time) {
        self.exhausted = Some((load, now));
    }

    pub fn on_attempt_end(&mut self, failed: bool) {
        let failures = &mut self.failures;
        failures.is_failing = failed && failures.tolerated == 0;
        failures.tolerated = if failed {
            failures.tolerated.saturating_sub(1)
        } else {
            FAILURES_TOLERATED
        };
    }

    pub fn on_paused(&mut self) {
        self.is_paused = true;
    }

    /// Called whenever it is the flow's turn.
    pub fn on_turn(&mut self, load: usize, now: Time) {
        if std::mem::take(&mut self.is_paused) {
            self.paused_until = now;
        }
        match self.exhausted.take() {
            Some((before, since)) => {
                self.limited_until = now;
                self.earned = if load < before && now.since(since) <= QUICK_DRAIN {
                    (2 * before).min(WINDOW_MAX.get())
                } else {
                    self.earned / 2
                };
            }
            None if now.since(self.limited_until) > EARNED_LIFETIME => self.earned = 0,
            None => {}
        }
    }
}

impl FlowTable {
    /// Returns a flow's window. Deterministic.
    pub fn window(&self, flow: &Flow) -> usize {
        // One backlog can fill all buckets of its class, so under a rate each must earn its part.
        if self.is_bucket(flow) && self.window_max(flow) < WINDOW_MAX.get() {
            return self.share_of_budget(flow).min(BUCKET_WINDOW_MIN);
        }
        self.share_of_budget(flow).min(self.window_max(flow))
    }

    fn share_of_budget(&self, flow: &Flow) -> usize {
        let of_app = self.triggered_by_app.get(&flow.descriptor.group.app);
        let used = self.triggered + of_app.copied().unwrap_or(0);
        let free = BUDGET.get().saturating_sub(used);

        if self.is_full() {
            1
        } else if self.is_bucket(flow) && !bugs::on(Bug::BucketsTakeAllCredit) {
            let spare = free.saturating_sub(BUDGET.get() / KEPT_FROM_BUCKETS_DIVISOR);
            let least = free / BUCKET_SHARE_MIN_DIVISOR;
            (spare / 2).max(least).max(BUCKET_WINDOW_MIN)
        } else {
            (free / 2).max(WINDOW_MIN)
        }
    }

    /// Returns a flow's window including what it has earned. For the leader only.
    pub fn earned_window(&self, flow: &Flow) -> usize {
        let mut earned = flow.history.earned;
        if self.is_full() {
            earned = earned.min(EARNED_MAX_WHEN_FULL);
        }
        if self.is_bucket(flow) {
            earned = earned.min(self.share_of_budget(flow).max(BUCKET_EARNED_MAX));
        }

        self.window(flow).max(earned).min(self.window_max(flow))
    }

    fn is_full(&self) -> bool {
        self.triggered >= 2 * BUDGET.get()
    }

    pub(super) fn window_max(&self, flow: &Flow) -> usize {
        if flow.is_ordered() {
            return 1;
        }
        let key = &flow.descriptor.group;
        let endpoint = key.endpoint();
        let Some(endpoint) = endpoint.and_then(|name| self.policies.endpoint(&key.app, name))
        else {
            return WINDOW_MAX.get();
        };
        let burst = endpoint.policy.burst.unwrap_or(0) as usize;
        let covered = |rate: Rate| {
            (u64::from(rate.count) * RATE_COVER.0 / rate.per.0) as usize + burst + WINDOW_MIN
        };
        (endpoint.policy.rate)
            .map_or(usize::MAX, covered)
            .min(WINDOW_MAX.get())
    }
}
