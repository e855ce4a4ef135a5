//! Thresholds for checkpoints, log retention and prefetching.

use crate::model::Span;

/// Controls when to checkpoint, how much log to retain, and how far ahead to prefetch tasks.
/// Reaching any one checkpoint threshold starts a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cadence {
    /// Checkpoint after this many log entries.
    pub entries: u64,
    /// Start a checkpoint once this many tasks have been changed, read or archived since the last
    /// one.
    pub tasks: u64,
    /// Start a checkpoint once this many bytes of events have been applied since the last one.
    pub bytes: u64,
    /// Start a checkpoint this long after the last one, if anything has changed.
    pub age: Span,
    /// How many log entries to keep although a checkpoint already covers them, so that a follower
    /// that lags slightly can catch up without a snapshot.
    pub kept: u64,
    /// The most bytes of log entries to keep once a checkpoint covers them.
    pub kept_bytes: u64,
    /// Tasks that fall due within this time from now are loaded from disk into memory in advance.
    pub window: Span,
    /// Memory budget for prefetched tasks.
    pub window_bytes: u64,
    /// Interval between prefetch runs.
    pub load_period: Span,
}

impl Default for Cadence {
    /// The reasons for the defaults:
    ///
    /// * `bytes`: replaying 64 MiB of events takes about a second.
    /// * `tasks`: replaying 100,000 tasks also takes about a second, and they use about 100 MiB of
    ///   memory.
    /// * `kept`: a restarted follower lags by at most 10,000 entries, so it needs no snapshot.
    /// * `kept_bytes`: startup scans the log file, so its size must be limited too.
    /// * `window_bytes`: 256 MiB holds eight million prefetched tasks.
    fn default() -> Cadence {
        Cadence {
            entries: 100_000,
            tasks: 100_000,
            bytes: 64 << 20,
            age: Span::minutes(5),
            kept: 10_000,
            kept_bytes: 128 << 20,
            window: Span::minutes(2),
            window_bytes: 256 << 20,
            load_period: Span::seconds(1),
        }
    }
}
