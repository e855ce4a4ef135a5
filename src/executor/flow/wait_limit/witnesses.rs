//! Keeps track of an origin's backlogs, which show whether a new path shares their workers (`newcomer.rs`).

use std::time::Duration;

use super::{Ending, Queue, WAIT_TARGET, WaitLimit};

/// The witnesses say something about the receiver for one round trip after a result, and at least this long.
const RECENT_FOR: Duration = Duration::from_secs(2);
/// The weight of a success in their rate, and that of the first estimate in successes.
const RESULT_WEIGHT: f64 = 0.04;
const FIRST_ESTIMATE_WEIGHT: f64 = 4.0;

/// How the backlogs of an origin have fared lately. Times are on the monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) struct Witnesses {
    /// Until when one of them is known to wait in a queue, and how long it waits there.
    queue_until: Duration,
    pub(super) wait: Duration,
    /// The fastest success of that one.
    pub(super) job_length: Duration,
    /// The number of their successes, which wraps around.
    pub(super) successes: u32,
    /// When the latest one started and ended, and the round trip of its path.
    pub(super) last_start: Duration,
    pub(super) last_end: Duration,
    pub(super) round_trip: Duration,
    /// The weighted number of recent successes, and the weighted time that they have taken together.
    weight: f64,
    seconds: f64,
}

impl Witnesses {
    pub fn have_found_queue(&self, now: Duration) -> bool {
        now < self.queue_until
    }

    /// Returns their successes per second.
    pub(super) fn rate(&self, now: Duration) -> f64 {
        let is_recent = now < self.last_end + self.round_trip.max(RECENT_FOR);
        if !is_recent || self.seconds == 0.0 {
            return 0.0;
        }
        self.weight / self.seconds
    }

    fn record_success(&mut self, success: Ending, round_trip: Duration) {
        if self.rate(success.now) == 0.0 {
            self.weight = FIRST_ESTIMATE_WEIGHT;
            self.seconds = self.weight * round_trip.as_secs_f64() / f64::from(success.in_flight);
        } else {
            let interval = success.now.saturating_sub(self.last_end);
            self.weight = self.weight * (1.0 - RESULT_WEIGHT) + 1.0;
            self.seconds = self.seconds * (1.0 - RESULT_WEIGHT) + interval.as_secs_f64();
        }

        self.successes = self.successes.wrapping_add(1);
        self.last_start = success.started();
        self.last_end = success.now;
        self.round_trip = round_trip;
    }

    fn record_queue(&mut self, wait: Duration, round_trip: Duration, now: Duration) {
        self.queue_until = now + round_trip.max(RECENT_FOR);
        self.wait = wait;
    }
}

impl WaitLimit {
    /// Tells the origin about the success of a backlog.
    pub fn report_success(&self, witnesses: &mut Witnesses, success: Ending) {
        let round_trip = self.sampler.latency_at_recent_pace();
        let has_queue = self.queue != Queue::Unseen || self.size(success.now).is_some();
        if self.newcomer.is_some() || (!has_queue && round_trip <= WAIT_TARGET) {
            return;
        }

        witnesses.record_success(success, round_trip);
        if has_queue {
            let latency = round_trip.min(success.took);
            let wait = latency.saturating_sub(self.lowest_latency);
            witnesses.record_queue(wait, round_trip, success.now);
            witnesses.job_length = self.lowest_latency;
        }
    }

    /// The same for a timeout that nothing has overtaken.
    pub fn report_timeout(&self, witnesses: &mut Witnesses, timeout: Ending) {
        if self.limit.is_some() {
            witnesses.record_queue(timeout.took, timeout.took, timeout.now);
        }
    }
}
