//! Per-minute statistics on scheduling delay and results. They cover the whole cluster, because every
//! node applies every result.
//!
//! The statistics are not replicated, reset on restart and affect no decision.

use std::collections::BTreeMap;

use crate::model::{Stage, Time};

/// Upper bounds of the delay histogram's buckets, in milliseconds. A final bucket holds longer
/// delays.
pub const DELAY_BUCKETS_MS: [u64; 6] = [10, 100, 1_000, 10_000, 60_000, 600_000];
/// Number of minutes for which statistics are kept.
pub const MINUTES_KEPT: u64 = 24 * 60;
const MINUTE_MS: u64 = 60_000;

/// Delivery statistics for one minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MinuteDelayStats {
    /// Attempts started in this minute, bucketed by delay as in [`DELAY_BUCKETS_MS`].
    pub late: [u32; DELAY_BUCKETS_MS.len() + 1],
    /// Attempts that failed in this minute.
    pub failed: u32,
    /// Tasks that became done in this minute.
    pub done: u32,
    /// Tasks that became dead in this minute.
    pub dead: u32,
}

/// Delay histograms and failure counts for the most recent minutes.
#[derive(Debug, Default)]
pub struct DelayStats {
    /// The time at which recording began.
    since: Option<Time>,
    /// Keyed by minutes since the Unix epoch.
    minutes: BTreeMap<u64, MinuteDelayStats>,
}

impl DelayStats {
    fn minute(&mut self, at: Time) -> &mut MinuteDelayStats {
        let number = at.0 / MINUTE_MS;
        if !self.minutes.contains_key(&number) {
            let newest = self
                .minutes
                .last_key_value()
                .map_or(number, |(last, _)| number.max(*last));
            self.minutes = self.minutes.split_off(&newest.saturating_sub(MINUTES_KEPT));
        }
        self.minutes.entry(number).or_default()
    }

    /// Records the start of an attempt. `now` is the time of the log entry that reports it.
    pub(crate) fn record_start(&mut self, due: Time, started: Time, now: Time) {
        let started = started.min(now);
        let late = started.since(due).0;
        let bucket = DELAY_BUCKETS_MS.partition_point(|bound| *bound < late);
        self.minute(started).late[bucket] += 1;
    }

    pub(crate) fn record_failure(&mut self, now: Time) {
        self.minute(now).failed += 1;
    }

    /// Records that a task has finished in `stage`.
    pub(crate) fn record_result(&mut self, stage: Stage, now: Time) {
        match stage {
            Stage::Done => self.minute(now).done += 1,
            Stage::Dead => self.minute(now).dead += 1,
            _ => {}
        }
    }

    /// Records `now` as the time at which statistics collection began, unless that time is already
    /// set.
    pub(crate) fn mark_started(&mut self, now: Time) {
        self.since.get_or_insert(now);
    }

    /// Returns the time at which recording began, or `None` if no entry has been applied.
    pub fn since(&self) -> Option<Time> {
        self.since
    }

    /// Returns the start time and statistics of each minute with activity, beginning at `from`.
    pub fn minutes(&self, from: Time) -> impl Iterator<Item = (Time, MinuteDelayStats)> {
        let minutes = self.minutes.range(from.0 / MINUTE_MS..);
        minutes.map(|(number, minute)| (Time(number * MINUTE_MS), *minute))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_by_minute_and_delay_and_evicts_oldest() {
        let mut stats = DelayStats::default();
        let now = Time(10_000 * MINUTE_MS);
        for late in [0, 10, 11, 1_000, 3_600_000] {
            stats.record_start(Time(now.0 - late), now, now);
        }
        stats.record_start(now, Time(now.0 + MINUTE_MS), now);
        stats.record_failure(now);
        stats.record_result(Stage::Dead, now);
        stats.record_result(Stage::Cancelled, now);
        let minute = MinuteDelayStats {
            done: 0,
            dead: 1,
            late: [3, 1, 1, 0, 0, 0, 1],
            failed: 1,
        };
        assert_eq!(stats.minutes(now).collect::<Vec<_>>(), [(now, minute)]);
        let day = Time(now.0 + (MINUTES_KEPT + 1) * MINUTE_MS);
        stats.record_failure(day);
        let kept: Vec<Time> = stats.minutes(Time(0)).map(|(at, _)| at).collect();
        assert_eq!(kept, [day]);
    }
}
