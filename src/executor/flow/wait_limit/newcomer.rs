//! Keeps a second backlog from flooding a receiver in which another one has already found a queue.
//!
//! The newcomer's jobs may be much slower, and its own results would show that only after it has sent a full burst.
//! So it starts with a few deliveries, and the other backlogs of the origin serve as *witnesses*. If the newcomer
//! takes some of their workers, their rate falls, and it stays limited. Otherwise it is released. While that is
//! unclear, tasks that would be on time alone are only delayed, by less than a second.

use std::time::Duration;

use super::limit::Limit;
use super::witnesses::Witnesses;
use super::{Ending, Queue, WAIT_TARGET, WATCHED_FROM, WaitLimit};
use crate::bugs::{self, Bug};

/// A path is new if it has had no success for this long.
pub(super) const NEW_AFTER: Duration = Duration::from_secs(2);
/// The tasks of a newcomer that would be on time alone start after this long, unless the witnesses have stalled.
const PATIENCE: Duration = Duration::from_millis(800);
/// A newcomer that has tasks waiting is reviewed at least this often.
pub(in crate::executor::flow) const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// A backlog gets an ordinary limit after this long. Any other newcomer is released, as is one without a result.
const LENGTH_MAX: Duration = Duration::from_secs(15);
/// A backlog is on time alone if its last task would start within this time.
const LATENESS_MAX: Duration = Duration::from_secs(1);
/// The witnesses may keep any newcomer held once this many of its tasks are admitted or waiting.
const TASKS_MIN: usize = 10;
/// Their round trip must fit into its patience for that, or their jobs must be short and end this often a second.
const STEADY_RATE_MIN: f64 = 12.0;
/// Each review that finds them stalled holds it for this long.
const STALL_EXTENSION: Duration = Duration::from_millis(200);
/// They have stalled if they have had less than this share of at least this many expected successes.
const STALL_SHARE: f64 = 0.3;
const STALL_EXPECTED_MIN: f64 = 2.5;
/// Over all the time since its arrival, less than this share is enough, unless chance can explain it.
const LASTING_STALL_SHARE: f64 = 0.5;
/// A newcomer is judged once the witnesses should have had this many successes, and after at least this long.
const EXPECTED_MIN: f64 = 6.0;
const COUNTING_TIME_MIN: Duration = Duration::from_millis(300);
/// It is released if they have had this share of them, and their latency has risen by at most this factor.
const UNAFFECTED_SHARE: f64 = 0.8;
const UNAFFECTED_LATENCY_FACTOR: u32 = 2;
/// It shares their workers if they lack that share by this many standard deviations.
const SHARING_DEVIATIONS: f64 = 2.0;

/// How many of a newcomer's tasks wait on this node. Those of several flows are not added up.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) enum Waiting {
    Exactly(usize),
    AtLeast(usize),
}

/// What the witnesses say about a newcomer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Unclear,
    OwnWorkers,
    SharedWorkers,
}

#[derive(Debug)]
pub(super) struct Newcomer {
    size: u32,
    since: Duration,
    /// Whether it would be late without the limit too, or has clearly taken the witnesses' workers.
    is_backlog: bool,
    /// Whether it has clearly taken those workers. Later successes of the witnesses do not reset this.
    has_stalled_witnesses: bool,
    /// When its waiting tasks start if it is no backlog.
    patience_until: Duration,
    /// The state of the witnesses when it arrived.
    before: Witnesses,
    /// When their deliveries from before that had returned, and the number of their successes by then.
    counted_from: Duration,
    successes_before: u32,
}

/// Returns whether the witnesses have had too few successes for chance to explain it.
fn falls_short(count: f64, expected: f64) -> bool {
    UNAFFECTED_SHARE * expected - count > SHARING_DEVIATIONS * expected.sqrt()
}

impl Newcomer {
    /// Slow jobs end in waves, and the time between those looks like a stall. A long queue of short jobs does not.
    fn has_quick_witnesses(&self) -> bool {
        let end_steadily = self.before.job_length <= COUNTING_TIME_MIN
            && self.before.rate(self.since) >= STEADY_RATE_MIN;
        self.before.round_trip <= PATIENCE || end_steadily
    }

