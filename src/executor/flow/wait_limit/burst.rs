//! Keeps a burst from being topped up while the receiver's queue is longer than the timeout.
//!
//! The first timeout comes too late for that: by then each success has been replaced by a request that will
//! time out too. But the pace of the first successes already shows how many requests can be served in time.
//! If the jobs merely differ in length, that pace soon rises, or a later request overtakes the burst.

use std::time::Duration;

use super::Ending;
use crate::bugs::{self, Bug};

/// The share of the timeout that a new request may be expected to wait.
const TIMEOUT_SHARE: f64 = 0.6;
/// The deliveries of a burst start within this time of the one that succeeds first.
const START_SPREAD_MAX: Duration = Duration::from_millis(400);
/// Fewer deliveries in flight are no burst.
const SIZE_MIN: u32 = 16;
/// This many successes are replaced all the same, so that a later request can overtake the burst.
const PROBES: u32 = 2;
/// Jobs that take more than the timeout divided by this leave no time to tell a queue from their own length.
const SLOW_JOB_DIVISOR: u32 = 4;

/// The deliveries that a path has started together, before any of them succeeded.
#[derive(Debug, Default)]
pub(super) struct Burst {
    /// When its first success started, unless the burst is over.
    started: Option<Duration>,
    /// The number of deliveries in flight at that success.
    pub size: u32,
    successes: u32,
    last_success: Duration,
    limit: u32,
    /// The limit ends then, unless another success renews it.
    pub limited_until: Duration,
}

impl Burst {
    pub fn limit(&self, now: Duration) -> Option<u32> {
        (now < self.limited_until && self.limit < self.size).then_some(self.limit)
    }

    pub fn on_success(&mut self, success: Ending, timeout: Duration) {
        let Ending {
            took,
            in_flight,
            now,
            ..
        } = success;
        let started = success.started();
        let is_first = self.last_success <= started;
        self.last_success = now;
        self.limited_until = now;

        if is_first && in_flight >= SIZE_MIN && took <= timeout / SLOW_JOB_DIVISOR {
            self.started = Some(started);
            self.size = in_flight;
            self.successes = 0;
        }
        self.started
            .take_if(|first| first.abs_diff(started) > START_SPREAD_MAX);
        if self.started.is_none() || bugs::on(Bug::BurstToppedUpPastTimeout) {
            return;
        }

        self.successes += 1;
        if self.successes <= PROBES {
            return;
        }

        let rounds = timeout.div_duration_f64(took) * TIMEOUT_SHARE;
        self.limit = (f64::from(self.successes) * rounds) as u32;
        self.limited_until = now + took / 2;
    }
}
