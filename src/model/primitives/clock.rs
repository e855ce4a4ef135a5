//! The clock abstraction.

use std::time::Duration;

use super::time::Time;

/// A source of time. Production uses the system clock; tests use a manually driven one.
///
/// Use the wall clock for points in time and the monotonic clock for durations. The monotonic clock
/// must keep counting while the machine is suspended, because a node's time-limited permission to
/// dispatch tasks (its dispatch lease) can expire meanwhile.
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall-clock time with millisecond precision.
    fn wall(&self) -> Time;

    /// Returns the wall-clock time in microseconds since the Unix epoch. Used to measure scheduling
    /// delay and for the final wait before a delivery.
    fn wall_us(&self) -> u64;

    /// Returns the system time in microseconds exactly as the operating system reports it, even
    /// right after a clock jump, which [`Clock::wall_us`] may filter out. Sent to peers so that
    /// they can detect clock skew.
    fn raw_us(&self) -> u64 {
        self.wall_us()
    }

    /// Returns the monotonic time, which never jumps and includes time spent suspended.
    fn steady(&self) -> Duration;
}
