//! Decides which deliveries of a path's keys may start although its limit is reached.
//!
//! Keys differ in how long their jobs take, so a path's latency can rise without any queue. A backlog loses little
//! by such a mistaken cut, but a key that is on time would become late. Its tasks are therefore *exempt*: they
//! neither wait for the limit nor count against it, until the key itself shows that it has met the queue.

use std::time::Duration;

use super::guests::UsualLatency;
use super::{Queue, WAIT_MAX, WaitLimit};
use crate::bugs::{self, Bug};

/// A task is on time until this long after it was due.
const ON_TIME_FOR: Duration = Duration::from_secs(1);
/// A key is not exempt for this long after one of its requests has timed out.
const TIMEOUT_COUNTS_FOR: Duration = Duration::from_secs(30);
/// Keys with nothing in flight may pass the limit this many times in each round trip, and at least this often.
const PASSES_PER_ROUND: u32 = 2;
const PASS_INTERVAL_MAX: Duration = Duration::from_millis(300);
/// Tasks of keys that are untried or have slowed down are exempt only while there have been fewer than this many.
/// Otherwise a mailing with a key for each task would have no limit.
const DOUBTFUL_TASKS_MAX: u32 = 32;
/// One of those tasks is forgotten in each such interval, and at most this many are remembered.
const DOUBTFUL_INTERVAL: Duration = Duration::from_millis(300);
const DOUBTFUL_REMEMBERED: u32 = 2 * DOUBTFUL_TASKS_MAX;
/// The queue is *common* to all keys once this many of the last 16 successes were slow for their key. That lasts for
/// this long, or until this long after the limit has ended.
const COMMON_SLOW_SUCCESSES: u32 = 12;
const COMMON_FOR: Duration = Duration::from_secs(30);

/// Compares the latency of a key with its own from before its path showed a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) struct KeyLatency {
    usual: UsualLatency,
    pub has_risen: bool,
    /// Whether it has had a success before that, or a quick one, so that its usual latency includes no queue.
    pub is_known: bool,
}

impl KeyLatency {
    /// Records a success. The deliveries that a key starts before its first success always count as usual.
    pub fn record(&mut self, took: Duration, is_among_first: bool, limit: Option<&WaitLimit>) {
        let is_before_sign = limit.is_none_or(|limit| limit.queue == Queue::Unseen);
        if is_among_first || is_before_sign {
            self.usual.record(took);
        }
        self.is_known |= is_before_sign || took <= WAIT_MAX;

        let usual = self.usual.upper_bound();
        self.has_risen = usual.is_some_and(|usual| took > usual + WAIT_MAX);
    }
}

/// What is known about a key whose next task is about to start. Times are on the monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) struct KeyRecord {
    /// How long ago that task was due.
    pub lateness: Duration,
    pub is_idle: bool,
    /// Whether any of its deliveries has ended.
    pub is_tried: bool,
    pub is_latency_known: bool,
    pub has_slowed: bool,
    pub last_timeout: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Passes {
    /// When a delivery that is not exempt last started although the limit was reached.
    pub last_pass: Duration,
    /// When all tasks of doubtful keys will have been forgotten.
    doubtful_until: Duration,
    /// One bit for each of the last successes, which is set if it was slow for its key.
    slow_successes: u16,
    common_until: Duration,
}

impl WaitLimit {
    /// Returns when a key that has nothing in flight may pass the limit without being exempt.
    pub fn next_pass(&self) -> Duration {
        let last_pass = self.passes.last_pass;
        if self.round_trip.is_zero() {
            return last_pass + PASS_INTERVAL_MAX;
        }
        last_pass + PASS_INTERVAL_MAX.min(self.round_trip / PASSES_PER_ROUND)
    }

    pub fn exempts(&self, key: KeyRecord, now: Duration) -> bool {
        // All tasks of a newcomer are on time at first, and its own rules release it if they would stay so.
        if key.lateness > ON_TIME_FOR || self.is_newcomer() || bugs::on(Bug::PunctualKeyIsLimited) {
            return false;
        }

        let has_timed_out = Some(now) < key.last_timeout.map(|at| at + TIMEOUT_COUNTS_FOR);
        if has_timed_out {
            return false;
        }

        // A stream of new keys may be what makes the latency rise, and would hide the effect of a cut.
        if now < self.rising_until && !key.is_latency_known {
            return false;
        }

        if key.has_slowed && now < self.passes.common_until {
            return false;
        }

        let remembered = self.passes.doubtful_until.saturating_sub(now);
        !self.is_doubtful(key, now) || remembered <= (DOUBTFUL_TASKS_MAX - 1) * DOUBTFUL_INTERVAL
    }

    fn is_doubtful(&self, key: KeyRecord, now: Duration) -> bool {
        // Until a queue is proven, a new key counts once, so that a slow one cannot use up what the others need.
        let is_new = !key.is_tried && (key.is_idle || self.queue == Queue::Proven);

        (is_new && !bugs::on(Bug::EveryNewKeyIsExempt))
            || key.has_slowed
            || now < self.passes.common_until
    }

    /// Records the first success of a key. Its jobs may just be slow, but not those of one new key after another.
    pub fn on_first_success_of_key(&mut self, took: Duration, now: Duration) {
        if self.queue != Queue::Unseen {
            let has_waited = took.saturating_sub(self.lowest_latency) > WAIT_MAX;
            self.on_success_of_key(has_waited, now);
        }
    }

    /// Records a success of a key that has had earlier ones to compare it with.
    pub fn on_success_of_key(&mut self, has_slowed: bool, now: Duration) {
        let passes = &mut self.passes;
        passes.slow_successes = passes.slow_successes << 1 | u16::from(has_slowed);

        let are_most_slow = passes.slow_successes.count_ones() >= COMMON_SLOW_SUCCESSES;
        let is_still_limited = now < passes.common_until && self.limit.is_some();
        if (are_most_slow || is_still_limited) && !bugs::on(Bug::CommonQueueSparesKeys) {
            passes.common_until = now + COMMON_FOR;
        }
    }

    /// Records the start of a key's delivery beside this many that count against the limit. Returns whether it is
    /// exempt.
    pub fn on_start_of_key(&mut self, key: KeyRecord, counted: usize, now: Duration) -> bool {
        let is_exempt = self.is_reached(counted, now) && self.exempts(key, now);

        // Idle keys also count without an exemption, so that a mailing to many has none left at its first cut.
        if self.is_doubtful(key, now) && (is_exempt || key.is_idle) {
            let until = self.passes.doubtful_until.max(now) + DOUBTFUL_INTERVAL;
            self.passes.doubtful_until = until.min(now + DOUBTFUL_REMEMBERED * DOUBTFUL_INTERVAL);
        }
        is_exempt
    }
}
