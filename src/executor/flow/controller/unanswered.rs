//! Tells probes that are long jobs from probes that are about to fail.
//!
//! A long job cannot report that its receiver has recovered until it ends. That it has outlasted
//! the failures is the only early sign.

use std::time::Duration;

use super::{Observation, PROBE_PATIENCE};
use crate::bugs::{self, Bug};

/// The probes that have started since the last failure.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unanswered {
    /// The start of the first.
    pub since: Option<Duration>,
    /// A probe that runs for this long is unlike those that have failed.
    patience: Duration,
}

impl Unanswered {
    pub fn on_start(&mut self, now: Duration) {
        self.since.get_or_insert(now);
    }

    pub fn on_failure(&mut self, took: Duration) {
        self.since = None;
        self.patience = self.patience.max(PROBE_PATIENCE).max(2 * took);
    }

    /// Returns whether they are already taken for long jobs, and this failure was too quick to be one.
    pub fn outlasts(self, failure: &Observation) -> bool {
        2 * failure.took < self.patience
            && self
                .long_jobs_from()
                .is_some_and(|from| from <= failure.now)
    }

    pub fn follows_failure(self) -> bool {
        !self.patience.is_zero()
    }

    /// Returns the time from which they are taken for long jobs.
    pub fn long_jobs_from(self) -> Option<Duration> {
        if bugs::on(Bug::LongProbesStaySpaced) && self.follows_failure() {
            return None;
        }
        Some(self.since? + self.patience)
    }
}