    /// Returns whether it stays a newcomer until the witnesses have given a verdict.
    fn is_watched(&self) -> bool {
        self.has_quick_witnesses() && !bugs::on(Bug::SlowStreamFloodsQueue)
    }

    fn ends_at(&self) -> Duration {
        if self.is_backlog || self.is_watched() || bugs::on(Bug::NewcomerOnTimeIsHeld) {
            return self.since + LENGTH_MAX;
        }
        self.patience_until.min(self.since + LENGTH_MAX)
    }

    /// Returns whether it stays held although the patience of its waiting tasks ends before the next review.
    fn has_overdue_tasks(&self, now: Duration) -> bool {
        self.is_watched() && now + REVIEW_INTERVAL >= self.patience_until
    }

    /// Makes room for `count` waiting tasks.
    fn admit(&mut self, count: usize, now: Duration) {
        self.size = self
            .size
            .saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        self.patience_until = now + PATIENCE;
    }

    /// A backlog stays held until the next review.
    pub fn limit(&self, now: Duration) -> Option<u32> {
        (self.is_backlog || now < self.ends_at()).then_some(self.size)
    }

    /// Returns whether it would be late by itself. Before its first success, `job_length` is `Duration::MAX`, so
    /// any task that does not fit into the slots counts as late.
    fn is_late_alone(&self, waiting: usize, slots: u32, job_length: Duration) -> bool {
        let last_task = u32::try_from(waiting).unwrap_or(u32::MAX);
        let rounds = last_task.saturating_add(self.size - 1) / slots.max(1);
        if bugs::on(Bug::QuickBatchTakenForBacklog) {
            return rounds > 0;
        }
        job_length.saturating_mul(rounds) > LATENESS_MAX
    }

    /// Keeps holding it for as long as its first deliveries seem to have taken most of the workers.
    fn heed_witnesses(&mut self, witnesses: &Witnesses, verdict: Verdict, now: Duration) {
        if !self.has_quick_witnesses() || bugs::on(Bug::StreamOfTasksFloodsQueue) {
            return;
        }

        let (count, expected) = self.successes_of(witnesses, now);
        if expected >= STALL_EXPECTED_MIN && count < STALL_SHARE * expected {
            self.patience_until = self.patience_until.max(now + STALL_EXTENSION);
            self.has_stalled_witnesses |= verdict == Verdict::SharedWorkers;
        }

        // The first deliveries of a stream may have slowed down even those of the witnesses that were ahead of the rest.
        let count = f64::from(witnesses.successes.wrapping_sub(self.before.successes));
        let expected = self.before.rate(self.since) * now.saturating_sub(self.since).as_secs_f64();
        self.has_stalled_witnesses |= self.is_watched()
            && count < LASTING_STALL_SHARE * expected
            && falls_short(count, expected)
            && !bugs::on(Bug::EarlyStallIgnored);
    }

    /// Returns how many successes the witnesses have had beside it, and how many their earlier rate would give.
    fn successes_of(&self, witnesses: &Witnesses, now: Duration) -> (f64, f64) {
        let count = witnesses.successes.wrapping_sub(self.successes_before);
        let elapsed = now.saturating_sub(self.counted_from);
        let expected = self.before.rate(self.since) * elapsed.as_secs_f64();
        (f64::from(count), expected)
    }

    fn judge(&mut self, witnesses: &Witnesses, now: Duration) -> Verdict {
        // The deliveries that were ahead of the newcomer's in the queue are not delayed by them.
        if witnesses.last_start < self.since {
            self.counted_from = witnesses.last_end.max(self.since);
            self.successes_before = witnesses.successes;
        }

        let (count, expected) = self.successes_of(witnesses, now);
        if expected < EXPECTED_MIN || now < self.counted_from + COUNTING_TIME_MIN {
            return Verdict::Unclear;
        }

        let latency_max = UNAFFECTED_LATENCY_FACTOR * self.before.round_trip;
        if count >= UNAFFECTED_SHARE * expected && witnesses.round_trip <= latency_max {
            Verdict::OwnWorkers
        } else if falls_short(count, expected) {
            Verdict::SharedWorkers
        } else {
            Verdict::Unclear
        }
    }

