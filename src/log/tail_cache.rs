//! An in-memory cache of the most recent log entries.
//!
//! Replication and the state machine mostly read entries that were just written. The cache always
//! holds every entry that is not durable yet. Any entry outside it is therefore up to date on disk,
//! and readers never need to consult the write queue.

use std::collections::VecDeque;
use std::ops::Range;

use super::format::Entry;

/// Size of the tail cache, in bytes, above which the oldest durable entries are evicted.
pub const TAIL_BYTES_MAX: usize = 16 << 20;

/// A cache of consecutive entries that ends at the end of the log.
#[derive(Default)]
pub(crate) struct TailCache {
    /// The cached entries, each with the sequence number of the write request that appended it.
    /// That number shows whether the entry is durable yet.
    entries: VecDeque<(Entry, u64)>,
    bytes: usize,
}

impl TailCache {
    pub(crate) fn push(&mut self, entry: Entry, request: u64) {
        debug_assert!(self.end().is_none_or(|end| end == entry.at.index));
        self.bytes += entry.encoded_len();
        self.entries.push_back((entry, request));
    }

    /// Returns the index of the first cached entry.
    pub(crate) fn start(&self) -> Option<u64> {
        self.entries.front().map(|(entry, _)| entry.at.index)
    }

    fn end(&self) -> Option<u64> {
        self.entries.back().map(|(entry, _)| entry.at.index + 1)
    }

    pub(crate) fn get(&self, index: u64) -> Option<&Entry> {
        let at = index.checked_sub(self.start()?)?;
        self.entries
            .get(usize::try_from(at).ok()?)
            .map(|(entry, _)| entry)
    }

    /// Appends the cached entries of `range` to `out`, until the [`ReadBudget`] is used up.
    pub(crate) fn read_into(
        &self,
        range: Range<u64>,
        budget: &mut ReadBudget,
        out: &mut Vec<Entry>,
    ) {
        for index in range {
            let Some(entry) = self.get(index) else { return };
            if !budget.try_consume(entry.encoded_len()) {
                return;
            }
            out.push(entry.clone());
        }
    }

    /// Removes all entries after `last_kept`.
    pub(crate) fn truncate(&mut self, last_kept: Option<u64>) {
        while self
            .end()
            .is_some_and(|end| last_kept.is_none_or(|kept| end > kept + 1))
        {
            let dropped = self.entries.pop_back();
            self.bytes -= dropped.map_or(0, |(entry, _)| entry.encoded_len());
        }
    }

    /// Removes all entries up to and including `upto`.
    pub(crate) fn purge(&mut self, upto: u64) {
        while self.start().is_some_and(|start| start <= upto) {
            self.pop_front();
        }
    }

    /// Evicts the oldest entries until the cache fits `bytes_max`. Entries that are not on disk yet
    /// are never evicted; `durable` is the sequence number of the last write request that is.
    pub(crate) fn trim(&mut self, durable: u64, bytes_max: usize) {
        while self.bytes > bytes_max
            && self
                .entries
                .front()
                .is_some_and(|(_, request)| *request <= durable)
        {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        let dropped = self.entries.pop_front();
        self.bytes -= dropped.map_or(0, |(entry, _)| entry.encoded_len());
    }
}

/// The number of bytes that a read may still return. The first entry always fits, so that a reader
/// with a small limit still makes progress.
pub(crate) struct ReadBudget {
    pub(crate) remaining: usize,
    pub(crate) started: bool,
}

impl ReadBudget {
    pub(crate) fn new(max_bytes: usize) -> ReadBudget {
        ReadBudget {
            remaining: max_bytes,
            started: false,
        }
    }

    /// Charges an entry against the budget. Returns false if it does not fit.
    pub(crate) fn try_consume(&mut self, bytes: usize) -> bool {
        if self.started && bytes > self.remaining {
            return false;
        }
        self.started = true;
        self.remaining = self.remaining.saturating_sub(bytes);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::format::{HEADER_BYTES, LogEntryKind, LogPosition};
    use bytes::Bytes;

    fn tail(range: Range<u64>) -> TailCache {
        let mut tail = TailCache::default();
        for index in range {
            let at = LogPosition {
                term: 1,
                node: 1,
                index,
            };
            let payload = Bytes::from(vec![0; 100 - HEADER_BYTES]);
            tail.push(
                Entry {
                    at,
                    kind: LogEntryKind::Batch,
                    payload,
                },
                index,
            );
        }
        tail
    }

    #[test]
    fn trim_keeps_entries_that_are_not_durable() {
        let mut tail = tail(1..11);
        tail.trim(4, 0);
        assert_eq!(tail.start(), Some(5));
    }

    #[test]
    fn trim_stops_at_size_limit() {
        let mut tail = tail(1..11);
        tail.trim(10, 350);
        assert_eq!(tail.start(), Some(8));
    }

    #[test]
    fn read_returns_at_least_one_entry_within_budget() {
        let tail = tail(1..11);
        for (max_bytes, expected) in [(0, 1), (99, 1), (199, 1), (200, 2), (usize::MAX, 8)] {
            let mut out = Vec::new();
            tail.read_into(3..11, &mut ReadBudget::new(max_bytes), &mut out);
            assert_eq!(out.len(), expected, "{max_bytes} bytes");
            assert_eq!(out[0].at.index, 3);
        }
    }

    #[test]
    fn truncate_and_purge_update_bounds_and_size() {
        let mut tail = tail(1..11);
        tail.truncate(Some(7));
        tail.purge(3);
        assert_eq!(
            (tail.start(), tail.end(), tail.bytes),
            (Some(4), Some(8), 400)
        );
        tail.truncate(None);
        assert_eq!((tail.start(), tail.bytes), (None, 0));
    }
}
