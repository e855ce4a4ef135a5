//! Decides which kinds of attempt a throttle holds.
//!
//! A receiver that has lost some of its backends fails the same share of requests at any rate, so
//! holding them only adds delay. An attempt waits for such errors only if its task would die of them,
//! or if there are too many to be explained that way.

use std::ops::RangeInclusive;

use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;

/// The number of recent results that show whether a throttle helps.
const SAMPLE_SIZE: u32 = u16::BITS;
/// With this many successes among them, the receiver is neither down nor relieved.
const MIXED_SUCCESSES: RangeInclusive<u32> = 4..=10;
/// With this many, the throttle has helped. It is then trusted for the next few samples, in which a
/// rate that swings around the receiver's limit would sooner or later look mixed.
const RELIEVED_SUCCESSES: u32 = 13;
const TRUSTED_RESULTS: u32 = 4 * SAMPLE_SIZE;

/// Last retries are always covered.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    first_attempts: bool,
    only_attempts: bool,
    retries: bool,
    /// One bit for each recent result of a held attempt, which is set for a success.
    results: u16,
    result_count: u32,
    /// For how many more results the throttle is trusted.
    trusted_for: u32,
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
    pub fn record(&mut self, signal: Signal) {
        if matches!(signal, Signal::Success | Signal::Unavailable) {
            self.results = (self.results << 1) | u16::from(signal == Signal::Success);
            self.result_count = SAMPLE_SIZE.min(self.result_count + 1);

            let has_helped = self.results.count_ones() >= RELIEVED_SUCCESSES
                && !bugs::on(Bug::HelpfulThrottleReleased);
            self.trusted_for = if has_helped {
                TRUSTED_RESULTS
            } else {
                self.trusted_for.saturating_sub(1)
            };
        } else if signal.is_overload() {
            self.result_count = 0;
        }
    }

    /// Returns whether tasks with attempts to spare are held, although many fail all the same.
    pub fn holds_in_vain(&self) -> bool {
        self.retries
            && self.result_count == SAMPLE_SIZE
            && self.trusted_for == 0
            && MIXED_SUCCESSES.contains(&self.results.count_ones())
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
