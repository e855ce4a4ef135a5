//! Notices that a path's deliveries have become slower than any of its first ones.

use std::time::Duration;

use super::{Ending, WAIT_TARGET};

/// The number of deliveries that the later ones are compared with.
const REFERENCE_SIZE: u32 = 24;
/// A success is an outlier if it takes this multiple of the slowest of those, plus the target for a wait.
const OUTLIER_FACTOR: f64 = 1.3;
/// It counts only if the reference has been under way for this multiple of its latency.
const REFERENCE_AGE_FACTOR: f64 = 1.1;
/// This many outliers show a rise. Any other success cancels this share of one.
const OUTLIERS_MIN: f64 = 3.0;
const CANCELLED_SHARE: f64 = 0.15;

/// Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Rise {
    /// How many deliveries of the reference have started, and when the latest did.
    reference_size: u32,
    reference_start: Duration,
    slowest: Option<Duration>,
    outliers: f64,
}

impl Rise {
    pub fn on_start(&mut self, now: Duration) {
        if self.reference_size < REFERENCE_SIZE {
            self.reference_size += 1;
            self.reference_start = now;
        }
    }

    /// Starts again, and counts only what is clearly slower than this.
    pub fn compare_with(&mut self, slowest: Duration) {
        self.slowest = Some(slowest);
        self.outliers = 0.0;
    }

    /// Records a success, and returns whether there have lately been many outliers.
    pub fn shows_queue(&mut self, success: Ending) -> bool {
        if self.reference_size < REFERENCE_SIZE || success.started() <= self.reference_start {
            self.slowest = self.slowest.max(Some(success.took));
            return false;
        }
        let Some(slowest) = self.slowest else {
            return false;
        };

        // Equally slow deliveries of the reference may still be in flight.
        let reference_age = success.now.saturating_sub(self.reference_start);
        if reference_age.as_secs_f64() < REFERENCE_AGE_FACTOR * success.took.as_secs_f64() {
            return false;
        }

        let excess = success.took.saturating_sub(WAIT_TARGET);
        if excess.as_secs_f64() > OUTLIER_FACTOR * slowest.as_secs_f64() {
            self.outliers += 1.0;
        } else {
            self.outliers = (self.outliers - CANCELLED_SHARE).max(0.0);
        }
        self.outliers >= OUTLIERS_MIN
    }
}
