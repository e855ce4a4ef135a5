//! Decides which kinds of attempt a throttle holds.
//!
//! A receiver that has lost some of its backends fails the same share of requests at any rate, so
//! holding them only adds delay. An attempt waits for such errors only if its task would die of them,
//! or if there are too many to be explained that way.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// The number of recent results that show whether a throttle helps.
const SAMPLE_SIZE: u32 = u16::BITS;
/// With this many successes among them, the receiver is neither down nor relieved.
const MIXED_SUCCESSES: RangeInclusive<u32> = 4..=10;
/// With this many, the throttle has helped. For a while, a release then takes more errors than successes,
/// because a rate that swings around the receiver's limit would sooner or later look mixed.
const RELIEVED_SUCCESSES: u32 = 13;
const TRUSTED_FOR: Duration = Duration::from_secs(20);

/// Last retries are always covered.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    first_attempts: bool,
    only_attempts: bool,
    retries: bool,
    /// One bit for each recent result of a held attempt, which is set for a success.
    results: u16,
    result_count: u32,
    trusted_until: Duration,
}

impl Coverage {
    pub fn includes(&self, kind: AttemptKind) -> bool {
        match kind {
            AttemptKind::First => self.first_attempts,
            AttemptKind::Only => self.only_attempts,
            AttemptKind::Retry => self.retries,
            AttemptKind::LastRetry => true,
        }
    }

    pub fn add_retries(&mut self) {
        self.retries = true;
    }

    pub fn add_all(&mut self) {
        self.first_attempts = true;
        self.only_attempts = true;
        self.retries = true;
    }

    /// Records the result of a held attempt.
    pub fn record(&mut self, signal: Signal, now: Duration) {
        if matches!(signal, Signal::Success | Signal::Unavailable) {
            self.results = (self.results << 1) | u16::from(signal == Signal::Success);
            self.result_count = SAMPLE_SIZE.min(self.result_count + 1);

            let has_helped = self.results.count_ones() >= RELIEVED_SUCCESSES
                && !bugs::on(Bug::HelpfulThrottleReleased);
            if has_helped {
                self.trusted_until = now + TRUSTED_FOR;
            }
        } else if signal.is_overload() {
            self.result_count = 0;
        }
    }

    /// Returns whether tasks with attempts to spare are held, although many fail all the same.
    pub fn holds_in_vain(&self, now: Duration) -> bool {
        let successes = self.results.count_ones();
        let is_trusted = now < self.trusted_until && successes >= SAMPLE_SIZE / 2;

        self.retries
            && self.result_count == SAMPLE_SIZE
            && !is_trusted
            && MIXED_SUCCESSES.contains(&successes)
            && !bugs::on(Bug::PartialRecoveryIgnored)
    }

    /// Stops covering the tasks that have attempts to spare.
    pub fn keep_last_attempts(&mut self) {
        *self = Coverage {
            only_attempts: self.only_attempts,
            ..Coverage::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the coverage of a throttle that has helped, and has then met `errors` in a row.
    fn after_errors(errors: u32) -> Coverage {
        let mut coverage = Coverage::default();
        coverage.add_all();

        (0..SAMPLE_SIZE).for_each(|_| coverage.record(Signal::Success, Duration::ZERO));
        (0..errors).for_each(|_| coverage.record(Signal::Unavailable, Duration::ZERO));
        coverage
    }

    #[test]
    fn helpful_throttle_is_trusted_for_20_seconds_unless_most_requests_fail() {
        assert!(!after_errors(8).holds_in_vain(Duration::from_secs(19)));
        assert!(after_errors(8).holds_in_vain(Duration::from_secs(20)));
        assert!(after_errors(9).holds_in_vain(Duration::ZERO));
    }
}
