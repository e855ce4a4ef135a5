//! The system clock, with protection against wall-clock jumps. No other code reads the real clock.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use crate::bugs::{self, Bug};
use crate::model::{Clock, Time};

/// A wall-clock change of more than this, relative to the monotonic clock, counts as a jump.
const JUMP_THRESHOLD_US: u64 = 500_000;
/// How long a jump must persist before it is accepted. Until then wall time is extrapolated from
/// the monotonic clock, which gives other nodes time to detect the skew.
const ACCEPT_JUMP_AFTER: Duration = Duration::from_secs(3);
/// Readings that have drifted by no more than this from the last accepted one bypass the filter and its lock.
const UNFILTERED_DRIFT_US: u64 = 1_000;

/// The system's wall and monotonic clocks.
///
/// A wall-clock jump is accepted only after a delay, so that a clock that is suddenly an hour ahead
/// does not fire tasks early. A single node accepts it eventually, because it has no peers to
/// compare with.
pub struct SystemClock {
    /// `None` for the system's clocks.
    source: Option<ClockSource>,
    jump: Mutex<JumpFilter>,
    /// A copy of [`JumpFilter::accepted_offset_us`].
    accepted_offset_us: AtomicI64,
}

/// Reads the raw clocks: wall time in microseconds since the Unix epoch, and monotonic time.
type ClockSource = Box<dyn Fn() -> (u64, Duration) + Send + Sync>;

/// The last consistent pair of wall and monotonic readings, and when the current jump began.
struct JumpFilter {
    wall_us: u64,
    monotonic: Duration,
    jumped_at: Option<Duration>,
}

impl Default for SystemClock {
    fn default() -> SystemClock {
        SystemClock::new(None)
    }
}

impl SystemClock {
    /// Creates a clock from a custom source of wall time (µs) and monotonic time, for simulation.
    pub fn of(read: impl Fn() -> (u64, Duration) + Send + Sync + 'static) -> SystemClock {
        SystemClock::new(Some(Box::new(read)))
    }

    fn new(source: Option<ClockSource>) -> SystemClock {
        let (wall_us, monotonic) = read_both(source.as_ref());
        let filter = JumpFilter {
            wall_us,
            monotonic,
            jumped_at: None,
        };

        SystemClock {
            source,
            accepted_offset_us: filter.accepted_offset_us().into(),
            jump: Mutex::new(filter),
        }
    }

    fn read(&self) -> (u64, Duration) {
        read_both(self.source.as_ref())
    }
}

/// Returns how far the wall clock is ahead of the monotonic one.
fn offset_us(wall_us: u64, monotonic: Duration) -> i64 {
    wall_us
        .wrapping_sub(monotonic.as_micros() as u64)
        .cast_signed()
}

impl JumpFilter {
    /// Returns the offset of the last consistent readings. During a jump, it matches no reading, so that the
    /// filter sees the clock jump back.
    fn accepted_offset_us(&self) -> i64 {
        match self.jumped_at {
            Some(_) => i64::MIN,
            None => offset_us(self.wall_us, self.monotonic),
        }
    }

    /// Returns the wall time to use, given the raw readings of both clocks.
    fn read(&mut self, wall_us: u64, monotonic: Duration) -> u64 {
        let elapsed = monotonic.saturating_sub(self.monotonic).as_micros() as u64;
        let expected = self.wall_us + elapsed;
        if wall_us.abs_diff(expected) > JUMP_THRESHOLD_US {
            let since = *self.jumped_at.get_or_insert(monotonic);
            if monotonic.saturating_sub(since) < ACCEPT_JUMP_AFTER && !bugs::on(Bug::ClockBelieved)
            {
                return expected;
            }
            tracing::warn!(
                "the wall clock jumped by {} ms; accepting the new time",
                (wall_us as i64 - expected as i64) / 1_000
            );
        }
        *self = JumpFilter {
            wall_us,
            monotonic,
            jumped_at: None,
        };
        wall_us
    }
}

impl Clock for SystemClock {
    fn wall(&self) -> Time {
        Time(self.wall_us() / 1_000)
    }