    /// Returns whether a success cannot have waited in the witnesses' queue.
    fn has_bypassed_queue(&self, success: Ending) -> bool {
        success.took < self.before.wait.max(WAIT_TARGET) / 2 && !bugs::on(Bug::QuickNewcomerIsHeld)
    }
}

impl WaitLimit {
    /// Holds a path that is new at the deliveries that it has in flight, because other backlogs have found a queue.
    pub fn arrive_beside(&mut self, witnesses: &Witnesses, in_flight: u32, now: Duration) {
        if in_flight as usize <= WATCHED_FROM {
            return;
        }

        let is_new = std::mem::take(&mut self.is_new) && self.limit.is_none();
        if !is_new || bugs::on(Bug::NewcomerFloodsQueue) {
            return;
        }

        self.newcomer = Some(Box::new(Newcomer {
            size: in_flight,
            since: now,
            is_backlog: false,
            has_stalled_witnesses: false,
            patience_until: now + PATIENCE,
            before: *witnesses,
            counted_from: now,
            successes_before: witnesses.successes,
        }));
    }

    /// Decides about a newcomer that has tasks `waiting`. `slots` is the most that it could have in flight.
    pub fn review(&mut self, witnesses: &Witnesses, waiting: Waiting, slots: u32, now: Duration) {
        self.newcomer
            .take_if(|newcomer| newcomer.limit(now).is_none());
        let Some(newcomer) = &mut self.newcomer else {
            return;
        };

        let verdict = newcomer.judge(witnesses, now);
        if verdict == Verdict::OwnWorkers && !bugs::on(Bug::NewcomerIsNeverReleased) {
            self.newcomer = None;
            return;
        }

        let (Waiting::Exactly(count) | Waiting::AtLeast(count)) = waiting;
        if count + newcomer.size as usize >= TASKS_MIN {
            newcomer.heed_witnesses(witnesses, verdict, now);
        }
        newcomer.is_backlog = newcomer.has_stalled_witnesses
            || newcomer.is_late_alone(count, slots, self.lowest_latency);
        if !newcomer.is_backlog {
            if newcomer.has_overdue_tasks(now) {
                match waiting {
                    Waiting::Exactly(count) => newcomer.admit(count, now),
                    // Only a release is sure to let all of them start.
                    Waiting::AtLeast(_) => self.newcomer = None,
                }
            }
            return;
        }

        // The ordinary limit needs to know how long the jobs take, or it would believe them to be stuck.
        let round_trip = self.sampler.latency_at_recent_pace();
        let has_result = !round_trip.is_zero();
        let is_sharing =
            has_result && (verdict == Verdict::SharedWorkers || newcomer.has_stalled_witnesses);
        if !is_sharing && now < newcomer.ends_at() {
            return;
        }

        if has_result {
            let mut limit = Limit::new(newcomer.size, round_trip, now);
            limit.initial_size = slots;
            self.limit = Some(limit);
            self.queue = Queue::Proven;
            self.round_trip = round_trip;
        }
        self.newcomer = None;
    }

    /// Releases a newcomer that has not slowed down the witnesses, even if none of its tasks waits. Otherwise it would be
    /// blamed for whatever slows them down later.
    pub fn release_if_unrelated(&mut self, witnesses: &Witnesses, now: Duration) {
        self.newcomer.take_if(|newcomer| {
            newcomer.judge(witnesses, now) == Verdict::OwnWorkers
                && !bugs::on(Bug::NewcomerBlamedForLaterSlowdown)
                && !bugs::on(Bug::NewcomerIsNeverReleased)
        });
    }

    /// Ends the hold without a verdict, for when no other backlog is left to give one.
    pub fn release_newcomer(&mut self) {
        self.newcomer = None;
    }

    /// Releases a newcomer after a success, unless it is still held and the success may have waited in the queue.
    pub(super) fn review_success(&mut self, success: Ending) {
        self.is_new = false;
        self.newcomer.take_if(|newcomer| {
            !(success.is_late || newcomer.is_watched())
                || newcomer.limit(success.now).is_none()
                || newcomer.has_bypassed_queue(success)
        });
    }
}
