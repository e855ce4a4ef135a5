//! Recognises a queue in which only some of a path's requests wait.
//!
//! A load balancer that uses its backends in turn sends the weakest one more than it can serve. Nearly all of a
//! backlog's requests in flight end up in the queue of that backend, while the others answer at once. That looks
//! much like a mix of short and long jobs, or like tasks that hang. But the requests that leave a queue one after
//! the other have waited about equally long, and those of a growing queue succeed ever later before they time out.

use std::time::Duration;

use super::WAIT_MAX;
use crate::bugs::{self, Bug};

/// A queue shows in this many slow successes in a row that each take about as long as the one before.
const RUN_LENGTH: u32 = 8;
/// They must have been overtaken by this many successes that took less than half as long.
const OVERTAKERS_MIN: u32 = 2;
/// Their starts must be this far apart, because the jobs of a burst end in the order of their lengths anyway.
const START_SPREAD_MIN: Duration = Duration::from_millis(500);
/// The latencies may differ by a fifth, but not by more than this or a twentieth, whichever is longer.
const JITTER: Duration = Duration::from_millis(400);
/// A queue counts as present for this many of its latencies after it has shown.
const PRESENT_FOR_ROUNDS: u32 = 2;
/// The backends count as unequal for this long, plus this many of those latencies.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);
const REMEMBERED_FOR_ROUNDS: u32 = 4;
/// A queue has outgrown the timeout if the successes in its second half were this many ahead of the timeouts,
/// and no longer are. Their lead counts only up to the maximum.
const LEAD_MIN: u32 = 8;
const LEAD_MAX: u32 = 16;
/// Timeouts are frequent above this share, in which each result has the given weight.
const TIMEOUT_SHARE_MIN: f64 = 0.15;
const RESULT_WEIGHT: f64 = 0.05;

/// Slow successes with similar latencies, and the quick ones between them.
#[derive(Debug, Default)]
struct Run {
    /// The number of slow successes after the first.
    length: u32,
    first_start: Duration,
    latency: Duration,
    last_end: Duration,
    slow_time: Duration,
    overtakers: u32,
    quick_time: Duration,
}

impl Run {
    /// Records a success, and returns whether it has left a queue that other requests avoid.
    fn add(&mut self, took: Duration, now: Duration) -> bool {
        let is_current = now < self.last_end + self.latency;
        if is_current && took < self.latency / 2 {
            self.overtakers = self.overtakers.saturating_add(1);
            self.quick_time += took;
            return false;
        }

        let started = now.saturating_sub(took);
        let tolerance = JITTER.clamp(self.latency / 20, self.latency / 5);
        let is_similar =
            took.abs_diff(self.latency) <= tolerance || bugs::on(Bug::VariedJobsTakenForQueue);
        if is_current && is_similar {
            self.length = self.length.saturating_add(1);
        } else {
            *self = Run {
                first_start: started,
                ..Run::default()
            };
        }

        self.latency = took;
        self.last_end = now;
        self.slow_time += took;

        self.length >= RUN_LENGTH
            && took > WAIT_MAX
            && self.overtakers >= OVERTAKERS_MIN
            && self.slow_time > self.quick_time
            && started > self.first_start + START_SPREAD_MIN
    }
}

/// What one path has seen of such a queue. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct SlowBackend {
    run: Run,
    has_queue_until: Duration,
    suspected_until: Duration,
    /// Until when its queue may be longer than the timeout.
    explains_timeouts_until: Duration,
    /// By how many the successes that took over half of their timeout have lately outnumbered the timeouts.
    lead: u32,
    has_led: bool,
    timeout_share: f64,
}

impl SlowBackend {
    pub fn has_queue(&self, now: Duration) -> bool {
        now < self.has_queue_until
    }

    /// Returns whether the backend has lately had a queue.
    pub fn is_suspected(&self, now: Duration) -> bool {
        now < self.suspected_until
    }

    /// Jobs that are merely slow also time out, but more of them succeed shortly before that.
    pub fn are_timeouts_frequent(&self) -> bool {
        self.timeout_share > TIMEOUT_SHARE_MIN && self.lead == 0
    }

    pub fn explains_timeouts(&self, now: Duration) -> bool {
        now < self.explains_timeouts_until
    }

    /// Takes note of a sign that requests wait this long for the backend.
    fn suspect(&mut self, latency: Duration, now: Duration) {
        let until = now + REMEMBERED_FOR + REMEMBERED_FOR_ROUNDS * latency;
        self.suspected_until = self.suspected_until.max(until);
    }

    /// The same, if that wait is close to the timeout.
    pub fn suspect_of_timeouts(&mut self, latency: Duration, now: Duration) {
        self.suspect(latency, now);
        self.explains_timeouts_until = self.suspected_until;
    }

    /// Takes note that a lower concurrency has not shortened the wait.
    pub fn clear_of_timeouts(&mut self) {
        self.explains_timeouts_until = Duration::ZERO;
    }

    pub fn on_success(&mut self, took: Duration, timeout: Duration, now: Duration) {
        self.timeout_share *= 1.0 - RESULT_WEIGHT;

        let is_near_timeout = took > timeout / 2;
        if is_near_timeout {
            self.lead = LEAD_MAX.min(self.lead + 1);
            self.has_led |= self.lead >= LEAD_MIN;
        }

        if self.run.add(took, now) && !bugs::on(Bug::QuickBackendHidesQueue) {
            self.has_queue_until = now + PRESENT_FOR_ROUNDS * took;
            if is_near_timeout {
                self.suspect_of_timeouts(took, now);
            } else {
                self.suspect(took, now);
            }
        }
    }

    pub fn on_timeout(&mut self, now: Duration) {
        self.timeout_share += RESULT_WEIGHT * (1.0 - self.timeout_share);
        self.lead = self.lead.saturating_sub(1);

        if self.lead == 0 && std::mem::take(&mut self.has_led) {
            self.suspect_of_timeouts(Duration::ZERO, now);
        }
    }
}
