//! Thresholds for checkpoints, log retention and prefetching.

use crate::model::Span;

/// Controls when to checkpoint, how much log to retain, and how far ahead to prefetch tasks.
/// Reaching any one checkpoint threshold starts a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cadence {
    /// Checkpoint after this many log entries.
    pub entries: u64,
    /// Checkpoint after this many tasks have been changed, read or archived.
    pub tasks: u64,
    /// Checkpoint after this many bytes of events.
    pub bytes: u64,
    /// Checkpoint after this long, if anything has changed.
    pub age: Span,
    /// Log entries retained before the checkpoint, for followers that lag slightly.
    pub kept: u64,
    /// Upper bound on the bytes of those retained entries.
    pub kept_bytes: u64,
    /// Tasks due within this time are prefetched into memory.
    pub window: Span,
    /// Memory budget for prefetched tasks.
    pub window_bytes: u64,
    /// Interval between prefetch runs.
    pub load_period: Span,
}

impl Default for Cadence {
    /// Replaying 64 MiB takes about a second. So do 100,000 tasks, which also take about 100 MiB of
    /// memory. A restarted follower lags by at most 10,000 entries. Retained bytes are bounded
    /// because startup scans the log file. A 256 MiB window holds sixteen million tasks.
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
