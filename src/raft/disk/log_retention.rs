//! Decides how many already checkpointed log entries to retain, for followers that lag slightly.
//!
//! Retention is limited in both entries and bytes. Purging never waits for a follower: one that
//! needs purged entries gets a snapshot, so the log does not grow while a node is down.
//!
//! The exception is a snapshot in transit (`transfers.rs`). The entries that follow it
//! are retained longer, up to a bound.

use std::collections::VecDeque;

use crate::raft::consensus::snapshot::transfers::TransferPin;

/// Decides how much of the Raft log to keep after a checkpoint. Holds the limits in entries and
/// bytes, and samples from which the size of a range of entries is estimated.
pub(crate) struct LogRetention {
    entries: u64,
    bytes: u64,
    /// Pairs of log index and total bytes applied, both ascending.
    samples: VecDeque<(u64, u64)>,
}

/// While a follower that is receiving a snapshot needs old log entries, the byte limit on retained
/// log is multiplied by this factor, or raised to the snapshot's size if that is larger.
const PINNED_FACTOR: u64 = 8;

/// The log's size is sampled, as (log index, bytes), this many times while it grows by its byte
/// limit. More samples enforce the limit more precisely.
const SAMPLES_PER_LIMIT: u64 = 16;

impl LogRetention {
    pub(crate) fn new(entries: u64, bytes: u64) -> LogRetention {
        LogRetention {
            entries,
            bytes,
            samples: VecDeque::new(),
        }
    }

    /// Updates the retention limits.
    pub(crate) fn set_limits(&mut self, entries: u64, bytes: u64) {
        self.entries = entries;
        self.bytes = bytes;
    }

    /// Records the applied index and the total bytes applied.
    pub(crate) fn record(&mut self, index: u64, bytes: u64) {
        let enough = |last: &(u64, u64)| {
            bytes - last.1.min(bytes) >= (self.bytes / SAMPLES_PER_LIMIT).max(1)
        };
        if self.samples.back().is_none_or(enough) {
            self.samples.push_back((index, bytes));
        }
    }

    /// Returns the index up to which to purge, given a checkpoint at `snapshot`, or `None` if a
    /// purge is not worthwhile yet. Entries that a snapshot's receiver will need (`pin`) are
    /// retained, up to a bound.
    pub(crate) fn purge_target(
        &mut self,
        snapshot: u64,
        purged: u64,
        pin: Option<TransferPin>,
    ) -> Option<u64> {
        while self.samples.get(1).is_some_and(|(at, _)| *at <= purged) {
            self.samples.pop_front();
        }
        let by_entries = snapshot.saturating_sub(self.entries);
        let by_bytes = self.purge_index_by_bytes(snapshot).min(snapshot);
        let over_entries = by_entries.saturating_sub(purged) >= self.entries.max(1);
        let over_bytes = by_bytes > purged;
        if !over_entries && !over_bytes {
            return None;
        }
        let bound = self.bytes.saturating_mul(PINNED_FACTOR);
        let pin = pin.filter(|pin| self.bytes_after(pin.after) < bound.max(pin.bytes));
        let pin = pin.map_or(u64::MAX, |pin| pin.after);
        let upto = by_entries.max(by_bytes).min(pin);
        (upto > purged).then_some(upto)
    }

    /// Estimates the bytes of events after `index`.
    fn bytes_after(&self, index: u64) -> u64 {
        let before = self.samples.iter().take_while(|(at, _)| *at <= index);
        let from = before.last().or(self.samples.front());
        let bytes = |sample: Option<&(u64, u64)>| sample.map_or(0, |(_, bytes)| *bytes);
        bytes(self.samples.back()) - bytes(from)
    }

    /// Returns the index up to which to purge so that the entries before the checkpoint fit the
    /// byte limit, or 0 if they already fit.
    fn purge_index_by_bytes(&self, snapshot: u64) -> u64 {
        let within = self.samples.iter().take_while(|(at, _)| *at <= snapshot);
        let Some((_, up_to)) = within.last() else {
            return 0;
        };
        let surplus = up_to.saturating_sub(self.bytes);
        let purgeable = self.samples.iter().take_while(|(_, b)| *b <= surplus);
        // The size of the entries before the first (index, bytes) sample is unknown, so they are
        // purged only together with that sample's entry.
        let first = self.samples.front().map_or(0, |(_, bytes)| *bytes);
        if surplus > first {
            purgeable.last().map_or(0, |(at, _)| *at)
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates entries of `each` bytes with a checkpoint every 100 entries. Returns the log
    /// length after each entry.
    fn simulate(entries: u64, bytes: u64, each: u64) -> Vec<u64> {
        let mut retention = LogRetention::new(entries, bytes);
        let mut purged = 0;
        let mut lengths = Vec::new();
        for index in 1..=5_000 {
            retention.record(index, index * each);
            let snapshot = index / 100 * 100;
            if let Some(upto) = retention.purge_target(snapshot, purged, None) {
                assert!(
                    upto > purged && upto <= snapshot,
                    "{purged} {upto} {snapshot}"
                );
                purged = upto;
            }
            lengths.push(index - purged);
        }
        assert!(retention.samples.len() < 200, "{}", retention.samples.len());
        lengths
    }

    #[test]
    fn retains_between_one_and_two_times_entry_limit() {
        let lengths = simulate(200, u64::MAX, 10);
        let max = lengths.iter().max().unwrap();
        let min = lengths[1_000..].iter().min().unwrap();
        assert!(*max < 2 * 200 + 100, "{max}");
        assert!(*min >= 200, "{min}");
    }

    #[test]
    fn byte_limit_overrides_entry_limit() {
        let lengths = simulate(2_000, 30_000, 100);
        let max = lengths.iter().max().unwrap();
        let min = lengths[1_000..].iter().min().unwrap();
        // The bound is the 300 entries that fit the byte limit, plus an allowance for sizes being
        // only sampled, plus the 100 entries after the latest checkpoint.
        assert!(*max <= 300 + 2 * 19 + 100, "{max}");
        assert!(*min >= 280, "{min}");
    }

    #[test]
    fn snapshot_transfer_pins_log_up_to_bound() {
        let mut retention = LogRetention::new(100, 1_000);
        retention.record(500, 0);
        retention.record(1_000, 5_000);
        let sent = |bytes| Some(TransferPin { after: 500, bytes });
        assert_eq!(retention.purge_target(1_000, 0, sent(10)), Some(500));
        assert_eq!(retention.purge_target(1_000, 500, sent(10)), None);
        retention.record(2_000, 7_999);
        assert_eq!(retention.purge_target(2_000, 500, sent(10)), None);
        retention.record(3_000, 8_100);
        assert_eq!(
            retention.purge_target(3_000, 500, sent(9_000)),
            None,
            "the snapshot is larger than the pinned log"
        );
        assert_eq!(
            retention.purge_target(3_000, 500, sent(10)),
            Some(2_900),
            "the pinned log exceeds its bound"
        );
    }

    #[test]
    fn never_purges_beyond_checkpoint() {
        let mut retention = LogRetention::new(0, 0);
        retention.record(50, 1_000);
        retention.record(90, 9_000);
        assert_eq!(retention.purge_target(0, 0, None), None);
        assert_eq!(retention.purge_target(70, 0, None), Some(70));
        assert_eq!(retention.purge_target(70, 70, None), None);
    }
}