    fn wall_us(&self) -> u64 {
        let (wall_us, monotonic) = self.read();
        let accepted = self.accepted_offset_us.load(Ordering::Relaxed);
        if offset_us(wall_us, monotonic).abs_diff(accepted) <= UNFILTERED_DRIFT_US {
            return wall_us;
        }

        // The filter needs its readings in order, so they are repeated under the lock.
        let mut filter = self.jump.lock().unwrap_or_else(PoisonError::into_inner);
        let (wall_us, monotonic) = self.read();
        let filtered = filter.read(wall_us, monotonic);
        self.accepted_offset_us
            .store(filter.accepted_offset_us(), Ordering::Relaxed);
        filtered
    }

    fn raw_us(&self) -> u64 {
        self.read().0
    }

    fn steady(&self) -> Duration {
        match &self.source {
            Some(read) => read().1,
            None => read_monotonic(),
        }
    }
}

fn read_both(source: Option<&ClockSource>) -> (u64, Duration) {
    match source {
        Some(read) => read(),
        None => (wall_us(), read_monotonic()),
    }
}

#[allow(clippy::disallowed_methods)] // The one place that may read the real wall clock.
fn wall_us() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |duration| duration.as_micros() as u64)
}

fn read_monotonic() -> Duration {
    let now = rustix::time::clock_gettime(MONOTONIC_CLOCK);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// A monotonic clock that keeps running during suspend, where the system has one. A node's
/// time-limited permission to dispatch tasks must expire even while the machine is suspended.
#[cfg(target_os = "linux")]
const MONOTONIC_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const MONOTONIC_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_US: u64 = 3_600_000_000;

    fn filter() -> JumpFilter {
        JumpFilter {
            wall_us: 10 * HOUR_US,
            monotonic: Duration::from_secs(100),
            jumped_at: None,
        }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(100 + seconds)
    }

    #[test]
    fn follows_small_adjustments() {
        let mut filter = filter();
        assert_eq!(
            filter.read(10 * HOUR_US + 1_200_000, at(1)),
            10 * HOUR_US + 1_200_000
        );
        assert_eq!(
            filter.read(10 * HOUR_US + 1_800_000, at(2)),
            10 * HOUR_US + 1_800_000
        );
    }

    #[test]
    fn accepts_jump_only_after_delay() {
        for jumped in [11 * HOUR_US, 9 * HOUR_US] {
            let mut filter = filter();
            assert_eq!(filter.read(jumped, at(1)), 10 * HOUR_US + 1_000_000);
            assert_eq!(
                filter.read(jumped + 2_900_000, at(3)),
                10 * HOUR_US + 3_000_000
            );
            assert_eq!(filter.read(jumped + 3_000_000, at(4)), jumped + 3_000_000);
        }
    }

    #[test]
    fn jump_after_a_reverted_one_is_delayed_in_full() {
        let readings = std::sync::Arc::new(Mutex::new((10 * HOUR_US, at(0))));
        let source = readings.clone();
        let clock = SystemClock::of(move || *source.lock().unwrap());
        let error_us = |seconds: u64, ahead_us: u64| {
            let true_us = 10 * HOUR_US + seconds * 1_000_000;
            *readings.lock().unwrap() = (true_us + ahead_us, at(seconds));
            clock.wall_us() - true_us
        };

        assert_eq!(error_us(1, HOUR_US), 0);
        assert_eq!(error_us(2, UNFILTERED_DRIFT_US), UNFILTERED_DRIFT_US);

        assert_eq!(error_us(10, HOUR_US), UNFILTERED_DRIFT_US);
        assert_eq!(error_us(13, HOUR_US), HOUR_US);
    }

    #[test]
    fn ignores_reverted_jump() {
        let mut filter = filter();
        filter.read(11 * HOUR_US, at(1));
        assert_eq!(
            filter.read(10 * HOUR_US + 2_000_000, at(2)),
            10 * HOUR_US + 2_000_000
        );
        assert!(filter.jumped_at.is_none());
    }
}
