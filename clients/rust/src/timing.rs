//! Deadlines and backoff.

use std::time::Duration;

use tokio::time::Instant;

/// The longest wait, retry delay or snooze. It fits any clock, and the server accepts it.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Returns the time after `delay`, which may be as long as `Duration::MAX`.
pub(crate) fn after(delay: Duration) -> Instant {
    Instant::now() + delay.min(DELAY_MAX)
}

/// Returns the delay after this many failures in a row: exponential, with jitter.
pub(crate) fn backoff(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    let longest = BACKOFF_MIN.saturating_mul(factor).min(BACKOFF_MAX);
    longest.mul_f64(0.5 + fastrand::f64() / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_stays_within_its_bounds() {
        assert!((BACKOFF_MIN / 2..=BACKOFF_MIN).contains(&backoff(1)));
        assert!((BACKOFF_MAX / 2..=BACKOFF_MAX).contains(&backoff(u32::MAX)));
    }
}
